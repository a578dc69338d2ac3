//! The parameters that filters get from the `bf-*` and `cf-*` settings of their group.

use bailiwick_keyspace::{Threshold, Thresholds};
use bailiwick_sketch::{BloomOptions, CuckooOptions};

/// The defaults of a cuckoo filter.
pub(super) struct CuckooDefaults {
    pub(super) capacity: u32,
    pub(super) options: CuckooOptions,
    /// A filter with so many tables takes no further request to add.
    pub(super) max_tables: usize,
}

pub(super) fn bloom(settings: &Thresholds) -> BloomOptions {
    BloomOptions {
        capacity: number(settings, Threshold::BloomCapacity),
        error_rate: f64::from_bits(number(settings, Threshold::BloomErrorRate)),
        expansion: number(settings, Threshold::BloomExpansion),
        ..BloomOptions::default()
    }
}

pub(super) fn cuckoo(settings: &Thresholds) -> CuckooDefaults {
    let options = CuckooOptions {
        bucket_slots: number::<u8>(settings, Threshold::CuckooBucketSize).max(1),
        max_iterations: number(settings, Threshold::CuckooIterations),
        expansion: number(settings, Threshold::CuckooExpansion),
    };
    // The two settings change independently, and a filter needs two buckets.
    let least = 2 * u32::from(options.bucket_slots);
    CuckooDefaults {
        capacity: least.max(number(settings, Threshold::CuckooCapacity)),
        options,
        max_tables: number(settings, Threshold::CuckooMaxExpansions),
    }
}

/// The node that proposes a setting has checked its range.
fn number<T: TryFrom<i64> + Default>(settings: &Thresholds, which: Threshold) -> T {
    T::try_from(settings.get(which)).unwrap_or_default()
}
