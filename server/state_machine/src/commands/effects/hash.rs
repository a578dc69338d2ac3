//! Effects on hashes whose fields expire.
//!
//! Redis and Valkey dump such hashes differently, and older versions not at all. So values are sent
//! plain, and times separately. Expired fields are sent as HDEL when they are removed here.

use std::collections::BTreeMap;

use bailiwick_keyspace::{Entry, HashField};

use super::rules::Executed;
use crate::commands::pages::counted_fields;

/// A server without HPEXPIREAT would discard the whole transaction if it got the command itself.
const SET_TIMES: &[u8] = b"redis.pcall('HPEXPIREAT',KEYS[1],unpack(ARGV))";
/// A late replica may take a field for expired, and then ignore HPERSIST. So its time is raised first.
const REMOVE_TIMES: &[u8] = b"redis.pcall('HPEXPIREAT',KEYS[1],'9999999999999',unpack(ARGV)) \
    redis.pcall('HPERSIST',KEYS[1],unpack(ARGV))";
/// A longer value is not sent again when only its time changes.
const RESENT_MAX_BYTES: usize = 4096;
/// Maximum number of fields for one such script; Lua's stack is limited.
const SCRIPT_FIELDS: usize = 1000;

impl Executed<'_> {
    /// Sends the fields behind FIELDS; with a `step` of 2, each is followed by its new value.
    pub(super) fn named_fields(&self, step: usize) {
        self.fields(&Vec::from_iter(counted_fields(self.args, step)), step == 2);
    }

    /// Sends fields of the first key as they are now.
    pub(super) fn fields(&self, names: &[&[u8]], sets_values: bool) {
        let key = self.args.arg(1);
        let Some(hash) = self.ctx.peek(key).and_then(Entry::as_hash) else {
            return self.all_values();
        };
        let is_sent = |field: &HashField<'_>| sets_values || field.value.len() <= RESENT_MAX_BYTES;
        let mut absent = Vec::new();
        // In parts, since each field may hold a page.
        for names in names.chunks(SCRIPT_FIELDS) {
            hash.look_up(|hash| {
                let mut present = Vec::new();
                for &name in names {
                    match hash.field(name) {
                        Some(field) => present.push(field),
                        None => absent.push(name),
                    }
                }
                if present.iter().any(is_sent) {
                    // This also removes their old times.
                    let sent = present.iter().filter(|it| is_sent(it));
                    self.send_with(&[b"HSET", key], sent.flat_map(|it| [it.name, it.value]));
                }
                for field in present
                    .iter()
                    .filter(|it| !is_sent(it) && it.expires_at_ms.is_none())
                {
                    self.send(&[
                        b"EVAL",
                        REMOVE_TIMES,
                        b"1",
                        key,
                        b"FIELDS",
                        b"1",
                        field.name,
                    ]);
                }
                self.field_times(key, &present);
            });
        }
        if !absent.is_empty() {
            self.send_with(&[b"HDEL", key], absent.iter().copied());
        }
    }

    /// Sends the times of all fields of a value that was sent without them.
    pub(super) fn all_field_times(&self, entry: &Entry) {
        if let Some(hash) = entry
            .as_hash()
            .filter(|hash| hash.next_expiry_ms().is_some())
        {
            self.field_times(entry.key(), &hash.live_fields(self.ctx.now_ms));
        }
    }

    fn field_times(&self, key: &[u8], fields: &[HashField<'_>]) {
        let mut by_time = BTreeMap::<i64, Vec<&[u8]>>::new();
        for field in fields {
            if let Some(at_ms) = field.expires_at_ms {
                let at_ms = self.visible_shift().field_expiry(at_ms);
                by_time.entry(at_ms).or_default().push(field.name);
            }
        }
        for (at_ms, names) in by_time {
            for names in names.chunks(SCRIPT_FIELDS) {
                let (at, count) = (at_ms.to_string(), names.len().to_string());
                let (at, count) = (at.as_bytes(), count.as_bytes());
                let head = [b"EVAL", SET_TIMES, b"1", key, at, b"FIELDS", count];
                self.send_with(&head, names.iter().copied());
            }
        }
    }
}
