//! [`Domain`]: the state of one prefix in a group.

use bailiwick_ids::GroupId;

use bailiwick_keyspace::Visibility;

/// The state of a prefix in a group. At least one of the three fields is set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Domain {
    /// Set if the group serves the prefix.
    pub owned: Option<Owned>,
    /// Set if the prefix is being copied to this group, or was.
    pub arriving: Option<Arriving>,
    /// Set if this group owns the parent prefix and has delegated the prefix.
    pub delegated: Option<Delegated>,
}

/// A prefix that the group serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owned {
    /// Epoch at which the group serves it.
    pub epoch: u64,
    /// Progress of a move to another group.
    pub phase: Phase,
}

/// Progress of a prefix on its way out of the group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// No move is under way.
    Serving,
    /// The prefix is moving to another group, which copies it while it is still served here.
    Leaving { to: GroupId },
    /// Reads and writes have stopped, so that the rest can be copied.
    Frozen {
        to: GroupId,
        /// The copy attempt for which it was frozen. An older attempt does not thaw it.
        attempt: u64,
    },
}

/// A prefix that the group is about to serve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Arriving {
    /// Epoch at which the group will serve it.
    pub epoch: u64,
    /// The group that serves it until then.
    pub from: GroupId,
    /// Number of this copy attempt.
    pub attempt: u64,
    /// Data received so far; `None` if the attempt was aborted.
    pub staged: Option<Staged>,
}

/// Data received of a prefix so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Staged {
    /// Number of the next chunk, from 0.
    pub next_chunk: u64,
    /// Number of keys, in all databases.
    pub count: u64,
    /// Digest of the keys.
    pub digest: u64,
}

/// A prefix that the group has delegated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delegated {
    /// Epoch at which `group` serves it.
    pub epoch: u64,
    /// The group that serves it; may be this group itself.
    pub group: GroupId,
    /// The move under way, if any.
    pub moving: Option<Moving>,
}

/// A move that was decided.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moving {
    /// The next group to serve the prefix.
    pub to: GroupId,
    /// Epoch at which it will.
    pub epoch: u64,
    /// True if the delegation ends with the move: the prefix becomes part of its parent again.
    pub drops: bool,
}

/// New owner of a prefix that was served here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Departed {
    /// Epoch at which `group` took it over.
    pub epoch: u64,
    /// The group that took it over.
    pub group: GroupId,
}

impl Owned {
    /// Whether reads and writes are stopped at present.
    #[must_use]
    pub fn is_frozen(&self) -> bool {
        matches!(self.phase, Phase::Frozen { .. })
    }
}

impl Domain {
    /// Whether nothing is recorded about the prefix.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Whether it is the child of a prefix with `EACH`.
    #[must_use]
    pub fn is_child(&self) -> bool {
        let epochs = [
            self.owned.map(|it| it.epoch),
            self.arriving.map(|it| it.epoch),
            self.delegated.map(|it| it.epoch),
        ];
        epochs.into_iter().flatten().any(super::is_child_epoch)
    }

    /// Whether the group's leader has work to do for the prefix.
    #[must_use]
    pub fn is_unsettled(&self) -> bool {
        let leaves = |owned: Owned| owned.phase != Phase::Serving;
        self.owned.is_some_and(leaves)
            || self
                .delegated
                .is_some_and(|delegated| delegated.moving.is_some())
    }

    /// Returns the visibility of the prefix's keys; `None` if there are no keys to see.
    #[must_use]
    pub fn visibility(&self) -> Option<Visibility> {
        let staged = self
            .arriving
            .is_some_and(|arriving| arriving.staged.is_some());
        match self.owned {
            Some(owned) if owned.is_frozen() => Some(Visibility::Frozen),
            Some(_) => Some(Visibility::Served),
            None => staged.then_some(Visibility::Staged),
        }
    }

    /// Returns the group that serves a prefix which is not served here.
    pub(super) fn elsewhere(&self) -> Option<Departed> {
        let delegated = self.delegated.map(|delegated| Departed {
            epoch: delegated.epoch,
            group: delegated.group,
        });
        let arriving = self.arriving.map(|arriving| Departed {
            epoch: arriving.epoch - 1,
            group: arriving.from,
        });
        delegated.or(arriving)
    }
}
