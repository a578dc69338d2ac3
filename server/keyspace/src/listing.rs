//! Operations on a database as a whole, across all partitions.
//!
//! **Order.** All partitions of a group use the same hash seed, so a key has the same position in
//! hash order in any of them, and [`Keyspace::scan`] merges all partitions. A cursor is a position,
//! and remains valid after partitions have been split, merged or moved to other groups: a key that
//! exists throughout the scan is returned, and none is returned twice.
//!
//! Keys in arriving partitions are not included.

use std::borrow::Cow;

use super::table::{POSITION_END, POSITION_SHIFT};
use super::{Entry, Frozen, Keyspace, Table};

/// Approximate maximum number of entries that a scan of many partitions examines for each one it
/// returns. The segments of small tables have to be examined as a whole each time, so pages grow
/// beyond the requested size to avoid examining everything for a few keys.
const LOOKS_PER_KEY: usize = 32;

/// Number of segments that a scan visits for each key of a page, before it returns a smaller one.
const SEGMENTS_PER_KEY: usize = 10;

/// A snapshot of a keyspace: its tables with their databases.
#[derive(Default)]
pub struct FrozenKeyspace {
    /// Tables of all visible partitions.
    pub visible: Vec<(usize, Frozen)>,
    /// Their tables in the shadow databases.
    pub shadows: Vec<(usize, Frozen)>,
    /// Tables of each arriving partition, by prefix.
    pub staged: Vec<FrozenPartition>,
}

/// Prefix of a partition, and its tables with their databases.
pub type FrozenPartition = (Box<[u8]>, Vec<(usize, Frozen)>);

impl FrozenKeyspace {
    /// Returns the number of keys, including arriving ones.
    #[must_use]
    pub fn len(&self) -> usize {
        let staged = self.staged.iter().flat_map(|(_, tables)| tables);
        let tables = self.visible.iter().chain(&self.shadows).chain(staged);
        tables.map(|(_, table)| table.len()).sum()
    }

    /// Whether there are no keys.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl Keyspace {
    /// Returns the number of keys in a database, including expired ones that have not been removed
    /// yet.
    #[must_use]
    pub fn len_of(&self, database: usize) -> usize {
        // A replica that is behind may be asked about a database that it has yet to add.
        self.totals.get(database).map_or(0, |it| it.len)
    }

    /// Returns the number of keys in a database that have an expiry.
    #[must_use]
    pub fn expiring_len_of(&self, database: usize) -> usize {
        self.totals.get(database).map_or(0, |it| it.expiring)
    }

    /// Returns the number of hashes in a database that have a field with an expiry.
    #[must_use]
    pub fn expiring_hashes_of(&self, database: usize) -> usize {
        self.totals[database].expiring_hashes
    }

    /// Returns the mean remaining time until the keys of a database with an expiry expire, in
    /// milliseconds from `now_ms`; 0 if there are none.
    #[must_use]
    pub fn mean_ttl_ms_of(&self, database: usize, now_ms: i64) -> i64 {
        let totals = &self.totals[database];
        let (sum, count) = (totals.expiry_sum_ms, totals.expiring as i128);
        let mean_ms = if count == 0 {
            0
        } else {
            sum / count - i128::from(now_ms)
        };
        i64::try_from(mean_ms.max(0)).unwrap_or(i64::MAX)
    }

    /// Returns the memory used by a database in bytes, without its entries.
    #[must_use]
    pub fn structure_bytes_of(&self, database: usize) -> usize {
        self.tables_of(database).map(Table::structure_bytes).sum()
    }

    /// The tables of a database, by prefix.
    pub fn tables_of(&self, database: usize) -> impl Iterator<Item = &Table> {
        self.visible_slots()
            .filter_map(move |slot| self.partitions[slot].tables.get(database))
    }

    /// Returns all tables, including arriving ones, with prefix and database.
    pub fn all_tables(&self) -> impl Iterator<Item = (&[u8], usize, &Table)> {
        let staged = self.staged.iter().map(|(prefix, slot)| (&**prefix, slot));
        self.visible().chain(staged).flat_map(|(prefix, &slot)| {
            let tables = self.partitions[slot as usize].tables.iter().enumerate();
            tables.map(move |(database, table)| (prefix, database, table))
        })
    }

    /// All keys of a database, in no particular order.
    pub fn iter(&self, database: usize) -> impl Iterator<Item = Cow<'_, Entry>> {
        self.tables_of(database).flat_map(Table::iter)
    }

    /// Creates a snapshot that shares the current content: first the visible tables, then the
    /// arriving ones of each partition, each table with its database.
    #[must_use]
    pub fn freeze(&self) -> FrozenKeyspace {
        let freeze = |slot: usize| {
            let tables = self.partitions[slot].tables.iter().enumerate();
            let tables = tables.filter(|(_, table)| !table.is_empty());
            tables.map(|(database, table)| (database, table.freeze()))
        };
        let staged = self.staged.iter();
        let tables = self.visible_slots().flat_map(freeze);
        let (visible, shadows) = tables.partition(|(database, _)| *database < self.databases());
        FrozenKeyspace {
            visible,
            shadows,
            staged: staged
                .map(|(prefix, &slot)| (prefix.clone(), freeze(slot as usize).collect()))
                .collect(),
        }
    }

    /// Returns the position at which [`Keyspace::scan`] visits a key, in any partition.
    #[must_use]
    pub fn position_of(&self, key: &[u8]) -> u64 {
        self.hash(key).0 >> POSITION_SHIFT
    }

    /// Visits about `count` keys of a database that begin with `literal`, from position `cursor` on
    /// in hash order, and returns the next position, or 0 at the end. Keys at the same position are
    /// always visited by the same call.
    pub fn scan<'a>(
        &'a self,
        database: usize,
        cursor: u64,
        count: usize,
        literal: &[u8],
        mut visit: impl FnMut(Cow<'a, Entry>),
    ) -> u64 {
        let tables = self.tables_with(database, literal);
        let mut visit = |entry: Cow<'a, Entry>| {
            if entry.key().starts_with(literal) {
                visit(entry);
            }
        };
        match &tables[..] {
            [] => 0,
            [table] => table.scan(cursor, count, visit),
            tables => {
                if cursor >= POSITION_END {
                    return 0;
                }
                let end = page_end(tables, cursor, count);
                let mut found = Vec::new();
                for table in tables {
                    table.visit_positions(cursor..end, |position, entry| {
                        found.push((position, entry));
                    });
                }
                found.sort_unstable_by(|a, b| (a.0, a.1.key()).cmp(&(b.0, b.1.key())));
                found.into_iter().for_each(|(_, entry)| visit(entry));
                if end == POSITION_END { 0 } else { end }
            }
        }
    }

    /// Returns the tables of a database that can have keys beginning with `literal`, without empty
    /// ones.
    fn tables_with(&self, database: usize, literal: &[u8]) -> Vec<&Table> {
        let above = self.index.longest(literal);
        let above = above.filter(|(prefix, _)| prefix.len() < literal.len());
        let whole = above.into_iter().chain(self.index.under(literal));
        let spread = self.ranges.prefixes();
        let spread = spread.filter(|it| it.starts_with(literal) || literal.starts_with(it));
        let ranges = spread.flat_map(|prefix| self.ranges.of(prefix));
        let mut slots = Vec::from_iter(whole.map(|(_, slot)| *slot).chain(ranges.map(|it| it.1)));
        self.add_unsorted_sources(&mut slots);
        let partitions = slots.iter().map(|&slot| &self.partitions[slot as usize]);
        let tables = partitions.filter_map(|partition| partition.tables.get(database));
        tables.filter(|table| !table.is_empty()).collect()
    }
}

/// Returns the end of a page of about `count` keys that begins at `cursor`.
fn page_end(tables: &[&Table], cursor: u64, count: usize) -> u64 {
    let sum = |of: fn(&Table) -> usize| tables.iter().map(|table| of(table)).sum::<usize>();
    let (keys, segments) = (sum(Table::len), sum(Table::segment_count));
    let looks = sum(|table| table.len() / table.segment_count() + 1);
    let wanted = count.max(looks / LOOKS_PER_KEY).max(1) as u128;
    // Positions are evenly distributed, so a fraction of them has the same fraction of the keys.
    let share_of = |all: usize, part: u128| u128::from(POSITION_END) * part / all.max(1) as u128;
    let width = share_of(keys, wanted).min(share_of(segments, wanted * SEGMENTS_PER_KEY as u128));
    let width = u64::try_from(width.max(1)).unwrap_or(POSITION_END);
    cursor.saturating_add(width).min(POSITION_END)
}
