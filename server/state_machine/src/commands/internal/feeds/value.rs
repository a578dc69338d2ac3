//! [`NewState`]: what an entry of a feed with `VALUES` says about its key.

use std::borrow::Cow;
use std::collections::BTreeMap;

use bailiwick_authority::record::put_record_within;
use bailiwick_authority::transactions::Key;
use bailiwick_ids::Feature;
use bailiwick_keyspace::codec::{Reader, put_bytes, put_varint};
use bailiwick_keyspace::{Entry, Stamp, TimeShift, catch_damage, rdb};

use crate::commands::{StringRef, WriteContext};

/// A record is taken to be at most this many times as long as a dump, and so many bytes more.
const RECORD_FACTOR: usize = 8;
const RECORD_SLACK_BYTES: usize = 256;

/// The fields for a value, by their numbers in a write set. 0 stands for none.
const VALUE_FIELDS: [&str; 2] = ["value", "dump"];

/// The states in which an item of a batch has left its keys, by database and key.
pub(crate) type NewStates = BTreeMap<(usize, Key), NewState>;

/// A key as a transaction has left it.
pub(crate) struct NewState {
    kind: Cow<'static, str>,
    expires_at_ms: Option<String>,
    /// The field for the value, unless that is too large.
    value: Option<(&'static str, Vec<u8>)>,
}

impl NewState {
    pub(crate) fn of(ctx: &WriteContext<'_>, entry: Option<&Entry>, max_bytes: usize) -> Self {
        // A damaged value is left out, like one that is too large.
        let is_readable = |entry: &&Entry| {
            let read = || match entry.is_paged() {
                true => catch_damage(|| drop(dump_within(ctx, entry, max_bytes))),
                false => entry.load(),
            };
            ctx.counters.damage.check(read).is_ok()
        };
        let value = entry
            .filter(is_readable)
            .and_then(|entry| match StringRef::of(entry) {
                Ok(string) => (string.len() <= max_bytes).then(|| ("value", string.to_vec())),
                Err(_) => Some(("dump", dump_within(ctx, entry, max_bytes)?)),
            });
        Self {
            kind: entry.map_or("none", |it| it.type_name()).into(),
            expires_at_ms: entry
                .and_then(Entry::expires_at_ms)
                .map(|it| ctx.keyspace.clock_offset.visible(it).to_string()),
            value,
        }
    }

    /// The size of its value.
    pub(crate) fn value_bytes(&self) -> usize {
        self.value.as_ref().map_or(0, |it| it.1.len())
    }

    /// Leaves out a value that is larger than this.
    pub(super) fn within(mut self, max_bytes: usize) -> Self {
        self.value.take_if(|it| it.1.len() > max_bytes);
        self
    }

    /// Appends its encoding, for a write set.
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        let (field, value) = self
            .value
            .as_ref()
            .map_or(("", &[][..]), |it| (it.0, &it.1));
        let number = VALUE_FIELDS.iter().position(|it| *it == field);
        put_bytes(out, self.kind.as_bytes());
        put_bytes(out, self.expires_at_ms.as_deref().unwrap_or("").as_bytes());
        put_varint(out, number.map_or(0, |it| it as u64 + 1));
        put_bytes(out, value);
    }

    /// Reads what [`NewState::put`] has written.
    pub(crate) fn take(reader: &mut Reader<'_>) -> Option<Self> {
        let mut text = || String::from_utf8(reader.string().ok()?.to_vec()).ok();
        let (kind, expires_at_ms) = (text()?, text()?);
        let (number, value) = (reader.length().ok()?, reader.string().ok()?);
        let field = number.checked_sub(1).and_then(|it| VALUE_FIELDS.get(it));
        Some(Self {
            kind: kind.into(),
            expires_at_ms: Some(expires_at_ms).filter(|it| !it.is_empty()),
            value: field.map(|it| (*it, value.to_vec())),
        })
    }

    pub(super) fn fields(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let fields = [
            Some(("type", self.kind.as_bytes())),
            self.expires_at_ms
                .as_ref()
                .map(|it| ("expires", it.as_bytes())),
            self.value.as_ref().map(|it| (it.0, &it.1[..])),
        ];
        fields
            .into_iter()
            .flatten()
            .map(|it| (it.0.as_bytes(), it.1))
    }
}

/// Gives up early on a large collection, so that a small change of it stays cheap. Its memory would
/// tell at once, but may differ between replicas.
fn dump_within(ctx: &WriteContext<'_>, entry: &Entry, max_bytes: usize) -> Option<Vec<u8>> {
    entry
        .value()
        .elements()
        .filter(|it| it.len() <= max_bytes)?;
    let record_bytes = RECORD_FACTOR * max_bytes + RECORD_SLACK_BYTES + entry.key().len();
    let stamp = Stamp {
        version: 0,
        access: 0,
    };
    put_record_within(entry, (0, stamp), record_bytes, &mut Vec::new())?;
    let recipient = rdb::portable::Recipient {
        version: rdb::FIELD_EXPIRY_VERSION,
        form: Some(rdb::ListpackForm::of(&ctx.keyspace.thresholds)),
    };
    let dump = match ctx.level.has(Feature::STEADY_TIME) {
        true => recipient.dump(&TimeShift(ctx.keyspace.clock_offset.0).entry(entry), 0),
        false => rdb::dump(entry),
    };
    Some(dump).filter(|it| it.len() <= max_bytes)
}
