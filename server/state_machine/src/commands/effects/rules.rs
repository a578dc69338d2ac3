//! What a replica gets for each command.
//!
//! Invariant: a command that changes a part of a value sends no more than its request, its reply
//! and that part take. Only commands that compute a whole value send one.

use bailiwick_frame::{Args, ReplyRef};
use bailiwick_keyspace::rdb::StreamTail;
use bailiwick_keyspace::rdb::portable::Recipient;
use bailiwick_keyspace::{Entry, Sketch, TimeShift, rdb};

use crate::commands::redis::json::{has_same_effect_in_redis, written_value};
use crate::commands::redis::sketch::is_sketch_command;
use crate::commands::{Command, Flag, Group, StringRef, WriteContext, parse};

/// What a Redis replica gets for a command. If the command has failed, it gets the whole values of the
/// keys, unless nothing has changed.
#[derive(Clone, Copy)]
pub(crate) enum EffectRule {
    /// The whole values of its keys, which is right for every command.
    Values,
    /// Nothing, since it changes no key.
    None,
    /// What this function sends, if the command has counted a change.
    Changed(fn(&Executed<'_>)),
    /// What this function sends, since the command may change a value without counting it.
    Always(fn(&Executed<'_>)),
    /// Deliveries and new consumers, even if the request goes on to wait.
    GroupRead,
}

impl EffectRule {
    /// It extends the string even if all its operations fail, and counts no change then.
    pub(crate) const UNCOUNTED_REQUEST: Self = Self::Always(|it| it.unchanged());
    pub(crate) const SWAP: Self = Self::Changed(|it| match it.ctx.authority.serves_all() {
        true => it.unchanged(),
        false => it.all_values(),
    });
    pub(crate) const EXPIRY: Self = Self::Changed(|it| it.expiry());
    pub(crate) const COPY: Self = Self::Changed(|it| it.copy());
    /// The replica may still have an expired key in the other database.
    pub(crate) const MOVE: Self = Self::Changed(|it| {
        let database = parse::int32(it.args.arg(2)).expect("MOVE has accepted the number");
        (it.ctx.counters.effects).delete(database as usize, it.args.arg(1));
        it.unchanged();
    });

    // Rounding, the order of equal elements and the options differ between servers.
    pub(crate) const FIRST_VALUE: Self = Self::Changed(|it| it.value(it.args.arg(1)));
    pub(crate) const SECOND_VALUE: Self = Self::Changed(|it| it.value(it.args.arg(2)));
    pub(crate) const STORED_VALUE: Self =
        Self::Changed(|it| it.keys().skip(1).for_each(|key| it.value(key)));

    pub(crate) const FIELD: Self = Self::Changed(|it| it.fields(&[it.args.arg(2)], true));
    pub(crate) const FIELD_TIMES: Self = Self::Changed(|it| it.named_fields(1));
    pub(crate) const FIELD_PAIRS: Self = Self::Changed(|it| it.named_fields(2));

    pub(crate) const POPPED_MEMBERS: Self =
        Self::Changed(|it| it.send_with(&[b"SREM", it.args.arg(1)], it.replied()));
    pub(crate) const UNBLOCKED_POP: Self = Self::Changed(|it| it.unblocked(it.replied().take(1)));
    pub(crate) const UNBLOCKED_MOVE: Self =
        Self::Changed(|it| it.unblocked(it.args.iter().take(it.args.len() - 1).skip(1)));
    pub(crate) const UNBLOCKED_MULTI_POP: Self =
        Self::Changed(|it| it.unblocked(it.args.iter().skip(2)));

    pub(crate) const STREAM_ADD: Self = Self::Changed(|it| it.add());
    pub(crate) const STREAM_TRIM: Self = Self::Changed(|it| it.trim());
    pub(crate) const DELETED_ENTRIES: Self = Self::Changed(|it| it.delete_entries());
    pub(crate) const GROUP: Self = Self::Changed(|it| it.group());
    pub(crate) const CLAIMED: Self = Self::Always(|it| it.claim());
    pub(crate) const RETURNED: Self = Self::Changed(|it| it.nack());
    pub(crate) const PRODUCERS: Self = Self::Changed(|it| it.producers(None));
    pub(crate) const PRODUCER_RECORD: Self = Self::Changed(|it| it.producer_record());

    pub(crate) const DOCUMENT: Self = Self::Changed(|it| it.document());
    /// As among Redis's own replicas, the estimates of top-k and t-digest may then differ.
    pub(crate) const SKETCH: Self = Self::Changed(|it| it.unchanged());

    pub(crate) const FUNCTIONS: Self = Self::Always(|it| {
        if it.ctx.counters.effects.wants_functions() {
            it.unchanged();
        }
    });
    /// The client's payload may be too new for the replica.
    pub(crate) const RESTORED_FUNCTIONS: Self = Self::Always(|it| {
        if it.ctx.counters.effects.wants_functions() {
            super::replaced_libraries(it.ctx);
        }
    });
}

/// A writing command that has just run.
pub(crate) struct Executed<'a> {
    pub(super) ctx: &'a WriteContext<'a>,
    pub(super) command: &'a Command,
    pub(super) args: Args<'a>,
    pub(super) reply: &'a [u8],
    /// Number of changes that it counted, without those of commands that it called.
    pub(super) changes: u64,
}

impl<'a> Executed<'a> {
    /// Records its effects.
    pub(super) fn record(&self, is_ok: bool, adds_consumer: bool) {
        let command = self.command;
        let is_new_filter = is_sketch_command(command)
            && self.ctx.counters.effects.take_new_sketch()
            && matches!(command.group, Group::Bloom | Group::Cuckoo);
        match command.effects {
            EffectRule::Always(send) if is_ok => send(self),
            EffectRule::GroupRead if adds_consumer || self.changes > 0 => self.read_group(),
            EffectRule::None => {}
            _ if self.changes == 0 => {}
            // The keys of a handoff become visible by a change of the authority, which the
            // receiver of the effects is told of.
            _ if command.has(Flag::Internal) && command.group == Group::Cluster => {}
            // The replica would take the parameters from its own settings.
            _ if is_new_filter && self.ctx.keyspace.thresholds.uses_extended() => self.all_values(),
            EffectRule::Changed(send) if is_ok => send(self),
            _ if is_ok && command.has(Flag::Repeatable) => self.unchanged(),
            _ => self.all_values(),
        }
    }

    /// The rule that is right for every command: its keys, as they are now.
    pub(super) fn all_values(&self) {
        if self.keys().next().is_none() {
            self.ctx.counters.effects.lose();
        }
        self.keys().for_each(|key| self.value(key));
    }

    pub(super) fn value(&self, key: &[u8]) {
        let Some(entry) = self.ctx.peek(key) else {
            return self.ctx.counters.effects.delete(self.ctx.database, key);
        };
        let mut digits = itoa::Buffer::new();
        let (shift, at_ms) = (self.visible_shift(), entry.expires_at_ms());
        let at = digits
            .format(at_ms.map_or(0, |it| shift.expiry(it)))
            .as_bytes();
        if let Ok(string) = StringRef::of(entry) {
            return string.with_bytes(|value| match at_ms {
                Some(_) => self.send(&[b"SET", key, value, b"PXAT", at]),
                None => self.send(&[b"SET", key, value]),
            });
        }
        if !self.can_dump(entry) {
            return;
        }
        let recipient = Recipient {
            version: rdb::WRITE_VERSION,
            form: None,
        };
        let dump = recipient.dump(&shift.entry(entry), shift.time(self.ctx.now_ms));
        self.send(&[b"RESTORE", key, at, &dump, b"REPLACE", b"ABSTTL"]);
        self.all_field_times(entry);
        if let Some(tail) = StreamTail::of(entry) {
            tail.send(|words| self.send(words));
        }
    }

    /// Whether a value can be sent whole. If not, replicas get a new snapshot, which is streamed.
    fn can_dump(&self, entry: &Entry) -> bool {
        let can_dump = entry.fits_in_memory() && entry.verify().is_ok();
        if !can_dump {
            self.ctx.counters.effects.lose();
        }
        can_dump
    }

    /// The replica may still have an expired key at the target, and Redis cannot copy a sketch.
    fn copy(&self) {
        let (args, source) = (self.args, self.ctx.peek(self.args.arg(1)));
        let Some(sketch) = source.filter(|it| Sketch::NAMES.contains(&it.type_name())) else {
            return self.send_with(&[], args.iter().chain([&b"REPLACE"[..]]));
        };
        if !self.can_dump(sketch) {
            return;
        }
        let named = args
            .iter()
            .skip(3)
            .filter_map(|it| parse::int32(it).ok())
            .last();
        let database = named.map_or(self.ctx.database, |it| it as usize);
        let sketch = self.visible_shift().entry(sketch);
        let (at, dump) = (
            sketch.expires_at_ms().unwrap_or(0).to_string(),
            rdb::dump(&sketch),
        );
        let words: [&[u8]; 6] = [
            b"RESTORE",
            args.arg(2),
            at.as_bytes(),
            &dump,
            b"REPLACE",
            b"ABSTTL",
        ];
        self.ctx.counters.effects.push(database, &words);
    }

    fn document(&self) {
        if has_same_effect_in_redis(self.command, self.args) {
            return self.unchanged();
        }
        match written_value(self.ctx, self.command, self.args) {
            Some(text) => self.send(&[b"JSON.SET", self.args.arg(1), self.args.arg(2), &text]),
            None => self.all_values(),
        }
    }

    fn expiry(&self) {
        let key = self.args.arg(1);
        match self.ctx.peek(key).map(|entry| entry.expires_at_ms()) {
            None => self.value(key),
            Some(None) => self.send(&[b"PERSIST", key]),
            Some(Some(at_ms)) => {
                let at = self.visible_shift().expiry(at_ms).to_string();
                self.send(&[b"PEXPIREAT", key, at.as_bytes()]);
            }
        }
    }

    /// Converts stored times to those that a replica gets.
    pub(super) fn visible_shift(&self) -> TimeShift {
        TimeShift(self.ctx.keyspace.clock_offset.0)
    }

    pub(super) fn unchanged(&self) {
        self.send_with(&[], self.args.iter());
    }

    /// Sends a blocking command as the one without the B.
    fn unblocked(&self, arguments: impl Iterator<Item = &'a [u8]>) {
        self.send_with(&[&self.args.arg(0)[1..]], arguments);
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let args = self.args;
        let indexes = self.command.keys.indexes(args);
        indexes.map(move |index| args.arg(index))
    }

    /// Returns the strings in the reply, at any depth.
    pub(super) fn replied(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let parts = std::iter::successors(ReplyRef::split(self.reply), |(_, rest)| {
            ReplyRef::split(rest)
        });
        parts.filter_map(|(part, _)| match part {
            ReplyRef::Bulk(text) => Some(text),
            _ => None,
        })
    }

    pub(super) fn send(&self, words: &[&[u8]]) {
        self.ctx.counters.effects.push(self.ctx.database, words);
    }

    pub(super) fn send_with<'w>(&self, head: &[&[u8]], rest: impl Iterator<Item = &'w [u8]>) {
        let mut words = head.to_vec();
        rest.for_each(|word| words.push(word));
        self.send(&words);
    }
}
