//! The connection's part in `maxmemory-clients`: it counts what it holds of requests, and waits for
//! room where it can. See [`bailiwick_group::client_memory`] for the rules.
//!
//! Invariant: nothing more is sent to a client that has been evicted, since a reply in its buffer
//! may stand for a longer one that was dropped.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bailiwick_group::client_memory::Reservation;
use bailiwick_group::proposal::Proposal;
use bailiwick_runtime::Backoff;

use super::Wire;
use crate::clients::Client;
use crate::connection::routing::reroute;
use crate::connection::{End, FLUSH_BYTES, READ_MAX_BYTES};
use crate::session::Session;
use crate::worker::Worker;

/// Shortest and longest time between two attempts to reserve memory.
const FIRST_PAUSE: Duration = Duration::from_millis(1);
const LONGEST_PAUSE: Duration = Duration::from_millis(32);
/// Room behind a measured reply, so that its buffer need not grow.
const SLACK_BYTES: usize = 128;

/// Returns the pauses between attempts to reserve memory.
pub(in crate::connection) fn pauses() -> Backoff {
    Backoff::new(FIRST_PAUSE, LONGEST_PAUSE)
}

/// Delays a postponed request, whose reply nobody has foreseen, while the limit is overdrawn.
pub(in crate::connection) async fn await_repayment(worker: &Worker, proposal: &Proposal) {
    let (memory, room) = (&worker.node.clients.memory, &proposal.outcome.room);
    if memory.is_overdrawn() && !proposal.request.is_read_only() {
        let (place, mut pauses) = (memory.line_up(), pauses());
        room.release();
        while !room.try_admit(&place, 0) {
            tokio::time::sleep(pauses.next_delay()).await;
        }
    }
}

/// Ends the connection if its client has been evicted.
#[inline]
pub(crate) fn check_evicted(client: &Client) -> Result<(), End> {
    match client.memory.is_evicted() {
        true => Err(End::Closed),
        false => Ok(()),
    }
}

impl Wire {
    /// Counts the requests that are incomplete or queued, and the watched keys. Returns the size of
    /// the incomplete ones.
    #[inline]
    pub(super) fn count_input(
        &self,
        session: &Session,
        buffer: &mut Vec<u8>,
    ) -> Result<usize, End> {
        if buffer.capacity() > 4 * buffer.len().max(READ_MAX_BYTES) {
            buffer.shrink_to(buffer.len() + READ_MAX_BYTES);
        }
        let input_bytes = &self.client.input_bytes;
        let arrived = buffer.len() + self.parser.aside_bytes();
        input_bytes.store(arrived as u64, Ordering::Relaxed);
        let held = buffer.len() + self.parser.held_bytes() + session.held_bytes();
        let promised = self.parser.wanted().min(self.input.bytes());
        self.input.resize(held.max(promised));
        check_evicted(&self.client).map(|()| arrived)
    }

    /// Whether the request in progress is long, and its memory has not been reserved yet.
    #[inline]
    pub(crate) fn expects_long_request(&self) -> bool {
        self.parser.wanted() > self.input.bytes() + FLUSH_BYTES
    }

    /// Reserves the memory of a long request before more of it is read. Many clients that send
    /// such requests at once then take turns, instead of evicting each other.
    pub(crate) async fn wait_to_receive(&self, session: &Session) -> Result<(), End> {
        let bytes = self.parser.wanted() + session.held_bytes();
        let limits = self.worker.node.clients.memory.limits();
        // One that can never fit is only counted as it arrives: it may be a mere announcement.
        if bytes > limits.total_bytes / 2 {
            return Ok(());
        }
        self.reserve(&self.input, bytes).await
    }

    /// Reserves the room that a read has missed. The replies before it have been sent.
    pub(crate) async fn wait_to_reply(
        &self,
        proposal: &mut Proposal,
        missing_bytes: usize,
    ) -> Result<(), End> {
        let (bytes, memory) = (missing_bytes + SLACK_BYTES, &self.client.memory);
        if memory.could_hold(bytes) {
            self.reserve(&proposal.outcome.room, bytes).await?;
            let replies = &mut proposal.outcome.replies;
            *replies = Vec::new();
            if replies.try_reserve_exact(bytes).is_ok() {
                return Ok(());
            }
        }
        memory.give_up(bytes);
        Err(End::Closed)
    }

    async fn reserve(&self, reservation: &Reservation, bytes: usize) -> Result<(), End> {
        let (deadline, mut backoff) = (reroute::deadline(&self.worker), pauses());
        while !reservation.try_resize(bytes) {
            if Instant::now() >= deadline {
                self.client.memory.give_up(0);
            }
            check_evicted(&self.client)?;
            tokio::time::sleep(backoff.next_delay()).await;
        }
        Ok(())
    }
}
