//! Divides a proposal among shards for a joint commit, and merges their replies.
//!
//! A shard's share of a MULTI stays a transaction, so that blocked clients see no state in between.

use std::iter::once;
use std::mem;

use bailiwick_frame::{Protocol, reply};
use bailiwick_group::proposal::{Item, Proposal, ProposalOutcome, Transaction, TransactionStep};
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::CommandError;

use super::BatchFit;
use super::reply::{write_item, write_step};
use super::request::{RequestStep, TransactionRequest, steps_of};
use crate::routing::fan_out::PartReply;

/// The items of a proposal as ordinary proposals for their groups.
#[derive(Default)]
pub struct SplitRequest {
    /// One for each group. The caller takes them, and has them answered.
    pub parts: Vec<Box<Proposal>>,
    /// The groups of the parts.
    groups: Vec<GroupId>,
    /// In the order of their steps.
    pieces: Vec<StepPiece>,
    /// The number of steps so far.
    steps: usize,
    /// The number of items so far.
    items: usize,
    /// The parts that have a share of the last item.
    sharing: Vec<usize>,
}

/// What one group runs of a step.
struct StepPiece {
    step: usize,
    part: usize,
    /// The indexes of its keys among the step's arguments, if the step is divided.
    keys: Vec<usize>,
}

/// The replies of a part that are yet to be used.
struct PartCursor<'a> {
    outcome: &'a ProposalOutcome,
    next_item: usize,
    /// The rest of the replies to the steps of the item before that.
    rest: &'a [u8],
}

impl SplitRequest {
    /// Divides a proposal that [fits](super::fit()) as a whole. `None` if a step needs keys of several
    /// groups at once, or may use keys that it does not name.
    #[must_use]
    pub fn of(whole: &Proposal, fit: &BatchFit) -> Option<Self> {
        let (mut split, mut key_groups) = (Self::default(), &fit.key_groups[..]);
        split.pieces.reserve(fit.steps);
        for item in &whole.request.items {
            split.sharing.clear();
            split.items += 1;
            for step in steps_of(&whole.request, item) {
                let keys = step.command.keys.indexes(step.args).count();
                split.add_step(key_groups.split_off(..keys)?, whole, item, step)?;
                split.steps += 1;
            }
        }
        Some(split)
    }

    /// Takes the parts, whose items follow so many others in their round.
    pub fn take_parts(&mut self, earlier_items: usize) -> Vec<Box<Proposal>> {
        let serials = self.parts.iter_mut().flat_map(|it| &mut it.request.serials);
        serials.for_each(|it| *it += earlier_items);
        mem::take(&mut self.parts)
    }

    fn add_step(
        &mut self,
        key_groups: &[GroupId],
        whole: &Proposal,
        item: &Item,
        step: RequestStep<'_>,
    ) -> Option<()> {
        let (args, first) = (step.args, *key_groups.first()?);
        if step.finds_keys() {
            return None;
        }
        if key_groups.iter().all(|it| *it == first) {
            let part = self.part_for(first, whole);
            self.add_words(part, item, step, args.iter());
            self.note_piece(part, Vec::new());
            return Some(());
        }
        if !step.is_divisible() {
            return None;
        }
        let indexes = || step.command.keys.indexes(args);
        let width = 1 + usize::from(step.is_mset());
        let (behind_keys, earlier) = (indexes().last()? + width, self.pieces.len());
        for &group in key_groups {
            let part = self.part_for(group, whole);
            if self.pieces[earlier..].iter().any(|it| it.part == part) {
                continue;
            }
            let own = indexes().zip(key_groups).filter(|it| *it.1 == group);
            let keys = Vec::from_iter(own.map(|it| it.0));
            let operands = keys.iter().flat_map(|&at| at..at + width);
            let words = once(0).chain(operands).chain(behind_keys..args.len());
            self.add_words(part, item, step, words.map(|at| args.arg(at)));
            self.note_piece(part, keys);
        }
        Some(())
    }

    fn part_for(&mut self, group: GroupId, whole: &Proposal) -> usize {
        if let Some(part) = self.groups.iter().position(|it| *it == group) {
            return part;
        }
        let (mut part, asked) = (Proposal::spare(whole.mailbox.clone(), 0), &whole.request);
        let request = &mut part.request;
        (request.target, request.protocol) = (group.into(), asked.protocol);
        (request.author, request.client) = (asked.author, asked.client);
        request.wants_ends = true;
        self.parts.push(part);
        self.groups.push(group);
        self.groups.len() - 1
    }

    /// Adds a piece of a step to a part.
    fn add_words<'w>(
        &mut self,
        part: usize,
        item: &Item,
        step: RequestStep<'_>,
        words: impl Iterator<Item = &'w [u8]>,
    ) {
        let (asked, database, command) =
            (&mut self.parts[part].request, step.database, step.command);
        if matches!(item, Item::Command { .. }) {
            asked.serials.push(self.items);
            asked.items.push(Item::Command {
                request: asked.requests.len(),
                database,
                command,
            });
            return asked.requests.push(&mut asked.buffer, words);
        }
        if !self.sharing.contains(&part) {
            self.sharing.push(part);
            asked.serials.push(self.items);
            asked.items.push(Item::Transaction(Transaction::spare()));
        }
        if let Some(Item::Transaction(share)) = asked.items.last_mut() {
            let request = share.arguments.push(words);
            share.steps.push(TransactionStep::Command {
                request,
                database,
                command,
            });
        }
    }

    fn note_piece(&mut self, part: usize, keys: Vec<usize>) {
        let step = self.steps;
        self.pieces.push(StepPiece { step, part, keys });
    }

    /// Takes its parts from the front of `answered`, and appends the confirmations and replies for all
    /// items of the proposal.
    pub fn merge(self, answered: &mut impl Iterator<Item = Box<Proposal>>, whole: &mut Proposal) {
        let parts = Vec::from_iter(answered.take(self.groups.len()));
        whole.outcome.involved = self.groups;
        whole.outcome.involved.sort_unstable();
        if !parts.iter().all(|it| has_run(it)) {
            return whole.fail(&CommandError::UNCERTAIN);
        }
        let mut cursors = Vec::from_iter(parts.iter().map(|it| PartCursor::new(&it.outcome)));
        let items = whole.request.items.len();
        let request = TransactionRequest::of_batch(&[&whole.request], &[items]);
        let (mut pieces, mut replies) = (self.pieces.into_iter().peekable(), Vec::new());
        for span in &request.items {
            write_item(&request, span, &mut whole.outcome, |step, out| {
                replies.clear();
                while let Some(StepPiece { part, keys, .. }) = pieces.next_if(|it| it.step == step)
                {
                    let reply = cursors[part].next_reply(span.item, request.protocol);
                    replies.push(PartReply { keys, reply });
                }
                write_step(request.steps[step], &replies, out)
            });
        }
        whole.outcome.answered = items;
        parts.into_iter().for_each(Proposal::recycle);
    }
}

/// Whether a shard has answered all items of a part. Despite its vote it may not have, for example
/// because of `skip-entries`, while the other shards have applied their parts.
fn has_run(part: &Proposal) -> bool {
    let outcome = &part.outcome;
    !outcome.is_uncertain
        && !outcome.is_discarded
        && outcome.unserved.is_empty()
        && outcome.ends.len() >= part.request.items.len()
}

impl<'a> PartCursor<'a> {
    fn new(outcome: &'a ProposalOutcome) -> Self {
        // The client is charged for the merged replies instead.
        outcome.room.release();
        Self {
            outcome,
            next_item: 0,
            rest: &[],
        }
    }

    /// Returns the reply to the next piece, which belongs to this item.
    fn next_reply(&mut self, item: &Item, protocol: Protocol) -> &'a [u8] {
        if self.rest.is_empty() {
            let ProposalOutcome { replies, ends, .. } = self.outcome;
            let start = self.next_item.checked_sub(1).map_or(0, |it| ends[it]);
            self.rest = &replies[start..ends[self.next_item]];
            self.next_item += 1;
            if matches!(item, Item::Command { .. }) {
                return mem::take(&mut self.rest);
            }
            let header_end = self.rest.iter().position(|it| *it == b'\n');
            self.rest = &self.rest[header_end.map_or(0, |at| at + 1)..];
        }
        let len = reply::extent_at_any_depth(self.rest, protocol);
        let (reply, rest) = self.rest.split_at(len.expect("a step has a reply"));
        self.rest = rest;
        reply
    }
}
