//! The version of a build, by which operators know it. Nodes only show each other's versions; what
//! they may send depends on the [`Level`](crate::Level).

use std::fmt;

/// Major, minor and patch number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version([u16; 3]);

impl Version {
    /// The version of builds that report none.
    pub const FIRST: Version = Version([0, 1, 0]);

    /// The version of this build.
    #[must_use]
    pub fn current() -> Version {
        Self::parse(env!("CARGO_PKG_VERSION")).expect("three numbers, as a test checks")
    }

    /// Parses a text such as `0.2.0`, without what follows a `-` or a `+`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Version> {
        let numbers = text.split(['-', '+']).next()?.split('.');
        let numbers: Option<Vec<u16>> = numbers.map(|number| number.parse().ok()).collect();
        numbers?.try_into().ok().map(Version)
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [major, minor, patch] = self.0;
        write!(f, "{major}.{minor}.{patch}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_has_three_numbers() {
        assert!(Version::current() >= Version::FIRST);
        assert_eq!(Version::parse("1.20.3-rc.1").unwrap().to_string(), "1.20.3");
        assert!(Version::parse("0.10.0") > Version::parse("0.9.9"));
        for text in ["", "1.2", "1.2.3.4", "1.2.x", "1.2.70000"] {
            assert_eq!(Version::parse(text), None, "{text}");
        }
    }
}
