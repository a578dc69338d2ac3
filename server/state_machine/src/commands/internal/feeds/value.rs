//! [`NewState`]: what an entry of a feed with `VALUES` says about its key.

use bailiwick_authority::record::put_record_within;
use bailiwick_ids::Feature;
use bailiwick_keyspace::{Entry, Stamp, TimeShift, catch_damage, rdb};

use crate::commands::{StringRef, WriteContext};

/// A record is taken to be at most this many times as long as a dump, and so many bytes more.
const RECORD_FACTOR: usize = 8;
const RECORD_SLACK_BYTES: usize = 256;

/// A key as a transaction has left it.
pub(super) struct NewState {
    kind: &'static str,
    expires_at_ms: Option<String>,
    /// The field for the value, unless that is too large.
    value: Option<(&'static str, Vec<u8>)>,
}

impl NewState {
    pub(super) fn of(ctx: &WriteContext<'_>, entry: Option<&Entry>, max_bytes: usize) -> Self {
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
            kind: entry.map_or("none", |it| it.type_name()),
            expires_at_ms: entry
                .and_then(Entry::expires_at_ms)
                .map(|it| ctx.keyspace.clock_offset.visible(it).to_string()),
            value,
        }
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
