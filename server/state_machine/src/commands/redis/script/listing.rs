//! KEYS, SCAN and RANDOMKEY in scripts that run in the log.
//!
//! The usual replies depend on how the tables have grown, which differs between replicas that have
//! loaded checkpoints. Here keys are ordered by position, which depends only on their hashes.

use std::borrow::Cow;

use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::Entry;

use crate::commands::glob::Glob;
use crate::commands::scan::{POSITIONS, ScanOptions, Walk, parse_cursor, write_head};
use crate::commands::{Command, FanOut, Outcome, ReadContext, ReadHandler};

/// Number of random probes for an unexpired key before a full scan.
const RANDOM_TRIES: usize = 100;

/// The handler that replaces that of a command.
pub(super) fn replacement(command: &Command) -> Option<ReadHandler> {
    Some(match command.fan_out {
        FanOut::Keys => keys,
        FanOut::Scan => scan,
        FanOut::Random => randomkey,
        _ => return None,
    })
}

fn keys(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let glob = Glob::new(args.arg(1));
    let entries = ctx.keyspace.iter(ctx.database);
    let mut found =
        Vec::from_iter(entries.filter(|it| glob.matches(it.key()) && !it.is_expired(ctx.now_ms)));
    sort(ctx, &mut found);
    out.array(found.len());
    found.iter().for_each(|entry| out.bulk(entry.key()));
    Ok(())
}

fn scan(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let from = parse_cursor(args.arg(1))?;
    let options = ScanOptions::parse(args, 2, Walk::Keys)?;
    let (mut next, mut found) = (0, page(ctx, from, options.count));
    if let Some(first) = found.get(options.count) {
        // Keys at the same position as the page's last key belong to the page.
        let last = ctx.keyspace.position_of(found[options.count - 1].key());
        let at = ctx.keyspace.position_of(first.key());
        let end = if at == last { last + 1 } else { at };
        found.retain(|entry| ctx.keyspace.position_of(entry.key()) < end);
        next = end;
    }
    found.retain(|entry| options.wants(entry) && !entry.is_expired(ctx.now_ms));
    write_head(next, found.len(), out);
    found.iter().for_each(|entry| out.bulk(entry.key()));
    Ok(())
}

/// More than `count` entries from a position on, in order, or all there are. How many more depends
/// on the table.
fn page<'a>(ctx: &ReadContext<'a>, from: u64, count: usize) -> Vec<Cow<'a, Entry>> {
    let mut found = Vec::new();
    let mut next = from;
    loop {
        let wanted = count.saturating_sub(found.len()) + 2;
        next = ctx
            .keyspace
            .scan(ctx.database, next, wanted, b"", |entry| found.push(entry));
        if next == 0 || found.len() > count + 1 {
            break;
        }
    }
    sort(ctx, &mut found);
    found
}

fn sort(ctx: &ReadContext<'_>, entries: &mut [Cow<'_, Entry>]) {
    let position = |entry: &Entry| ctx.keyspace.position_of(entry.key());
    entries.sort_unstable_by(|a, b| (position(a), a.key()).cmp(&(position(b), b.key())));
}

fn randomkey(ctx: &ReadContext<'_>, _: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    for _ in 0..RANDOM_TRIES {
        let at = ctx.random() % POSITIONS;
        let mut found = page(ctx, at, 1);
        if found.is_empty() {
            found = page(ctx, 0, 1);
        }
        let Some(entry) = found.first() else {
            break;
        };
        if !entry.is_expired(ctx.now_ms) {
            out.bulk(entry.key());
            return Ok(());
        }
    }
    let entries = ctx.keyspace.iter(ctx.database);
    let living = entries.filter(|entry| !entry.is_expired(ctx.now_ms));
    match living.min_by(|a, b| a.key().cmp(b.key())) {
        Some(entry) => out.bulk(entry.key()),
        None => out.null(),
    }
    Ok(())
}
