//! [`Place`]: whether a group serves a key, and which of its prefixes decides that.

use bailiwick_ids::GroupId;
use bailiwick_keyspace::SlotRange;
use bailiwick_keyspace::injected_bug::{self, InjectedBug};

use super::{Authority, Departed, Domain, Fence, NotServed, OpenStage, Owned, Phase};

/// Whether a key is served by the group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place<'a> {
    /// The group serves it.
    Here,
    /// The key is being moved and will be served again in a moment.
    Held {
        /// The prefix being moved.
        prefix: &'a [u8],
    },
    /// The group does not serve it.
    Gone {
        /// The prefix of the key that decides this; empty if the group knows nothing about it.
        prefix: &'a [u8],
        /// The group that serves it, if known.
        group: Option<GroupId>,
        /// Epoch at which it does; 0 if nothing is known.
        epoch: u64,
    },
}

impl Authority {
    /// Returns whether the group serves this key.
    #[must_use]
    #[inline]
    pub fn place<'a>(&'a self, key: &'a [u8]) -> Place<'a> {
        match &self.fence {
            Fence::All => Place::Here,
            Fence::One(prefix) if key.starts_with(prefix) => Place::Here,
            Fence::Copy(fence) => fence.place(key),
            _ => self.look_up(key),
        }
    }

    /// Returns the reason why an ordinary request cannot use this key now.
    #[must_use]
    pub fn not_served(&self, key: &[u8]) -> Option<NotServed> {
        NotServed::of(self.place(key)).or_else(|| self.lock_on(key))
    }

    /// Returns the reason if a transaction across groups keeps this key from ordinary requests.
    #[must_use]
    pub fn lock_on(&self, key: &[u8]) -> Option<NotServed> {
        let is_locked = self.transactions.is_locked(key);
        is_locked.then(|| NotServed::Locked { key: key.to_vec() })
    }

    /// Returns the longest prefix served here that `key` begins with, frozen ones included.
    #[must_use]
    pub fn owner_of<'k>(&self, key: &'k [u8]) -> Option<(&'k [u8], Owned)> {
        let mut rest = self.domains.longest(key);
        while let Some((prefix, domain)) = rest {
            if let Some(owned) = domain.owned {
                return Some((prefix, owned));
            }
            rest = self.domains.parent(prefix);
        }
        None
    }

    fn look_up<'a>(&'a self, key: &'a [u8]) -> Place<'a> {
        if self.is_served_by_mistake(key) {
            return Place::Here;
        }
        let whole = self.governing_prefix(key);
        if self.ranges.is_empty() {
            return self.place_under(key, whole);
        }
        let in_range = self.place_in_range(key, whole.map_or(b"", |(prefix, _)| prefix));
        in_range.unwrap_or_else(|| match self.place_under(key, whole) {
            gone @ Place::Gone { prefix, .. } => self.range_hint(key, prefix).unwrap_or(gone),
            place => place,
        })
    }

    /// Returns whether the group owns the longest prefix that `head` begins with, wherever the
    /// ranges of that prefix are.
    #[must_use]
    pub fn place_of_prefix<'a>(&'a self, head: &'a [u8]) -> Place<'a> {
        self.place_under(head, self.governing_prefix(head))
    }

    fn place_under<'a>(&'a self, key: &'a [u8], whole: Option<(&'a [u8], &Domain)>) -> Place<'a> {
        if let Some((prefix, domain)) = whole {
            match domain.owned.map(|owned| owned.phase) {
                Some(Phase::Serving | Phase::Leaving { .. }) => {
                    return match self.open_stage(prefix) {
                        OpenStage::Closed | OpenStage::Filling => Place::Here,
                        // The asking node waits until its directory says that the prefix is open.
                        _ => Place::Held { prefix },
                    };
                }
                Some(Phase::Frozen { .. }) => return Place::Held { prefix },
                None => {}
            }
        }
        let gone = self.domains.longest(key);
        let gone = gone.and_then(|(prefix, domain)| Some((prefix, domain.elsewhere()?)));
        // The current owner of a longer prefix that was once here may have delegated parts of it,
        // which this group would not know. So this record only tells which group to ask first.
        let departed = self
            .children
            .departed
            .longest(key)
            .filter(|it| it.1.group != self.group);
        let departed = departed
            .or_else(|| self.departed.longest(key))
            .map(|(prefix, hint)| (prefix, *hint));
        let hint = match (gone, departed) {
            (Some(gone), Some(departed)) if departed.0.len() > gone.0.len() => Some(departed),
            (Some(gone), Some(departed))
                if departed.0.len() == gone.0.len() && departed.1.epoch > gone.1.epoch =>
            {
                Some(departed)
            }
            (gone, departed) => gone.or(departed),
        };
        match hint {
            Some((prefix, Departed { epoch, group })) => Place::Gone {
                prefix,
                group: Some(group),
                epoch,
            },
            None => Place::Gone {
                prefix: b"",
                group: None,
                epoch: 0,
            },
        }
    }

    /// Simulates bugs that a test injects.
    fn is_served_by_mistake(&self, key: &[u8]) -> bool {
        let domain = || self.domains.longest(key).map(|(_, domain)| *domain);
        let arrives = |domain: Domain| domain.arriving.is_some_and(|new| new.staged.is_some());
        let freezes = |domain: Domain| domain.owned.is_some_and(|owned| owned.is_frozen());
        injected_bug::is_on(InjectedBug::ServedBeforeCommit) && domain().is_some_and(arrives)
            || injected_bug::is_on(InjectedBug::ServedAfterFreeze) && domain().is_some_and(freezes)
            || injected_bug::is_on(InjectedBug::HeldAnsweredByOld)
                && self
                    .governing(key)
                    .is_none_or(|(_, domain)| domain.owned.is_none())
                && self.departed.longest(key).is_some()
    }

    /// Returns the longest prefix of `key` that is owned or delegated here, which decides about the
    /// key. A prefix that is only arriving, or has once tried to, decides nothing.
    pub(super) fn governing<'k>(&self, key: &'k [u8]) -> Option<(&'k [u8], &Domain)> {
        let mut found = self.domains.longest(key);
        while let Some((prefix, domain)) = found {
            if domain.owned.is_some() || domain.delegated.is_some() {
                break;
            }
            found = self.domains.parent(prefix);
        }
        found
    }

    /// Like [`Authority::governing`] for a key, which may begin with the name of a range by chance.
    #[inline]
    pub(super) fn governing_prefix<'k>(&self, key: &'k [u8]) -> Option<(&'k [u8], &Domain)> {
        let mut found = self.governing(key)?;
        while !self.ranges.is_empty()
            && let Some((prefix, _)) = SlotRange::parse(found.0)
        {
            found = self.governing(prefix)?;
        }
        Some(found)
    }

    /// Returns the next shorter prefix that decides about a prefix.
    pub(super) fn governing_parent<'k>(&self, prefix: &'k [u8]) -> Option<(&'k [u8], &Domain)> {
        let (_, shorter) = prefix.split_last()?;
        self.governing(shorter)
    }
}
