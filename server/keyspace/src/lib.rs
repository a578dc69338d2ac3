//! The data: keys, values and expiries in numbered logical databases.
//!
//! This crate is pure: no clock, no random source, no I/O and no commands. Time and randomness are
//! passed as arguments, so that every replica that applies the same log holds the same keyspace.
//!
//! Modules use each other without circles, with one exception: the data is recursive. An
//! [`Object`] may be a [`SortedSet`], which has segments like a [`Table`], and an entry may hold
//! an object. So `access`, `cold`, `entry`, `segment`, `sorted_set`, `table` and `value` need each other.
//!
//! [`rdb`] implements Redis's serialization format, [`codec`] the encoding of numbers and strings
//! in Bailiwick's own formats, and [`PrefixMap`] finds the longest prefix of a key.

#![cfg_attr(
    test,
    allow(
        clippy::unwrap_used,
        reason = "a test that fails by panicking fails as it should"
    )
)]

mod access;
mod account_sampler;
mod awaited;
mod cache;
mod canonical_int;
mod change_log;
mod chunked_string;
mod clock_offset;
pub mod codec;
mod cold;
mod cold_fields;
mod databases;
mod defrag;
mod elements;
mod embedded;
mod entry;
mod field_expiry;
mod garbage;
mod hash;
pub mod hash_slot;
mod hash_tree;
pub mod injected_bug;
mod int_set;
mod json;
mod key_hash;
pub mod key_maps;
mod layout;
mod ledger;
pub mod list;
mod listing;
mod packed;
mod paging;
mod partition;
mod patch;
mod patching;
mod prefetch;
mod prefix_map;
pub mod rdb;
mod same_bytes;
mod sampler;
#[cfg(test)]
mod samples;
mod scopes;
mod segment;
mod set;
mod shift;
mod sketch;
pub mod slot_range;
mod sorted_set;
pub mod stream;
mod string_mut;
mod table;
pub mod transfer;
mod value;

pub use access::{AccessClock, AccessPolicy};
pub use account_sampler::AccountSampler;
pub use awaited::Awaited;
pub use bailiwick_sketch::Sketch;
pub use bailiwick_tree::{
    DamagedPage, LoadedPage, MemoryStore, Page, PageBytes, PageLocator, PageName, PageNeeds,
    PageRecord, PageStore, PageUsage, PagedTree, Run, TreeSpill, Unreadable, catch_damage,
};
pub use cache::{LOOK_AHEAD, prefetch_fields};
pub use canonical_int::parse_canonical_int;
pub use change_log::ChangeLog;
pub use chunked_string::{ChunkedString, RawString};
pub use clock_offset::ClockOffset;
pub use cold::{ColdStore, ColdValue, Locator};
pub use databases::{
    CREATION_SLOTS, KeyTap, Keyspace, ReadLog, SORT_STEP_KEYS, SegmentCursor, SweepCursor,
    TierMove, WatchState,
};
pub use defrag::{DefragCursor, DefragStep, Placement};
pub use elements::{Elements, Restore};
pub use entry::{Entry, Stamp};
pub use field_expiry::FIELD_EXPIRY_MAX_MS;
pub use garbage::Garbage;
pub use hash::{Hash, HashField, HashLoader, HashRef};
pub use hash_tree::{FieldHead, HashTree};
pub use json::JsonLoader;
pub use key_hash::KeyHash;
pub use layout::{Layout, Threshold, Thresholds};
pub use ledger::sharing::{AccountShare, KeyRelocation, RelocationKind, ShareBasis, SharedScope};
pub use ledger::{Account, AccountRule, AccountUsage, Fullness, Ledger};
pub use list::{List, ListLoader};
pub use listing::{FrozenKeyspace, FrozenPartition};
pub use packed::Parts;
pub use paging::{Loader, Paged};
pub use partition::{Changes, KeyRename, Visibility};
pub use patch::PatchWriter;
pub use patching::{Patch, PatchSender};
pub use prefix_map::PrefixMap;
pub use same_bytes::same_bytes;
pub use sampler::Sampler;
pub use scopes::{Scope, Scopes, child_at};
pub use segment::{ColdKeys, SEGMENT_MAX_ENTRIES, Segment, SharedSegment};
pub use set::{Member, Set, SetLoader};
pub use shift::TimeShift;
pub use sketch::SketchLoader;
pub use slot_range::{RangeMap, SlotRange};
pub use sorted_set::{
    Scored, SortedSet, SortedSetConversion, SortedSetLoader, SortedSetPages, SortedSetRef, Walk,
};
pub use stream::{Stream, StreamId, StreamLoader};
pub use string_mut::StringMut;
pub use table::{Edit, Expiry, Frozen, Table};
pub use value::{Aggregate, Fenced, INLINE_MAX_BYTES, NewValue, Object, ObjectRef, ValueRef};
