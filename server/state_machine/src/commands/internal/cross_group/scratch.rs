//! [`Scratch`]: a keyspace of one transaction's keys, in which its steps run.
//!
//! Large values share their pieces with the group's keyspace, so a step copies what it changes, as it
//! does during a checkpoint.

use std::cell::{Cell, LazyCell};
use std::collections::BTreeSet;

use bailiwick_authority::authority::Authority;
use bailiwick_authority::transactions::{
    BatchMarks, CallReply, DatabaseChange, KeyWrite, PreparedEffects, TimeFloor, TimePin, WriteSet,
};
use bailiwick_frame::{Args, Encoder};
use bailiwick_ids::{Feature, GroupId, Level};
use bailiwick_keyspace::key_maps::{MapByKey, SetOfKeys};
use bailiwick_keyspace::{
    AccessClock, Entry, Expiry, Keyspace, LOOK_AHEAD, NewValue, Object, Stamp, TimeShift,
};
use bytes::Bytes;

use super::calls::{run_calls, with_pin};
use super::items::ItemRecorder;
use super::lent_replies::LentReplies;
use super::levels::TOO_NEW;
use super::part::{ParsedPart, PartStep, usable_databases};
use super::router::CallRouter;
use super::sandbox::Sandbox;
use super::scope::Deviation;
use super::time::raise_floor;
use super::waking::{PartWaiters, ServedWaiters};
use super::whole_group::{WholeGroup, take_written, track_written};
use super::{KeyScope, add_databases, is_listing, needs_whole_groups};
use crate::commands::effects::EffectsBasis;
use crate::commands::internal::authority::MALFORMED;
use crate::commands::internal::limits;
use crate::commands::key_change::KeyChange;
use crate::commands::redis::script::TOO_LONG_FOR_BATCH;
use crate::commands::reply_end::replace_reply;
use crate::commands::{
    CommandError, Handler, Keys, Outcome, ReadContext, ScriptInput, WriteCaller, WriteContext,
    events, pages,
};
use crate::waiters::WaiterId;

const TOO_MANY: CommandError =
    CommandError::text("ERR the transaction changes too many keys; nothing was done");

/// What a run that counts has done.
pub(super) struct PartWrites {
    /// The changes of the group's own keys.
    pub(super) own: WriteSet,
    /// Those for each loan, in its lender's time.
    pub(super) lent: Vec<WriteSet>,
    /// The waiters that it has served, with their replies.
    pub(super) served: Vec<(WaiterId, Bytes)>,
}

pub(super) struct Scratch<'a> {
    keyspace: Keyspace,
    /// The keys that were taken from the group's keyspace.
    own: Vec<&'a [u8]>,
    /// `None` if no key can be missing.
    scope: Option<KeyScope<'a>>,
    events: Vec<KeyChange>,
    items: ItemRecorder,
    /// `None` unless waiters are served between the items.
    served: Option<ServedWaiters>,
    effects: Option<Box<PreparedEffects>>,
    whole_group: Option<WholeGroup<'a>>,
    /// The index of each loan whose times were shifted, and the shift.
    shifts: Vec<(usize, TimeShift)>,
    /// Those of the lenders.
    floors: Vec<TimeFloor>,
    /// The entries that were lent.
    borrowed: Vec<Vec<KeyWrite>>,
    /// The replies of this group's calls after a run; `None` if they are too long.
    pub(super) replies: Option<Vec<CallReply>>,
    /// True if a run has failed at a damaged value or page. Nothing else that it has found counts.
    pub(super) has_met_damage: bool,
}

impl<'a> Scratch<'a> {
    /// Like [`Scratch::new`] within a log entry, which may fail if a value is damaged.
    pub(super) fn for_write(
        part: &'a ParsedPart<'a>,
        own: Args<'a>,
        waiters: &PartWaiters,
        ctx: &ReadContext<'_>,
    ) -> Result<Self, CommandError> {
        ctx.counters.damage.check(|| {
            let overwritten = part.overwritten_keys();
            let is_needed = |key: &&[u8]| waiters.uses(key) || !overwritten.contains(key);
            let keys = own.iter().filter(is_needed);
            (part.entries(keys, ctx.keyspace, ctx.now_ms)).try_for_each(|(_, entry)| entry.load())
        })?;
        let mut scratch = Self::with_keys(part, own, waiters, ctx)?;
        scratch.served = (!waiters.is_empty()).then(|| waiters.begin(part, &mut scratch.keyspace));
        Ok(scratch)
    }

    /// Takes these keys of the group's keyspace, and those that other groups have lent.
    pub(super) fn new(
        part: &'a ParsedPart<'a>,
        own: Args<'a>,
        ctx: &ReadContext<'_>,
    ) -> Result<Self, CommandError> {
        Self::with_keys(part, own, &PartWaiters::default(), ctx)
    }

    fn with_keys(
        part: &'a ParsedPart<'a>,
        own: Args<'a>,
        waiters: &PartWaiters,
        ctx: &ReadContext<'_>,
    ) -> Result<Self, CommandError> {
        let (from, loans) = (ctx.keyspace, &part.head.loans);
        // Rehearsed steps never run in place, and the marks do not know what waiters write.
        let marks = (part.head.batch).filter(|_| part.rehearsed().is_none() && waiters.is_empty());
        let marks = marks.unwrap_or_default().keys;
        let is_copied = |at: &usize| marks.get(*at).is_none_or(|it| it & BatchMarks::COPIED != 0);
        let copied = Vec::from_iter((0..own.len()).filter(is_copied).map(|at| own.arg(at)));
        let at_hand = || copied.iter().copied().chain(part.borrowed());
        let mut scratch = Self {
            keyspace: from.empty_like(),
            own: Vec::new(),
            scope: (!part.is_self_contained_batch()).then(|| KeyScope::new(at_hand())),
            events: Vec::new(),
            items: ItemRecorder::new(ctx.counters.key_changes.author()),
            served: None,
            effects: None,
            whole_group: (part.head.whole_group).map(|_| WholeGroup::new(part.keys, from)),
            shifts: Vec::new(),
            floors: Vec::new(),
            borrowed: Vec::new(),
            replies: None,
            has_met_damage: false,
        };
        if let Some(scope) = &mut scratch.scope {
            // A transaction that locks whole groups without a rehearsal flushes or swaps.
            scope.may_list = part.head.calls.is_some() && part.head.whole_group.is_none();
            scope.may_rehearse = part.head.calls.is_some() && part.runs_script();
            for (at, loan) in loans.iter().enumerate() {
                scope
                    .called
                    .extend(part.called_in(at).iter().map(|key| (&**key, loan.group)));
            }
        }
        scratch.keyspace.raise_databases(part.database_count);
        scratch.keyspace.ledger.copy_marks(&from.ledger);
        scratch.keyspace.ledger.copy_clocks(&from.ledger, at_hand());
        let overwritten = LazyCell::new(|| part.overwritten_keys());
        for keys in copied.chunks(LOOK_AHEAD) {
            from.prefetch(keys.iter().map(|key| (part.databases.start, *key)));
            for (database, entry) in part.entries(keys.iter().copied(), from, ctx.now_ms) {
                let value = match entry.cold_value() {
                    Some(cold)
                        if overwritten.contains(entry.key()) && !waiters.uses(entry.key()) =>
                    {
                        NewValue::Object(Object::Cold(cold.clone()))
                    }
                    _ => NewValue::Same(entry),
                };
                add_copy(
                    &mut scratch.keyspace,
                    (database, entry),
                    value,
                    entry.access(),
                );
            }
        }
        scratch.own = copied;
        for (at, loan) in loans.iter().enumerate() {
            if loan.keys.is_empty() && part.called_in(at).is_empty() {
                continue;
            }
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
            scratch.floors.extend(values.time_floor);
            for (prefix, mark) in &values.full {
                scratch.keyspace.ledger.mark(prefix, Some(*mark));
            }
            for write in &values.writes {
                let access = from.clock_for(&write.key, ctx.clock).fresh();
                match &write.entry {
                    Some(entry) => {
                        let value = NewValue::Same(entry);
                        add_copy(
                            &mut scratch.keyspace,
                            (write.database, entry),
                            value,
                            access,
                        );
                    }
                    // See `levels::mark_loan`.
                    None if ctx.level.lacks(Feature::TRANSACTION_CALLS) => return Err(TOO_NEW),
                    None => {}
                }
            }
            scratch.borrowed.push(values.writes);
        }
        track_written(&mut scratch.keyspace, ctx.level);
        Ok(scratch)
    }

    /// Runs steps that only read.
    pub(super) fn read(
        &self,
        part: &ParsedPart<'_>,
        ctx: &ReadContext<'_>,
        out: &mut Encoder<'_>,
    ) -> Outcome {
        let script = ScriptInput {
            scope: self.scope.as_ref(),
            ..*ctx.script
        };
        let inner = ReadContext {
            keyspace: &self.keyspace,
            script: &script,
            ..*ctx
        };
        let outcome = part.answer_steps(out, |step, out| match step.marks & BatchMarks::IN_PLACE {
            0 => read_step(&inner, step, out),
            _ => read_step(ctx, step, out),
        });
        self.count_accesses(part, ctx);
        outcome
    }

    /// Runs rehearsed steps that only read. False if they do not make the predicted calls.
    pub(super) fn read_with_calls(
        mut self,
        part: &ParsedPart<'_>,
        ctx: &ReadContext<'_>,
        out: &mut Encoder<'_>,
    ) -> Result<bool, CommandError> {
        let (scope, index) = (self.scope.take().ok_or(MALFORMED)?, Cell::new(0));
        let decider = (ctx.authority.group(), ctx.keyspace, ctx.now_ms);
        let lent = LentReplies::new(part, &scope, decider, &index).ok_or(MALFORMED)?;
        let router = CallRouter::new(&lent, lent.calls);
        let script = ScriptInput {
            scope: Some(&scope),
            calls: Some(&router),
            is_step: true,
            ..*ctx.script
        };
        let mut sandbox = Sandbox::new(self.keyspace, ctx.level);
        sandbox.clock = ctx.clock.clone();
        let inner = &mut WriteContext {
            counters: ctx.counters,
            ..sandbox.context(ctx.now_ms, None, &script)
        };
        part.answer_steps(out, |step, out| {
            let index = index.replace(index.get() + 1);
            router.run_step(inner, WriteCaller::CrossGroup, index, step, out)
        })?;
        lent.finish(false);
        self.keyspace = sandbox.keyspace;
        self.count_accesses(part, ctx);
        Ok(scope.take_deviation().is_none() && scope.take_missing().is_empty())
    }

    /// Counts the accesses of the steps in the group's keyspace, where eviction looks at them.
    fn count_accesses(&self, part: &ParsedPart<'_>, ctx: &ReadContext<'_>) {
        for keys in self.own.chunks(LOOK_AHEAD) {
            (ctx.keyspace).prefetch(keys.iter().map(|key| (part.databases.start, *key)));
            for found in part.entries(keys.iter().copied(), ctx.keyspace, ctx.now_ms) {
                merge_access(&self.keyspace, ctx.keyspace, ctx.clock, found);
            }
        }
    }

    /// `None` if no Redis replica is going to get the commands of the steps.
    fn effects_basis(&self, part: &ParsedPart<'_>, ctx: &WriteContext<'_>) -> Option<EffectsBasis> {
        // Rehearsed steps lock whole groups only to list their keys.
        let may_change_databases = self.whole_group.is_some() && part.rehearsed().is_none();
        if !ctx.counters.effects.is_on() || may_change_databases {
            return None;
        }
        let (own, policies) = (self.own.iter().copied(), ctx.authority.policies());
        // A feed writes its stream even while that is locked.
        let streams = own.clone().filter(|key| policies.is_like_feed_stream(key));
        let mut basis = EffectsBasis {
            sent_as_values: part.borrowed().map(Box::from).collect(),
            expired: Vec::new(),
            valid_until_ms: i64::MAX,
            clock_offset: ctx.keyspace.clock_offset,
        };
        basis.sent_as_values.extend(streams.map(Box::<[u8]>::from));
        for (database, entry) in part.entries(own, ctx.keyspace, i64::MIN) {
            if self.keyspace.entry(database, entry.key()).is_none() {
                basis.expired.push((database, entry.key().into()));
                continue;
            }
            for at_ms in entry
                .expires_at_ms()
                .into_iter()
                .chain(entry.next_field_expiry_ms())
            {
                basis.valid_until_ms = basis.valid_until_ms.min(at_ms.max(ctx.now_ms));
            }
        }
        Some(basis)
    }

    /// Runs the steps, and then this group's calls. Nobody learns of their changes. If one meets
    /// damage, they fail together.
    pub(super) fn run(
        &mut self,
        part: &ParsedPart<'_>,
        ctx: &mut WriteContext<'_>,
        out: &mut Encoder<'_>,
    ) -> Outcome {
        for step in &part.steps {
            limits::check_room(&self.keyspace, ctx.authority, &step.command, step.args)?;
        }
        // Pins have their floor from the holds, before the rehearsal.
        if part.rehearsed().is_none_or(|it| it.pin.is_none()) {
            self.floors.iter().for_each(|it| raise_floor(ctx, *it));
        }
        let (damage, growth_left) = (&ctx.counters.damage, *ctx.growth_left);
        let earlier_writes = damage.writes.get();
        let check_damage = || damage.failure_after(earlier_writes).map_or(Ok(()), Err);
        let outcome = self.run_until_damage(part, ctx, &check_damage, out);
        check_damage().inspect_err(|_| {
            (self.has_met_damage, *ctx.growth_left) = (true, growth_left);
        })?;
        outcome
    }

    fn run_until_damage(
        &mut self,
        part: &ParsedPart<'_>,
        ctx: &mut WriteContext<'_>,
        check_damage: &dyn Fn() -> Outcome,
        out: &mut Encoder<'_>,
    ) -> Outcome {
        let (group, now_ms, index) = (&*ctx.keyspace, ctx.now_ms, Cell::new(0));
        let rehearsed = part.rehearsed();
        let decider = (ctx.authority.group(), group, now_ms);
        let lent = (self.scope.as_ref()).and_then(|it| LentReplies::new(part, it, decider, &index));
        let router = lent.as_ref().map(|it| CallRouter::new(it, it.calls));
        let script = ScriptInput {
            scope: self.scope.as_ref(),
            calls: router.as_ref(),
            may_be_killed: false,
            is_step: true,
            is_batched: part.head.batch.is_some(),
            ..*ctx.script
        };
        let (counters, changes) = (ctx.counters, ctx.counters.changes.get());
        let (basis, is_batch) = (self.effects_basis(part, ctx), part.head.batch.is_some());
        let mut authority = Authority::new(GroupId(0));
        if is_batch {
            // Its items claim memory as they would alone.
            authority.share_policies(ctx.authority);
            (self.keyspace.ledger.claimed).clone_from(&ctx.keyspace.ledger.claimed);
        }
        let inner = &mut WriteContext {
            keyspace: &mut self.keyspace,
            authority: &mut authority,
            upstream: ctx.upstream,
            scripts: ctx.scripts,
            users: ctx.users,
            settings: ctx.settings,
            nodes: ctx.nodes,
            waiters: ctx.waiters,
            growth_left: ctx.growth_left,
            is_tiered: is_batch && ctx.is_tiered,
            script: &script,
            may_wait: false,
            lacks_memory: ctx.lacks_memory || part.head.lacks_memory,
            ..*ctx
        };
        let whole_group = &mut self.whole_group;
        let calls_listings = rehearsed.is_some_and(|it| !it.key_counts.is_empty());
        let (scope, mut is_overlong) = (self.scope.as_ref(), false);
        let (items, mut item_ends) = (&mut self.items, part.item_ends());
        let (may_be_in_place, served) = (self.served.is_none(), &mut self.served);
        let mut end_item = |inner: &mut WriteContext<'_>, marks: u8| {
            let item = item_ends.next().flatten();
            if let Some(item) = item {
                items.end(inner, item);
            }
            if let Some(served) = served
                && (item.is_some() || marks & BatchMarks::ENDS_ITEM != 0)
            {
                served.serve(inner, |inner| items.end_waiter(inner));
            }
        };
        let run = |inner: &mut WriteContext<'_>| {
            let mut begun = 0;
            part.answer_steps(out, |step, out| {
                counters.calls.begin_step(begun);
                begun += 1;
                check_damage()?;
                if is_overlong {
                    return Err(TOO_LONG_FOR_BATCH);
                }
                let is_called = calls_listings && is_listing(&step.command);
                let outcome = counters
                    .damage
                    .step(|| match (whole_group.as_mut(), &router) {
                        (Some(whole), _) if needs_whole_groups(&step.command) && !is_called => {
                            whole.run(inner, group, step, out)
                        }
                        (_, Some(router)) => {
                            router.run_step(inner, part.caller(), index.get(), step, out)
                        }
                        _ if may_be_in_place && step.marks & BatchMarks::IN_PLACE != 0 => {
                            logged_read_step(inner, Some(group), step, out)
                        }
                        _ => write_step(inner, part, step, out),
                    })?;
                if let (Err(error), Some(scope)) = (&outcome, scope)
                    && is_batch
                    && *error == TOO_LONG_FOR_BATCH
                {
                    let (step, error) = (index.get(), error.to_string());
                    scope.deviate(Deviation::Undone { step, error });
                    is_overlong = true;
                }
                index.set(index.get() + 1);
                end_item(inner, step.marks);
                outcome
            })?;
            check_damage()?;
            if let Some(lent) = &lent {
                lent.finish(router.as_ref().is_some_and(|it| it.has_read_time.get()));
            }
            run_calls(inner, group, now_ms, part.own_calls(), |it| end_item(it, 0))
        };
        let run = || with_pin(inner, rehearsed.and_then(|it| it.pin), run);
        let ((outcome, events), effects) = counters
            .effects
            .apart(basis, || counters.key_changes.apart(run));
        counters.changes.set(changes);
        (self.events, self.effects) = (events, effects);
        self.count_accesses(part, &ctx.reader());
        self.replies = outcome?;
        Ok(())
    }

    pub(super) fn take_deviation(&self) -> Option<Deviation> {
        self.scope.as_ref()?.take_deviation()
    }

    /// Whether a step was ended because it has used too many keys without having them.
    pub(super) fn is_exhausted(&self) -> bool {
        self.scope.as_ref().is_some_and(KeyScope::is_exhausted)
    }

    /// The keys that have to leave a batch, because their feeds or waiters need too much memory.
    pub(super) fn excluded(&self) -> Vec<&[u8]> {
        let unserved = self.served.iter().flat_map(|it| &it.unserved);
        let keys = self.items.undescribed.iter().chain(unserved);
        keys.map(|key| &**key).collect()
    }

    /// The keys that the steps have used without having them.
    pub(super) fn take_missing(&self) -> BTreeSet<Box<[u8]>> {
        self.scope
            .as_ref()
            .map(KeyScope::take_missing)
            .unwrap_or_default()
    }

    /// Ends a run that counts.
    pub(super) fn into_writes(
        self,
        part: &ParsedPart<'_>,
        (group, level): (&mut Keyspace, Level),
    ) -> Result<PartWrites, CommandError> {
        if part.head.batch.is_some() {
            // Other commands run before the verdict, and must not get the same room or tokens.
            group
                .ledger
                .claimed
                .clone_from(&self.keyspace.ledger.claimed);
            group.raise_fence(self.keyspace.fence());
        }
        let mut lenders = MapByKey::default();
        for (at, loan) in part.head.loans.iter().enumerate() {
            lenders.extend(loan.keys.iter().map(|key| (*key, at)));
        }
        let mut own = WriteSet {
            fence: self.keyspace.fence(),
            ..WriteSet::default()
        };
        let mut lent = vec![own.clone(); part.head.loans.len()];
        own.effects = self.effects;
        let mut written = take_written(&self.keyspace).ok_or(TOO_MANY)?;
        if let Some(whole_group) = self.whole_group {
            (own.databases, written) = whole_group.finish(written).ok_or(TOO_MANY)?;
        }
        // After a swap, the group and the loans have their keys in other databases.
        let has_swap = (own.databases.iter()).any(|it| matches!(it, DatabaseChange::Swap(..)));
        if level.has(Feature::TRANSACTION_CALLS) && !has_swap {
            // The removal of an absent key then says that it was created, which its watchers have to notice.
            let lent = self.borrowed.iter().flatten();
            let lent = LazyCell::new(|| {
                SetOfKeys::from_iter(lent.map(|it| (&*it.key, it.database as u64)))
            });
            written.retain(|(database, key)| {
                self.keyspace.entry(*database, key).is_some()
                    || self.keyspace.may_have_created(*database, key)
                    || group.entry(*database, key).is_some()
                    || lent.contains(&(&**key, *database as u64))
            });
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
        let set_of = |key: &[u8]| lenders.get(key).copied().unwrap_or(lent.len());
        let homes = part.head.items.as_ref().map_or(&[][..], |it| &it.homes);
        let events = self
            .items
            .encode(&self.events, lent.len() + 1, homes, set_of);
        for (set, events) in lent.iter_mut().chain([&mut own]).zip(events) {
            set.events = events;
        }
        for (at, shift) in self.shifts {
            shift_times(&mut lent[at], shift.reversed());
        }
        let served = self.served.map(|it| it.replies).unwrap_or_default();
        Ok(PartWrites { own, lent, served })
    }
}

/// Adds a key with this value to a scratch keyspace.
pub(super) fn add_copy(
    scratch: &mut Keyspace,
    (database, entry): (usize, &Entry),
    value: NewValue<'_>,
    access: u32,
) {
    let expiry = entry.expires_at_ms().map_or(Expiry::None, Expiry::At);
    // No write gives this version.
    let stamp = Stamp { version: 0, access };
    let is_there = scratch.restore(database, entry.key(), value, expiry, stamp);
    assert!(is_there, "a new keyspace takes every key");
}

/// Counts the accesses to the copy of an entry for the entry itself.
pub(super) fn merge_access(
    scratch: &Keyspace,
    group: &Keyspace,
    clock: &AccessClock,
    (database, entry): (usize, &Entry),
) {
    let access = scratch.entry(database, entry.key()).map(Entry::access);
    if let Some(access) = access.filter(|it| *it != entry.access()) {
        group.clock_for(entry.key(), clock).merge(entry, access);
        group.read_log.note(database, entry);
    }
}

fn shift_times(set: &mut WriteSet, shift: TimeShift) {
    for entry in set.writes.iter_mut().filter_map(|it| it.entry.as_mut()) {
        *entry = shift.entry(entry).into_owned();
    }
}

/// Rehearses the decider's steps in the scratch keyspace of `ctx`. Their errors are replies, unless a
/// script has a question or exceeds its budget.
pub(super) fn run_steps(
    ctx: &mut WriteContext<'_>,
    steps: &[PartStep<'_>],
    scope: &KeyScope<'_>,
    router: &CallRouter<'_>,
    pin: Option<TimePin>,
    out: &mut Encoder<'_>,
) -> Outcome {
    let script = ScriptInput {
        scope: Some(scope),
        calls: Some(router),
        is_step: true,
        is_rehearsal: true,
        ..*ctx.script
    };
    let run = |ctx: &mut WriteContext<'_>| {
        for (index, step) in steps.iter().enumerate() {
            router.source.begin_step();
            let start = out.position();
            match router.run_step(ctx, WriteCaller::CrossGroup, index, step, out) {
                Err(error @ (CommandError::StepBudget | CommandError::NotServed(_))) => {
                    return Err(error);
                }
                Err(error) => replace_reply(out, start, &error),
                Ok(()) => {}
            }
        }
        Ok(())
    };
    ctx.with_script(&script, |ctx| with_pin(ctx, pin, run))
}

/// Runs a step that only reads, and is no script.
pub(super) fn read_step(
    ctx: &ReadContext<'_>,
    step: &PartStep<'_>,
    out: &mut Encoder<'_>,
) -> Outcome {
    let is_script = step.command.runs_script() && step.command.keys != Keys::None;
    match step.command.handler {
        Handler::Read(handler) if !is_script => pages::run_read(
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

/// Runs such a step within an entry, on `keyspace` if that is not the one of `ctx`.
fn logged_read_step(
    ctx: &mut WriteContext<'_>,
    keyspace: Option<&Keyspace>,
    step: &PartStep<'_>,
    out: &mut Encoder<'_>,
) -> Outcome {
    let chance = Cell::new(ctx.next_random());
    let reader = ReadContext {
        keyspace: keyspace.unwrap_or(&*ctx.keyspace),
        chance: Some(&chance),
        ..ctx.reader()
    };
    read_step(&reader, step, out)
}

/// Runs any step on the keyspace of `ctx`, and leaves its database selected.
pub(super) fn write_step(
    ctx: &mut WriteContext<'_>,
    part: &ParsedPart<'_>,
    step: &PartStep<'_>,
    out: &mut Encoder<'_>,
) -> Outcome {
    if ctx
        .script
        .scope
        .is_some_and(|it| !it.admits_keys(&step.command, step.args))
    {
        return Err(CommandError::CROSSSLOT);
    }
    run_step(ctx, part.caller(), step, out)
}

/// Like [`write_step`], for a step whose keys the scope has admitted.
pub(super) fn run_step(
    ctx: &mut WriteContext<'_>,
    caller: WriteCaller,
    step: &PartStep<'_>,
    out: &mut Encoder<'_>,
) -> Outcome {
    let (command, args, key_changes) = (&*step.command, step.args, &ctx.counters.key_changes);
    let first_change = key_changes.len();
    ctx.database = step.database;
    let logged = ctx.script.logged_form(command);
    let outcome = match logged.map_or(command.handler, |it| it.0.handler) {
        Handler::Write(handler) => {
            let script = logged.map_or(*ctx.script, |it| it.1);
            ctx.with_script(&script, |ctx| caller.run(ctx, command, handler, args, out))
        }
        _ => logged_read_step(ctx, None, step, out),
    };
    events::name(command, args, key_changes, first_change);
    outcome
}
