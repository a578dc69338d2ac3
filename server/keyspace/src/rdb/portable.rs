//! Serialization for other servers, whose [`ListpackForm`] is unknown.
//!
//! Invariant: an ambiguous listpack entry is written only in a stream, and only in a form that the
//! caller has named. Other types have an encoding without listpacks, which is used instead.

use super::input::Input;
use super::listpack::{self, is_ambiguous};
use super::sink::Sink;
use super::{
    FIELD_EXPIRY_VERSION, ListpackForm, StreamTail, VALKEY_VERSION, VERSION_OF_8_8, expiring_hash,
    kind, put_footer, stream_value, write,
};
use crate::list::Element;
use crate::{Elements, Entry, HashRef, List, ObjectRef, ValueRef};

/// What the reader of a value understands.
#[derive(Clone, Copy, Debug)]
pub struct Recipient {
    /// The RDB version. Below [`FIELD_EXPIRY_VERSION`], hash fields lose their expiries.
    pub version: u16,
    /// `None` leaves out the [`StreamTail`] of each stream, which the caller must send afterwards.
    pub form: Option<ListpackForm>,
}

/// What a stream loses if its recipient does not [keep producers](Recipient::keeps_producers).
pub const STREAM_LOSS: &str = "the records and limits of idempotent producers (IDMP) are left out, and \
    entries that XNACK gave back go to a consumer with an empty name; bailiwick export \
    --rdb-version 14 keeps both, for Redis 8.8 or Bailiwick";

/// Returns the reply of DUMP.
#[must_use]
pub fn dump(entry: &Entry, form: ListpackForm) -> Vec<u8> {
    let mut out = Vec::new();
    put_dumped(entry, form, &mut out);
    put_footer(&mut out);
    out
}

pub(super) fn put_dumped(entry: &Entry, form: ListpackForm, out: &mut impl Sink) {
    if let ValueRef::Object(ObjectRef::Stream(stream)) = entry.value() {
        return stream_value::put_whole(stream, stream_value::has_active_times(stream), form, out);
    }
    let recipient = Recipient {
        version: FIELD_EXPIRY_VERSION,
        form: Some(form),
    };
    recipient.put(entry, 0, out);
}

/// Returns the form of the ambiguous entries in a serialized value of
/// [`WRITE_VERSION`](super::WRITE_VERSION) or a stream, which begins with its type; `None` if it has
/// none.
#[must_use]
pub fn form_in(value: &[u8]) -> Option<ListpackForm> {
    let mut input = Input::new(value);
    let form_of_next = |input: &mut Input<'_>| {
        input
            .string()
            .map(|block| listpack::form_of(listpack::entries(&block)))
    };
    let is_list = match input.byte().ok()? {
        kind::HASH_LISTPACK | kind::ZSET_LISTPACK => return form_of_next(&mut input).ok()?,
        kind::LIST_QUICKLIST_2 => true,
        kind::STREAM | kind::STREAM_2 | kind::STREAM_3 | kind::STREAM_4 | kind::STREAM_5 => false,
        _ => return None,
    };
    for _ in 0..input.length().ok()? {
        // A node of a list begins with its format, and that of a stream with its ID.
        match is_list {
            true => input.length().map(drop).ok()?,
            false => input.skip_string().ok()?,
        }
        if let Some(form) = form_of_next(&mut input).ok()? {
            return Some(form);
        }
    }
    None
}

impl Recipient {
    /// Whether its version holds the producers and the unowned entries of streams.
    #[must_use]
    pub fn keeps_producers(self) -> bool {
        (VERSION_OF_8_8..VALKEY_VERSION).contains(&self.version)
    }

    /// Whether [`STREAM_LOSS`] applies to an entry. A [`StreamTail`] makes up for it.
    #[must_use]
    pub fn has_stream_loss(self, entry: &Entry) -> bool {
        matches!(entry.value(), ValueRef::Object(ObjectRef::Stream(it)) if it.needs_newest_format())
            && self.form.is_some()
            && !self.keeps_producers()
    }

    /// Like [`form_in`], for the value that it would get of an entry.
    #[must_use]
    pub fn form_in(self, entry: &Entry) -> Option<ListpackForm> {
        self.form
            .filter(|_| StreamTail::of(entry).is_some_and(|it| it.has_entries()))
    }

    /// Returns type and value of an entry that has not expired at `now_ms`, without expired fields.
    #[must_use]
    pub fn value(self, entry: &Entry, now_ms: i64) -> Vec<u8> {
        let mut out = Vec::new();
        self.put(entry, now_ms, &mut out);
        out
    }

    /// The same with the footer that RESTORE needs.
    #[must_use]
    pub fn dump(self, entry: &Entry, now_ms: i64) -> Vec<u8> {
        let mut out = self.value(entry, now_ms);
        put_footer(&mut out);
        out
    }

    pub(super) fn put(self, entry: &Entry, now_ms: i64, out: &mut impl Sink) {
        let ValueRef::Object(object) = entry.value() else {
            return write::put_value(entry.value(), out);
        };
        match object {
            ObjectRef::Hash(hash) if hash.next_expiry_ms().is_some() => {
                expiring_hash::put(hash, self.version, now_ms, out)
            }
            ObjectRef::Hash(hash) if is_ambiguous_listpack(hash) => {
                write::put_unpacked_hash(hash, out)
            }
            ObjectRef::SortedSet(set)
                if set.encoding() == "listpack"
                    && set
                        .iter()
                        .any(|(member, _)| is_ambiguous(Element::Bytes(member))) =>
            {
                write::put_unpacked_sorted_set(set, out)
            }
            ObjectRef::List(list) if has_ambiguous_pack(list) => {
                write::put_unpacked_list(list, out)
            }
            ObjectRef::Stream(stream) if self.keeps_producers() && self.form.is_some() => {
                stream_value::put_whole(stream, true, self.form.unwrap_or_default(), out);
            }
            ObjectRef::Stream(stream) => {
                let tail = self.form.is_none().then(|| StreamTail::of(entry)).flatten();
                let len = tail.map_or(stream.len(), |it| it.start);
                stream_value::put(stream, len, 2, self.form.unwrap_or_default(), out);
            }
            _ => write::put_value(entry.value(), out),
        }
    }
}

fn is_ambiguous_listpack(hash: HashRef<'_>) -> bool {
    let mut is_found = false;
    if hash.encoding() != "hashtable" {
        hash.visit(0, hash.len(), &mut |part| {
            is_found |= is_ambiguous(Element::Bytes(part))
        });
    }
    is_found
}

fn has_ambiguous_pack(list: &List) -> bool {
    let mut is_found = false;
    list.visit_pieces(0, list.pack_count(), &mut |pack| {
        is_found = is_found || listpack::form_of(pack).is_some();
    });
    is_found
}
