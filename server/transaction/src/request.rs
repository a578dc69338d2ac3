//! [`TransactionRequest`]: a single command, an EXEC or a batch of these, in one form.

use std::collections::BTreeMap;
use std::ops::Range;

use bailiwick_authority::transactions::Key;
use bailiwick_frame::{Args, Protocol};
use bailiwick_group::proposal::{Item, ProposalRequest};
use bailiwick_keyspace::WatchState;
use bailiwick_replication::{Feature, GroupId, Level};
use bailiwick_state_machine::commands::{
    CommandRef, FanOut, Keys, Sources, finds_keys, is_listing, listed_head, may_narrow,
    needs_whole_groups, reaches_any,
};
use bailiwick_state_machine::state::Watched;

use bailiwick_cluster::routing::retry_policy::keys_of;
use bailiwick_state_machine::commands::{Flag, Split};

/// One command of a transaction.
#[derive(Clone, Copy)]
pub(crate) struct RequestStep<'a> {
    pub(crate) command: CommandRef,
    pub(crate) database: usize,
    pub(crate) args: Args<'a>,
}

/// An item, and its place in a transaction.
pub(crate) struct ItemSpan<'a> {
    pub(crate) item: &'a Item,
    /// Index of its proposal among those of the transaction.
    pub(crate) proposal: usize,
    /// Index into that proposal's items.
    pub(crate) position: usize,
    pub(crate) steps: Range<usize>,
}

/// What is to happen atomically.
pub(crate) struct TransactionRequest<'a> {
    pub(crate) steps: Vec<RequestStep<'a>>,
    /// In their serial order.
    pub(crate) items: Vec<ItemSpan<'a>>,
    /// Each with the group that has reported its state.
    pub(crate) watched: Vec<(GroupId, &'a Watched)>,
    pub(crate) protocol: Protocol,
    /// What this node tells the scripts of each proposal, as the argument of `_GIVEN`.
    pub(crate) given: Vec<Option<Vec<u8>>>,
    /// True for a command outside of MULTI and of a batch.
    pub(crate) is_command: bool,
    /// True if it began with several items, so that one must not make the others wait or fail.
    pub(crate) is_batch: bool,
}

/// The keys that the items of a proposal name or watch; some of them several times.
#[must_use]
pub fn named_keys(proposal: &ProposalRequest) -> Vec<&[u8]> {
    match &proposal.items[..] {
        [only @ Item::Command { .. }] => keys_of(proposal, only),
        _ => TransactionRequest::of(proposal).keys(),
    }
}

/// The commands of one of a proposal's items.
#[inline(always)]
pub(crate) fn steps_of<'a>(
    proposal: &'a ProposalRequest,
    item: &'a Item,
) -> impl Iterator<Item = RequestStep<'a>> {
    let all = proposal.steps_of(item);
    all.map(|(command, database, args)| RequestStep {
        command,
        database,
        args,
    })
}

/// Whether these commands make a transaction about all keys: one of them needs all groups as a whole,
/// and each can be a step.
pub fn locks_whole_groups(commands: impl Iterator<Item = CommandRef>, level: Level) -> bool {
    let (mut is_needed, mut changes_all_keys, mut needs_calls) = (false, false, false);
    for command in commands {
        if needs_whole_groups(&command) {
            is_needed = true;
            changes_all_keys |= command.is_write();
        } else if is_listing(&command) {
            needs_calls = true;
        } else if command.keys == Keys::None
            && command.fan_out != FanOut::Anywhere
            && (command.fan_out != FanOut::Everywhere || level.lacks(Feature::TRANSACTION_CALLS))
        {
            return false;
        }
    }
    match needs_calls {
        true => level.has(Feature::TRANSACTION_CALLS) && !changes_all_keys,
        false => is_needed,
    }
}

impl<'a> RequestStep<'a> {
    #[inline]
    pub(crate) fn keys(self) -> impl Iterator<Item = &'a [u8]> {
        let indexes = self.command.keys.indexes(self.args);
        indexes.map(move |at| self.args.arg(at))
    }

    /// Whether it may use keys that it does not name.
    pub(crate) fn finds_keys(self) -> bool {
        finds_keys(&self.command, self.args)
    }

    /// Whether it can do without the log.
    pub(crate) fn only_reads(self) -> bool {
        !self.command.is_write() && !self.command.runs_script() && !self.command.concerns_all_keys()
    }

    /// The keys from which it takes or reads elements.
    pub(crate) fn sources(self) -> Option<Sources<'a>> {
        Sources::of(&self.command, self.args, 0)
    }

    /// The SHA-1s of the scripts that it calls or asks about.
    pub(crate) fn needed_scripts(self) -> impl Iterator<Item = &'a [u8]> {
        self.command.needed_scripts(self.args)
    }
}

impl<'a> TransactionRequest<'a> {
    /// All items of a proposal.
    pub(crate) fn of(proposal: &'a ProposalRequest) -> Self {
        Self::new(&[proposal], &[proposal.items.len()])
    }

    /// The items of each proposal, up to its limit.
    pub(crate) fn new(proposals: &[&'a ProposalRequest], limits: &[usize]) -> Self {
        let is_batch = !matches!(proposals, [only] if only.items.len() == 1);
        let count = limits.iter().sum();
        let (mut steps, mut items) = (Vec::with_capacity(count), Vec::with_capacity(count));
        let mut watched = Vec::new();
        for (at, &proposal) in proposals.iter().enumerate() {
            for (position, item) in proposal.items[..limits[at]].iter().enumerate() {
                let first = steps.len();
                steps.extend(steps_of(proposal, item));
                items.push(ItemSpan {
                    item,
                    proposal: at,
                    position,
                    steps: first..steps.len(),
                });
                if let Item::Transaction(transaction) = item {
                    let known = transaction.across.iter().flatten().copied();
                    let groups = known.chain(proposal.target.group().into_iter().cycle());
                    watched.extend(groups.zip(&transaction.watched));
                }
            }
        }
        let given = proposals.iter().map(|proposal| {
            let (answers, may_ask) = proposal.given.as_ref()?;
            let mut bytes = Vec::new();
            answers.put(*may_ask, &mut bytes);
            Some(bytes)
        });
        Self {
            given: given.collect(),
            steps,
            items,
            watched,
            protocol: proposals[0].protocol,
            is_command: !is_batch && matches!(proposals[0].items[0], Item::Command { .. }),
            is_batch,
        }
    }

    pub(crate) fn steps_in(&self, span: &ItemSpan<'_>) -> &[RequestStep<'a>] {
        &self.steps[span.steps.clone()]
    }

    /// Whether the proposal of the item with this index has others.
    pub(crate) fn is_pipelined(&self, item: usize) -> bool {
        let continues = |at: usize| self.items.get(at).is_some_and(|it| it.position > 0);
        continues(item) || continues(item + 1)
    }

    /// Whether such an item may use keys that it does not name.
    pub(crate) fn has_pipeline_that_finds_keys(&self) -> bool {
        self.items.iter().enumerate().any(|(at, span)| {
            self.is_pipelined(at) && self.steps_in(span).iter().any(|it| it.finds_keys())
        })
    }

    /// The keys whose children need homes. An item that only reads gives them none by joining a batch.
    pub(crate) fn keys_to_locate(&self) -> Vec<&'a [u8]> {
        if !self.is_batch {
            return self.keys();
        }
        let writes = self.items.iter().filter(|it| it.item.is_write());
        let steps = writes.flat_map(|it| self.steps_in(it));
        steps.flat_map(|it| it.keys()).collect()
    }

    /// Whether a watched key is known to have changed. One that was watched in two groups has moved.
    pub(crate) fn has_changed(&self) -> bool {
        let mut homes = BTreeMap::new();
        self.watched.iter().any(|(group, it)| {
            it.state == WatchState::CHANGED
                || homes
                    .insert(&it.key, group)
                    .is_some_and(|other| other != group)
        })
    }

    /// The keys that it names or watches; some of them several times.
    pub(crate) fn keys(&self) -> Vec<&'a [u8]> {
        let watched = self.watched.iter().map(|&(_, it)| &*it.key);
        watched
            .chain(self.steps.iter().flat_map(|it| it.keys()))
            .collect()
    }

    pub(crate) fn runs_script(&self) -> bool {
        self.steps.iter().any(|it| it.command.runs_script())
    }

    /// Whether it can do without the log.
    pub(crate) fn only_reads(&self) -> bool {
        !self.is_batch && self.steps.iter().all(|it| it.only_reads())
    }

    pub(crate) fn concerns_all_keys(&self) -> bool {
        self.steps.iter().any(|it| it.command.concerns_all_keys())
    }

    /// Whether a step about all keys may concern those of these prefixes. Scripts are checked as they run.
    pub(crate) fn reaches_any(&self, prefixes: &[Key]) -> bool {
        let mut steps = self
            .steps
            .iter()
            .filter(|it| it.command.concerns_all_keys());
        steps.any(|it| reaches_any(listed_head(&it.command, it.args), prefixes))
    }

    /// Whether calls can take the place of loans, or are needed for listings.
    pub(crate) fn may_make_calls(&self) -> bool {
        let mut commands = self.steps.iter().map(|it| it.command);
        if self.is_command {
            // The others need whole values, or have their own way to avoid loans.
            commands.any(|it| {
                it.runs_script() || matches!(it.split, Split::Member | Split::PairsIfAbsent)
            })
        } else if self.concerns_all_keys() {
            // Without a script, each group can answer KEYS and DBSIZE as a step.
            !commands
                .clone()
                .any(|it| it.concerns_all_keys() && it.is_write())
                && commands
                    .any(|it| it.runs_script() || is_listing(&it) && !needs_whole_groups(&it))
        } else {
            !self.only_reads()
        }
    }

    /// Whether calls could spare a step the loan of a large set.
    pub(crate) fn may_narrow(&self) -> bool {
        self.steps.iter().any(|it| may_narrow(&it.command)) && !self.concerns_all_keys()
    }

    /// Whether it may run on a full disk.
    pub(crate) fn only_removes(&self) -> bool {
        (self.steps.iter()).all(|it| !it.command.is_write() || it.command.only_removes())
    }

    /// The only database that it can use, if there is such a one.
    pub(crate) fn database(&self) -> Option<usize> {
        let crosses = |it: &RequestStep<'_>| it.command.has(Flag::CrossesDatabases);
        if self.runs_script() || self.steps.iter().any(crosses) {
            return None;
        }
        let watched = self.watched.iter().map(|(_, it)| it.database);
        let mut all = self.steps.iter().map(|it| it.database).chain(watched);
        let first = all.next()?;
        all.all(|it| it == first).then_some(first)
    }

    /// The size of its arguments and watched keys.
    pub(crate) fn bytes(&self) -> usize {
        let words = self.steps.iter().flat_map(|it| it.args.iter());
        let watched = self.watched.iter().map(|(_, it)| &*it.key);
        words.chain(watched).map(<[u8]>::len).sum()
    }
}
