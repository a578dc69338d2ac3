//! What a replica gets for each command.
//!
//! Invariant: a command that changes a part of a value sends no more than its request, its reply
//! and that part take. Only commands that compute a whole value send one.

use bailiwick_frame::{Args, ReplyRef};
use bailiwick_keyspace::rdb::StreamTail;
use bailiwick_keyspace::rdb::portable::Recipient;
use bailiwick_keyspace::{Entry, Sketch, TimeShift, rdb};

use crate::commands::json::{has_same_effect_in_redis, written_value};
use crate::commands::sketch::is_sketch_command;
use crate::commands::{Command, Flag, Group, StringRef, WriteContext, parse};

/// A writing command that has just run.
pub(super) struct Executed<'a> {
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
        match (command.parent, command.name) {
            ("function", _) if is_ok => self.functions(),
            // These can change a group without counting it, even when the request goes on to wait.
            ("", "xclaim" | "xautoclaim") if is_ok => self.claim(),
            ("", "xreadgroup") if adds_consumer || self.changes > 0 => self.read_group(),
            // It extends the string even if all its operations fail, and counts no change then.
            ("", "bitfield") if is_ok => self.unchanged(),
            _ if self.changes == 0 => {}
            ("script", _) => {}
            // The keys of a handoff become visible by a change of the authority, which the
            // receiver of the effects is told of.
            _ if command.has(Flag::Internal) && command.group == Group::Cluster => {}
            ("", "_arrivals") => {}
            // These only divide and merge the tables of a group.
            ("", "_spread" | "_gather" | "_reshape" | "_reshaped" | "_carve" | "_fold") => {}
            ("xgroup", _) if is_ok => self.group(),
            // The replica would take the parameters from its own settings.
            _ if is_new_filter && self.ctx.keyspace.thresholds.uses_extended() => self.all_values(),
            // As among Redis's own replicas, the estimates of top-k and t-digest may then differ.
            _ if is_ok && is_sketch_command(command) => self.unchanged(),
            _ if is_ok
                && command.group == Group::Json
                && has_same_effect_in_redis(command, self.args) =>
            {
                self.unchanged()
            }
            _ if is_ok && command.group == Group::Json => self.document(),
            ("", name) if is_ok => self.by_name(name),
            _ => self.all_values(),
        }
    }

    fn by_name(&self, name: &str) {
        let args = self.args;
        match name {
            "append" | "setrange" | "setbit" | "incr" | "decr" | "incrby" | "decrby" | "mset"
            | "msetnx" | "del" | "unlink" | "rename" | "renamenx" | "pfadd" | "pfcount"
            | "hset" | "hmset" | "hsetnx" | "hdel" | "hincrby" | "lpush" | "rpush" | "lpushx"
            | "rpushx" | "lpop" | "rpop" | "lset" | "linsert" | "lrem" | "ltrim" | "lmove"
            | "rpoplpush" | "lmpop" | "sadd" | "srem" | "smove" | "sinterstore" | "sunionstore"
            | "sdiffstore" | "zadd" | "zincrby" | "zrem" | "zremrangebyrank"
            | "zremrangebyscore" | "zremrangebylex" | "zpopmin" | "zpopmax" | "zmpop"
            | "geoadd" | "xdel" | "xack" | "xsetid" => self.unchanged(),
            "swapdb" if self.ctx.authority.serves_all() => self.unchanged(),
            "expire" | "pexpire" | "expireat" | "pexpireat" | "persist" | "getex" => self.expiry(),
            // Rounding, the order of equal elements and the options differ between servers.
            "zunionstore" | "zinterstore" | "zdiffstore" | "zrangestore" | "geosearchstore"
            | "pfmerge" => self.value(args.arg(1)),
            "bitop" => self.value(args.arg(2)),
            "sort" | "georadius" | "georadiusbymember" => {
                self.keys().skip(1).for_each(|key| self.value(key));
            }
            "hincrbyfloat" => self.fields(&[args.arg(2)]),
            "hexpire" | "hpexpire" | "hexpireat" | "hpexpireat" | "hpersist" | "hgetex"
            | "hgetdel" => self.named_fields(1),
            "hsetex" => self.named_fields(2),
            "spop" => self.send_with(&[b"SREM", args.arg(1)], self.replied()),
            "blpop" | "brpop" | "bzpopmin" | "bzpopmax" => self.unblocked(self.replied().take(1)),
            "blmove" | "brpoplpush" => self.unblocked(args.iter().take(args.len() - 1).skip(1)),
            "blmpop" | "bzmpop" => self.unblocked(args.iter().skip(2)),
            "copy" => self.copy(),
            // The replica may still have an expired key in the other database.
            "move" => {
                let database = parse::int32(args.arg(2)).expect("MOVE has accepted the number");
                (self.ctx.counters.effects).delete(database as usize, args.arg(1));
                self.unchanged();
            }
            "xadd" => self.add(),
            "xtrim" => self.trim(),
            "xnack" => self.nack(),
            "xcfgset" => self.producers(None),
            "xidmprecord" => self.producer_record(),
            "xdelex" | "xackdel" => self.delete_entries(),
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

    fn functions(&self) {
        if !self.ctx.counters.effects.wants_functions() {
            return;
        }
        if self.command.name != "restore" {
            return self.unchanged();
        }
        // The client's payload may be too new for the replica.
        super::replaced_libraries(self.ctx);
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
