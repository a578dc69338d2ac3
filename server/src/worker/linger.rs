//! A short sleep before the thread waits for its sockets, so that more requests share a round.
//!
//! A thread that is faster than its clients wakes up for each batch of requests, runs it with cold
//! caches, and writes a log entry for it alone. A short sleep lets several batches share these
//! costs, like the interrupt coalescing of a network card. It delays requests, so it is taken only
//! where that matters little, and only while it pays:
//!
//! * All recent batches were *patient*: long pipelines, or from clients that wait several times as
//!   long for the disk or for other nodes anyway.
//! * Most clients are away. So neither a few fast clients nor a saturated thread are slowed down.
//! * Recent sleeps have each gathered several batches.

use std::cell::Cell;
use std::time::Duration;

use bailiwick_runtime::wait;

use crate::clients::bump;
use crate::node::stats::WorkerStats;

/// Length of a sleep. Linux adds up to 50 µs of timer slack.
const LINGER: Duration = Duration::from_micros(75);
/// A pipeline of this many requests is patient.
const PATIENT_REQUESTS: usize = 8;
/// A client that has waited this long for its group is patient.
pub const PATIENT_NS: u64 = 400_000;
/// Minimum number of clients that take turns.
const MIN_CLIENTS: u64 = 24;
/// The clients of a round must be at most one in this many.
const AWAY_FACTOR: u64 = 3;
/// Each patient batch earns one credit, and sleeps need this many.
const NEEDED_CREDIT: u64 = 64;
const MAX_CREDIT: u64 = 2 * NEEDED_CREDIT;
/// Credit that a sleep costs, and what it costs in addition if it gathers a single batch.
const SLEEP_COST: u64 = 4;
const WASTE_COST: u64 = 16;

thread_local! {
    /// The runtime's hook cannot reach the worker, which is not `Send`.
    static ROUNDS: Cell<Rounds> = const { Cell::new(Rounds::NEW) };
}

/// What a connection remembers of its last batch.
#[derive(Default)]
pub struct LastBatch {
    /// Its number among the batches of the thread; 0 before the first.
    number: u64,
    /// True if it has waited for at least [`PATIENT_NS`].
    pub has_waited: bool,
}

/// The recent batches of a thread. A round is what runs between two waits.
#[derive(Clone, Copy)]
struct Rounds {
    batches: u64,
    /// Number of batches in this round.
    in_round: u64,
    /// Number of clients that take turns: a moving average of the distance between two batches of
    /// the same client, times eight.
    clients_x8: u64,
    credit: u64,
    /// True if this round began with a sleep.
    has_slept: bool,
}

impl Rounds {
    const NEW: Self = Self {
        batches: 0,
        in_round: 0,
        clients_x8: 0,
        credit: 0,
        has_slept: false,
    };

    #[inline]
    fn note(&mut self, last: &mut LastBatch, requests: usize) {
        self.batches += 1;
        self.in_round += 1;
        // A client that comes back after long must not count for many.
        let distance = (self.batches - last.number).min(self.clients_x8 / 4 + 1);
        self.clients_x8 = self.clients_x8 - self.clients_x8 / 8 + distance;
        self.credit = match last.has_waited || requests >= PATIENT_REQUESTS {
            true => (self.credit + 1).min(MAX_CREDIT),
            false => 0,
        };
        (last.number, last.has_waited) = (self.batches, false);
    }

    /// Ends the round; true if the next is to begin with a sleep.
    fn end(&mut self) -> bool {
        let (in_round, clients) = (std::mem::take(&mut self.in_round), self.clients_x8 / 8);
        if self.has_slept && in_round < 2 {
            self.credit = self.credit.saturating_sub(WASTE_COST);
        }
        self.has_slept = self.credit >= NEEDED_CREDIT
            && clients >= MIN_CLIENTS
            && (1..=clients / AWAY_FACTOR).contains(&in_round);
        if self.has_slept {
            self.credit -= SLEEP_COST;
        }
        self.has_slept
    }
}

/// Counts a batch of requests that this thread is about to run.
#[inline]
pub fn note_batch(last: &mut LastBatch, requests: usize) {
    let mut rounds = ROUNDS.get();
    rounds.note(last, requests);
    ROUNDS.set(rounds);
}

/// Sleeps if that pays. To be called when the thread has nothing left to do.
pub(super) fn before_waiting(stats: &WorkerStats) {
    let mut rounds = ROUNDS.get();
    let sleeps = rounds.end();
    ROUNDS.set(rounds);
    if sleeps {
        bump(&stats.lingers, 1);
        wait::throttle(LINGER);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lets clients take turns with batches of `requests`: `gathered` of them after a sleep, and
    /// `usual` otherwise. Returns how many of the last 1,000 rounds began with a sleep.
    fn sleeps(clients: usize, requests: impl Fn(usize) -> usize, rounds: (usize, usize)) -> usize {
        sleeps_of_waiting(clients, requests, rounds, false)
    }

    fn sleeps_of_waiting(
        clients: usize,
        requests: impl Fn(usize) -> usize,
        (usual, gathered): (usize, usize),
        has_waited: bool,
    ) -> usize {
        let mut lasts: Vec<_> = (0..clients).map(|_| LastBatch::default()).collect();
        let (mut rounds, mut turns) = (Rounds::NEW, (0..clients).cycle());
        let round = |_| {
            let count = if rounds.has_slept { gathered } else { usual };
            for client in turns.by_ref().take(count) {
                rounds.note(&mut lasts[client], requests(client));
                lasts[client].has_waited = has_waited;
            }
            rounds.end()
        };
        let slept: Vec<bool> = (0..2000).map(round).collect();
        slept[1000..].iter().filter(|slept| **slept).count()
    }

    #[test]
    fn many_patient_clients_share_rounds() {
        assert_eq!(sleeps(50, |_| 16, (1, 10)), 1000);
        assert_eq!(sleeps_of_waiting(50, |_| 1, (1, 10), true), 1000);
    }

    #[test]
    fn few_clients_never_wait() {
        for clients in 1..MIN_CLIENTS as usize {
            assert_eq!(sleeps(clients, |_| 100, (1, 4)), 0, "{clients} clients");
        }
    }

    #[test]
    fn one_client_with_single_requests_keeps_the_thread_awake() {
        assert_eq!(sleeps(50, |_| 1, (1, 10)), 0);
        let requests = |client| if client == 0 { 1 } else { 16 };
        assert_eq!(sleeps(50, requests, (1, 10)), 0);
    }

    #[test]
    fn a_saturated_thread_does_not_sleep() {
        assert_eq!(sleeps(50, |_| 16, (25, 25)), 0);
    }

    #[test]
    fn sleeps_that_gather_nothing_become_rare() {
        assert_eq!(sleeps(1000, |_| 16, (1, 1)), 50);
    }
}
