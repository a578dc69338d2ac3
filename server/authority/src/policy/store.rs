//! The rule `STORE`, which lets the values of a prefix go to disk, or keeps them in memory.

use super::{ClusterTable, Policies, Policy, codec};

impl Policies {
    /// Whether the longest prefix of a key that has the rule lets it go to disk; `None` without one.
    #[must_use]
    #[inline]
    pub fn stores_on_disk(&self, key: &[u8]) -> Option<bool> {
        if self.stores.is_empty() {
            return None;
        }
        self.stores.longest(key).map(|it| *it.1)
    }

    /// The first version of a table with only these rules.
    pub fn only_stores(&self) -> Self {
        let own = self.stores.iter().map(|(prefix, on_disk)| {
            let mut policy = Policy::default();
            policy.limits.on_disk = Some(*on_disk);
            (prefix.to_vec(), policy)
        });
        let own = own.collect();
        let content = codec::encode(&own).into();
        Self::index(
            own,
            ClusterTable {
                version: 1,
                content,
            },
        )
    }

    /// Whether any prefix has `STORE disk`.
    #[must_use]
    #[inline]
    pub fn has_disk_rules(&self) -> bool {
        self.has_disk_rules
    }

    /// Whether a prefix that begins with this one has `STORE memory`.
    #[must_use]
    #[inline]
    pub fn keeps_in_memory_under(&self, prefix: &[u8]) -> bool {
        self.stores.under(prefix).any(|it| !*it.1)
    }
}
