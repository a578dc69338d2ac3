//! The level of a build: which logs, checkpoints and messages of other builds it understands.
//!
//! A cluster is upgraded node by node, so builds of two levels work side by side in a group. Nodes
//! exchange their levels when they link up. Anything that the
//! previous level does not know (a kind of message, an entry of the log) is only written for nodes
//! that understand it. An entry begins with a byte that is its level.
//!
//! [`Feature`](crate::Feature) lists what each level has added.

use std::fmt;

/// A level of understanding; each level includes those below.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Level(pub u8);

impl Level {
    /// The first level of version 0.1.0; builds that report no level have it.
    pub const V5: Level = Level(5);
    /// The second level of version 0.1.0.
    pub const V6: Level = Level(6);
    /// The level of version 0.2.0.
    pub const V7: Level = Level(7);
    /// The level of version 0.3.0.
    pub const V8: Level = Level(8);
    /// The level of version 0.4.0.
    pub const V9: Level = Level(9);
    /// The lowest level, which is assumed of anything whose level is not known.
    pub const FIRST: Level = Level::V5;
    /// The level of this build. A rule names a `Feature`, never this level, or it would change for
    /// old logs and old nodes with the next one.
    pub const CURRENT: Level = Level::V9;

    /// Whether this build has features that this level lacks.
    #[must_use]
    #[inline]
    pub const fn is_outdated(self) -> bool {
        self.0 < Self::CURRENT.0
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
