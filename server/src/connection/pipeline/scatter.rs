//! Consecutive reads of a pipeline that go to several groups, and are sent to all at once.
//!
//! Each group gets one proposal, a *part*, with its reads in their order. So the run costs one
//! round trip, however the groups alternate. A node with replicas of all these groups first tries to
//! do without parts (`reads::scattered`).
//!
//! Invariants: only reads are scattered, so each write still waits for everything before it, and
//! everything behind it for the write. Replies are placed in the order of the requests, up to the
//! first that a part has handed back. Later ones are dropped and asked for again, so no reply is
//! older than an earlier one of its group.

use bailiwick_cluster::routing::Route;
use bailiwick_frame::reply;
use bailiwick_group::client_memory::Reservation;
use bailiwick_group::group::clock::boot_ns;
use bailiwick_group::proposal::{
    Item, Proposal, ProposalRequest, Target, Transaction, TransactionStep,
};
use bailiwick_state_machine::commands::{Handler, lookup};

use super::{Gatherer, is_multi};
use crate::clients::ClientFlag;
use crate::connection::caller::Caller;
use crate::connection::measure::Observers;
use crate::connection::measure::hot_keys::count_item_keys;
use crate::connection::pushes::caching;
use crate::connection::pushes::track::CacheChecks;
use crate::connection::reads::Reads;
use crate::connection::reads::near::{accepts_copy, offer_to_copies};
use crate::connection::routing::join::all;
use crate::connection::routing::{Routing, note_marks};
use crate::session::ReplyMode;
use crate::worker::Ticket;

/// Maximum number of groups that a connection asks at once. Each part has a buffer for its replies.
const MAX_PARTS: usize = 32;

/// Where the items of a proposal go.
pub(crate) struct Scatter {
    /// The target of each part.
    pub(crate) targets: Vec<Target>,
    /// The part of each item.
    pub(crate) parts: Vec<usize>,
}

/// The reads for one group.
struct ScatterPart {
    proposal: Box<Proposal>,
    elapsed_ns: u64,
    /// Number and size of the replies that have been placed.
    placed: usize,
    placed_bytes: usize,
}

impl Gatherer<'_> {
    /// Adds the reads from `at` on to the gathered ones. `None` if that would save nothing; the proposal
    /// is unchanged then.
    pub(crate) fn scatter(
        &mut self,
        request: &mut ProposalRequest,
        mut at: usize,
    ) -> Option<Scatter> {
        let caller = self.caller;
        if caller.session.reply_mode != ReplyMode::On
            || !request.items.iter().all(Item::is_repeatable)
        {
            return None;
        }
        let gathered = request.items.len();
        let (mut targets, mut parts) = (vec![request.target], vec![0; gathered]);
        // Reads at the end that this node answers by itself are cheaper afterwards.
        let mut end = gathered;
        while at < request.requests.len() && parts.len() < self.routing.resumption.max_scattered {
            let args = request.args(at);
            match self.admission.check(caller, at, lookup(args), args) {
                Ok(command) if caching::may_overtake(&caller.session, command) => {
                    at += 1;
                    continue;
                }
                Ok(command)
                    if matches!(command.handler, Handler::Read(_)) || is_multi(&command) => {}
                _ => break,
            }
            let Some((item, Route::To(target))) = self.item_at(request, at) else {
                break;
            };
            let part = targets
                .iter()
                .position(|it| *it == target)
                .unwrap_or(targets.len());
            if part == MAX_PARTS || !item.is_repeatable() {
                break;
            } else if part == targets.len() {
                targets.push(target);
            }
            parts.push(part);
            at = item.requests().end;
            request.items.push(item);
            let group = caller.node.core.group_replicas.get(target);
            if !group.is_some_and(|group| group.standing().leads()) {
                end = parts.len();
            }
        }
        parts.truncate(end);
        targets.truncate(parts.iter().max().map_or(0, |last| last + 1));
        let is_scattered = targets.len() > 1;
        request
            .items
            .truncate(if is_scattered { end } else { gathered });
        is_scattered.then_some(Scatter { targets, parts })
    }
}

impl Scatter {
    /// Has the items of `whole` answered by their groups, and hands back those that get no reply.
    pub(crate) async fn read(
        &self,
        caller: &mut Caller,
        (routing, cache): (&mut Routing, &mut CacheChecks),
        observers: &mut Observers,
        whole: &mut Proposal,
    ) {
        whole.request.protocol = caller.session.protocol;
        whole.request.allow_hand_back();
        if self
            .read_local_replicas(caller, observers, whole)
            .await
            .is_none()
        {
            self.read_parts(caller, (routing, cache), observers, whole)
                .await;
        }
        let (placed, most) = (
            whole.request.items.len(),
            &mut routing.resumption.max_scattered,
        );
        *most = match whole.outcome.handed_back {
            Some(_) => 2 * placed,
            None => (*most).max(2 * placed),
        };
    }

    /// `None` if the groups have to be asked, also because it matters who answers, or how long it takes.
    async fn read_local_replicas(
        &self,
        caller: &mut Caller,
        observers: &mut Observers,
        whole: &mut Proposal,
    ) -> Option<()> {
        let (worker, began_ns) = (caller.worker.clone(), boot_ns());
        if caller.session.tracking.is_some()
            || observers.trace.is_some()
            || caller.client.has(ClientFlag::Readonly)
            || worker.node.profiler.times_all()
        {
            return None;
        }
        Reads::scattered_here(&worker, &caller.session, whole, self).await?;
        for target in &self.targets {
            caller.session.marks.note_answer(*target, true);
        }
        whole.outcome.ran_here = true;
        observers.note_answered(caller, whole, boot_ns() - began_ns, false);
        whole.outcome.ran_here = false;
        Some(())
    }

    /// Sends each group its part, and places the replies.
    async fn read_parts(
        &self,
        caller: &mut Caller,
        (routing, cache): (&mut Routing, &mut CacheChecks),
        observers: &mut Observers,
        whole: &mut Proposal,
    ) {
        let began_ns = boot_ns();
        let asked = self.divide(caller, whole).into_iter();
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
            note_marks(caller, cache, &part.proposal);
            if !part.proposal.outcome.unserved.is_empty() {
                routing
                    .reroute_unserved(caller, cache, &mut part.proposal)
                    .await;
                part.elapsed_ns = boot_ns() - began_ns;
            }
        }
        for (at, &part) in self.parts.iter().enumerate() {
            if !parts[part].place(whole, at) {
                break;
            }
        }
        for mut part in parts {
            if let Target::Open(_) = part.proposal.request.target {
                whole.read_window = part.proposal.read_window;
            }
            if part.proposal.request.times_each {
                count_item_keys(caller, &mut part.proposal, 0);
            }
            part.proposal.request.items.truncate(part.placed);
            observers.note_answered(caller, &mut part.proposal, part.elapsed_ns, false);
        }
    }

    /// Makes the proposals of the parts. Their replies count as the client's memory.
    fn divide(&self, caller: &Caller, whole: &Proposal) -> Vec<(Ticket, Box<Proposal>)> {
        let empty = |&target: &Target| {
            let ticket = caller.worker.ticket();
            let mut part = ticket.proposal();
            part.request.target = target;
            caller.sign(&mut part.request);
            part.request.repeatable_from = 0;
            part.request.times_each = caller.node.hotkeys.is_on();
            part.request.may_be_stale = accepts_copy(caller, target);
            part.outcome.room = Reservation::new(caller.client.memory.clone());
            part.read_window = whole.read_window;
            (ticket, part)
        };
        let mut parts: Vec<_> = self.targets.iter().map(empty).collect();
        for (item, &part) in whole.request.items.iter().zip(&self.parts) {
            let part = &mut parts[part].1.request;
            let (first, args) = (
                part.requests.len(),
                whole.request.args(item.requests().start),
            );
            part.requests.push(&mut part.buffer, args.iter());
            part.items.push(match *item {
                Item::Command {
                    database, command, ..
                } => Item::command(first, database, command),
                Item::Transaction(ref it) => Item::Transaction(copy_of(it, first)),
                Item::Expire(_) => unreachable!("only reads are scattered"),
            });
        }
        (parts.iter_mut()).for_each(|(_, part)| offer_to_copies(caller, part));
        parts
    }
}

impl ScatterPart {
    /// Gives its next reply to the item of `whole` at `at`. False if it has none, or there is no
    /// room; that item and those behind it are handed back then.
    fn place(&mut self, whole: &mut Proposal, at: usize) -> bool {
        self.placed_bytes += whole.request.items[at].confirmation_bytes();
        let replies = &self.proposal.outcome.replies;
        let replies = replies.get(self.placed_bytes..).unwrap_or_default();
        let Some(bytes) = reply::extent_at_any_depth(replies, whole.request.protocol) else {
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

/// Copies a transaction into a proposal that has its MULTI at this index.
fn copy_of(transaction: &Transaction, multi: usize) -> Box<Transaction> {
    let mut copy = Transaction::spare();
    copy.multi = Some(multi);
    for (command, database, args) in transaction.commands() {
        let request = copy.arguments.push(args.iter());
        copy.steps.push(TransactionStep::Command {
            request,
            database,
            command,
        });
    }
    copy
}
