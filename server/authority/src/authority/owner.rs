//! Decisions of the owner of a parent prefix: creating a prefix, moving it, dropping it.
//!
//! These entries order competing claims: if two groups want the same prefix, the first entry wins
//! and the other group is refused. Nothing is decided while the parent prefix is frozen, because
//! the decisions so far are being copied to its next owner.

use bailiwick_ids::GroupId;
use bailiwick_keyspace::SlotRange;

use super::{
    Authority, Delegated, Effect, MAX_PREFIX_BYTES, Moving, NotServed, Owned, Phase, Place,
    Refusal, Reshape,
};

impl Authority {
    /// Creates a prefix for the group `to`. Its keys have belonged to this group and stay here in a
    /// partition of their own; if `to` is another group, they are moved from there.
    pub fn delegate(&mut self, prefix: &[u8], to: GroupId) -> Result<Effect, Refusal> {
        if prefix.is_empty() || prefix.len() > MAX_PREFIX_BYTES {
            return Err(Refusal::Invalid("a prefix has 1 to 512 bytes"));
        }
        if SlotRange::parse(prefix).is_some() {
            return Err(Refusal::Invalid(
                "this prefix is the name of a range of slots",
            ));
        }
        let mut domain = self.domain_or_empty(prefix);
        if let Some(delegated) = domain.delegated {
            let winner = delegated.moving.map_or(delegated.group, |moving| moving.to);
            let is_dropped = delegated.moving.is_some_and(|moving| moving.drops)
                || self.reshapes.get(prefix) == Some(&Reshape::Dissolve);
            return if winner == to && !is_dropped {
                Ok(Effect::None)
            } else {
                Err(Refusal::Exists(prefix.to_vec(), winner))
            };
        }
        if domain.owned.is_some() {
            return Err(Refusal::Exists(prefix.to_vec(), self.group));
        }
        self.refuse_below_open(prefix)?;
        self.refuse_in_family(prefix)?;
        self.refuse_parted_feed(prefix)?;
        self.refuse_cordoned(to)?;
        let place = self.place_of_prefix(prefix);
        if place != Place::Here {
            return Err(
                NotServed::of(place).map_or(Refusal::NoPrefix(prefix.to_vec()), Refusal::NotServed)
            );
        }
        if self.has_spread_parent(prefix) {
            return self.begin_carve(prefix, Some(to)).map(|()| Effect::None);
        }
        let epoch = self.first_epoch(prefix);
        self.set_retired(prefix, None);
        let moving = (to != self.group).then_some(Moving {
            to,
            epoch: epoch + 1,
            drops: false,
        });
        let phase = moving.map_or(Phase::Serving, |moving| Phase::Leaving { to: moving.to });
        domain.owned = Some(Owned { epoch, phase });
        // Left over from an attempt to move the prefix here before it was dropped.
        domain.arriving = None;
        domain.delegated = Some(Delegated {
            epoch,
            group: self.group,
            moving,
        });
        self.set_departed(prefix, None);
        self.put(prefix, domain);
        Ok(Effect::Split)
    }

    /// Decides to move a prefix to the group `to`.
    pub fn relocate(&mut self, prefix: &[u8], to: GroupId) -> Result<Effect, Refusal> {
        self.refuse_open(prefix)?;
        let delegated = self.changeable_delegation(prefix)?;
        self.refuse_reshaped(prefix)?;
        if delegated.moving.is_none() && delegated.group == to {
            return Ok(Effect::None);
        }
        self.begin_move(prefix, delegated, to, false)?;
        Ok(Effect::None)
    }

    /// Decides to drop a prefix: its keys move back to this group and are merged into the parent
    /// prefix when [`Authority::settle`] reports that they have arrived. This happens at once if
    /// they are here.
    pub fn drop_prefix(&mut self, prefix: &[u8]) -> Result<Effect, Refusal> {
        self.refuse_open(prefix)?;
        if SlotRange::parse(prefix).is_some() {
            return Err(Refusal::NoPrefix(prefix.to_vec()));
        }
        if self.retired.contains_key(prefix) {
            return Ok(Effect::None);
        }
        let delegated = self.changeable_delegation(prefix)?;
        Refusal::check_drop(&self.policies, prefix)?;
        if let Some((parent, _)) = self
            .governing_parent(prefix)
            .filter(|it| self.is_spread(it.0))
        {
            self.refuse_spread_feed(prefix, parent)?;
        }
        if delegated.moving.is_none() && delegated.group == self.group {
            return Ok(self.end(prefix, delegated.epoch));
        }
        self.begin_move(prefix, delegated, self.group, true)?;
        Ok(Effect::None)
    }

    /// Records that a move is over: `group` serves the prefix at `epoch`, and no other group does.
    pub fn settle(&mut self, prefix: &[u8], epoch: u64, group: GroupId) -> Result<Effect, Refusal> {
        if self.retired.get(prefix) == Some(&(epoch + 1)) {
            return Ok(Effect::None);
        }
        let delegated = self.changeable_delegation(prefix)?;
        // A settled prefix may be moving again, towards a new owner of the parent prefix.
        if (delegated.epoch, delegated.group) == (epoch, group) {
            return Ok(Effect::None);
        }
        let moving = delegated.moving;
        let moving = moving.filter(|moving| (moving.epoch, moving.to) == (epoch, group));
        let moving = moving.ok_or(Refusal::Epoch(prefix.to_vec(), delegated.epoch))?;
        let mut domain = self.domain_or_empty(prefix);
        let expected = (group == self.group).then_some(epoch);
        if domain.owned.map(|owned| owned.epoch) != expected {
            let text = "has not changed hands yet";
            return Err(Refusal::Phase(prefix.to_vec(), text));
        }
        if moving.drops && group == self.group {
            return Ok(self.end(prefix, epoch));
        }
        // The parent prefix has changed hands while the prefix was moving back: it moves on to the
        // new owner.
        let moving = moving.drops.then_some(Moving {
            to: self.group,
            epoch: epoch + 1,
            drops: true,
        });
        domain.delegated = Some(Delegated {
            epoch,
            group,
            moving,
        });
        self.put(prefix, domain);
        Ok(Effect::None)
    }

    /// Returns the delegation of a prefix, if it may be changed now.
    pub(super) fn changeable_delegation(&self, prefix: &[u8]) -> Result<Delegated, Refusal> {
        let delegated = self.domain_or_empty(prefix).delegated;
        let delegated = delegated.ok_or_else(|| Refusal::NoPrefix(prefix.to_vec()))?;
        match self.governing_parent(prefix) {
            Some((parent, domain)) if domain.owned.is_some_and(|owned| owned.is_frozen()) => {
                let prefix = parent.to_vec();
                Err(Refusal::NotServed(NotServed::Held { prefix }))
            }
            _ => Ok(delegated),
        }
    }

    pub(super) fn begin_move(
        &mut self,
        prefix: &[u8],
        delegated: Delegated,
        to: GroupId,
        drops: bool,
    ) -> Result<(), Refusal> {
        if let Some(moving) = delegated.moving {
            return if (moving.to, moving.drops) == (to, drops) {
                Ok(())
            } else {
                Err(Refusal::Moving(prefix.to_vec(), moving.to))
            };
        }
        self.refuse_cordoned(to)?;
        self.decide_move(prefix, delegated, to, drops);
        Ok(())
    }

    pub(super) fn decide_move(
        &mut self,
        prefix: &[u8],
        delegated: Delegated,
        to: GroupId,
        drops: bool,
    ) {
        let mut domain = self.domain_or_empty(prefix);
        domain.delegated = Some(Delegated {
            moving: Some(Moving {
                to,
                epoch: delegated.epoch + 1,
                drops,
            }),
            ..delegated
        });
        if delegated.group == self.group {
            domain.owned = domain.owned.map(|owned| Owned {
                phase: Phase::Leaving { to },
                ..owned
            });
        }
        self.put(prefix, domain);
    }

    /// Ends a dropped prefix or range that is here, or begins to if ranges are in the way.
    fn end(&mut self, prefix: &[u8], epoch: u64) -> Effect {
        let is_range = SlotRange::parse(prefix).is_some();
        if !is_range && (self.is_spread(prefix) || self.has_spread_parent(prefix)) {
            self.set_delegated(prefix, epoch, self.group);
            self.set_reshape(prefix, Some(Reshape::Dissolve));
            return Effect::None;
        }
        self.set_reshape(prefix, None);
        self.retire(prefix, epoch);
        Effect::Merge
    }

    /// Ends the delegation of a prefix whose keys are here. The retired prefix gets an epoch of its
    /// own, so that the record of its end is newer than that of its last owner.
    pub(super) fn retire(&mut self, prefix: &[u8], epoch: u64) {
        let mut domain = self.domain_or_empty(prefix);
        domain.owned = None;
        domain.delegated = None;
        self.put(prefix, domain);
        self.set_retired(prefix, Some(epoch + 1));
    }
}
