//! Reclaiming the prefixes of a lost group: another group serves them by an operator's command
//! (`PREFIX RECLAIM`). This is the one exception to the rules by which prefixes change hands: the
//! lost group is not asked to let go, and a source resumes although its destination never confirmed
//! an abort.
//!
//! *Invariant: of all groups that may believe that they serve a prefix, the one with the highest
//! epoch is right*, and the others let go of the prefix when they learn of it (`handoff::Yield`).
//! Decisions that the lost group made before it fell silent may be unknown to everybody else, so a
//! reclaimed prefix continues a whole [`LEAP`] above every known epoch. Usual changes of hands
//! never leap, which distinguishes the two: *a group lets go of a prefix without its destination's
//! confirmation only after a leap*.

use bailiwick_ids::GroupId;
use bailiwick_keyspace::slot_range::{RANGES, SlotRange};

use super::{
    Authority, Delegated, Delegations, Domain, Effect, Moving, NotServed, Owned, Phase, Refusal,
    Reshape, is_child_epoch,
};

/// Amount by which the epoch rises when a prefix is taken from a lost group: far more than that
/// group can have raised it without anybody knowing.
pub const LEAP: u64 = 1_000_000;

/// An attempt number above all those of sources. A destination that has aborted it has *barred* the
/// move: it refuses every attempt at that epoch.
pub const BARRING_ATTEMPT: u64 = u64::MAX;

/// Whether a prefix at epoch `now` was reclaimed from its owner at epoch `before`.
#[must_use]
pub fn is_reclaimed(before: u64, now: u64) -> bool {
    now >= before.saturating_add(LEAP / 2)
}

impl Delegated {
    /// Whether the change under way is certainly a reclaim. The epochs of a child have gaps, so only
    /// a leap that leaves it in its group counts.
    #[must_use]
    pub fn is_being_reclaimed(&self) -> bool {
        self.moving.is_some_and(|it| {
            let stays = it.to == self.group && !it.drops;
            is_reclaimed(self.epoch, it.epoch) && (stays || !is_child_epoch(it.epoch))
        })
    }
}

impl Authority {
    /// Makes the group `heir` serve a prefix from `epoch` on. Logged by `decider`, which owns the
    /// parent prefix, and by the heir if that is another group.
    ///
    /// An heir that still has the keys keeps them; any other one begins without keys. `below` are
    /// the delegations known to all remaining groups; an heir that has served the prefix until now
    /// knows better and ignores them.
    pub fn reclaim(
        &mut self,
        prefix: &[u8],
        epoch: u64,
        (heir, decider): (GroupId, GroupId),
        below: &Delegations,
    ) -> Result<Effect, Refusal> {
        if !below.are_below(prefix) {
            return Err(Refusal::Invalid("a delegation is not below its prefix"));
        }
        // The parent prefix may have changed hands since the operator's node looked.
        if decider == self.group {
            self.changeable_delegation(prefix)?;
        }
        if heir == self.group {
            self.inherit(prefix, epoch, below)
        } else {
            self.assign(prefix, epoch, heir)
        }
    }

    /// Returns the first prefix to give up when another group has reclaimed this one, among those
    /// that this group has delegated to itself as its owner. `None` if it is frozen: then the
    /// destination may have begun in the usual way, and knows about them.
    #[must_use]
    pub fn handed_to_itself(&self, prefix: &[u8]) -> Option<&[u8]> {
        let owned = self.domain(prefix)?.owned?;
        if owned.is_frozen() {
            return None;
        }
        let below = self.domains.under(prefix).map(|(part, _)| part);
        let handed = below.filter(|part| part.len() > prefix.len() && self.inherits(part, prefix));
        // In byte order, prefixes below another one come after it.
        handed.last()
    }

    /// Whether this group serves `part` only because it serves `prefix`.
    fn inherits(&self, mut part: &[u8], prefix: &[u8]) -> bool {
        while part.len() > prefix.len() {
            let Domain {
                owned, delegated, ..
            } = self.domain_or_empty(part);
            let served = owned.map(|owned| (owned.epoch, self.group));
            let handed = delegated.map(|delegated| (delegated.epoch, delegated.group));
            match self.governing_parent(part) {
                Some((above, _)) if served.is_some() && served == handed => part = above,
                _ => return false,
            }
        }
        part == prefix
    }

    /// Assigns the prefix to another group. The last owner stays on record until that group has
    /// noted it: a group that learns that a prefix belongs to another one would drop its keys.
    fn assign(&mut self, prefix: &[u8], epoch: u64, heir: GroupId) -> Result<Effect, Refusal> {
        let delegated = self.changeable_delegation(prefix)?;
        let moving = Moving {
            to: heir,
            epoch,
            drops: false,
        };
        let is_over = (delegated.epoch, delegated.group) == (epoch, heir);
        if is_over || delegated.moving == Some(moving) {
            return Ok(Effect::None);
        }
        let known = delegated.moving.map_or(delegated.epoch, |last| last.epoch);
        if epoch <= known {
            return Err(Refusal::Epoch(prefix.to_vec(), known));
        }
        let mut domain = self.domain_or_empty(prefix);
        domain.delegated = Some(Delegated {
            moving: Some(moving),
            ..delegated
        });
        self.put(prefix, domain);
        Ok(Effect::None)
    }

    fn inherit(
        &mut self,
        prefix: &[u8],
        epoch: u64,
        below: &Delegations,
    ) -> Result<Effect, Refusal> {
        let mut domain = self.domain_or_empty(prefix);
        let serving = Owned {
            epoch,
            phase: Phase::Serving,
        };
        if domain.owned == Some(serving) {
            return Ok(Effect::None);
        }
        let Some(known) = domain.owned.map(|owned| owned.epoch).or_else(|| {
            // Only the owner of the parent prefix may begin without keys.
            let delegated = domain.delegated?;
            let moving = delegated.moving;
            Some(moving.map_or(delegated.epoch, |moving| moving.epoch))
        }) else {
            let departed = self.departed(prefix);
            return Err(Refusal::NotServed(NotServed::Gone {
                prefix: prefix.to_vec(),
                group: departed.map(|departed| departed.group),
                epoch: departed.map_or(0, |departed| departed.epoch),
            }));
        };
        if epoch <= known {
            return Err(Refusal::Epoch(prefix.to_vec(), known));
        }
        if domain.delegated.is_some() {
            domain.delegated = Some(Delegated {
                epoch,
                group: self.group,
                moving: None,
            });
        }
        let before = domain.owned.replace(serving);
        domain.arriving = None;
        let spread = SlotRange::parse(prefix).map(|(spread, _)| spread);
        let first_range = spread.filter(|it| self.held_ranges(it).next().is_none());
        self.put(prefix, domain);
        if let Some(spread) = first_range {
            self.set_holes(spread, self.children_of(spread));
        }
        match before {
            Some(owned) if !owned.is_frozen() => Ok(Effect::None),
            // The destination may have begun and have decided about parts of the prefix.
            Some(_) => {
                self.replace_delegations(prefix, below);
                Ok(Effect::Thaw)
            }
            None => {
                self.replace_delegations(prefix, below);
                Ok(Effect::Found)
            }
        }
    }

    fn replace_delegations(&mut self, prefix: &[u8], below: &Delegations) {
        let own = self.group;
        self.release_delegations(prefix, |part| {
            let live = below.live.iter();
            let above = live.filter(|(above, _)| part.starts_with(above));
            let nearest = above.max_by_key(|(above, _)| above.len());
            nearest.map_or(own, |(_, delegated)| delegated.group)
        });
        self.take_delegations(below.clone());
        // The lost group may have been gathering these.
        if (1..RANGES).contains(&self.ranges_of(prefix).count()) {
            self.set_reshape(prefix, Some(Reshape::Gather));
        }
    }
}
