//! [`Eviction`]: Redis's policies for making room, of a node or of a prefix.

use bailiwick_keyspace::Entry;

/// The key that is evicted when memory is short.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Eviction {
    /// None; writes that need memory are refused.
    #[default]
    None,
    /// The least recently used, of all keys or of those with an expiry.
    LeastRecent {
        /// Only keys with an expiry.
        volatile: bool,
    },
    /// The least frequently used.
    LeastFrequent {
        /// Only keys with an expiry.
        volatile: bool,
    },
    /// Any.
    Random {
        /// Only keys with an expiry.
        volatile: bool,
    },
    /// The one that expires first.
    NearestExpiry,
}

impl Eviction {
    /// All policies with their names.
    pub(super) const NAMED: [(&str, Self); 8] = [
        ("noeviction", Self::None),
        ("allkeys-lru", Self::LeastRecent { volatile: false }),
        ("allkeys-lfu", Self::LeastFrequent { volatile: false }),
        ("allkeys-random", Self::Random { volatile: false }),
        ("volatile-lru", Self::LeastRecent { volatile: true }),
        ("volatile-lfu", Self::LeastFrequent { volatile: true }),
        ("volatile-random", Self::Random { volatile: true }),
        ("volatile-ttl", Self::NearestExpiry),
    ];

    pub(super) fn named(word: &[u8]) -> Option<Self> {
        let mut all = Self::NAMED.into_iter();
        all.find(|it| word.eq_ignore_ascii_case(it.0.as_bytes()))
            .map(|it| it.1)
    }

    /// Returns the name that Redis has for it.
    #[must_use]
    pub fn name(self) -> &'static str {
        let found = Self::NAMED.into_iter().find(|it| it.1 == self);
        found.expect("each policy has a name").0
    }

    /// Whether it may evict this key.
    #[must_use]
    pub fn allows(self, entry: &Entry) -> bool {
        let only_volatile = match self {
            Self::None => return false,
            Self::LeastRecent { volatile }
            | Self::LeastFrequent { volatile }
            | Self::Random { volatile } => volatile,
            Self::NearestExpiry => true,
        };
        !only_volatile || entry.expires_at_ms().is_some()
    }

    /// Whether it goes by the number of accesses, or by the last one; `None` if by neither.
    #[must_use]
    pub fn counts_frequency(self) -> Option<bool> {
        match self {
            Self::LeastRecent { .. } => Some(false),
            Self::LeastFrequent { .. } => Some(true),
            Self::None | Self::Random { .. } | Self::NearestExpiry => None,
        }
    }
}
