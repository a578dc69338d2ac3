//! Divides a proposal among shards for a joint commit, and merges their replies.
//!
//! A shard's share of a MULTI stays a transaction, so that blocked clients see no state in between.

use std::mem;
use std::ops::Range;

use bailiwick_frame::{Protocol, reply};
use bailiwick_group::proposal::{Item, Proposal, ProposalOutcome, Transaction, TransactionStep};
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::CommandError;

use crate::fit::BatchFit;
use crate::reply::{write_item, write_step};
use crate::request::{RequestStep, steps_of};
use crate::split::{PartReply, by_place, words_for};

/// The items of a proposal as ordinary proposals for their groups, and how their replies fit together.
#[derive(Default)]
pub(crate) struct Shares {
    /// One for each group. The caller takes them, and has them answered.
    pub(crate) parts: Vec<Box<Proposal>>,
    /// The groups of the parts.
    groups: Vec<GroupId>,
    /// In the order of their steps.
    pieces: Vec<StepPiece>,
    /// The keys of the steps that are divided, as indexes among their arguments.
    keys: Vec<usize>,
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
    /// Its place in [`Shares::keys`]; empty if it is the whole step.
    keys: Range<usize>,
}

/// The replies of a part that are yet to be used.
struct PartCursor<'a> {
    outcome: &'a ProposalOutcome,
    next_item: usize,
    /// The rest of the replies to the steps of the item before that.
    rest: &'a [u8],
}

impl Shares {
    /// Divides a proposal that [fits](crate::fit()) as a whole, and has no central steps.
    pub(crate) fn of(whole: &Proposal, fit: &BatchFit) -> Self {
        let (mut shares, mut key_groups) = (Self::default(), &fit.key_groups[..]);
        let mut keys = Vec::new();
        shares.pieces.reserve(fit.steps);
        for item in &whole.request.items {
            shares.sharing.clear();
            shares.items += 1;
            for step in steps_of(&whole.request, item) {
                let indexes = || step.command.keys.indexes(step.args);
                let groups = key_groups.split_off(..indexes().count());
                match groups.expect("each key has a group") {
                    [group, others @ ..] if others.iter().all(|it| it == group) => {
                        let part = shares.part_for(*group, whole, fit);
                        shares.add_words(part, item, step, step.args.iter());
                        shares.add_piece(part, shares.keys.len());
                    }
                    groups => {
                        keys.clear();
                        keys.extend(indexes().zip(groups.iter().copied()));
                        for own in by_place(&mut keys, |it| it.1) {
                            let part = shares.part_for(own[0].1, whole, fit);
                            shares.add_divided(part, item, step, own);
                        }
                    }
                }
                shares.steps += 1;
            }
        }
        shares
    }

    /// Adds a step for only these of its keys to a part.
    fn add_divided(
        &mut self,
        part: usize,
        item: &Item,
        step: RequestStep<'_>,
        keys: &[(usize, GroupId)],
    ) {
        let (indexes, first_key) = (keys.iter().map(|it| it.0), self.keys.len());
        let words = words_for(&step.command, step.args, indexes.clone());
        self.add_words(part, item, step, words);
        self.keys.extend(indexes);
        self.add_piece(part, first_key);
    }

    fn add_piece(&mut self, part: usize, first_key: usize) {
        self.pieces.push(StepPiece {
            step: self.steps,
            part,
            keys: first_key..self.keys.len(),
        });
    }

    #[inline]
    fn part_for(&mut self, group: GroupId, whole: &Proposal, fit: &BatchFit) -> usize {
        let known = self.groups.iter().position(|it| *it == group);
        known.unwrap_or_else(|| self.add_part(group, whole, fit))
    }

    /// Begins the part of a group, with room for what its share of the keys is likely to take.
    fn add_part(&mut self, group: GroupId, whole: &Proposal, fit: &BatchFit) -> usize {
        let keys = fit.key_groups.iter().filter(|it| **it == group).count();
        let (items, bytes) = (keys.min(fit.items), fit.bytes / fit.key_groups.len() * keys);
        let (mut part, asked) = (Proposal::spare(whole.mailbox.clone(), 0), &whole.request);
        let request = &mut part.request;
        (request.target, request.protocol) = (group.into(), asked.protocol);
        (request.author, request.client) = (asked.author, asked.client);
        request.users.clone_from(&asked.users);
        request.wants_ends = true;
        request.buffer.reserve(bytes);
        request.items.reserve(items);
        request.serials.reserve(items);
        part.outcome.ends.reserve(items);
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

    /// Appends the confirmations and replies for all items of the proposal, from its answered parts.
    pub(crate) fn merge(self, parts: Vec<Box<Proposal>>, whole: &mut Proposal) {
        whole.outcome.involved = self.groups;
        whole.outcome.involved.sort_unstable();
        if !parts.iter().all(|it| has_run(it)) {
            return whole.fail(&CommandError::UNCERTAIN);
        }
        let mut cursors = Vec::from_iter(parts.iter().map(|it| PartCursor::new(&it.outcome)));
        let items = whole.request.items.len();
        let (request, protocol) = (&whole.request, whole.request.protocol);
        let (mut by_step, mut replies) =
            (self.pieces.chunk_by(|a, b| a.step == b.step), Vec::new());
        for item in &request.items {
            let steps = steps_of(request, item);
            write_item((item, protocol), steps, &mut whole.outcome, |step, out| {
                replies.clear();
                // Each step has a piece, since one without keys would be central.
                for piece in by_step.next().unwrap_or_default() {
                    let reply = cursors[piece.part].next_reply(item, protocol);
                    let keys = self.keys[piece.keys.clone()].to_vec();
                    replies.push(PartReply { keys, reply });
                }
                write_step(step, &replies, out)
            });
        }
        whole.outcome.answered = items;
        let nanos: u64 = parts.iter().map(|it| it.outcome.run_nanos()).sum();
        whole.outcome.step_nanos = nanos / self.steps.max(1) as u64;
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
