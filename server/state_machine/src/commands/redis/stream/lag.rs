//! A group's `entries-read` and `lag`.
//!
//! The lag is the number of entries that were added, less those that the group has read. That only
//! holds while none vanishes unread, so the counter is worked out anew after a deletion or a trim
//! ahead of the group. Where the ends of the stream do not tell, both are unknown.
//!
//! Invariant from level 7 on: `0 <= lag <= length`. Earlier levels count as Redis 7.2 does,
//! which overlooks trims; a counter that they left too low is not believed.

use bailiwick_ids::{Feature, Level};
use bailiwick_keyspace::StreamId;
use bailiwick_keyspace::stream::{Entries, Group};

/// Returns the number of entries that a group has not read, if known.
pub(super) fn of(group: &Group, entries: &Entries<'_>, level: Level) -> Option<i64> {
    if entries.added() == 0 {
        return Some(0);
    }
    if level.lacks(Feature::REDIS_8_REPLIES) {
        let counted = group.entries_read;
        let counted = counted.filter(|_| !entries.has_gaps_from(group.last_id));
        let read = counted.or_else(|| entries.added_up_to(group.last_id))?;
        return Some(entries.added().wrapping_sub(read) as i64);
    }
    if entries.is_empty() || group.last_id.max(entries.max_deleted_id()) < entries.first_id() {
        return Some(entries.len() as i64);
    }
    let read = counted(group, entries).or_else(|| entries.added_up_to(group.last_id))?;
    Some(entries.added().saturating_sub(read) as i64)
}

/// Records that a group has read up to this entry.
pub(super) fn advance(group: &mut Group, entries: &Entries<'_>, id: StreamId, level: Level) {
    if id <= group.last_id {
        return;
    }
    let counted = match level.has(Feature::REDIS_8_REPLIES) {
        true => counted(group, entries),
        false => group.entries_read.filter(|_| !entries.has_gaps_from(id)),
    };
    match counted {
        Some(read) => group.entries_read = Some(read.wrapping_add(1)),
        None if entries.added() > 0 => group.entries_read = entries.added_up_to(id),
        None => {}
    }
    group.last_id = id;
}

/// Returns the counter for the option ENTRIESREAD, in a stream that has had `added` entries.
pub(super) fn given(entries_read: Option<u64>, added: u64, level: Level) -> Option<u64> {
    entries_read.map(|read| {
        if level.has(Feature::REDIS_8_REPLIES) {
            read.min(added)
        } else {
            read
        }
    })
}

/// Returns the group's counter, unless entries may have vanished unread.
fn counted(group: &Group, entries: &Entries<'_>) -> Option<u64> {
    group.entries_read.filter(|&read| {
        entries.added().saturating_sub(read) <= entries.len() as u64
            && !entries.has_gaps_from(group.last_id)
            && group.last_id >= entries.first_id()
    })
}
