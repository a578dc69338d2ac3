//! Consecutive reads of a pipeline that go to several groups, and are sent to all at once.
//!
//! Each group gets one proposal, a *part*, with its reads in their order. So the run costs one
//! round trip, however the groups alternate.
//!
//! Invariants: only reads are scattered, so each write still waits for everything before it, and
//! everything behind it for the write. Replies are placed in the order of the requests, up to the
//! first that a part has handed back. Later ones are dropped and asked for again, so no reply is
//! older than an earlier one of its group.

use bailiwick_cluster::routing::Routes;
use bailiwick_frame::{Args, reply};
use bailiwick_group::client_memory::Reservation;
use bailiwick_group::group::clock::boot_ns;
use bailiwick_group::proposal::{Item, Proposal, ProposalRequest, Target};
use bailiwick_state_machine::commands::{self, CommandRef, Handler};

use super::Disposition;
use crate::connection::Connection;
use crate::connection::routing::join::all;
use crate::session::ReplyMode;
use crate::worker::Ticket;

/// Maximum number of groups that a connection asks at once. Each part has a buffer for its replies.
const MAX_PARTS: usize = 32;

/// Where the items of a proposal go.
pub(super) struct Scatter {
    /// The target of each part.
    targets: Vec<Target>,
    /// The part of each item.
    parts: Vec<usize>,
}

/// The reads for one group.
struct ScatterPart {
    proposal: Box<Proposal>,
    elapsed_ns: u64,
    /// Number and size of the replies that have been placed.
    placed: usize,
    placed_bytes: usize,
}

impl Connection {
    /// Adds the reads from `next` on to the gathered ones, up to `window` in all, and advances
    /// `next`. `None` if that would save nothing; the proposal is unchanged then.
    #[inline(never)]
    pub(super) fn gather_scattered(
        &self,
        routes: &Routes,
        request: &mut ProposalRequest,
        next: &mut usize,
        window: usize,
    ) -> Option<Scatter> {
        let session = &self.session;
        // Pushes about keys keep their order with the replies of one proposal only.
        if self.listener() > 0
            || session.needs_attention()
            || self.is_held_back()
            || session.reply_mode != ReplyMode::On
            || !request.only_reads()
            || request.runs_script
        {
            return None;
        }
        let gathered = request.items.len();
        let (mut targets, mut parts) = (vec![request.target], vec![0; gathered]);
        // Reads at the end that this node answers by itself are cheaper afterwards.
        let mut end = gathered;
        for at in (*next..request.requests.len()).take(window.saturating_sub(gathered)) {
            let Some((target, command)) = self.scatterable(routes, request.args(at)) else {
                break;
            };
            let part = targets.iter().position(|it| *it == target);
            let part = part.unwrap_or(targets.len());
            if part == MAX_PARTS {
                break;
            } else if part == targets.len() {
                targets.push(target);
            }
            parts.push(part);
            request.items.push(Item::Command {
                request: at,
                database: session.database,
                command,
            });
            let group = self.guard.worker.node.core.group_replicas.get(target);
            if !group.is_some_and(|group| group.standing().leads()) {
                end = parts.len();
            }
        }
        parts.truncate(end);
        targets.truncate(parts.iter().max().map_or(0, |last| last + 1));
        if targets.len() < 2 {
            request.items.truncate(gathered);
            return None;
        }
        request.items.truncate(end);
        *next += end - gathered;
        if let Some(Item::Command { command, .. }) = request.items.last() {
            self.note_command(*command);
        }
        Some(Scatter { targets, parts })
    }

    /// Returns the target of a request that only reads keys, and needs nothing else.
    fn scatterable(&self, routes: &Routes, args: Args<'_>) -> Option<(Target, CommandRef)> {
        let command = commands::lookup(args).ok()?;
        if !matches!(command.handler, Handler::Read(_))
            || command.runs_script()
            || self.guard.worker.node.attention.any()
            || self.session.user.denies(command, args).is_some()
        {
            return None;
        }
        match self.course(Some(routes), command, args) {
            Disposition::Keyed(target, command) => Some((target, command)),
            _ => None,
        }
    }

    /// Has the gathered reads answered by their groups. Returns how many have their replies; the
    /// others are handed back.
    pub(super) async fn read_scattered(&mut self, scatter: &Scatter) -> usize {
        let mut whole = self.proposal.take().expect("nothing is under way");
        whole.request.protocol = self.session.protocol;
        whole.request.allow_hand_back();
        let began_ns = boot_ns();
        let asked = self.divide(&whole, scatter).into_iter();
        let asked = asked.map(|(ticket, part)| async move {
            ScatterPart {
                proposal: ticket.submit(part).await,
                elapsed_ns: boot_ns() - began_ns,
                placed: 0,
                placed_bytes: 0,
            }
        });
        let mut parts = all(asked).await;
        for part in &mut parts {
            self.note_marks(&part.proposal);
            if !part.proposal.outcome.unserved.is_empty() {
                self.reroute_unserved(&mut part.proposal).await;
                part.elapsed_ns = boot_ns() - began_ns;
            }
        }
        let before = whole.outcome.replies.len();
        for (at, &part) in scatter.parts.iter().enumerate() {
            if !parts[part].place(&mut whole, at) {
                break;
            }
        }
        for mut part in parts {
            if let Target::Open(_) = part.proposal.request.target {
                whole.read_window = part.proposal.read_window;
            }
            if part.proposal.request.times_each {
                self.count_item_keys(&mut part.proposal, 0);
            }
            part.proposal.request.items.truncate(part.placed);
            self.note_answered(&mut part.proposal, part.elapsed_ns);
        }
        if let Some(meter) = &mut self.meter {
            meter.count_items(&self.guard.worker, &whole, before);
        }
        let placed = whole.request.items.len();
        whole.request.items.clear();
        self.proposal = Some(whole);
        placed
    }

    /// Makes the proposals of the parts. Their replies count as the client's memory.
    fn divide(&self, whole: &Proposal, scatter: &Scatter) -> Vec<(Ticket, Box<Proposal>)> {
        let empty = |&target: &Target| {
            let ticket = self.guard.worker.ticket();
            let mut part = ticket.proposal();
            part.request.target = target;
            part.request.protocol = whole.request.protocol;
            part.request.repeatable_from = 0;
            part.request.is_atomic = self.session.is_atomic;
            part.request.client = self.guard.client.id;
            part.request.times_each = self.guard.worker.node.hotkeys.is_on();
            part.request.may_be_stale = self.accepts_copy(target);
            part.outcome.room = Reservation::new(self.guard.client.memory.clone());
            part.read_window = whole.read_window;
            (ticket, part)
        };
        let mut parts: Vec<_> = scatter.targets.iter().map(empty).collect();
        for (item, &part) in whole.request.items.iter().zip(&scatter.parts) {
            let Item::Command {
                request,
                database,
                command,
            } = *item
            else {
                unreachable!("only single reads are scattered");
            };
            let part = &mut parts[part].1.request;
            part.items.push(Item::Command {
                request: part.requests.len(),
                database,
                command,
            });
            let args = whole.request.args(request);
            part.requests.push(&mut part.buffer, args.iter());
        }
        (parts.iter_mut()).for_each(|(_, part)| self.offer_to_copies(part));
        parts
    }
}

impl ScatterPart {
    /// Gives its next reply to the item of `whole` at `at`. False if it has none, or there is no
    /// room; that item and those behind it are handed back then.
    fn place(&mut self, whole: &mut Proposal, at: usize) -> bool {
        let replies = &self.proposal.outcome.replies[self.placed_bytes..];
        let Ok(Some(bytes)) = reply::extent(replies, whole.request.protocol) else {
            whole.hand_back(at);
            return false;
        };
        let is_placed = whole.add_reply(at, &replies[..bytes]);
        if is_placed {
            self.placed += 1;
            self.placed_bytes += bytes;
        }
        is_placed
    }
}
