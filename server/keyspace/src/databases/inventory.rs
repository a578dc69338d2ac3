//! Assigns every field of the keyspace to a [`KeyProperty`], or to none. A new field does not compile
//! until it is listed here. If it belongs to keys, it needs a property, and with that a test for each
//! transfer.

use super::Keyspace;
use crate::transfer::KeyProperty::{self, *};
use crate::{Fenced, Stamp};

/// Collects the properties of all fields of a struct.
macro_rules! properties {
    ($type:ident { $($($field:ident),+ => $properties:expr;)* }) => {{
        let _is_exhaustive = |$type { $($($field: _,)+)* }: $type| ();
        [$(&$properties as &[KeyProperty]),*].concat()
    }};
}

#[test]
fn the_keyspace_holds_every_property_except_tracking() {
    let mut held = properties!(Keyspace {
        partitions => [Expiry, FieldExpiries, ConsumerGroups, FeedPosition];
        version, creations, swaps, removals => [WatchVersion];
        unwatched_edits => [ConsumerGroups];
        fence => [FencingCounter];
        awaited => [Waiters];
        read_log => [AccessAge, AccessFrequency];
        ledger => [QuotaAccount];
        // Of the group as a whole.
        seed, thresholds, clock_offset, stage_id, ignores_expiry => [];
        // Derived from the partitions.
        index, range_names, ranges, sorting, upkeep, shares, staged, vacant, only => [];
        totals, memory_bytes => [];
        // Work in progress on this replica.
        garbage, taps, undo, spare_undo => [];
    });
    held.extend(properties!(Stamp {
        version => [WatchVersion];
        access => [AccessAge, AccessFrequency];
    }));
    held.extend(properties!(Fenced {
        value => [];
        token => [FencingToken];
    }));
    let elsewhere = KeyProperty::ALL.iter().filter(|it| !held.contains(it));
    // The node of a client knows what that has cached.
    assert_eq!(Vec::from_iter(elsewhere), [&Tracking]);
}
