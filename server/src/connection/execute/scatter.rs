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

use std::ops::Range;

use bailiwick_frame::reply;
use bailiwick_group::client_memory::Reservation;
use bailiwick_group::group::clock::boot_ns;
use bailiwick_group::proposal::{
    Item, Proposal, ProposalRequest, Target, Transaction, TransactionStep,
};
use bailiwick_state_machine::commands::{self, Handler};

use super::whole_transaction::is_multi;
use super::{Disposition, Reads, Run};
use crate::clients::ClientFlag;
use crate::connection::Connection;
use crate::connection::routing::join::all;
use crate::session::ReplyMode;
use crate::worker::Ticket;

/// Maximum number of groups that a connection asks at once. Each part has a buffer for its replies.
const MAX_PARTS: usize = 32;

/// Where the items of a proposal go.
pub(super) struct Scatter {
    /// The target of each part.
    pub(super) targets: Vec<Target>,
    /// The part of each item.
    pub(super) parts: Vec<usize>,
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
        &mut self,
        run: &mut Run<'_>,
        request: &mut ProposalRequest,
        next: &mut usize,
        window: usize,
    ) -> Option<Scatter> {
        let session = &self.session;
        if run.routes.is_none()
            || session.needs_attention()
            || self.is_held_back()
            || session.reply_mode != ReplyMode::On
            || request.items.is_empty()
            || !request.items.iter().all(Item::is_repeatable)
            || request.runs_script
        {
            return None;
        }
        let gathered = request.items.len();
        let (mut targets, mut parts) = (vec![request.target], vec![0; gathered]);
        // Reads at the end that this node answers by itself are cheaper afterwards.
        let mut end = gathered;
        let (mut at, mut hints) = (*next, Vec::new());
        while at < request.requests.len() && parts.len() < window {
            if let Some(command) = self.caching_hint(request.args(at)) {
                hints.push((at, command));
                at += 1;
                continue;
            }
            let Some((target, item)) = self.scatterable(run, request, at) else {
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
            at = requests_of(&item).end;
            request.items.push(item);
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
        let mut hints = hints.into_iter().peekable();
        for (item, part) in request.items.iter().zip(&parts).skip(gathered) {
            let (requests, target) = (requests_of(item), targets[*part]);
            while let Some((at, command)) = hints.next_if(|(at, _)| *at < requests.start) {
                self.run_caching_hint(at, command, request.args(at));
            }
            match item {
                Item::Command { command, .. } => {
                    self.remember(target, *command, request.args(requests.start))
                }
                Item::Transaction(it) => it
                    .commands()
                    .for_each(|(command, _, args)| self.remember(target, command, args)),
                Item::Expire(_) => {}
            }
            self.use_caching_hint(requests.start);
            *next = requests.end;
        }
        if let Some(Item::Command { command, .. }) = request.items.last() {
            self.note_command(*command);
        }
        Some(Scatter { targets, parts })
    }

    /// Returns the request or transaction at `at` if it only reads keys, and needs nothing else.
    fn scatterable(
        &self,
        run: &mut Run<'_>,
        request: &ProposalRequest,
        at: usize,
    ) -> Option<(Target, Item)> {
        let args = request.args(at);
        let command = commands::lookup(args).ok()?;
        if !(matches!(command.handler, Handler::Read(_)) || is_multi(&command))
            || command.runs_script()
            || self.guard.worker.node.attention.any()
            || self.session.user.denies(command, args).is_some()
        {
            return None;
        }
        match self.course(run.routes.as_ref(), command, args) {
            Disposition::Keyed(target, command) => Some((
                target,
                Item::Command {
                    request: at,
                    database: self.session.database,
                    command,
                },
            )),
            Disposition::Multi(_) => {
                let (transaction, _, target) = self.read_transaction(run, request, at)?;
                Some((target, Item::Transaction(transaction))).filter(|it| it.1.is_repeatable())
            }
            _ => None,
        }
    }

    /// Has the gathered reads answered by their groups. Returns how many have their replies; the
    /// others are handed back.
    pub(super) async fn read_scattered(&mut self, scatter: &Scatter) -> usize {
        let mut whole = self.proposal.take().expect("nothing is under way");
        whole.request.protocol = self.session.protocol;
        whole.request.allow_hand_back();
        let before = whole.outcome.replies.len();
        if self
            .read_local_replicas(&mut whole, scatter)
            .await
            .is_none()
        {
            self.read_parts(&mut whole, scatter).await;
        }
        if let Some(meter) = &mut self.meter {
            meter.count_items(&self.guard.worker, &whole, before);
        }
        let placed = whole.request.items.len();
        if self.caching_hints.is_some() {
            self.answer_caching_hints(&mut whole, before);
        }
        self.clear_items(&mut whole.request);
        self.proposal = Some(whole);
        placed
    }

    /// `None` if the groups have to be asked, also because it matters who answers, or how long it takes.
    async fn read_local_replicas(&mut self, whole: &mut Proposal, scatter: &Scatter) -> Option<()> {
        let (worker, began_ns) = (self.guard.worker.clone(), boot_ns());
        if self.session.tracking.is_some()
            || self.trace.is_some()
            || self.guard.client.has(ClientFlag::Readonly)
            || worker.node.profiler.times_all()
            || worker.node.hotkeys.is_on()
        {
            return None;
        }
        Reads::scattered_here(&worker, &self.session, whole, scatter).await?;
        for target in &scatter.targets {
            self.session.marks.note_answer(*target, true);
        }
        whole.outcome.ran_here = true;
        self.note_answered(whole, boot_ns() - began_ns);
        whole.outcome.ran_here = false;
        Some(())
    }

    /// Sends each group its part, and places the replies.
    async fn read_parts(&mut self, whole: &mut Proposal, scatter: &Scatter) {
        let began_ns = boot_ns();
        let asked = self.divide(whole, scatter).into_iter();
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
        for (at, &part) in scatter.parts.iter().enumerate() {
            if !parts[part].place(whole, at) {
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
            let part = &mut parts[part].1.request;
            match *item {
                Item::Command {
                    request,
                    database,
                    command,
                } => {
                    part.items.push(Item::Command {
                        request: part.requests.len(),
                        database,
                        command,
                    });
                    part.requests
                        .push(&mut part.buffer, whole.request.args(request).iter());
                }
                Item::Transaction(ref it) => part.items.push(Item::Transaction(copy_of(it))),
                Item::Expire(_) => unreachable!("only reads are scattered"),
            }
        }
        (parts.iter_mut()).for_each(|(_, part)| self.offer_to_copies(part));
        parts
    }
}

impl ScatterPart {
    /// Gives its next reply to the item of `whole` at `at`. False if it has none, or there is no
    /// room; that item and those behind it are handed back then.
    fn place(&mut self, whole: &mut Proposal, at: usize) -> bool {
        self.placed_bytes += whole.request.items[at].confirmation_bytes();
        let replies = self
            .proposal
            .outcome
            .replies
            .get(self.placed_bytes..)
            .unwrap_or_default();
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

/// The indexes of the requests of a gathered item.
pub(super) fn requests_of(item: &Item) -> Range<usize> {
    let first = item.first_request().expect("it was not queued");
    match item {
        Item::Transaction(it) => first..first + it.steps.len() + 2,
        _ => first..first + 1,
    }
}

fn copy_of(transaction: &Transaction) -> Box<Transaction> {
    let mut copy = Box::new(Transaction {
        multi: transaction.multi,
        ..Transaction::default()
    });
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
