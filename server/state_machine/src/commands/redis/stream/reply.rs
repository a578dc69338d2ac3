//! Format of entries and IDs in replies.

use bailiwick_frame::Encoder;

use bailiwick_keyspace::StreamId;
use bailiwick_keyspace::stream::{EntryRange, Stream, StreamEntry};

/// Writes an ID as a bulk string.
pub(super) fn write_id(id: StreamId, out: &mut Encoder<'_>) {
    let [mut ms, mut seq] = [itoa::Buffer::new(); 2];
    let ms = ms.format(id.ms).as_bytes();
    if id.seq < 10 {
        return out.bulk_of_len(ms.len() + 2, |out| {
            out.raw(ms);
            out.raw(&[b'-', b'0' + id.seq as u8]);
        });
    }
    let seq = seq.format(id.seq).as_bytes();
    out.bulk_of_len(ms.len() + 1 + seq.len(), |out| {
        out.raw(ms);
        out.raw(b"-");
        out.raw(seq);
    });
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
pub(crate) fn at_most(limit: u64) -> usize {
    match limit {
        0 => usize::MAX,
        limit => usize::try_from(limit).unwrap_or(usize::MAX),
    }
}
