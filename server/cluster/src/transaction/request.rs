//! [`TransactionRequest`]: a single command or an EXEC, in one form.

use std::collections::BTreeMap;

use bailiwick_frame::{Args, Protocol};
use bailiwick_group::proposal::{Item, ProposalRequest};
use bailiwick_keyspace::WatchState;
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::{CommandRef, FanOut, Keys, Sources, needs_whole_groups};
use bailiwick_state_machine::state::{Watched, is_removal};

/// One command of a transaction.
#[derive(Clone, Copy)]
pub(super) struct RequestStep<'a> {
    pub(super) command: CommandRef,
    pub(super) database: usize,
    pub(super) args: Args<'a>,
}

/// What is to happen atomically.
pub(super) struct TransactionRequest<'a> {
    pub(super) steps: Vec<RequestStep<'a>>,
    /// Each with the group that has reported its state.
    pub(super) watched: Vec<(GroupId, &'a Watched)>,
    pub(super) protocol: Protocol,
    /// What the client's node tells the scripts, as the argument of `_GIVEN`.
    pub(super) given: Option<Vec<u8>>,
    /// True for a command outside of MULTI.
    pub(super) is_command: bool,
}

/// The keys that the only item of a proposal names or watches; some of them several times.
#[must_use]
pub fn named_keys(proposal: &ProposalRequest) -> Vec<&[u8]> {
    TransactionRequest::of(proposal).keys()
}

/// Whether these commands make a transaction about all keys: one of them needs all groups as a whole,
/// and each can be a step.
pub fn locks_whole_groups(mut commands: impl Iterator<Item = CommandRef>) -> bool {
    let mut is_needed = false;
    let all_fit = commands.all(|it| {
        is_needed |= needs_whole_groups(&it);
        it.keys != Keys::None || it.fan_out == FanOut::Anywhere || needs_whole_groups(&it)
    });
    all_fit && is_needed
}

impl<'a> RequestStep<'a> {
    pub(super) fn keys(self) -> impl Iterator<Item = &'a [u8]> {
        let indexes = self.command.keys.indexes(self.args);
        indexes.map(move |at| self.args.arg(at))
    }

    /// The keys from which it takes or reads elements.
    pub(super) fn sources(self) -> Option<Sources<'a>> {
        Sources::of(&self.command, self.args, 0)
    }

    /// The SHA-1 of the script that it calls by that name.
    pub(super) fn script_name(self) -> Option<&'a [u8]> {
        self.command.script_name(self.args)
    }
}

impl<'a> TransactionRequest<'a> {
    /// The only item of a proposal.
    pub(super) fn of(proposal: &'a ProposalRequest) -> Self {
        let step = |(command, database, args)| RequestStep {
            command,
            database,
            args,
        };
        let (mut steps, mut watched) = (Vec::new(), Vec::new());
        match &proposal.items[0] {
            Item::Command {
                request,
                database,
                command,
            } => {
                steps.push(step((*command, *database, proposal.args(*request))));
            }
            Item::Transaction(transaction) => {
                steps.extend(transaction.commands().map(step));
                let known = transaction.across.iter().flatten().copied();
                let groups = known.chain(proposal.target.group().into_iter().cycle());
                watched.extend(groups.zip(&transaction.watched));
            }
            Item::Expire(_) => {}
        }
        let given = proposal.given.as_ref().map(|(answers, may_ask)| {
            let mut bytes = Vec::new();
            answers.put(*may_ask, &mut bytes);
            bytes
        });
        Self {
            given,
            steps,
            watched,
            protocol: proposal.protocol,
            is_command: matches!(proposal.items[0], Item::Command { .. }),
        }
    }

    /// Whether a watched key is known to have changed. One that was watched in two groups has moved.
    pub(super) fn has_changed(&self) -> bool {
        let mut homes = BTreeMap::new();
        self.watched.iter().any(|(group, it)| {
            it.state == WatchState::CHANGED
                || homes
                    .insert(&it.key, group)
                    .is_some_and(|other| other != group)
        })
    }

    /// The keys that it names or watches; some of them several times.
    pub(super) fn keys(&self) -> Vec<&'a [u8]> {
        let watched = self.watched.iter().map(|&(_, it)| &*it.key);
        watched
            .chain(self.steps.iter().flat_map(|it| it.keys()))
            .collect()
    }

    pub(super) fn runs_script(&self) -> bool {
        self.steps.iter().any(|it| it.command.runs_script())
    }

    /// Whether it can do without the log.
    pub(super) fn only_reads(&self) -> bool {
        !self.runs_script()
            && !self.concerns_all_keys()
            && !self.steps.iter().any(|it| it.command.is_write())
    }

    pub(super) fn concerns_all_keys(&self) -> bool {
        self.steps.iter().any(|it| needs_whole_groups(&it.command))
    }

    /// Whether it may run on a full disk.
    pub(super) fn only_removes(&self) -> bool {
        (self.steps.iter()).all(|it| !it.command.is_write() || is_removal(it.command))
    }

    /// The only database that it can use, if there is such a one.
    pub(super) fn database(&self) -> Option<usize> {
        let crosses = |it: &RequestStep<'_>| matches!(it.command.name, "move" | "copy" | "swapdb");
        if self.runs_script() || self.steps.iter().any(crosses) {
            return None;
        }
        let watched = self.watched.iter().map(|(_, it)| it.database);
        let mut all = self.steps.iter().map(|it| it.database).chain(watched);
        let first = all.next()?;
        all.all(|it| it == first).then_some(first)
    }

    /// The size of its arguments and watched keys.
    pub(super) fn bytes(&self) -> usize {
        let words = self.steps.iter().flat_map(|it| it.args.iter());
        let watched = self.watched.iter().map(|(_, it)| &*it.key);
        words.chain(watched).map(<[u8]>::len).sum()
    }
}
