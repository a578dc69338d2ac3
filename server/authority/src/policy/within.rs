//! [`Within`]: a rule that keeps the keys under a prefix on the disks of some regions.

use std::fmt;

use super::Policies;

/// A rule `WITHIN`, with its prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Within<'a> {
    pub prefix: &'a [u8],
    pub regions: &'a [String],
}

impl<'a> Within<'a> {
    /// Returns the rule that holds for a key, or for all keys of a prefix.
    #[must_use]
    pub fn of(policies: &'a Policies, key: &'a [u8]) -> Option<Self> {
        let (prefix, regions) = policies.within(key)?;
        Some(Self { prefix, regions })
    }

    /// Returns all rules, in the order of their prefixes.
    pub fn all(policies: &'a Policies) -> impl Iterator<Item = Self> {
        (policies.within.iter()).map(|(prefix, regions)| Self { prefix, regions })
    }

    /// Whether the keys may be in this region.
    #[must_use]
    pub fn allows(self, region: &str) -> bool {
        self.regions.iter().any(|it| it == region)
    }

    /// Whether the keys of `other` may be wherever those of this rule may.
    #[must_use]
    pub fn implies(self, other: Within<'_>) -> bool {
        self.regions.iter().all(|region| other.allows(region))
    }
}

/// As errors name it: `WITHIN eu of 'eu:'`.
impl fmt::Display for Within<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (regions, prefix) = (self.regions.join(" "), self.prefix.escape_ascii());
        write!(f, "WITHIN {regions} of '{prefix}'")
    }
}
