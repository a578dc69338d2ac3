//! The most work that a request can be, in units of about a nanosecond. Extreme parameters make each
//! item costly, and a write would hold up every replica, so such requests must be short.

use bailiwick_frame::Args;
use bailiwick_sketch::{Bloom, Cuckoo, Grid, Sketch, Stored, TDigest, TopK};

use super::arguments::ensure;
use crate::commands::{Counters, Outcome};

const BASE: u64 = 1_000_000_000;
/// With ordinary parameters an item takes less, so that any number of them is accepted.
const PER_ITEM: u64 = 2000;
const LOOK_UP_MAX: u64 = BASE / 100;

const CELL: u64 = 16;
/// A power and two logarithms.
const DECAY_STEP: u64 = 100;
/// What the largest increment takes to wear down any bucket.
const DECAY_STEPS_MAX: u64 = 600;
const SORTED_NODE: u64 = 50;

/// Refuses too much work, or notes it for a script that may have called the command.
pub(super) fn afford(counters: &Counters, items: Args<'_>, each: u64) -> Outcome {
    let count = items.len() as u64;
    let work = count.saturating_mul(each);
    ensure(
        work <= BASE + count * PER_ITEM,
        "ERR too much work for a value with these parameters; send fewer or shorter items at once",
    )?;
    counters.work.set(work);
    Ok(())
}

/// Whether the cells of these items may be looked for before their request is checked.
pub(crate) fn can_look_up(sketch: &Sketch, items: Args<'_>) -> bool {
    let each = match sketch {
        Sketch::Bloom(filter) => of_bloom(filter),
        Sketch::Cuckoo(filter) => of_cuckoo(filter),
        Sketch::CountMin(counts) => of_grid(counts.grid(), items),
        Sketch::TopK(top) => of_grid(top.grid(), items),
        Sketch::TDigest(_) | Sketch::Empty => 0,
    };
    each.saturating_mul(items.len() as u64) <= LOOK_UP_MAX
}

pub(super) fn of_bloom(filter: &Bloom) -> u64 {
    filter
        .layers()
        .map(|it| u64::from(it.hashes) * CELL / 4)
        .sum()
}

pub(super) fn of_cuckoo(filter: &Cuckoo) -> u64 {
    2 * filter.array_count() as u64 * (CELL + u64::from(filter.options().bucket_slots))
}

/// With the tables that so many items may add.
pub(super) fn of_cuckoo_addition(filter: &Cuckoo, items: usize) -> u64 {
    let options = filter.options();
    let slots = u64::from(options.bucket_slots);
    let new_tables = match options.expansion {
        1 => items as u64 / (filter.buckets() * slots),
        _ => 0,
    };
    of_cuckoo(filter) + (new_tables + u64::from(options.max_iterations)) * (CELL + slots)
}

/// Each row hashes the item.
pub(super) fn of_grid(grid: Grid, items: Args<'_>) -> u64 {
    let bytes: usize = items.iter().map(<[u8]>::len).sum();
    grid.depth * (CELL + (bytes / items.len().max(1)) as u64)
}

pub(super) fn of_top_k(top: &TopK, items: Args<'_>, increment: u32) -> u64 {
    // A higher count than this hardly ever decays.
    let reach = (12.0 / (1.0 - top.decay())) as u64;
    let steps = reach.min(DECAY_STEPS_MAX).min(increment.into());
    of_grid(top.grid(), items) + top.grid().depth * steps * DECAY_STEP + top.k() as u64 * CELL / 4
}

pub(super) fn of_t_digest(digest: &TDigest) -> u64 {
    (digest.merged().count + digest.unmerged().count) as u64 * SORTED_NODE
}
