//! SCANDUMP and LOADCHUNK: a filter as its header, followed by chunks of its arrays.
//!
//! The bytes of all arrays are numbered from 1. A chunk lies in one array, and its *iterator* is
//! the number of the byte behind it.

use bailiwick_frame::{Args, Encoder};
use bailiwick_ids::Feature;
use bailiwick_keyspace::{PageNeeds, parse_canonical_int};
use bailiwick_sketch::{Bloom, Cuckoo, Kind, Stored};

use super::access::{create, edit, found};
use super::arguments::{ensure, integer, integer_within};
use super::{FILTER_EXISTS, NO_FILTER};
use crate::commands::{CommandError, Outcome, ReadContext, WriteContext};

const CHUNK_MAX_BYTES: usize = 16 << 20;
/// The iterator of the header.
const HEADER: i64 = 1;

const BAD_DATA: &str = "ERR received bad data";
const BAD_POSITION: &str = "Invalid position";

/// Where a byte is in a filter.
#[derive(Clone, Copy)]
struct ChunkPlace {
    array: usize,
    at: usize,
    /// The bytes from there to the end of the array.
    rest_bytes: usize,
}

pub(super) fn scan_bloom(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let filter = found::<Bloom>(ctx.get(args.arg(1)))?.ok_or(NO_FILTER)?;
    let iterator = integer(args.arg(2), "Second argument must be numeric")?;
    let (next, chunk) = next_chunk(filter, iterator).unwrap_or_default();
    out.array(2);
    out.integer(next);
    out.bulk(&chunk);
    Ok(())
}

pub(super) fn scan_cuckoo(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let iterator = integer_within(args.arg(2), 0.., BAD_POSITION)?;
    let filter = found::<Cuckoo>(ctx.get(args.arg(1)))?.ok_or(NO_FILTER)?;
    let (next, chunk) = next_chunk(filter, iterator)
        .filter(|_| filter.items() > 0)
        .unzip();
    out.array(2);
    out.integer(next.unwrap_or(0));
    match chunk {
        Some(chunk) => out.bulk(&chunk),
        None => out.null(),
    }
    Ok(())
}

pub(super) fn load_bloom(
    ctx: &mut WriteContext<'_>,
    args: Args<'_>,
    out: &mut Encoder<'_>,
) -> Outcome {
    let (key, chunk) = (args.arg(1), args.arg(3));
    let iterator = integer(args.arg(2), "ERR Second argument must be numeric")?;
    match (found::<Bloom>(ctx.peek(key))?, iterator) {
        (None, HEADER)
            if ctx.level.lacks(Feature::VALKEY_9_VALUES) && Bloom::is_valkey_header(chunk) =>
        {
            return Err(CommandError::text(BAD_DATA));
        }
        (None, HEADER) => create(ctx, key, BAD_DATA, |room| Bloom::from_header(chunk, room))?,
        (None, _) => return Err(NO_FILTER),
        (Some(filter), _) => {
            ensure(iterator >= HEADER.max(chunk.len() as i64), BAD_DATA)?;
            let place = locate(filter, iterator - chunk.len() as i64)
                .ok_or(CommandError::text("ERR invalid offset - no link found"))?;
            ensure(
                chunk.len() <= place.rest_bytes,
                "ERR invalid chunk - Too big for current filter",
            )?;
            store_chunk::<Bloom>(ctx, key, place, chunk)?;
        }
    }
    out.ok();
    Ok(())
}

pub(super) fn load_cuckoo(
    ctx: &mut WriteContext<'_>,
    args: Args<'_>,
    out: &mut Encoder<'_>,
) -> Outcome {
    let (key, chunk) = (args.arg(1), args.arg(3));
    let iterator = integer(args.arg(2), BAD_POSITION)?;
    ensure(iterator != 0, BAD_POSITION)?;
    match (found::<Cuckoo>(ctx.peek(key))?, iterator) {
        (None, HEADER) => {
            ensure(chunk.len() == Cuckoo::HEADER_BYTES, "Invalid header")?;
            create(ctx, key, "Couldn't create filter!", |room| {
                Cuckoo::from_header(chunk, room)
            })?;
        }
        (None, _) => return Err(NO_FILTER),
        (Some(_), HEADER) => return Err(FILTER_EXISTS),
        (Some(filter), _) => {
            let place = locate(filter, iterator.saturating_sub(chunk.len() as i64))
                .filter(|place| (1..=place.rest_bytes).contains(&chunk.len()))
                .ok_or(CommandError::text("Couldn't load chunk!"))?;
            store_chunk::<Cuckoo>(ctx, key, place, chunk)?;
        }
    }
    out.ok();
    Ok(())
}

/// Adds the pages of the chunk that a SCANDUMP returns, or that a LOADCHUNK overwrites.
pub(crate) fn need_chunk(filter: &impl Stored, args: Args<'_>, needs: &mut PageNeeds) {
    let loaded_bytes = args.get(3).map(<[u8]>::len);
    let iterator = parse_canonical_int(args.arg(2)).unwrap_or(0);
    let first = iterator.saturating_sub(loaded_bytes.unwrap_or(0) as i64);
    if let Some(ChunkPlace { array, at, .. }) = locate(filter, first) {
        let end = at + loaded_bytes.unwrap_or(CHUNK_MAX_BYTES);
        filter.array(array).need(at..end, needs);
    }
}

fn next_chunk(filter: &impl Stored, iterator: i64) -> Option<(i64, Vec<u8>)> {
    if iterator == 0 {
        return Some((HEADER, filter.header()));
    }
    let place = locate(filter, iterator)?;
    let len = place.rest_bytes.min(CHUNK_MAX_BYTES);
    let chunk = filter.array(place.array).read(place.at..place.at + len);
    Some((iterator + len as i64, chunk))
}

fn store_chunk<T: Kind>(
    ctx: &mut WriteContext<'_>,
    key: &[u8],
    place: ChunkPlace,
    chunk: &[u8],
) -> Outcome {
    edit(ctx, key, |filter: &mut T, _| {
        filter.edit_array(place.array, |array| array.write(place.at, chunk));
        ((), true)
    })
}

fn locate(filter: &impl Stored, number: i64) -> Option<ChunkPlace> {
    let mut at = usize::try_from(number).ok()?.checked_sub(1)?;
    for array in 0..filter.array_count() {
        let pages = filter.array(array);
        if at < pages.bytes() {
            return Some(ChunkPlace {
                array,
                at,
                rest_bytes: pages.bytes() - at,
            });
        }
        at -= pages.bytes();
    }
    None
}
