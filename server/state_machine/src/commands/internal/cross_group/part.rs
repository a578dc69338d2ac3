//! [`ParsedPart`]: the arguments of a part, checked.

use std::ops::Range;

use bailiwick_authority::record::put_record_within;
use bailiwick_authority::transactions::{
    BatchMarks, CallingItem, KeyCall, KeyWrite, Loan, LoanClock, MANY_KEYS, PartCalls, PartReport,
    TransactionPart, WriteSet, max_loan_bytes,
};
use bailiwick_frame::{Args, Encoder};
use bailiwick_ids::{Feature, Level};
use bailiwick_keyspace::injected_bug::{self, InjectedBug};
use bailiwick_keyspace::{Entry, Keyspace, Stamp, TimeShift};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{finds_keys, handles_locks, is_listing, needs_whole_groups};
use crate::commands::internal::authority::{MALFORMED, number};
use crate::commands::reply_end::end_reply;
use crate::commands::{
    CommandError, CommandRef, Flag, Handler, Outcome, ReadContext, StageRequest, WriteCaller,
    changes_stage, lookup_logged,
};

/// Index of the first key.
pub(super) const KEYS_AT: usize = 3;

/// In a batch, replies up to this size pass the quota, which other clients' items may have used up.
const SHORT_REPLY_BYTES: usize = 256;
/// The buffer grows by at least this much for them. Doubling it would also let long replies pass.
const SHORT_REPLIES_BYTES: usize = 4096;
/// Behind long replies, each step of a batch has its share of this much room beyond the quota.
const SPARE_REPLY_BYTES: usize = 8 << 20;

/// One command of a transaction.
pub(super) struct PartStep<'a> {
    pub(super) command: CommandRef,
    pub(super) database: usize,
    pub(super) args: Args<'a>,
    /// Its flags of [`BatchMarks`]; none outside a batch.
    pub(super) marks: u8,
}

/// What this group is to do.
pub(super) struct ParsedPart<'a> {
    pub(super) head: TransactionPart<'a>,
    /// The keys that this group serves; the lent ones come last.
    pub(super) keys: Args<'a>,
    pub(super) steps: Vec<PartStep<'a>>,
    /// The number of databases with those that it names, which a group that is behind still lacks.
    pub(super) database_count: usize,
    pub(super) databases: Range<usize>,
}

impl<'a> ParsedPart<'a> {
    pub(super) fn parse(
        args: Args<'a>,
        keyspace: &Keyspace,
        level: Level,
    ) -> Result<Self, CommandError> {
        let head = TransactionPart::decode(args.arg(1)).ok_or(MALFORMED)?;
        let (count, mut rest): (usize, _) = (number(args, 2)?, args.from(KEYS_AT));
        let mut take = |count: usize| {
            let taken = (count <= rest.len()).then(|| rest.before(count));
            rest = rest.from(count.min(rest.len()));
            taken.ok_or(MALFORMED)
        };
        let (keys, mut steps) = (take(count)?, Vec::with_capacity(head.steps.len()));
        if let Some(marks) = head.batch
            && (level.lacks(Feature::TRANSACTION_BATCHES)
                || head.whole_group.is_some()
                || marks.steps.len() != head.steps.len()
                || marks.keys.len() != keys.len())
        {
            return Err(MALFORMED);
        }
        let rehearsed = head.calls.as_ref().filter(|it| it.seed.is_some());
        if let Some(items) = &head.items {
            let count = |items: &[CallingItem]| {
                (items.iter()).try_fold(0_usize, |sum, it| sum.checked_add(it.calls))
            };
            if level.lacks(Feature::ITEMIZED_BATCHES)
                || head.batch.is_none()
                || count(&items.of_steps) != Some(head.steps.len())
                || count(&items.of_calls) != Some(rehearsed.map_or(0, |it| it.own.calls.len()))
                || items.homes.iter().any(|it| it.1 > head.loans.len())
            {
                return Err(MALFORMED);
            }
        }
        let calls_listings = rehearsed.is_some_and(|it| !it.key_counts.is_empty());
        for &(database, words) in &head.steps {
            let marks = head.batch.map_or(0, |it| it.steps[steps.len()]);
            let args = take(words.max(1))?;
            let command = lookup_logged(args)?;
            let is_step = matches!(command.handler, Handler::Read(_) | Handler::Write(_))
                && (!command.has(Flag::Internal) || command.runs_script())
                && !handles_locks(&command)
                && (marks & BatchMarks::IN_PLACE == 0 || !command.is_write())
                && (!command.concerns_all_keys()
                    || head.whole_group.is_some() && needs_whole_groups(&command)
                    // The root group may decide without having any keys to lock.
                    || calls_listings && is_listing(&command));
            steps.push(
                is_step
                    .then_some(PartStep {
                        command,
                        database,
                        args,
                        marks,
                    })
                    .ok_or(MALFORMED)?,
            );
        }
        let named = (head.steps.iter().map(|it| it.0))
            .chain(head.watched.iter().map(|it| it.0))
            .chain(
                rehearsed
                    .iter()
                    .flat_map(|it| &it.own.calls)
                    .map(|it| it.database),
            )
            .chain(head.database);
        let database_count = named.fold(keyspace.databases(), |count, it| {
            count.max(it.saturating_add(1))
        });
        if database_count > usable_databases(keyspace, level) {
            return Err(CommandError::DatabaseOutOfRange);
        }
        if head.lent > keys.len() || head.calls.is_some() && level.lacks(Feature::TRANSACTION_CALLS)
        {
            return Err(MALFORMED);
        }
        let databases = head.database.map_or(0..database_count, |it| it..it + 1);
        Ok(Self {
            head,
            keys,
            steps,
            database_count,
            databases,
        })
    }

    /// The beginning of the keys that the census was about, for a part that locks the whole group.
    pub(super) fn census_head(&self) -> &'a [u8] {
        let step = self.steps.first().filter(|it| changes_stage(&it.command));
        let request = step.and_then(|it| StageRequest::parse(it.command.name, it.args).ok());
        request.map_or(&[], |it| it.prefix)
    }

    /// Whether its steps load or remove scripts or libraries, which have no scratch copy.
    pub(super) fn changes_scripts(&self, level: Level) -> bool {
        level.has(Feature::SCRIPT_CHANGES_ACROSS_GROUPS)
            && self.steps.iter().any(|it| it.command.changes_scripts())
    }

    /// Whether it is part of a lone transaction, and has [many keys](MANY_KEYS) of any groups.
    pub(super) fn has_many_keys(&self) -> bool {
        let loans = self.head.loans.iter().enumerate();
        let foreign = loans.map(|(at, loan)| loan.keys.len() + self.called_in(at).len());
        self.head.batch.is_none() && self.keys.len() + foreign.sum::<usize>() >= MANY_KEYS
    }

    pub(super) fn runs_script(&self) -> bool {
        self.steps.iter().any(|it| it.command.runs_script())
    }

    /// The keys that stay in this group.
    pub(super) fn kept(&self) -> Args<'a> {
        self.keys.before(self.keys.len() - self.head.lent)
    }

    /// The keys that other groups have lent.
    pub(super) fn borrowed(&self) -> impl Iterator<Item = &'a [u8]> {
        self.head
            .loans
            .iter()
            .flat_map(|it| it.keys.iter().copied())
    }

    /// Its calls, if the attempt was rehearsed.
    pub(super) fn rehearsed(&self) -> Option<&PartCalls> {
        self.head.calls.as_ref().filter(|it| it.seed.is_some())
    }

    /// The calls that this group is to prepare.
    pub(super) fn own_calls(&self) -> &[KeyCall] {
        self.rehearsed().map_or(&[], |it| it.own.calls.as_slice())
    }

    /// For each step and then each of these calls, the item that it ends. Empty without items.
    pub(super) fn item_ends(&self) -> impl Iterator<Item = Option<&CallingItem>> {
        let items = self.head.items.iter();
        items.flat_map(|it| CallingItem::ends(&it.of_steps).chain(CallingItem::ends(&it.of_calls)))
    }

    /// The keys of this group that central steps use: the lent ones and the called ones.
    pub(super) fn offered(&self) -> impl Iterator<Item = &[u8]> {
        let lent: Args<'_> = self.keys.from(self.kept().len());
        let called = self.head.calls.iter().flat_map(|it| &it.own.keys);
        lent.iter().chain(called.map(|key| &**key))
    }

    /// The called keys of the participant with this index among the loans.
    pub(super) fn called_in(&self, loan: usize) -> &[Box<[u8]>] {
        let list = self.rehearsed().and_then(|it| it.borrowed.get(loan));
        list.map_or(&[], |it| it.keys.as_slice())
    }

    /// The limit for each lent value, if there is one.
    pub(super) fn value_bytes(&self) -> Option<usize> {
        Some(self.head.calls.as_ref()?.value_bytes).filter(|it| *it > 0)
    }

    /// Whose checks apply to its writing steps.
    pub(super) fn caller(&self) -> WriteCaller {
        match self.head.batch {
            Some(_) => WriteCaller::Entry,
            None => WriteCaller::CrossGroup,
        }
    }

    /// Whether it is part of a batch, and its steps use only keys that they name and this group has.
    pub(super) fn is_self_contained_batch(&self) -> bool {
        let may_find =
            |it: &PartStep<'_>| it.command.runs_script() || finds_keys(&it.command, it.args);
        self.head.batch.is_some()
            && self.rehearsed().is_none()
            && self.borrowed().next().is_none()
            && !self.steps.iter().any(may_find)
    }

    /// Whether a step is refused for lack of memory. `is_full` is about this group.
    pub(super) fn lacks_memory_for(&self, step: &PartStep<'_>, is_full: bool) -> bool {
        (is_full || self.head.lacks_memory)
            && (step.command.may_grow() || self.fills_full_group(step, is_full))
    }

    /// Whether a step that needs no memory within one group moves data into a full one. `is_full` is
    /// about this group.
    fn fills_full_group(&self, step: &PartStep<'_>, is_full: bool) -> bool {
        let lender = |at: usize| {
            let (key, mut loans) = (step.args.arg(at), self.head.loans.iter().enumerate());
            loans.position(|(index, loan)| {
                loan.keys.contains(&key) || self.called_in(index).iter().any(|it| **it == *key)
            })
        };
        step.command.has(Flag::Moves)
            && !step.command.may_grow()
            && lender(1) != lender(2)
            && lender(2).map_or(is_full, |_| self.head.lacks_memory)
    }

    /// Whether a watched key has changed.
    pub(super) fn has_changed(&self, keyspace: &Keyspace, now_ms: i64) -> bool {
        let mut watched = self.head.watched.iter();
        watched.any(|(database, key, state)| keyspace.watch_state(*database, key, now_ms) != *state)
    }

    /// Returns a test of whether a script would see a key with a write that is later than its pinned
    /// `TIME`. Feeds and the expiry of fields do not count under a hold, which cannot keep them away.
    pub(super) fn written_after_pin(&self, ctx: &ReadContext<'_>) -> impl Fn(&[u8]) -> bool {
        let calls = self.head.calls.as_ref().filter(|it| it.reads_time);
        let pin = calls.and_then(|it| it.pin);
        let (keyspace, sees_absences) = (ctx.keyspace, ctx.level.has(Feature::TIME_FLOORS));
        let removed =
            (pin.filter(|_| sees_absences)).map(|it| keyspace.removed_after(it.last_write));
        // A key that has expired is absent, too, but still has its stamp.
        let now_ms = if sees_absences { i64::MIN } else { ctx.now_ms };
        move |key| {
            let is_held = || (ctx.authority.transactions).is_hold_intact(key, self.head.priority);
            pin.filter(|_| !is_held()).is_some_and(|pin| {
                let mut entries = self
                    .entries(std::iter::once(key), keyspace, now_ms)
                    .peekable();
                let is_absent = entries.peek().is_none();
                entries.any(|(_, entry)| keyspace.is_written_after(entry, pin.last_write))
                    || removed
                        .as_ref()
                        .is_some_and(|it| it(key).unwrap_or(is_absent))
            })
        }
    }

    /// The entries of these keys in the databases that the transaction may use.
    pub(super) fn entries<'k, 'n, K: Iterator<Item = &'n [u8]> + Clone>(
        &self,
        keys: K,
        keyspace: &'k Keyspace,
        now_ms: i64,
    ) -> impl Iterator<Item = (usize, &'k Entry)> + use<'k, 'n, K> {
        let used = self.databases.clone().filter(|it| keyspace.len_of(*it) > 0);
        used.flat_map(move |database| {
            let found = keys
                .clone()
                .filter_map(move |key| keyspace.get(database, key, now_ms));
            found.map(move |entry| (database, entry))
        })
    }

    /// The values of the lent keys, unless they are too large. A loan counts as an access, since
    /// access clocks differ between replicas and so cannot be part of it.
    pub(super) fn loan(&self, ctx: &ReadContext<'_>) -> Result<Vec<u8>, PartReport<'a>> {
        if self.offered().next().is_none() {
            return Ok(Vec::new());
        }
        let lent = self.keys.from(self.keys.len() - self.head.lent);
        let keyspace = ctx.keyspace;
        if let Some(max_bytes) = self.value_bytes() {
            let is_large = |key: &&[u8]| {
                let mut entries = self.entries(std::iter::once(*key), keyspace, ctx.now_ms);
                entries.any(|(database, entry)| {
                    let head = (database, Stamp::default());
                    put_record_within(entry, head, max_bytes, &mut Vec::new()).is_none()
                })
            };
            let large = Vec::from_iter(lent.iter().filter(is_large));
            if !large.is_empty() {
                return Err(PartReport::Large(large));
            }
        }
        let writes =
            self.entries(lent.iter(), keyspace, ctx.now_ms)
                .inspect(|&(database, entry)| {
                    if ctx.touch {
                        ReadContext { database, ..*ctx }.count_access(entry);
                    }
                });
        let writes = writes.map(|(database, entry)| KeyWrite {
            database,
            key: entry.key().into(),
            entry: Some(entry.clone()),
        });
        let full = self
            .offered()
            .flat_map(|key| keyspace.ledger.full_above(key));
        let values = WriteSet {
            full: full
                .filter_map(|it| Some((it.into(), *keyspace.ledger.full().get(it)?)))
                .collect(),
            fence: keyspace.fence(),
            events: loan_clock(ctx).map(LoanClock::encode).unwrap_or_default(),
            writes: writes.collect(),
            time_floor: super::time::own_floor(ctx),
            ..WriteSet::default()
        };
        let max_bytes = self.head.loan_bytes.min(max_loan_bytes(ctx.level));
        let mut encoded = values.encode(max_bytes).ok_or(PartReport::TooLarge)?;
        super::levels::mark_loan(&values, ctx.level, &mut encoded);
        Ok(encoded)
    }

    /// What this group adds to the times in a loan; `None` if that takes another attempt.
    pub(super) fn shift_of(&self, loan: &Loan<'_>, ctx: &ReadContext<'_>) -> Option<TimeShift> {
        match LoanClock::of_loan(loan.values).zip(loan_clock(ctx)) {
            Some((lender, own)) if !loan.keys.is_empty() => {
                lender.shift_to(own, self.head.before_loans_ms)
            }
            _ => Some(TimeShift::ZERO),
        }
    }

    /// Whether the shift of some loan is unknown.
    pub(super) fn lacks_shift(&self, ctx: &ReadContext<'_>) -> bool {
        (self.head.loans.iter()).any(|it| self.shift_of(it, ctx).is_none())
    }

    /// A number that changes whenever one of the keys does.
    pub(super) fn versions(&self, keyspace: &Keyspace, now_ms: i64) -> u64 {
        let mut digest = 0;
        if injected_bug::is_on(InjectedBug::SnapshotNotValidated) {
            return digest;
        }
        for database in self.databases.clone() {
            for key in self.keys.iter() {
                let revision = match injected_bug::is_on(InjectedBug::UnwatchedEditsIgnored) {
                    true => keyspace.watch_state(database, key, now_ms).0,
                    false => keyspace.revision(database, key, now_ms),
                };
                digest = xxh3_64_with_seed(&revision.to_le_bytes(), digest);
            }
        }
        digest
    }

    /// Writes the replies of the steps, and leaves room for the report.
    pub(super) fn answer_steps(
        &self,
        out: &mut Encoder<'_>,
        mut run: impl FnMut(&PartStep<'_>, &mut Encoder<'_>) -> Outcome,
    ) -> Outcome {
        self.make_reply_room(out);
        out.array(self.steps.len() + 1);
        for step in &self.steps {
            self.make_reply_room(out);
            let start = out.position();
            match run(step, out) {
                // It starts again on another thread.
                Err(CommandError::StepBudget) => return Err(CommandError::StepBudget),
                Err(error) if self.head.is_one_command => return Err(error),
                // What one group refuses must not happen in the others.
                Err(error) if changes_stage(&step.command) => return Err(error),
                // A script has a question, and runs again with the answer.
                Err(asks @ CommandError::NotServed(_)) => return Err(asks),
                outcome if self.head.batch.is_some() => {
                    // An error is the step's reply.
                    let _ = end_reply(&step.command, outcome, out, start);
                }
                Ok(()) => {}
                Err(error) => {
                    out.rewind(start);
                    out.error(&error.to_string());
                }
            }
        }
        Ok(())
    }

    fn make_reply_room(&self, out: &mut Encoder<'_>) {
        let buffer = out.buffer();
        // A step gets back the room that earlier ones have taken, up to its share.
        let share = SPARE_REPLY_BYTES / self.steps.len().max(1);
        let room = buffer.len().min(share).max(SHORT_REPLY_BYTES);
        if self.head.batch.is_some() && buffer.capacity() - buffer.len() < room {
            buffer.reserve_exact(SHORT_REPLIES_BYTES.max(2 * room));
        }
    }

    /// Writes the report behind the replies. That of a batch passes the quota, or one long reply would
    /// hide the commit from all its clients.
    pub(super) fn report(&self, report: &PartReport<'_>, out: &mut Encoder<'_>) {
        let (encoded, protocol) = (report.encode(), out.protocol());
        match self.head.batch {
            Some(_) => Encoder::new(out.buffer(), protocol).bulk(&encoded),
            None => out.bulk(&encoded),
        }
    }

    /// Replaces what was written from `start` on by a report without replies.
    pub(super) fn report_only(
        &self,
        report: &PartReport<'_>,
        start: usize,
        out: &mut Encoder<'_>,
    ) -> Outcome {
        out.rewind(start);
        self.make_reply_room(out);
        out.array(1);
        self.report(report, out);
        Ok(())
    }
}

fn loan_clock(ctx: &ReadContext<'_>) -> Option<LoanClock> {
    (ctx.level.has(Feature::STEADY_TIME)).then_some(LoanClock {
        steady_ms: ctx.now_ms,
        offset: ctx.keyspace.clock_offset,
    })
}

/// The number of databases that a transaction may name. From level 8, a group that has missed an
/// increase adds those that it lacks.
pub(super) fn usable_databases(keyspace: &Keyspace, level: Level) -> usize {
    match level.has(Feature::GROWING_DATABASES) {
        true => Keyspace::MAX_DATABASES,
        false => keyspace.databases(),
    }
}
