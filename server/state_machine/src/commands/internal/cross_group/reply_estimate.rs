//! Estimates the replies of a batch's decider, which share one quota and cannot refuse the commit.
//!
//! The probe is a `_PEEK` without keys and steps, followed by `key database extent` for each value that
//! may be in a reply. It is not logged, so it may use sizes that differ between replicas.

use bailiwick_frame::Args;
use bailiwick_keyspace::Entry;

use crate::commands::internal::authority::number;
use crate::commands::pop::Pop;
use crate::commands::{Command, CommandError, Flag, ReadContext, Returns};

const MAX_ESTIMATED_BYTES: usize = 8 << 20;

const WHOLE_VALUE: &[u8] = b"w";
/// Other extents are numbers of elements. A string counts as one.
const ONE_ELEMENT: &[u8] = b"1";

/// The probe's word for how much of its values a step may reply with; `None` if nothing, or unknown.
#[must_use]
pub fn reply_extent<'a>(command: &Command, args: Args<'a>) -> Option<&'a [u8]> {
    match command.returns_for(args) {
        Returns::Short | Returns::Script => None,
        // A count is the last argument of a pop.
        Returns::Popped if Pop::of(command, args)?.count > 1 => args.get(args.len() - 1),
        _ if !command.is_write() && !command.has(Flag::Fast) => Some(WHOLE_VALUE),
        _ => Some(ONE_ELEMENT),
    }
}

/// The keys in a probe's words without which the replies fit. Reads nothing from disk.
pub(super) fn keys_with_long_replies<'a>(
    ctx: &ReadContext<'_>,
    mut words: Args<'a>,
) -> Result<Vec<&'a [u8]>, CommandError> {
    let mut sizes = Vec::new();
    while let Some(extent) = words.get(2) {
        let (key, database): (_, usize) = (words.arg(0), number(words, 1)?);
        if database < ctx.keyspace.databases()
            && let Some(entry) = ctx.keyspace.entry(database, key)
        {
            sizes.push((key, estimated_bytes(entry, extent)));
        }
        words = words.from(3);
    }
    if sizes.iter().map(|it| it.1).sum::<usize>() <= MAX_ESTIMATED_BYTES {
        return Ok(Vec::new());
    }
    let share = MAX_ESTIMATED_BYTES / sizes.len();
    let large = sizes.into_iter().filter(|it| it.1 > share);
    Ok(large.map(|it| it.0).collect())
}

fn estimated_bytes(entry: &Entry, extent: &[u8]) -> usize {
    if let Some(cold) = entry.cold_value() {
        return cold.locator().bytes as usize;
    }
    let object = entry.resident_object().filter(|_| extent != WHOLE_VALUE);
    let length = object
        .and_then(|it| Some(it.view().elements()?.len()))
        .unwrap_or(1)
        .max(1);
    let wanted = str::from_utf8(extent).ok().and_then(|it| it.parse().ok());
    entry.loaded_bytes() / length * wanted.unwrap_or(1).min(length)
}
