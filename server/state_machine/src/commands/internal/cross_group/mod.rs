//! The internal commands of transactions across groups. `docs/internals/transactions.md` has the
//! protocol, and [`transactions`](bailiwick_authority::transactions) the state that they change.
//!
//! - `_PREPARE part numkeys key.. word..` locks the keys, runs the steps aside and lends values.
//! - `_DECIDE ..` runs the steps with the borrowed values, and commits.
//! - `_PEEK ..` does either for steps that only read, without locks and without the log.
//! - `_RELEASE id verdict` applies a verdict, ends the locks, and keeps the verdicts for the others.
//! - `_RESOLVE id group` returns the verdict for a participant, and aborts if there is none.
//! - `_RESERVE part numkeys key..` keeps younger transactions away, for a request that has waited.
//! - `_RIVALS question` reports the transactions that an attempt would conflict with.
//! - `_HOLD part numkeys key..` reserves the keys firmly, and reports the group's time.
//! - `_HOLD part 0 FUNCTIONS` makes calls of functions wait, for the part's patience at most.
//! - `_TRY request numkeys key..` answers the calls of a rehearsal, without any effect.
//! - `_CALLS head numkeys key.. word..` runs a shard's calls in a joint commit.
//! - `_KEEPROOM` does nothing. A leader refuses it if its disk cannot keep the promises of room.
//! - `_FORGET [id group..]` drops verdicts that were applied, and reservations that are over.
//!
//! The first three reply with an array: the replies of the steps, if they count, and a
//! [`PartReport`]. After an error, nothing was done.

mod batch;
mod calls;
mod discovery;
mod install;
mod items;
mod joint;
mod late_waiters;
mod lent_replies;
mod levels;
mod listings;
pub(crate) mod lost;
mod narrowing;
mod overwrites;
pub(crate) mod pages;
mod part;
mod pieces;
mod rehearsal;
mod reply_estimate;
mod residency;
mod router;
mod sandbox;
mod scope;
mod scratch;
mod set_events;
mod time;
mod waking;
mod whole_group;

use std::collections::BTreeSet;

use bailiwick_frame::{Args, Encoder};
use bailiwick_ids::{Feature, GroupId, Level};
use bailiwick_keyspace::{Entry, Keyspace};
use bytes::Bytes;

pub(crate) use batch::{carries_batch, visit_batch_steps};
pub use install::may_add_to_feed;
pub(crate) use joint::visit_logged_calls;
pub use joint::{JointResult, JointStep, JointSteps, ShardCalls, WaitingShard};
pub(crate) use levels::needs_level_8;
pub use listings::{is_listing, listed_head, reaches_any};
pub use narrowing::may_narrow;
pub(crate) use overwrites::overwritten_keys;
pub use rehearsal::{GroupView, LocalGroups, Prediction, Progress, Rehearsal, RehearsalSetup};
pub use reply_estimate::reply_extent;
pub(crate) use router::CallRouter;
pub(crate) use scope::finds_keys_to_read;
pub use scope::{KeyScope, finds_keys};
pub(crate) use time::raise_floor;
pub use whole_group::needs_whole_groups;

use super::authority::{MALFORMED, group_at};
use crate::commands::flags::{
    INTERNAL, KEEPS_KEYS, LEVEL_7, LEVEL_8, LEVEL_9, ORDERED, READONLY, UNSYNCED, WRITE,
};
use crate::commands::{
    Change, Command, CommandError, CountersMark, DEFAULT, Family, Flag, Group, Keys, Outcome,
    Pages, ReadContext, Returns, WriteContext,
};
use bailiwick_authority::authority::Share;
use bailiwick_authority::transactions::{
    CommitRecord, HELD_FUNCTIONS, PartReport, PreparedPart, Priority, RESERVED_MS, RivalQuestion,
    TimePin, TransactionId, Verdict, VerdictRoom, WriteSet, max_loan_bytes,
};
use discovery::run_decisive;
use install::{highest_database, install};
use late_waiters::unread_streams;
use part::{ParsedPart, usable_databases};
use scratch::{PartWrites, Scratch, read_step};
use waking::PartWaiters;

const DISOWNED: CommandError =
    CommandError::text("TRYAGAIN the transaction is left to PREFIX RECLAIM; repeat that order");

/// A verdict up to this size needs no promise, since it may use the disk's reserve.
const UNPROMISED_BYTES: usize = 1 << 20;

const PART: Family = Family {
    arity: -3,
    flags: WRITE | INTERNAL | LEVEL_7,
    keys: Keys::counted(2),
    group: Group::Transactions,
    ..DEFAULT
};

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "_prepare",
        flags: PART.flags | ORDERED,
        ..PART.write(Change::Any, Returns::Carried, Pages::OF_PART, prepare)
    },
    Command {
        name: "_prepareremoval",
        flags: PART.flags | ORDERED,
        ..PART.write(Change::Removes, Returns::Carried, Pages::OF_PART, prepare)
    },
    Command {
        name: "_decide",
        flags: PART.flags | ORDERED,
        ..PART.write(Change::Any, Returns::Carried, Pages::OF_PART, decide)
    },
    Command {
        name: "_decideremoval",
        flags: PART.flags | ORDERED,
        ..PART.write(Change::Removes, Returns::Carried, Pages::OF_PART, decide)
    },
    Command {
        name: "_decidescript",
        flags: PART.flags | ORDERED,
        group: Group::Scripting,
        ..PART.write(Change::Any, Returns::Script, Pages::OF_PART, decide)
    },
    Command {
        name: "_peek",
        flags: READONLY | INTERNAL | LEVEL_7,
        ..PART.read(Returns::Carried, Pages::OF_PART, peek)
    },
    Command {
        name: "_reserve",
        flags: PART.flags | KEEPS_KEYS | UNSYNCED,
        ..PART.write(Change::Removes, Returns::Short, Pages::Unread, reserve)
    },
    Command {
        name: "_rivals",
        arity: 2,
        keys: Keys::None,
        flags: READONLY | INTERNAL | LEVEL_8,
        ..PART.read(Returns::Part, Pages::None, rivals)
    },
    Command {
        name: "_hold",
        flags: WRITE | INTERNAL | LEVEL_8 | KEEPS_KEYS | UNSYNCED,
        ..PART.write(Change::Removes, Returns::Short, Pages::Unread, hold)
    },
    Command {
        name: "_try",
        flags: READONLY | INTERNAL | LEVEL_8,
        ..PART.read(Returns::Carried, Pages::OF_TRY, rehearsal::try_calls)
    },
    Command {
        name: "_calls",
        flags: WRITE | INTERNAL | LEVEL_8 | UNSYNCED,
        ..PART.write(
            Change::Any,
            Returns::Carried,
            Pages::OF_CALLS,
            joint::apply_calls,
        )
    },
    Command {
        name: "_keeproom",
        arity: 1,
        flags: WRITE | INTERNAL | LEVEL_9 | KEEPS_KEYS | UNSYNCED,
        keys: Keys::None,
        ..PART.write(Change::Any, Returns::Short, Pages::None, keep_room)
    },
    Command {
        name: "_release",
        arity: 3,
        flags: PART.flags | KEEPS_KEYS | ORDERED,
        keys: Keys::None,
        ..PART.write(Change::Removes, Returns::Short, Pages::None, release)
    },
    Command {
        name: "_resolve",
        arity: 3,
        flags: PART.flags | KEEPS_KEYS | ORDERED,
        keys: Keys::None,
        ..PART.write(Change::Removes, Returns::Short, Pages::None, resolve)
    },
    Command {
        name: "_forget",
        arity: -1,
        flags: PART.flags | KEEPS_KEYS | UNSYNCED,
        keys: Keys::None,
        ..PART.write(Change::Removes, Returns::Short, Pages::None, forget)
    },
];

/// The commands that take a part. Their names tell a leader what it needs to know before it logs them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartCommand {
    Peek,
    Prepare,
    /// Of a transaction that only removes, so that it may use the disk's reserve.
    PrepareRemoval,
    Decide,
    DecideRemoval,
    /// It may take long.
    DecideScript,
    Reserve,
    Hold,
}

impl PartCommand {
    /// Its name in requests.
    #[must_use]
    pub fn name(self) -> &'static [u8] {
        match self {
            Self::Peek => b"_PEEK",
            Self::Prepare => b"_PREPARE",
            Self::PrepareRemoval => b"_PREPAREREMOVAL",
            Self::Decide => b"_DECIDE",
            Self::DecideRemoval => b"_DECIDEREMOVAL",
            Self::DecideScript => b"_DECIDESCRIPT",
            Self::Reserve => b"_RESERVE",
            Self::Hold => b"_HOLD",
        }
    }
}

/// The part that an internal command plays in a transaction across groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CrossGroupStep {
    Peek,
    Prepare,
    Decide,
    /// Reserves keys, or rehearses calls.
    Reserve,
    Release,
    Forget,
}

impl CrossGroupStep {
    /// Whether a command of a commit makes the writes of its own requests at once, without locks.
    #[must_use]
    pub fn writes_at_once(command: &Command) -> bool {
        command.name == "_calls" || Self::of(command) == Some(Self::Decide)
    }

    /// `None` for other commands.
    #[must_use]
    pub fn of(command: &Command) -> Option<Self> {
        Some(match command.name {
            _ if !command.has(Flag::Internal) => return None,
            "_peek" => Self::Peek,
            "_prepare" | "_prepareremoval" => Self::Prepare,
            "_decide" | "_decideremoval" | "_decidescript" => Self::Decide,
            "_reserve" | "_hold" | "_try" => Self::Reserve,
            "_release" => Self::Release,
            "_forget" => Self::Forget,
            _ => return None,
        })
    }
}

/// Whether a command runs although its keys are locked, in order to reserve them or to rehearse.
pub(crate) fn handles_locks(command: &Command) -> bool {
    use CrossGroupStep::{Decide, Prepare, Reserve};
    matches!(
        CrossGroupStep::of(command),
        Some(Prepare | Decide | Reserve)
    )
}

fn peek(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (part, start) = (
        ParsedPart::parse(args, ctx.keyspace, ctx.level)?,
        out.position(),
    );
    if part.head.batch.is_some() && part.keys.is_empty() && part.steps.is_empty() {
        let large = reply_estimate::keys_with_long_replies(ctx, args.from(part::KEYS_AT))?;
        if !large.is_empty() {
            return part.report_only(&PartReport::Excluded(large), start, out);
        }
    }
    if let Some(database) = part.head.database.filter(|_| part.keys.len() > 1) {
        ctx.keyspace
            .prefetch(part.keys.iter().map(|key| (database, key)));
    }
    if part.has_changed(ctx.keyspace, ctx.now_ms) {
        return part.report_only(&PartReport::Changed, start, out);
    }
    if part.lacks_shift(ctx) {
        return part.report_only(&PartReport::UnknownDelay(ctx.now_ms), start, out);
    }
    let values = match part.loan(ctx) {
        Ok(values) => values,
        Err(report) => return part.report_only(&report, start, out),
    };
    let needs_scratch = part.borrowed().next().is_some()
        || part.steps.iter().any(|it| finds_keys(&it.command, it.args));
    if part.rehearsed().is_some() && !part.head.loans.is_empty() {
        if !Scratch::new(&part, part.keys, ctx)?.read_with_calls(&part, ctx, out)? {
            return part.report_only(
                &PartReport::Mismatch {
                    lacks_memory: false,
                },
                start,
                out,
            );
        }
    } else if needs_scratch {
        let scratch = Scratch::new(&part, part.keys, ctx)?;
        scratch.read(&part, ctx, out)?;
        let missing = scratch.take_missing();
        if !missing.is_empty() {
            return report_missing(&part, &missing, start, out);
        }
    } else {
        part.answer_steps(out, |step, out| read_step(ctx, step, out))?;
    }
    let report = PartReport::Ready {
        values: &values,
        versions: part.versions(ctx.keyspace, ctx.now_ms),
        lacks_memory: false,
        is_release_awaited: false,
        replies: calls::read_calls(ctx, part.own_calls())?,
    };
    part.report(&report, out);
    Ok(())
}

fn report_missing(
    part: &ParsedPart<'_>,
    keys: &BTreeSet<Box<[u8]>>,
    start: usize,
    out: &mut Encoder<'_>,
) -> Outcome {
    let keys = keys.iter().map(|key| &**key);
    part.report_only(&PartReport::Missing(keys.collect()), start, out)
}

/// Runs a change of the locks, and then the waiters of the keys that it has made available.
fn with_locks(
    ctx: &mut WriteContext<'_>,
    change: impl FnOnce(&mut WriteContext<'_>) -> Outcome,
) -> Outcome {
    let was_held = ctx.authority.transactions.is_whole_group_held();
    ctx.authority.transactions.lapse(ctx.now_ms);
    let outcome = change(ctx);
    if was_held && !ctx.authority.transactions.is_whole_group_held() {
        ctx.keyspace.awaited.note_all();
    }
    let unlocked = ctx.authority.transactions.take_unlocked();
    if !ctx.waiters.is_empty() {
        for key in unlocked {
            ctx.waiters.recheck(&key, &mut ctx.keyspace.awaited);
        }
    }
    outcome
}

/// Returns the report if the steps of a part may not run now.
fn obstacle<'a>(
    ctx: &mut WriteContext<'_>,
    part: &ParsedPart<'a>,
    takes_locks: bool,
) -> Result<Option<PartReport<'a>>, CommandError> {
    let excluded = batch::excluded(ctx, part);
    if !excluded.is_empty() {
        return Ok(Some(PartReport::Excluded(excluded)));
    }
    let share = part.head.whole_group;
    if share.is_some_and(|it| it != Share::of(ctx.authority, part.census_head()).encode()) {
        return Ok(Some(PartReport::Outdated));
    }
    let until_ms = reserved_until_ms(ctx, part.head.patience_ms);
    let (transactions, priority) = (&mut ctx.authority.transactions, part.head.priority);
    if part.has_changed(ctx.keyspace, ctx.now_ms) {
        return Ok(Some(PartReport::Changed));
    }
    if transactions.are_functions_held()
        && (part.steps.iter()).any(|it| it.command.calls_function(it.args))
    {
        // Unlike a conflict, this reserves nothing: the change may be a step of a MULTI with these keys.
        return Ok(Some(PartReport::Excluded(Vec::new())));
    }
    if share.is_some() && transactions.conflicts_with_any(priority, takes_locks) {
        transactions.reserve_whole_group(priority, false, until_ms);
        return Ok(Some(PartReport::Conflict(b"")));
    }
    if let Some(key) = transactions.conflict(part.keys.iter(), priority, takes_locks) {
        transactions.reserve(part.keys.iter(), priority, false, until_ms);
        return Ok(Some(PartReport::Conflict(key)));
    }
    // The hold may have lapsed, yielded to an older transaction, or lacked a key.
    if part.keys.iter().any(part.written_after_pin(&ctx.reader())) {
        return Ok(Some(PartReport::Aborted));
    }
    if ctx.level.has(Feature::TRANSACTION_CALLS) {
        (ctx.authority.transactions).overtake(part.keys.iter(), priority);
    }
    if part.lacks_shift(&ctx.reader()) {
        return Ok(Some(PartReport::UnknownDelay(ctx.now_ms)));
    }
    let mut steps = part.steps.iter();
    match steps.any(|it| part.lacks_memory_for(it, ctx.lacks_memory)) {
        true => Err(CommandError::OUT_OF_MEMORY),
        false => Ok(None),
    }
}

/// The waiters that a part without obstacles serves, or the report if it cannot.
fn gather_waiters<'a>(
    ctx: &mut WriteContext<'_>,
    part: &ParsedPart<'a>,
    takes_locks: bool,
) -> Result<PartWaiters, PartReport<'a>> {
    let waiters = PartWaiters::of(ctx, part, takes_locks)?;
    let added = waiters.added.iter().map(|key| &**key);
    (ctx.authority.transactions).overtake(added, part.head.priority);
    Ok(waiters)
}

fn due_ms(ctx: &WriteContext<'_>, part: &ParsedPart<'_>) -> i64 {
    ctx.now_ms.saturating_add_unsigned(part.head.patience_ms)
}

/// The end of a reservation that is made now. An attempt with more patience takes longer to come back.
fn reserved_until_ms(ctx: &WriteContext<'_>, patience_ms: u64) -> i64 {
    let usual_ms = ctx.now_ms + RESERVED_MS;
    match ctx.level.has(Feature::TRANSACTION_CALLS) {
        true => usual_ms.max(ctx.now_ms.saturating_add_unsigned(patience_ms)),
        false => usual_ms,
    }
}

fn prepare(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (part, start) = (
        ParsedPart::parse(args, ctx.keyspace, ctx.level)?,
        out.position(),
    );
    ctx.keyspace.raise_databases(part.database_count);
    // What a script does beside its keys could not wait for the verdict.
    if part.runs_script() || ctx.authority.transactions.is_prepared(part.head.id) {
        return Err(MALFORMED);
    }
    residency::note_calls(ctx.authority, &part, ctx.now_ms);
    residency::check_loan(ctx.authority, part.head.policies, part.offered())?;
    if !ctx.authority.transactions.may_commit(part.head.id) {
        return part.report_only(&PartReport::Aborted, start, out);
    }
    with_locks(ctx, |ctx| {
        if let Some(report) = obstacle(ctx, &part, true)? {
            return part.report_only(&report, start, out);
        }
        let waiters = match gather_waiters(ctx, &part, true) {
            Ok(waiters) => waiters,
            Err(report) => return part.report_only(&report, start, out),
        };
        let hold = || pages::hold_loan(ctx.keyspace, &part, ctx.now_ms);
        let _held = ctx.counters.damage.check(hold)?;
        let values = match part.loan(&ctx.reader()) {
            Ok(values) => values,
            Err(report) => return part.report_only(&report, start, out),
        };
        let widened = waiters.widen(part.kept());
        let kept = widened.as_ref().map_or(part.kept(), |it| it.get(0));
        let mut scratch = Scratch::for_write(&part, kept, &waiters, &ctx.reader())?;
        scratch.run(&part, ctx, out)?;
        if !scratch.take_missing().is_empty() {
            return Err(MALFORMED);
        }
        let excluded = scratch.excluded();
        if !excluded.is_empty() {
            return part.report_only(&PartReport::Excluded(excluded), start, out);
        }
        let Some(replies) = scratch.replies.take() else {
            return part.report_only(&PartReport::TooLarge, start, out);
        };
        residency::check_listings(ctx.authority, &part, &replies)?;
        let PartWrites {
            own: mut writes,
            served,
            ..
        } = scratch.into_writes(&part, (ctx.keyspace, ctx.level))?;
        let promised = part.head.room.as_ref().and_then(|it| it.promised.first());
        writes.promised_bytes = promised.map(|it| *it as u64);
        let unread = unread_streams(ctx, &part, &writes);
        if !unread.is_empty() {
            return part.report_only(&PartReport::Excluded(unread), start, out);
        }
        let (mut keys, mut memory_bytes) = (
            copy_keys(part.keys),
            unshared_bytes(&writes, ctx.keyspace, args),
        );
        keys.extend(waiters.added.iter().cloned().map(Bytes::from));
        for (waiter, reply) in served {
            memory_bytes += reply.len();
            ctx.waiters.promise(waiter, part.head.id, reply);
        }
        let prepared = PreparedPart {
            priority: part.head.priority,
            decider: GroupId(part.head.decider),
            since_ms: ctx.now_ms,
            due_ms: due_ms(ctx, &part),
            keys,
            is_whole_group: part.head.whole_group.is_some(),
            is_disowned: false,
            memory_bytes,
            writes,
        };
        ctx.authority.transactions.lock(part.head.id, prepared);
        let report = PartReport::Ready {
            values: &values,
            versions: 0,
            lacks_memory: ctx.lacks_memory,
            is_release_awaited: is_release_awaited(ctx, &part),
            replies,
        };
        part.report(&report, out);
        Ok(())
    })
}

/// Whether clients could notice a late release at a key without a lock: the destination of a blocked
/// move, or the stream of a feed, which has the entries of an ordinary write by the time of its reply.
fn is_release_awaited(ctx: &WriteContext<'_>, part: &ParsedPart<'_>) -> bool {
    let has_blocked_move = ctx.level.has(Feature::TRANSACTION_CALLS)
        && ctx.waiters.has_moves()
        && (part.keys.iter()).any(|key| ctx.waiters.ties_to_others(key, |_| false));
    let is_fed = |key| ctx.authority.policies().concerns_feed(key);
    has_blocked_move || part.head.items.is_some() && part.keys.iter().any(is_fed)
}

/// Copies keys into one buffer, which they share.
fn copy_keys(keys: Args<'_>) -> Vec<Bytes> {
    let mut buffer = Bytes::from(Vec::from_iter(keys.iter()).concat());
    keys.iter().map(|key| buffer.split_to(key.len())).collect()
}

/// Estimates what prepared writes add to the keyspace's memory: a small change of a large value shares
/// most of it.
fn unshared_bytes(set: &WriteSet, keyspace: &Keyspace, args: Args<'_>) -> usize {
    let present = set.writes.iter().filter(|it| it.entry.is_some());
    let present = present.filter_map(|it| keyspace.entry(it.database, &it.key));
    let shared = present.map(Entry::memory_bytes).sum::<usize>();
    let brought = args.iter().map(<[u8]>::len).sum::<usize>();
    let all = set.memory_bytes();
    let effects = set.effects.as_ref().map_or(0, |it| it.bytes.len());
    all.saturating_sub(shared).max(brought.min(all)) + effects
}

fn decide(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (part, start) = (
        ParsedPart::parse(args, ctx.keyspace, ctx.level)?,
        out.position(),
    );
    // Such a script is going to exceed its budget, and its keys would be copied twice.
    if ctx.script.step_budget.is_some() && part.has_many_keys() && part.runs_script() {
        return Err(CommandError::StepBudget);
    }
    ctx.keyspace.raise_databases(part.database_count);
    residency::note_loans(ctx.authority, &part, ctx.now_ms);
    if !part.head.loans.is_empty() && !ctx.authority.transactions.may_commit(part.head.id) {
        return part.report_only(&PartReport::Aborted, start, out);
    }
    with_locks(ctx, |ctx| {
        if let Some(report) = obstacle(ctx, &part, false)? {
            return part.report_only(&report, start, out);
        }
        let mark = CountersMark::new(ctx.counters);
        // Only some replicas suspend and repeat a part, so its finished scripts must leave no trace.
        let changes_scripts = part.changes_scripts(ctx.level);
        let may_be_undone = changes_scripts || ctx.script.step_budget.is_some();
        let scripts = may_be_undone.then(|| ctx.scripts.clone());
        let committed = commit(ctx, &part, out);
        if let Some(scripts) = scripts
            && (committed == Err(CommandError::StepBudget)
                || changes_scripts && committed != Ok(true))
        {
            *ctx.scripts = scripts;
        }
        match committed {
            Ok(true) => mark.keep(),
            _ => mark.roll_back(),
        }
        committed.map(drop)
    })
}

/// Runs the decider's steps, and returns whether that has committed the transaction.
fn commit(
    ctx: &mut WriteContext<'_>,
    part: &ParsedPart<'_>,
    out: &mut Encoder<'_>,
) -> Result<bool, CommandError> {
    let (head, start) = (&part.head, out.position());
    let waiters = match gather_waiters(ctx, part, false) {
        Ok(waiters) => waiters,
        Err(report) => return part.report_only(&report, start, out).map(|()| false),
    };
    let Some(PartWrites {
        own,
        mut lent,
        served,
    }) = run_decisive(ctx, part, &waiters, out)?
    else {
        return Ok(false);
    };
    for (set, loan) in lent.iter_mut().zip(&head.loans) {
        set.time_floor = time::own_floor(&ctx.reader()).filter(|_| !loan.values.is_empty());
    }
    let unread = unread_streams(ctx, part, &own);
    if !unread.is_empty() {
        return part
            .report_only(&PartReport::Excluded(unread), start, out)
            .map(|()| false);
    }
    let mut sent = (lent.iter().flat_map(|it| &it.writes)).filter_map(|it| it.entry.as_ref());
    (ctx.counters.damage).check(|| sent.try_for_each(Entry::verify))?;
    let max_bytes = head.room.as_ref().map_or(usize::MAX, |it| it.max_bytes);
    let verdict = |(set, loan): (&WriteSet, _)| {
        let changes = set.encode(max_bytes.min(max_loan_bytes(ctx.level)))?;
        Some(residency::commit_for(ctx.authority, part, loan, &changes))
    };
    let Some(verdicts) = lent
        .iter()
        .zip(&head.loans)
        .map(verdict)
        .collect::<Option<Vec<_>>>()
    else {
        return part
            .report_only(&PartReport::TooLarge, start, out)
            .map(|()| false);
    };
    levels::check_changes(&lent, &head.loans, ctx.level)?;
    if let Some(sizes) = head
        .room
        .as_ref()
        .and_then(|it| unpromised_sizes(it, &verdicts))
    {
        return part
            .report_only(&PartReport::NeedsRoom(sizes), start, out)
            .map(|()| false);
    }
    part.report(
        &PartReport::Committed(verdicts.iter().map(Vec::as_slice).collect()),
        out,
    );
    let groups = head.loans.iter().map(|it| it.group);
    let record = CommitRecord {
        decider: ctx.authority.group(),
        since_ms: ctx.now_ms,
        due_ms: due_ms(ctx, part),
        verdicts: groups.zip(verdicts.into_iter().map(Into::into)).collect(),
    };
    ctx.authority.transactions.commit(head.id, record);
    ctx.authority.transactions.withdraw(head.priority);
    add_databases(ctx.keyspace, &own, ctx.level);
    install(ctx, &[&own], ctx.now_ms);
    for (waiter, reply) in served {
        ctx.waiters.finish(waiter, reply, &mut ctx.keyspace.awaited);
    }
    if part.steps.iter().any(|it| it.command.changes_libraries()) {
        crate::commands::effects::replaced_libraries(ctx);
    }
    ctx.counters.key_changes.note_transaction(head.id);
    Ok(true)
}

/// The sizes for [`PartReport::NeedsRoom`]; `None` if all verdicts have room.
fn unpromised_sizes(room: &VerdictRoom, verdicts: &[Vec<u8>]) -> Option<Vec<usize>> {
    let sizes = verdicts
        .iter()
        .zip(&room.promised)
        .map(
            |(verdict, promised)| match verdict.len() > UNPROMISED_BYTES.max(*promised) {
                true => verdict.len(),
                false => 0,
            },
        );
    sizes.clone().any(|it| it > 0).then(|| sizes.collect())
}

fn keep_room(_: &mut WriteContext<'_>, _: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    out.ok();
    Ok(())
}

fn reserve(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let part = ParsedPart::parse(args, ctx.keyspace, ctx.level)?;
    out.ok();
    with_locks(ctx, |ctx| {
        let (keys, priority) = (part.keys.iter(), part.head.priority);
        (ctx.authority.transactions).reserve(keys, priority, false, ctx.now_ms + RESERVED_MS);
        Ok(())
    })
}

fn rivals(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let question = RivalQuestion::decode(args.arg(1)).ok_or(MALFORMED)?;
    let answer = ctx.authority.transactions.rivals(&question, ctx.now_ms);
    out.bulk(&answer.encode());
    Ok(())
}

fn hold(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (part, start) = (
        ParsedPart::parse(args, ctx.keyspace, ctx.level)?,
        out.position(),
    );
    ctx.keyspace.raise_databases(part.database_count);
    with_locks(ctx, |ctx| {
        if part.keys.is_empty() && args.get(part::KEYS_AT) == Some(HELD_FUNCTIONS) {
            let until_ms = due_ms(ctx, &part);
            (ctx.authority.transactions).hold_functions(part.head.priority, until_ms);
            out.ok();
            return Ok(());
        }
        if let Some(report) = obstacle(ctx, &part, true)? {
            return part.report_only(&report, start, out);
        }
        let until_ms = reserved_until_ms(ctx, part.head.patience_ms);
        let (transactions, priority) = (&mut ctx.authority.transactions, part.head.priority);
        transactions.reserve(part.keys.iter(), priority, true, until_ms);
        if part.head.whole_group.is_some() {
            transactions.reserve_whole_group(priority, true, until_ms);
        }
        if ctx.level.has(Feature::TIME_FLOORS) {
            ctx.keyspace.record_removals();
        }
        let pin = TimePin {
            steady_ms: ctx.now_ms,
            told_us: ctx.scripts.told_us(),
            last_write: ctx.keyspace.last_write(),
        };
        let offset = ctx
            .level
            .has(Feature::TIME_FLOORS)
            .then_some(ctx.keyspace.clock_offset);
        part.report_only(&PartReport::Held(pin, offset), start, out)
    })
}

fn id_at(args: Args<'_>, index: usize) -> Result<TransactionId, CommandError> {
    TransactionId::parse(args.arg(index)).ok_or(MALFORMED)
}

fn release(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    // Other participants may have been aborted without the decider. The sender keeps the verdict.
    if ctx.authority.transactions.is_disowned(id_at(args, 1)?)
        && matches!(Verdict::decode(args.arg(2)), Some((Verdict::Commit(_), _)))
    {
        return Err(DISOWNED);
    }
    apply_verdict(ctx, args, out)
}

fn decode_changes(ctx: &mut WriteContext<'_>, changes: &[u8]) -> Option<WriteSet> {
    let set = WriteSet::decode(
        changes,
        ctx.keyspace.seed(),
        usable_databases(ctx.keyspace, ctx.level),
    )?;
    add_databases(ctx.keyspace, &set, ctx.level);
    Some(set)
}

/// Adds the databases that a set names, to a keyspace whose group has missed an increase.
fn add_databases(keyspace: &mut Keyspace, set: &WriteSet, level: Level) {
    if let Some(highest) =
        highest_database(set).filter(|it| *it < usable_databases(keyspace, level))
    {
        keyspace.raise_databases(highest + 1);
    }
}

fn apply_verdict(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let id = id_at(args, 1)?;
    let (verdict, others) = Verdict::decode(args.arg(2)).ok_or(MALFORMED)?;
    let lent = match verdict {
        Verdict::Commit(changes) => decode_changes(ctx, changes).ok_or(MALFORMED)?,
        Verdict::Retry { .. } | Verdict::Abort(_) => WriteSet::default(),
    };
    out.ok();
    with_locks(ctx, |ctx| {
        let is_committed = matches!(verdict, Verdict::Commit(_));
        (ctx.waiters).settle(id, is_committed, &mut ctx.keyspace.awaited);
        let transactions = &mut ctx.authority.transactions;
        let part = transactions.unlock(id);
        if part.as_ref().is_some_and(|it| it.is_whole_group) {
            ctx.keyspace.awaited.note_all();
        }
        match (verdict, part) {
            (Verdict::Commit(_), Some(part)) => {
                let others = others.iter().map(|it| (it.0, Bytes::copy_from_slice(it.1)));
                let record = CommitRecord {
                    decider: part.decider,
                    since_ms: ctx.now_ms,
                    due_ms: ctx.now_ms.saturating_add(part.due_ms - part.since_ms),
                    verdicts: others.collect(),
                };
                transactions.commit(id, record);
                let locked_ms = match ctx.level.has(Feature::LOCKS_DEFER_EXPIRY) {
                    true => part.since_ms,
                    false => ctx.now_ms,
                };
                install(ctx, &[&part.writes, &lent], locked_ms);
                ctx.counters.key_changes.note_transaction(id);
            }
            (Verdict::Retry { is_firm }, Some(part)) => {
                let keys = part.keys.iter().map(|key| &**key);
                let until_ms = reserved_until_ms(ctx, part.due_ms.abs_diff(part.since_ms));
                let transactions = &mut ctx.authority.transactions;
                transactions.reserve(keys, part.priority, is_firm, until_ms);
                if part.is_whole_group {
                    transactions.reserve_whole_group(part.priority, false, until_ms);
                }
            }
            (Verdict::Abort(priority), _) => transactions.withdraw(priority),
            // The coordinator and a leader may both bring the verdict.
            (_, None) => {}
        }
        Ok(())
    })
}

fn resolve(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (id, group) = (id_at(args, 1)?, group_at(args, 2)?);
    match ctx.authority.transactions.resolve(id, group) {
        Some(verdict) => out.bulk(&verdict),
        None => out.bulk(&Verdict::Abort(Priority::default()).encode()),
    }
    Ok(())
}

fn forget(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    for at in 2..args.len() {
        let (id, group) = (id_at(args, 1)?, group_at(args, at)?);
        ctx.authority.transactions.forget(id, group);
    }
    out.ok();
    with_locks(ctx, |_| Ok(()))
}
