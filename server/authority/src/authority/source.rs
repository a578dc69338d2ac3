//! The source's part in moving a prefix: it keeps serving, freezes, and departs.

use bailiwick_ids::GroupId;
use bailiwick_keyspace::SlotRange;

use super::{
    Authority, Delegations, Departed, Domain, Effect, NotServed, Owned, Phase, Refusal, Reshape,
};

impl Authority {
    /// Begins a move that the owner of the parent prefix has decided. The prefix is still served as
    /// before.
    pub fn leave(&mut self, prefix: &[u8], epoch: u64, to: GroupId) -> Result<Effect, Refusal> {
        if self.departed_like(prefix, epoch) == Some(Departed { epoch, group: to }) {
            return Ok(Effect::None);
        }
        // The epochs of a child have gaps, and all further steps expect the one before.
        let mut domain = self.domain_or_empty(prefix);
        if let Some(owned) = &mut domain.owned
            && super::is_child_epoch(owned.epoch)
            && owned.epoch + 1 < epoch
            && owned.phase == Phase::Serving
        {
            owned.epoch = epoch - 1;
            self.put(prefix, domain);
        }
        let (domain, owned) = self.leaving(prefix, epoch)?;
        match owned.phase {
            Phase::Serving => {
                self.refuse_open(prefix)?;
                self.set_phase(prefix, domain, Phase::Leaving { to });
                Ok(Effect::None)
            }
            Phase::Leaving { to: other } | Phase::Frozen { to: other, .. } if other == to => {
                Ok(Effect::None)
            }
            Phase::Leaving { to: other } | Phase::Frozen { to: other, .. } => {
                Err(Refusal::Moving(prefix.to_vec(), other))
            }
        }
    }

    /// Stops serving the prefix, so that attempt `attempt` can copy the rest.
    pub fn freeze(&mut self, prefix: &[u8], epoch: u64, attempt: u64) -> Result<Effect, Refusal> {
        if self.has_departed_at(prefix, epoch) {
            return Ok(Effect::None);
        }
        let (domain, owned) = self.leaving(prefix, epoch)?;
        match owned.phase {
            Phase::Serving => Err(Refusal::Phase(prefix.to_vec(), "is not about to leave")),
            // A prefix that was reclaimed is given up without an attempt, whatever was begun.
            Phase::Leaving { .. } if attempt > 0 && self.is_reshaping(prefix) => Err(
                Refusal::Phase(prefix.to_vec(), "has prefixes that come or go"),
            ),
            Phase::Leaving { to } => {
                self.set_phase(prefix, domain, Phase::Frozen { to, attempt });
                Ok(Effect::Freeze)
            }
            Phase::Frozen { to, attempt: last } => {
                let attempt = attempt.max(last);
                self.set_phase(prefix, domain, Phase::Frozen { to, attempt });
                Ok(Effect::None)
            }
        }
    }

    /// Serves the prefix again. Safe only after the destination has confirmed that `attempt`, the
    /// one for which the prefix was frozen, is aborted.
    pub fn thaw(&mut self, prefix: &[u8], epoch: u64, attempt: u64) -> Result<Effect, Refusal> {
        let (domain, owned) = self.leaving(prefix, epoch)?;
        match owned.phase {
            Phase::Serving => Err(Refusal::Phase(prefix.to_vec(), "is not about to leave")),
            Phase::Leaving { .. } => Ok(Effect::None),
            // A thaw meant for an earlier attempt must not allow writes that the current one would
            // not copy.
            Phase::Frozen { attempt: last, .. } if attempt < last => {
                Err(Refusal::Attempt(prefix.to_vec(), last))
            }
            Phase::Frozen { to, .. } => {
                self.set_phase(prefix, domain, Phase::Leaving { to });
                Ok(Effect::Thaw)
            }
        }
    }

    /// Gives up the prefix, which `to` serves by now, with all delegations below it.
    pub fn depart(&mut self, prefix: &[u8], epoch: u64, to: GroupId) -> Result<Effect, Refusal> {
        let departed = Departed { epoch, group: to };
        if self.departed_like(prefix, epoch) == Some(departed) {
            return Ok(Effect::None);
        }
        let (mut domain, owned) = self.leaving(prefix, epoch)?;
        match owned.phase {
            Phase::Frozen { to: other, .. } if other == to => {}
            Phase::Frozen { to: other, .. } => {
                return Err(Refusal::Moving(prefix.to_vec(), other));
            }
            _ => return Err(Refusal::Phase(prefix.to_vec(), "is not frozen")),
        }
        self.forget_reshapes(prefix);
        self.release_delegations(prefix, |_| to);
        domain.owned = None;
        self.put(prefix, domain);
        self.set_departed(prefix, Some(departed));
        self.children.moves += u64::from(super::is_child_epoch(epoch));
        Ok(Effect::Release)
    }

    /// Forgets the delegations that belong to the owner of this prefix; `to` returns the group that
    /// keeps them now.
    pub(super) fn release_delegations(&mut self, prefix: &[u8], to: impl Fn(&[u8]) -> GroupId) {
        let below = self.delegations_of(prefix);
        for (below, _) in &below.live {
            let mut domain = self.domain_or_empty(below);
            domain.delegated = None;
            self.put(below, domain);
        }
        for (below, epoch) in &below.retired {
            self.set_retired(below, None);
            // The prefix may have been served here before it was dropped, and its last source may
            // not know that yet. A committed move must never be denied, whichever group keeps the
            // record now.
            let (epoch, group) = (*epoch, to(below));
            self.set_departed(below, Some(Departed { epoch, group }));
        }
    }

    /// Returns the delegations that belong to the owner of this prefix and move along with it.
    #[must_use]
    pub fn delegations_of(&self, prefix: &[u8]) -> Delegations {
        // Includes dropped delegations: their epochs belong to the group that could create them
        // again.
        let belongs = |below: &[u8]| {
            let parent = self.governing_parent(below);
            parent.is_some_and(|(parent, _)| parent.len() == prefix.len())
        };
        let live = self.domains.under(prefix).filter_map(|(below, domain)| {
            let delegated = domain.delegated?;
            (below.len() > prefix.len() && belongs(below)).then(|| (Box::from(below), delegated))
        });
        let from: Box<[u8]> = prefix.into();
        let below = self.retired.range(from..);
        let below = below.take_while(|(below, _)| below.starts_with(prefix));
        let retired = below.filter(|(below, _)| below.len() > prefix.len() && belongs(below));
        Delegations {
            live: live.collect(),
            retired: retired
                .map(|(below, &epoch)| (below.clone(), epoch))
                .collect(),
            family: self.family(prefix).cloned(),
            gathers: self.reshapes.get(prefix) == Some(&Reshape::Gather),
            holes: SlotRange::parse(prefix).map_or_else(Vec::new, |(it, _)| self.holes_of(it)),
        }
    }

    /// Returns the state of the prefix if it is served here at the epoch before `epoch`.
    fn leaving(&self, prefix: &[u8], epoch: u64) -> Result<(Domain, Owned), Refusal> {
        let domain = self.domain_or_empty(prefix);
        let Some(owned) = domain.owned else {
            let departed = self.departed(prefix);
            return Err(Refusal::NotServed(NotServed::Gone {
                prefix: prefix.to_vec(),
                group: departed.map(|departed| departed.group),
                epoch: departed.map_or(0, |departed| departed.epoch),
            }));
        };
        if owned.epoch.checked_add(1) != Some(epoch) {
            return Err(Refusal::Epoch(prefix.to_vec(), owned.epoch));
        }
        Ok((domain, owned))
    }

    fn has_departed_at(&self, prefix: &[u8], epoch: u64) -> bool {
        self.departed_like(prefix, epoch)
            .is_some_and(|departed| departed.epoch == epoch)
    }

    fn set_phase(&mut self, prefix: &[u8], mut domain: Domain, phase: Phase) {
        domain.owned = domain.owned.map(|owned| Owned { phase, ..owned });
        self.put(prefix, domain);
    }
}
