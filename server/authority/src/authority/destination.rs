//! The destination's part in moving a prefix: it stores chunks, then commits or aborts.
//!
//! Copying is done in numbered attempts, and only the latest one can be committed. So a driver that
//! was presumed dead cannot finish a copy that another driver has restarted, and once an attempt is
//! aborted, it is certain that it will never be served here.

use super::is_child_epoch;
use bailiwick_ids::GroupId;
use bailiwick_keyspace::SlotRange;
use bailiwick_keyspace::injected_bug::{self, InjectedBug};

use super::{Arriving, Authority, Delegations, Effect, Owned, Phase, Refusal, Reshape, Staged};

impl Authority {
    /// Begins an attempt to copy a prefix from the group `from`.
    pub fn arrive(
        &mut self,
        prefix: &[u8],
        epoch: u64,
        from: GroupId,
        attempt: u64,
    ) -> Result<Effect, Refusal> {
        self.refuse_committed(prefix, epoch)?;
        let mut domain = self.domain_or_empty(prefix);
        if let Some(owned) = domain.owned {
            return Err(Refusal::Epoch(prefix.to_vec(), owned.epoch));
        }
        if let Some(present) = domain.arriving {
            let is_same = (present.epoch, present.attempt) == (epoch, attempt);
            if is_same && present.staged.is_some() {
                return Ok(Effect::None);
            }
            if present.epoch > epoch {
                return Err(Refusal::Epoch(prefix.to_vec(), present.epoch));
            }
            if present.epoch == epoch && present.attempt >= attempt {
                return Err(Refusal::Attempt(prefix.to_vec(), present.attempt));
            }
        }
        domain.arriving = Some(Arriving {
            epoch,
            from,
            attempt,
            staged: Some(Staged::default()),
        });
        self.put(prefix, domain);
        Ok(Effect::Stage)
    }

    /// Whether a chunk is to be stored now; false if it was stored already.
    /// [`Authority::note_chunk`] must follow once it is stored.
    pub fn expects_chunk(
        &self,
        prefix: &[u8],
        epoch: u64,
        attempt: u64,
        chunk: u64,
    ) -> Result<bool, Refusal> {
        self.refuse_committed(prefix, epoch)?;
        let (_, staged) = self.staged(prefix, epoch, attempt)?;
        match chunk.cmp(&staged.next_chunk) {
            std::cmp::Ordering::Less => Ok(false),
            std::cmp::Ordering::Equal => Ok(true),
            std::cmp::Ordering::Greater => Err(Refusal::Chunk(prefix.to_vec(), staged.next_chunk)),
        }
    }

    /// Counts a stored chunk. `added` and `removed` are the numbers of keys that it added and
    /// removed, and `digest` is added to the digest.
    pub fn note_chunk(&mut self, prefix: &[u8], added: u64, removed: u64, digest: u64) {
        let mut domain = self.domain_or_empty(prefix);
        if let Some(arriving) = &mut domain.arriving
            && let Some(staged) = &mut arriving.staged
        {
            staged.next_chunk += 1;
            staged.count = staged.count + added - removed;
            staged.digest = staged.digest.wrapping_add(digest);
        }
        self.put(prefix, domain);
    }

    /// Starts to serve the prefix, with the delegations below it, if the received data matches what
    /// was sent. Safe only while the source is frozen for this attempt.
    pub fn commit(
        &mut self,
        prefix: &[u8],
        epoch: u64,
        attempt: u64,
        (count, digest): (u64, u64),
        delegations: Delegations,
    ) -> Result<Effect, Refusal> {
        if self.refuse_committed(prefix, epoch).is_err() {
            return Ok(Effect::None);
        }
        let (_, staged) = self.staged(prefix, epoch, attempt)?;
        let is_whole = (staged.count, staged.digest) == (count, digest);
        if !is_whole && !injected_bug::is_on(InjectedBug::DigestNotCompared) {
            return Err(Refusal::Digest {
                prefix: prefix.to_vec(),
                count: staged.count,
                digest: staged.digest,
            });
        }
        if !delegations.are_below(prefix) {
            return Err(Refusal::Invalid("a delegation is not below its prefix"));
        }
        self.refuse_uses(&delegations)?;
        self.refuse_leftovers(prefix, &delegations)?;
        let mut domain = self.domain_or_empty(prefix);
        domain.arriving = None;
        let served_at = if injected_bug::is_on(InjectedBug::EpochNotRaised) {
            epoch - 1
        } else {
            epoch
        };
        domain.owned = Some(Owned {
            epoch: served_at,
            phase: Phase::Serving,
        });
        self.put(prefix, domain);
        if let Some((spread, _)) = SlotRange::parse(prefix)
            && !injected_bug::is_on(InjectedBug::HolesNotCopied)
        {
            self.set_holes(spread, delegations.holes.clone());
        }
        if delegations.gathers {
            self.set_reshape(prefix, Some(Reshape::Gather));
        }
        if delegations.family.is_some() {
            self.set_family(prefix, delegations.family.clone());
        }
        self.children.moves += u64::from(is_child_epoch(epoch));
        self.take_delegations(delegations);
        Ok(Effect::Admit)
    }

    /// Refuses an arriving prefix that contradicts a frozen one above or below it.
    ///
    /// The frozen prefix has then been committed elsewhere, where it was dropped or divided, and
    /// `_DEPART` has yet to remove its keys and delegations. These are found by name, so they must
    /// not mix with those of the arriving prefix. Ranges have their own check, `refuse_leftovers`.
    pub fn refuse_outdated_neighbor(
        &self,
        prefix: &[u8],
        below: &Delegations,
    ) -> Result<(), Refusal> {
        if SlotRange::parse(prefix).is_some() {
            return Ok(());
        }
        let is_inside = |name: &[u8]| name.len() > prefix.len() && name.starts_with(prefix);
        let is_outdated = |frozen: &[u8]| {
            if is_inside(frozen) {
                return !below.live.iter().any(|(name, _)| frozen.starts_with(name));
            }
            if !prefix.starts_with(frozen) {
                return false;
            }
            let old = self.delegations_of(frozen);
            old.live.iter().any(|(name, _)| is_inside(name))
                || old.retired.iter().any(|(name, _)| is_inside(name))
        };
        let mut frozen = self
            .frozen
            .iter()
            .filter(|name| SlotRange::parse(name).is_none());
        match frozen.find(|name| is_outdated(name)) {
            Some(name) => Err(Refusal::Phase(name.to_vec(), "has yet to depart")),
            None => Ok(()),
        }
    }

    /// Ensures that no attempt up to `attempt` will be committed.
    pub fn abort(&mut self, prefix: &[u8], epoch: u64, attempt: u64) -> Result<Effect, Refusal> {
        self.refuse_committed(prefix, epoch)?;
        let mut domain = self.domain_or_empty(prefix);
        if let Some(owned) = domain.owned {
            return Err(Refusal::Epoch(prefix.to_vec(), owned.epoch));
        }
        let present = domain.arriving;
        if let Some(present) = present {
            if present.epoch > epoch {
                return Err(Refusal::Epoch(prefix.to_vec(), present.epoch));
            }
            let is_past =
                present.attempt > attempt || present.attempt == attempt && present.staged.is_none();
            if present.epoch == epoch && is_past {
                return Ok(Effect::None);
            }
        }
        if present.is_some() && injected_bug::is_on(InjectedBug::AbortForgotten) {
            return Ok(Effect::None);
        }
        let from = present.map_or(self.group, |present| present.from);
        let was_staged = present.is_some_and(|present| present.staged.is_some());
        domain.arriving = Some(Arriving {
            epoch,
            from,
            attempt,
            staged: None,
        });
        self.put(prefix, domain);
        Ok(if was_staged {
            Effect::Unstage
        } else {
            Effect::None
        })
    }

    pub(super) fn take_delegations(&mut self, delegations: Delegations) {
        for (below, delegated) in delegations.live {
            let mut domain = self.domain_or_empty(&below);
            domain.delegated = Some(delegated);
            self.put(&below, domain);
        }
        for (below, epoch) in delegations.retired {
            self.set_retired(&below, Some(epoch));
        }
    }

    /// Whether the move of a prefix to this group at this epoch has taken effect.
    #[must_use]
    pub fn has_committed(&self, prefix: &[u8], epoch: u64) -> bool {
        self.refuse_committed(prefix, epoch).is_err()
    }

    /// Refuses if the prefix was committed here at this epoch or a later one, even if it has moved
    /// on or was dropped since.
    pub(super) fn refuse_committed(&self, prefix: &[u8], epoch: u64) -> Result<(), Refusal> {
        let is_reached = |known| known >= epoch && is_child_epoch(known) == is_child_epoch(epoch);
        let domain = self.domain_or_empty(prefix);
        let owned = domain.owned;
        let is_here = owned.is_some_and(|owned| is_reached(owned.epoch));
        let departed = self.departed_like(prefix, epoch);
        let departed = departed.is_some_and(|departed| departed.epoch > epoch);
        let is_retired = self.retired.get(prefix).is_some_and(|&last| last > epoch);
        // The owner of the parent prefix knows when a move is over, wherever the prefix went.
        let is_over = domain
            .delegated
            .is_some_and(|known| is_reached(known.epoch))
            || is_child_epoch(epoch) && epoch < self.children.floor_of(prefix);
        if is_here || departed || is_retired || is_over {
            return Err(Refusal::Committed(prefix.to_vec(), epoch));
        }
        Ok(())
    }

    fn staged(
        &self,
        prefix: &[u8],
        epoch: u64,
        attempt: u64,
    ) -> Result<(Arriving, Staged), Refusal> {
        let Some(arriving) = self.domain_or_empty(prefix).arriving else {
            return Err(Refusal::Attempt(prefix.to_vec(), 0));
        };
        if arriving.epoch != epoch {
            return Err(Refusal::Epoch(prefix.to_vec(), arriving.epoch));
        }
        match arriving.staged {
            Some(staged) if arriving.attempt == attempt => Ok((arriving, staged)),
            _ => Err(Refusal::Attempt(prefix.to_vec(), arriving.attempt)),
        }
    }
}
