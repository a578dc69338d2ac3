//! The settings that determine how values are laid out in memory: the hash seed, and the thresholds
//! at which a value gets another representation, which `OBJECT ENCODING` shows.
//!
//! Both are part of the keyspace: the effect of a command on a replica must not depend on the
//! configuration of its node. A threshold is applied when a value is changed; other values stay as
//! they are, as in Redis.
//!
//! The other settings that commands depend on are kept with the thresholds: the defaults of filters
//! and of idempotent producers, and the forms of dumps and of XINFO.

/// A setting that is part of the keyspace. Most limit the size of values in a compact representation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Threshold {
    HashEntries,
    HashValue,
    ListSize,
    IntsetEntries,
    SetEntries,
    SetValue,
    ZsetEntries,
    ZsetValue,
    StreamNodeBytes,
    StreamNodeEntries,
    SketchBytes,
    /// The bits of an `f64`.
    BloomErrorRate,
    BloomCapacity,
    BloomExpansion,
    CuckooBucketSize,
    CuckooCapacity,
    CuckooIterations,
    CuckooExpansion,
    CuckooMaxExpansions,
    /// 0 for the old form, 1 for the new one.
    ListpackForm,
    StreamIdmpDuration,
    StreamIdmpMaxSize,
    /// 1 if XINFO has the fields of Redis 8.8 even for streams that do not use them.
    StreamInfoFields,
}

/// Names of the settings, in the order of [`Threshold`], and Redis's defaults.
const NAMES: [(&str, i64); 23] = [
    ("hash-max-listpack-entries", 512),
    ("hash-max-listpack-value", 64),
    ("list-max-listpack-size", -2),
    ("set-max-intset-entries", 512),
    ("set-max-listpack-entries", 128),
    ("set-max-listpack-value", 64),
    ("zset-max-listpack-entries", 128),
    ("zset-max-listpack-value", 64),
    ("stream-node-max-bytes", 4096),
    ("stream-node-max-entries", 100),
    ("hll-sparse-max-bytes", 3000),
    ("bf-error-rate", 0.01_f64.to_bits().cast_signed()),
    ("bf-initial-size", 100),
    ("bf-expansion-factor", 2),
    ("cf-bucket-size", 2),
    ("cf-initial-size", 1024),
    ("cf-max-iterations", 20),
    ("cf-expansion-factor", 1),
    ("cf-max-expansions", 32),
    ("rdb-listpack-form", 0),
    ("stream-idmp-duration", 100),
    ("stream-idmp-maxsize", 100),
    ("stream-info-fields", 0),
];

/// Number of settings that groups below level 8 know. The others are called *extended*.
const BASIC_COUNT: usize = Threshold::BloomErrorRate as usize;

/// A value for each [`Threshold`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Thresholds([i64; NAMES.len()]);

impl Default for Thresholds {
    fn default() -> Self {
        Self::DEFAULT
    }
}

impl Thresholds {
    /// Redis's defaults.
    pub const DEFAULT: Self = {
        let mut values = [0; NAMES.len()];
        let mut at = 0;
        while at < values.len() {
            values[at] = NAMES[at].1;
            at += 1;
        }
        Self(values)
    };

    /// Returns the value of a threshold as it was set.
    #[must_use]
    #[inline]
    pub fn get(&self, which: Threshold) -> i64 {
        self.0[which as usize]
    }

    /// Sets the threshold with this name; false if there is none.
    #[must_use]
    pub fn set(&mut self, name: &str, value: i64) -> bool {
        let found = NAMES.iter().position(|(known, _)| *known == name);
        found.map(|at| self.0[at] = value).is_some()
    }

    /// Whether groups know this setting only from level 8 on.
    #[must_use]
    pub fn is_extended(name: &str) -> bool {
        NAMES[BASIC_COUNT..].iter().any(|(known, _)| *known == name)
    }

    /// Whether an extended setting differs from its default.
    #[must_use]
    pub fn uses_extended(&self) -> bool {
        self.0[BASIC_COUNT..] != Self::DEFAULT.0[BASIC_COUNT..]
    }

    /// Like [`Thresholds::iter`], but without the extended settings while none of them is used. This
    /// is what is stored and sent, so that earlier releases can read it.
    pub fn in_use(&self) -> impl Iterator<Item = (&'static str, i64)> + '_ {
        let count = if self.uses_extended() {
            NAMES.len()
        } else {
            BASIC_COUNT
        };
        self.iter().take(count)
    }

    /// Returns all names with their values.
    pub fn iter(&self) -> impl Iterator<Item = (&'static str, i64)> + '_ {
        let names = NAMES.iter().map(|(name, _)| *name);
        names.zip(self.0.iter().copied())
    }
}

/// Layout of the values of a keyspace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Layout {
    /// The hash seed, which orders the elements of large values.
    pub seed: u64,
    /// Thresholds at which values become large.
    pub thresholds: Thresholds,
}

impl Layout {
    /// Creates a layout with Redis's default thresholds.
    #[must_use]
    pub const fn new(seed: u64) -> Self {
        let thresholds = Thresholds::DEFAULT;
        Self { seed, thresholds }
    }

    /// Creates a layout that allows any representation of a value. Values that have not changed
    /// since a threshold was lowered may exceed it. Hashes with expiring fields are only restored
    /// in this layout.
    #[must_use]
    pub const fn of_anything(seed: u64) -> Self {
        let mut values = [i64::MAX; NAMES.len()];
        values[Threshold::ListSize as usize] = -5;
        values[Threshold::StreamNodeEntries as usize] = 0;
        let thresholds = Thresholds(values);
        Self { seed, thresholds }
    }

    /// Returns the value of a threshold that is a number of elements or bytes.
    #[must_use]
    #[inline]
    pub fn most(&self, which: Threshold) -> usize {
        usize::try_from(self.thresholds.get(which)).unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_threshold_has_its_name() {
        let mut thresholds = Thresholds::default();
        assert!(thresholds.set("hll-sparse-max-bytes", 7));
        assert!(thresholds.set("list-max-listpack-size", 3));
        assert!(!thresholds.set("hz", 10));
        assert_eq!(thresholds.get(Threshold::SketchBytes), 7);
        assert_eq!(thresholds.get(Threshold::ListSize), 3);
        assert_eq!(thresholds.get(Threshold::ZsetValue), 64);
        assert_eq!(
            thresholds.iter().filter(|(_, value)| *value == 64).count(),
            3
        );
    }
}
