//! Steps about all keys of a group: FLUSHALL, FLUSHDB, SWAPDB, DBSIZE, KEYS, STAGEBEGIN and
//! STAGECOMMIT.
//!
//! The scratch keyspace has only the keys that the transaction names. No other step touches the rest,
//! so it stays where it is, and [`WholeGroup`] knows in which database the steps see it.

use std::collections::BTreeSet;

use bailiwick_authority::transactions::DatabaseChange;
use bailiwick_frame::{Args, Encoder};
use bailiwick_ids::{Feature, Level};
use bailiwick_keyspace::Keyspace;

use super::part::PartStep;
use crate::commands::glob::Glob;
use crate::commands::redis::flush;
use crate::commands::{
    Command, FanOut, Flag, Outcome, StageRequest, WriteContext, changes_stage, check_writable,
};

/// Keys with their databases.
type WrittenKeys = Vec<(usize, Box<[u8]>)>;

/// Whether a command can be a step of a transaction that locks all groups as a whole.
#[must_use]
pub fn needs_whole_groups(command: &Command) -> bool {
    command.concerns_all_keys()
        && (matches!(
            command.fan_out,
            FanOut::Flush | FanOut::Count | FanOut::Keys
        ) || command.has(Flag::CrossesDatabases)
            || changes_stage(command))
}

/// Begins to note the keys that are written in a scratch keyspace. The part bounds their number.
pub(super) fn track_written(scratch: &mut Keyspace, level: Level) {
    match level.has(Feature::TRANSACTION_CALLS) {
        true => scratch.track_all_changes(),
        false => drop(scratch.track_changes(b"")),
    }
}

/// The keys that were written in a scratch keyspace since the last call; `None` if they are too many.
pub(super) fn take_written(scratch: &Keyspace) -> Option<WrittenKeys> {
    let changes = scratch.take_changes(b"", usize::MAX);
    changes.filter(|it| !it.restart).map(|it| it.keys)
}

/// What the steps so far have done to the databases.
pub(super) struct WholeGroup<'a> {
    /// The group's keys that are in a scratch keyspace, here or in the decider.
    named: BTreeSet<&'a [u8]>,
    /// For each database, the one of the group that has its other keys; `None` once it is cleared.
    origins: Vec<Option<usize>>,
    changes: Vec<DatabaseChange>,
    /// The keys that were written before the last of `changes`, where they are after it.
    written: Option<BTreeSet<(usize, Box<[u8]>)>>,
}

impl<'a> WholeGroup<'a> {
    pub(super) fn new(named: Args<'a>, group: &Keyspace) -> Self {
        Self {
            named: named.iter().collect(),
            origins: (0..group.databases()).map(Some).collect(),
            changes: Vec::new(),
            written: Some(BTreeSet::new()),
        }
    }

    /// Runs a step. `ctx` has the scratch keyspace.
    pub(super) fn run(
        &mut self,
        ctx: &mut WriteContext<'_>,
        group: &Keyspace,
        step: &PartStep<'_>,
        out: &mut Encoder<'_>,
    ) -> Outcome {
        ctx.database = step.database;
        let name = step.command.name;
        match step.command.fan_out {
            FanOut::Count => out.integer(self.count(ctx, group) as i64),
            FanOut::Keys => self.list(ctx, group, step.args.arg(1), out),
            // These are the only step of their transaction, so no other has to see their effect.
            FanOut::Stage => {
                let change = StageRequest::parse(name, step.args)?.change(ctx, group.stage_id())?;
                self.changes.push(DatabaseChange::Stage(change));
                out.ok();
            }
            _ => {
                check_writable(ctx.upstream.mode, &step.command)?;
                let change = flush::change_of(name, ctx, step.args)?;
                self.note(change.clone(), take_written(ctx.keyspace), ctx.level);
                flush::apply(ctx, change);
                track_written(ctx.keyspace, ctx.level);
                out.ok();
            }
        }
        Ok(())
    }

    fn count(&self, ctx: &WriteContext<'_>, group: &Keyspace) -> usize {
        let others = self.origins[ctx.database].map_or(0, |origin| {
            let named = self.named.iter().filter_map(|key| group.entry(origin, key));
            group.len_of(origin) - named.count()
        });
        others + ctx.keyspace.len_of(ctx.database)
    }

    fn list(
        &self,
        ctx: &WriteContext<'_>,
        group: &Keyspace,
        pattern: &[u8],
        out: &mut Encoder<'_>,
    ) {
        let (glob, list, mut found) = (Glob::new(pattern), out.deferred_array(), 0);
        let others = self.origins[ctx.database].into_iter();
        let others = others
            .flat_map(|it| group.iter(it))
            .filter(|it| !self.named.contains(it.key()));
        for entry in others.chain(ctx.keyspace.iter(ctx.database)) {
            if glob.matches(entry.key()) && !entry.is_expired(ctx.now_ms) {
                out.bulk(entry.key());
                found += 1;
            }
        }
        out.finish_array(list, found);
    }

    /// Notes a change, and the keys that were written since the one before.
    fn note(&mut self, change: DatabaseChange, lately: Option<WrittenKeys>, level: Level) {
        match change {
            DatabaseChange::ClearAll => self.origins.fill(None),
            DatabaseChange::Clear(database) => self.origins[database] = None,
            DatabaseChange::Swap(first, second) => self.origins.swap(first, second),
            DatabaseChange::Stage(_) => {}
        }
        let follow = |(database, key): (usize, Box<[u8]>)| match change {
            // From level 8 a cleared key stays, since the watchers of an absent one have to notice it.
            DatabaseChange::ClearAll if level.lacks(Feature::TRANSACTION_CALLS) => None,
            DatabaseChange::Clear(cleared)
                if database == cleared && level.lacks(Feature::TRANSACTION_CALLS) =>
            {
                None
            }
            DatabaseChange::Swap(first, second) if database == first => Some((second, key)),
            DatabaseChange::Swap(first, second) if database == second => Some((first, key)),
            _ => Some((database, key)),
        };
        self.written = (self.written.take().zip(lately)).map(|(before, lately)| {
            before
                .into_iter()
                .chain(lately)
                .filter_map(follow)
                .collect()
        });
        self.changes.push(change);
    }

    /// Returns the changes, and all keys that have to be written after them. `lately` are those that
    /// were written since the last. `None` if there were too many.
    pub(super) fn finish(self, lately: WrittenKeys) -> Option<(Vec<DatabaseChange>, WrittenKeys)> {
        let mut written = self.written?;
        written.extend(lately);
        Some((self.changes, written.into_iter().collect()))
    }
}

#[cfg(test)]
mod tests;
