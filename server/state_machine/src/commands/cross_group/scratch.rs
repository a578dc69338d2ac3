//! [`Scratch`]: a keyspace of one transaction's keys, in which its steps run.
//!
//! Large values share their pieces with the group's keyspace, so a step copies what it changes, as it
//! does during a checkpoint.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use bailiwick_authority::authority::Authority;
use bailiwick_authority::transactions::{KeyWrite, WriteSet};
use bailiwick_frame::{Args, Encoder};
use bailiwick_ids::{GroupId, Level};
use bailiwick_keyspace::{Entry, Expiry, Keyspace, NewValue, Stamp, TimeShift};

use super::install::put_event;
use super::levels::TOO_NEW;
use super::part::{ParsedPart, PartStep, usable_databases};
use super::whole_group::{WholeGroup, take_written};
use super::{KeyScope, add_databases, needs_whole_groups};
use crate::commands::authority::MALFORMED;
use crate::commands::key_change::KeyChange;
use crate::commands::{
    CommandError, Handler, Outcome, ReadContext, ScriptInput, WriteCaller, WriteContext, events,
    limits, pages,
};

const TOO_MANY: CommandError =
    CommandError::text("ERR the transaction changes too many keys; nothing was done");

pub(super) struct Scratch<'a> {
    keyspace: Keyspace,
    /// The keys that were taken from the group's keyspace.
    own: Args<'a>,
    scope: KeyScope<'a>,
    events: Vec<KeyChange>,
    whole_group: Option<WholeGroup<'a>>,
    /// The index of each loan whose times were shifted, and the shift.
    shifts: Vec<(usize, TimeShift)>,
}

impl<'a> Scratch<'a> {
    /// Takes these keys of the group's keyspace, and those that other groups have lent.
    pub(super) fn new(
        part: &ParsedPart<'a>,
        own: Args<'a>,
        ctx: &ReadContext<'_>,
    ) -> Result<Self, CommandError> {
        let (from, loans) = (ctx.keyspace, &part.head.loans);
        let borrowed = loans.iter().flat_map(|it| it.keys.iter().copied());
        let mut scratch = Self {
            keyspace: Keyspace::new(part.database_count, from.seed()),
            own,
            scope: KeyScope::new(own.iter().chain(borrowed.clone())),
            events: Vec::new(),
            whole_group: (part.head.whole_group).map(|_| WholeGroup::new(part.keys, from)),
            shifts: Vec::new(),
        };
        scratch.keyspace.thresholds = from.thresholds;
        scratch.keyspace.clock_offset = from.clock_offset;
        scratch.keyspace.raise_fence(from.fence());
        scratch.keyspace.ledger.copy_marks(&from.ledger);
        (scratch.keyspace.ledger).copy_clocks(&from.ledger, own.iter().chain(borrowed));
        for (database, entry) in part.entries(own, from, ctx.now_ms) {
            scratch.add(database, entry, entry.access());
        }
        for (at, loan) in loans.iter().enumerate().filter(|it| !it.1.keys.is_empty()) {
            let values =
                WriteSet::decode(loan.values, from.seed(), usable_databases(from, ctx.level));
            let mut values = values.ok_or(MALFORMED)?;
            let shift = part.shift_of(loan, ctx).ok_or(MALFORMED)?;
            if shift != TimeShift::ZERO {
                shift_times(&mut values, shift);
                scratch.shifts.push((at, shift));
            }
            add_databases(&mut scratch.keyspace, &values, ctx.level);
            scratch.keyspace.raise_fence(values.fence);
            for (prefix, mark) in &values.full {
                scratch.keyspace.ledger.mark(prefix, Some(*mark));
            }
            for write in &values.writes {
                let access = from.clock_for(&write.key, ctx.clock).fresh();
                match &write.entry {
                    Some(entry) => scratch.add(write.database, entry, access),
                    // See `levels::mark_loan`.
                    None if ctx.level < Level::V8 => return Err(TOO_NEW),
                    None => {}
                }
            }
        }
        scratch.keyspace.track_changes(b"");
        Ok(scratch)
    }

    fn add(&mut self, database: usize, entry: &Entry, access: u32) {
        let expiry = entry.expires_at_ms().map_or(Expiry::None, Expiry::At);
        // No write gives this version.
        let stamp = Stamp { version: 0, access };
        let (key, value) = (entry.key(), NewValue::Same(entry));
        let is_there = self.keyspace.restore(database, key, value, expiry, stamp);
        assert!(is_there, "a new keyspace takes every key");
    }

    /// Runs steps that only read.
    pub(super) fn read(
        &self,
        part: &ParsedPart<'_>,
        ctx: &ReadContext<'_>,
        out: &mut Encoder<'_>,
    ) -> Outcome {
        let script = ScriptInput {
            scope: Some(&self.scope),
            ..*ctx.script
        };
        let inner = ReadContext {
            keyspace: &self.keyspace,
            script: &script,
            ..*ctx
        };
        let outcome = part.answer_steps(out, |step, out| read_step(&inner, step, out));
        self.count_accesses(part, ctx);
        outcome
    }

    /// Counts the accesses of the steps in the group's keyspace, where eviction looks at them.
    fn count_accesses(&self, part: &ParsedPart<'_>, ctx: &ReadContext<'_>) {
        for (database, entry) in part.entries(self.own, ctx.keyspace, ctx.now_ms) {
            let access = self
                .keyspace
                .entry(database, entry.key())
                .map(Entry::access);
            if let Some(access) = access.filter(|it| *it != entry.access()) {
                let clock = ctx.keyspace.clock_for(entry.key(), ctx.clock);
                clock.merge(entry, access);
                ctx.keyspace.read_log.note(database, entry);
            }
        }
    }

    /// Runs the steps. Nobody learns of their changes.
    pub(super) fn run(
        &mut self,
        part: &ParsedPart<'_>,
        ctx: &mut WriteContext<'_>,
        out: &mut Encoder<'_>,
    ) -> Outcome {
        for step in &part.steps {
            limits::check_room(&self.keyspace, ctx.authority, &step.command, step.args)?;
        }
        let script = ScriptInput {
            scope: Some(&self.scope),
            may_be_killed: false,
            is_step: true,
            ..*ctx.script
        };
        let (counters, changes) = (ctx.counters, ctx.counters.changes.get());
        let inner = &mut WriteContext {
            keyspace: &mut self.keyspace,
            authority: &mut Authority::new(GroupId(0)),
            upstream: ctx.upstream,
            scripts: ctx.scripts,
            users: ctx.users,
            settings: ctx.settings,
            nodes: ctx.nodes,
            waiters: ctx.waiters,
            growth_left: ctx.growth_left,
            is_tiered: false,
            script: &script,
            may_wait: false,
            lacks_memory: ctx.lacks_memory || part.head.lacks_memory,
            ..*ctx
        };
        let (scope, whole_group, group) = (&self.scope, &mut self.whole_group, &*ctx.keyspace);
        let run = || {
            part.answer_steps(out, |step, out| match whole_group.as_mut() {
                Some(whole) if needs_whole_groups(&step.command) => {
                    whole.run(inner, group, step, out)
                }
                _ => write_step(inner, scope, step, out),
            })
        };
        let (outcome, events) = counters.effects.paused(|| counters.key_changes.apart(run));
        counters.changes.set(changes);
        self.events = events;
        self.count_accesses(part, &ctx.reader());
        outcome
    }

    /// The keys that the steps have used without having them.
    pub(super) fn take_missing(&self) -> BTreeSet<Box<[u8]>> {
        self.scope.take_missing()
    }

    /// Returns the changes of the group's own keys, and those for each loan in its lender's time.
    pub(super) fn into_writes(
        self,
        part: &ParsedPart<'_>,
    ) -> Result<(WriteSet, Vec<WriteSet>), CommandError> {
        let loans = part.head.loans.iter().enumerate();
        let lenders: BTreeMap<&[u8], usize> = loans
            .flat_map(|(at, loan)| loan.keys.iter().map(move |key| (*key, at)))
            .collect();
        let mut own = WriteSet {
            fence: self.keyspace.fence(),
            ..WriteSet::default()
        };
        let mut lent = vec![own.clone(); part.head.loans.len()];
        let mut written = take_written(&self.keyspace).ok_or(TOO_MANY)?;
        if let Some(whole_group) = self.whole_group {
            (own.databases, written) = whole_group.finish(written).ok_or(TOO_MANY)?;
        }
        for (database, key) in written {
            let set = lenders.get(&*key).map_or(&mut own, |at| &mut lent[*at]);
            let entry = self.keyspace.entry(database, &key).cloned();
            set.writes.push(KeyWrite {
                database,
                key,
                entry,
            });
        }
        for event in &self.events {
            let set = lenders
                .get(&*event.key)
                .map_or(&mut own, |at| &mut lent[*at]);
            put_event(event, &mut set.events);
        }
        for (at, shift) in self.shifts {
            shift_times(&mut lent[at], shift.reversed());
        }
        Ok((own, lent))
    }
}

fn shift_times(set: &mut WriteSet, shift: TimeShift) {
    for entry in set.writes.iter_mut().filter_map(|it| it.entry.as_mut()) {
        *entry = shift.entry(entry).into_owned();
    }
}

/// Runs a step that only reads, and is no script.
pub(super) fn read_step(
    ctx: &ReadContext<'_>,
    step: &PartStep<'_>,
    out: &mut Encoder<'_>,
) -> Outcome {
    match step.command.handler {
        Handler::Read(handler) if !step.command.runs_script() => pages::run_read(
            &ReadContext {
                database: step.database,
                may_wait: false,
                ..*ctx
            },
            &step.command,
            handler,
            step.args,
            out,
        ),
        _ => Err(MALFORMED),
    }
}

fn write_step(
    ctx: &mut WriteContext<'_>,
    scope: &KeyScope<'_>,
    step: &PartStep<'_>,
    out: &mut Encoder<'_>,
) -> Outcome {
    let (command, args, key_changes) = (&*step.command, step.args, &ctx.counters.key_changes);
    let mut keys = command.keys.indexes(args);
    if !keys.all(|at| scope.admits(args.arg(at))) {
        return Err(CommandError::CROSSSLOT);
    }
    let first_change = key_changes.len();
    ctx.database = step.database;
    let logged = ctx.script.logged_form(command);
    let outcome = match logged.map_or(command.handler, |it| it.0.handler) {
        Handler::Write(handler) => {
            let script = logged.map_or(*ctx.script, |it| it.1);
            ctx.with_script(&script, |ctx| {
                WriteCaller::CrossGroup.run(ctx, command, handler, args, out)
            })
        }
        _ => {
            let chance = Cell::new(ctx.next_random());
            read_step(
                &ReadContext {
                    chance: Some(&chance),
                    ..ctx.reader()
                },
                step,
                out,
            )
        }
    };
    events::name(command, args, key_changes, first_change);
    outcome
}
