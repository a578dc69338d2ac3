//! Recent denials, for `ACL LOG`.

use std::collections::VecDeque;

use bailiwick_frame::Encoder;
use bailiwick_settings::config::Settings;
use bailiwick_state_machine::acl::Reason;

/// Time within which equal denials are counted in one entry.
const SAME_MS: i64 = 60_000;
/// Number of newest entries that are searched for an equal one.
const LOOKED_THROUGH: usize = 10;

/// Context in which a denied command was called.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AclLogContext {
    /// By the client itself.
    Toplevel,
    /// In a transaction.
    Multi,
    /// By a script.
    Lua,
}

/// A denial.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AclLogEntry {
    /// Kind of object.
    pub reason: Reason,
    /// Context of the command.
    pub context: AclLogContext,
    /// The command, the key or the channel.
    pub object: Vec<u8>,
    /// Name of the user.
    pub username: String,
    /// The connection, as `CLIENT LIST` shows it.
    pub client: String,
    /// Time of the denial, in milliseconds since 1970.
    pub time_ms: i64,
}

/// The newest entries.
pub struct AclLog {
    /// The entries, each with its count, number and first time.
    entries: VecDeque<(AclLogEntry, Counted)>,
    next_id: i64,
    /// `acllog-max-len`.
    max_entries: usize,
    /// Number of denials, by reason.
    totals: [u64; Reason::COUNT],
}

#[derive(Clone, Copy)]
struct Counted {
    count: i64,
    id: i64,
    first_ms: i64,
}

impl Default for AclLog {
    fn default() -> Self {
        Self {
            entries: VecDeque::new(),
            next_id: 0,
            totals: [0; Reason::COUNT],
            max_entries: Settings::default().acllog_max_len,
        }
    }
}

impl AclLog {
    /// Adds an entry, or counts it with an equal recent one.
    pub fn add(&mut self, entry: AclLogEntry) {
        self.totals[entry.reason as usize] += 1;
        let is_same = |(held, _): &(AclLogEntry, Counted)| {
            held.reason == entry.reason
                && held.context == entry.context
                && held.object == entry.object
                && held.username == entry.username
                && (entry.time_ms - held.time_ms).abs() <= SAME_MS
        };
        let same = self.entries.iter().take(LOOKED_THROUGH).position(is_same);
        let counted = match same.and_then(|at| self.entries.remove(at)) {
            Some((_, counted)) => Counted {
                count: counted.count + 1,
                ..counted
            },
            None => {
                self.next_id += 1;
                Counted {
                    count: 1,
                    id: self.next_id - 1,
                    first_ms: entry.time_ms,
                }
            }
        };
        self.entries.push_front((entry, counted));
        self.entries.truncate(self.max_entries);
    }

    /// Returns the number of denials since the start, indexed by [`Reason`].
    #[must_use]
    pub fn totals(&self) -> [u64; Reason::COUNT] {
        self.totals
    }

    /// Limits the number of entries from now on.
    pub fn set_max_entries(&mut self, max_entries: usize) {
        self.max_entries = max_entries;
        self.entries.truncate(max_entries);
    }

    /// Removes the entries whose object begins with these bytes.
    pub fn forget(&mut self, head: &[u8]) {
        self.entries
            .retain(|(entry, _)| !entry.object.starts_with(head));
    }

    /// Removes all entries.
    pub fn clear(&mut self) {
        self.entries.clear();
    }

    /// Writes the newest entries.
    pub fn write(&self, count: usize, now_ms: i64, out: &mut Encoder<'_>) {
        let count = count.min(self.entries.len());
        out.array(count);
        for (entry, counted) in self.entries.iter().take(count) {
            let text = |out: &mut Encoder<'_>, name: &str, text: &[u8]| {
                out.bulk(name.as_bytes());
                out.bulk(text);
            };
            let number = |out: &mut Encoder<'_>, name: &str, number| {
                out.bulk(name.as_bytes());
                out.integer(number);
            };
            out.map(10);
            number(out, "count", counted.count);
            let reason = match entry.reason {
                Reason::Command => "command",
                Reason::Key => "key",
                Reason::Channel => "channel",
                Reason::Auth => "auth",
                Reason::TlsCertificate => "tls-cert",
            };
            text(out, "reason", reason.as_bytes());
            let context = match entry.context {
                AclLogContext::Toplevel => "toplevel",
                AclLogContext::Multi => "multi",
                AclLogContext::Lua => "lua",
            };
            text(out, "context", context.as_bytes());
            text(out, "object", &entry.object);
            text(out, "username", entry.username.as_bytes());
            out.bulk(b"age-seconds");
            out.double((now_ms - entry.time_ms).max(0) as f64 / 1000.0);
            text(out, "client-info", entry.client.as_bytes());
            number(out, "entry-id", counted.id);
            number(out, "timestamp-created", counted.first_ms);
            number(out, "timestamp-last-updated", entry.time_ms);
        }
    }
}
