//! Near reads in simulation: the real feeds, leases, readers and state machine, around a model of
//! consensus. Leaders change, and deposed ones go on for a while; links are cut and held, nodes stop and
//! restart, and each clock has its own origin and speed.
//!
//! All keys are counters, and a value counts as visible from the moment at which its entry is decided,
//! or its transaction is committed in another group. A read must show a value that was the latest at
//! some moment within its bound. For `FRESH` that moment is during the read, so the history is
//! linearizable.
//!
//! A reader must also keep its copy through every new stream for the same keys, and every lost message.

mod clients;
mod group;
mod network;
#[cfg(test)]
mod tests;

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use bailiwick_cluster::near::{NearMessage, Readers};
use bailiwick_keyspace::injected_bug::{self, InjectedBug};
use bailiwick_replication::{GroupId, NodeId};
use bailiwick_state_machine::state::readers::CopyHead;
use fastrand::Rng;

use clients::ReadingClients;
use group::ModelGroup;
use network::Surface;

const MS: u64 = 1_000_000;
const STEP_NS: u64 = 5 * MS;
const RUN_NS: u64 = 14_000 * MS;
/// The permitted difference between the speeds of clocks.
const DRIFT_PERMILLE: u64 = 200;
const MEMBERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const READERS: [NodeId; 3] = [NodeId(4), NodeId(5), NodeId(6)];

/// The bugs that a run has to notice.
pub const BUGS: [InjectedBug; 10] = [
    InjectedBug::AgeFromArrival,
    InjectedBug::ReaderDriftIgnored,
    InjectedBug::FeedNotConfirmed,
    InjectedBug::PositionIgnored,
    InjectedBug::AnnouncementNotAwaited,
    InjectedBug::AnnouncementEndsEarly,
    InjectedBug::LeasesNotInherited,
    InjectedBug::LocksNotCopied,
    InjectedBug::ChangedKeyReused,
    InjectedBug::AgeRenewedByStart,
];

/// Numbers of reads that readers have answered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AnsweredReads {
    pub bounded: u64,
    pub linearizable: u64,
    /// Those of both kinds that a previous copy has answered while a new stream was starting.
    pub from_previous_copy: u64,
}

/// Runs a seed.
///
/// # Errors
/// The seed, and the read that was wrong.
pub fn run(seed: u64, bug: Option<InjectedBug>) -> Result<AnsweredReads, String> {
    injected_bug::inject(bug);
    let outcome = catch_unwind(AssertUnwindSafe(|| simulate(&mut Rng::with_seed(seed))));
    injected_bug::inject(None);
    let outcome = outcome.unwrap_or_else(|panic| resume_unwind(panic));
    outcome.map_err(|violation| format!("seed {seed}: {violation}"))
}

fn region_of(node: NodeId) -> &'static str {
    match node.0 {
        1..=3 => "eu",
        4 | 5 => "us",
        _ => "ap",
    }
}

fn simulate(random: &mut Rng) -> Result<AnsweredReads, String> {
    let (mut surface, mut group) = (Surface::new(random), ModelGroup::new(random));
    let mut readers = READERS.map(|_| Readers::new(DRIFT_PERMILLE));
    let mut clients = ReadingClients::new(random);
    let mut heads = READERS.map(|_| None);
    while surface.now_ns < RUN_NS {
        surface.step(random);
        group.step(&mut surface, random);
        for ((node, readers), head) in READERS.into_iter().zip(&mut readers).zip(&mut heads) {
            // A node is killed, or stops in good order; either way it is back soon.
            if random.u32(..4000) == 0 {
                let messages = if random.bool() {
                    readers.resign()
                } else {
                    Vec::new()
                };
                messages
                    .iter()
                    .for_each(|(to, it)| surface.send(node, *to, it));
                *readers = Readers::new(DRIFT_PERMILLE);
            }
            while let Some((from, message)) = surface.receive(node) {
                let reply = deliver(readers, head, from, message, surface.clock(node))?;
                reply
                    .into_iter()
                    .for_each(|it| surface.send(node, from, &it));
            }
            drop(readers.take_garbage());
        }
        clients.step(&surface, &group, &readers, random)?;
    }
    Ok(clients.answered)
}

/// Hands a message to a node whose last stream began with `last_head`, and checks that it keeps its copy.
fn deliver(
    readers: &mut Readers,
    last_head: &mut Option<CopyHead>,
    from: NodeId,
    message: NearMessage,
    now_ns: u64,
) -> Result<Option<NearMessage>, String> {
    let has_copy = |readers: &Readers| {
        readers
            .get(GroupId(0))
            .is_some_and(|it| it.age_ns(now_ns).is_some())
    };
    let new_head = match &message {
        NearMessage::Start { head, .. } if Some(head) != last_head.as_ref() => Some(head.clone()),
        _ => None,
    };
    let must_keep =
        has_copy(readers) && new_head.is_none() && !matches!(message, NearMessage::Stop { .. });
    let reply = readers.receive(from, message, u64::MAX, now_ns);
    if new_head.is_some() && matches!(reply, Some(NearMessage::Confirm { .. })) {
        *last_head = new_head;
    }
    match must_keep && !has_copy(readers) {
        true => Err(format!("a reader drops its copy, and replies {reply:?}")),
        false => Ok(reply),
    }
}
