//! Format of entries and IDs in replies.

use bailiwick_frame::Encoder;

use bailiwick_keyspace::StreamId;
use bailiwick_keyspace::stream::{EntryRange, Stream, StreamEntry};

/// Writes an ID as a bulk string.
pub(super) fn write_id(id: StreamId, out: &mut Encoder<'_>) {
    let mut text = [0u8; 41];
    let mut number = itoa::Buffer::new();
    let mut len = 0;
    for (separator, part) in [("", id.ms), ("-", id.seq)] {
        for bytes in [separator.as_bytes(), number.format(part).as_bytes()] {
            text[len..len + bytes.len()].copy_from_slice(bytes);
            len += bytes.len();
        }
    }
    out.bulk(&text[..len]);
}

/// Writes an entry: its ID, and an array of names and values.
pub(super) fn write_entry(entry: StreamEntry<'_>, out: &mut Encoder<'_>) {
    write_entry_with(entry, &[], out);
}

/// Writes an entry with further numbers behind its names and values.
pub(super) fn write_entry_with(entry: StreamEntry<'_>, numbers: &[i64], out: &mut Encoder<'_>) {
    out.array(2 + numbers.len());
    write_id(entry.id, out);
    out.array(2 * entry.len());
    for (name, value) in entry.pairs() {
        name.with_bytes(|bytes| out.bulk(bytes));
        value.with_bytes(|bytes| out.bulk(bytes));
    }
    numbers.iter().for_each(|number| out.integer(*number));
}

/// Writes an array of up to `limit` entries, 0 for no limit.
pub(super) fn write_entries(stream: &Stream, range: EntryRange, limit: u64, out: &mut Encoder<'_>) {
    let (array, mut count) = (out.deferred_array(), 0);
    stream.entries().visit(range, |entry| {
        write_entry(entry, out);
        count += 1;
        count < at_most(limit)
    });
    out.finish_array(array, count);
}

/// Converts a limit to a number of elements, where 0 means no limit.
pub(in crate::commands) fn at_most(limit: u64) -> usize {
    match limit {
        0 => usize::MAX,
        limit => usize::try_from(limit).unwrap_or(usize::MAX),
    }
}
