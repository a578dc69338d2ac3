//! Bugs that a test can inject, to show that the simulator finds them.
//!
//! They exist only in builds with debug assertions, and are set per thread.

use std::cell::Cell;

/// An injected bug, named after the rule it breaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// A merge takes over only the dots of live versions.
    DotLostInMerge,
    /// A version that arrives replaces its siblings, as if the last writer won.
    SiblingsReplaced,
    /// Increments that arrive again, as with a hint delivered twice, count again.
    HintCountedTwice,
    /// A tombstone is forgotten although a node has voted against it.
    TombstoneForgottenEarly,
    /// Frames from before a tombstone was forgotten are accepted.
    OldFramesAccepted,
    /// A node on an older copy of its disk keeps what the others have removed and forgotten.
    RollbackIgnored,
    /// A node uses the same dots again after a restart.
    DotsReused,
    /// A write is acknowledged before it is on disk.
    AcknowledgedBeforeDisk,
    /// A key is dropped when it has been sent to its owners, not when they have it.
    DroppedBeforeHandedOver,
    /// A forwarded request that arrives twice is executed twice.
    ForwardExecutedTwice,
    /// A new owner answers reads before it has the keys of its range.
    IncompleteCopyRead,
    /// Removing a counter leaves no note of how much was removed.
    RemovedIncrementsReturn,
    /// A node goes by its own clock, whatever the others show.
    OwnClockTrusted,
    /// A node that has lost its copies counts for reads before it is repaired.
    EmptiedNodeCounts,
}

impl Bug {
    /// Every bug.
    pub const ALL: [Self; 14] = [
        Self::DotLostInMerge,
        Self::SiblingsReplaced,
        Self::HintCountedTwice,
        Self::TombstoneForgottenEarly,
        Self::OldFramesAccepted,
        Self::RollbackIgnored,
        Self::DotsReused,
        Self::AcknowledgedBeforeDisk,
        Self::DroppedBeforeHandedOver,
        Self::ForwardExecutedTwice,
        Self::IncompleteCopyRead,
        Self::RemovedIncrementsReturn,
        Self::OwnClockTrusted,
        Self::EmptiedNodeCounts,
    ];

    pub(crate) fn is_on(self) -> bool {
        cfg!(debug_assertions) && INJECTED.get() == Some(self)
    }
}

thread_local! {
    static INJECTED: Cell<Option<Bug>> = const { Cell::new(None) };
}

/// Injects a bug for this thread, or removes it.
pub fn inject(bug: Option<Bug>) {
    INJECTED.set(bug);
}
