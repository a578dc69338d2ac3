//! The rule `STORE`, which lets the values of a prefix go to disk, or keeps them in memory.

use super::Policies;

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
