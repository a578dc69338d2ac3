//! Open prefixes, as their *home group* knows them.
//!
//! A prefix that is opened keeps its owner. That group no longer serves its keys, but decides about
//! its settings and about when it becomes strong again. So a prefix changes its kind within a single
//! log, and every step is a compare-and-set of one [`OpenRecord`].
//!
//! *Invariants:* the group serves no key while open copies may accept writes. A prefix that is not
//! closed stays with its group, and has no prefixes below it.

use bailiwick_ids::GroupId;
use bailiwick_keyspace::Visibility;
use bailiwick_keyspace::codec::{DecodeError, Reader, put_bytes, put_varint};

use super::codec::take_prefix;
use super::{Authority, Effect, Phase, Refusal};

/// Maximum length of an encoded [`OpenRecord`], in bytes.
pub const OPEN_RECORD_MAX_BYTES: usize = 32 << 10;
/// Number of low bits of a version that count the changes within an epoch.
const CHANGE_BITS: u32 = 24;

/// The way of a prefix from strong to open and back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OpenStage {
    /// The prefix is strong.
    #[default]
    Closed,
    /// The group serves the keys, and copies them to the open nodes.
    Filling,
    /// Clients wait while the last changes are copied to the open nodes.
    Frozen,
    /// The open nodes serve the keys.
    Open,
    /// The open nodes serve the keys, which are copied to the group.
    Draining,
    /// Clients wait while the last changes are copied to the group.
    Sealed,
}

impl OpenStage {
    /// All stages, by their stored numbers.
    const ALL: [Self; 6] = [
        Self::Closed,
        Self::Filling,
        Self::Frozen,
        Self::Open,
        Self::Draining,
        Self::Sealed,
    ];

    /// Whether the open nodes have the valid keys, rather than the group.
    #[must_use]
    pub fn is_open(self) -> bool {
        matches!(self, Self::Open | Self::Draining | Self::Sealed)
    }
}

/// The decision that follows when a prefix is strong again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AfterClosing {
    #[default]
    Stay,
    Drop,
    Move(GroupId),
}

/// The state of a prefix that is open, or was.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OpenRecord {
    pub prefix: Vec<u8>,
    /// Rises with each change, also from one home group to the next.
    pub version: u64,
    /// The version with which the open copies began empty. Those of other instances are void.
    pub instance: u64,
    pub stage: OpenStage,
    pub after: AfterClosing,
    /// True if closing keeps the newest of conflicting values; otherwise a conflict ends it.
    pub keeps_newest: bool,
    /// The error that ended the last change of kind; empty if there was none.
    pub failure: String,
    /// Nodes and quorums, which mean nothing to the group.
    pub settings: Vec<u8>,
}

impl OpenRecord {
    /// Returns the version that precedes all those of an epoch.
    #[must_use]
    pub fn version_before(epoch: u64) -> u64 {
        epoch << CHANGE_BITS
    }

    /// Returns the epoch of the prefix at which this was decided.
    #[must_use]
    pub fn epoch(&self) -> u64 {
        self.version >> CHANGE_BITS
    }

    /// Returns the next version, in this stage.
    #[must_use]
    pub fn next(&self, stage: OpenStage) -> Self {
        Self {
            version: self.version + 1,
            stage,
            ..self.clone()
        }
    }

    /// Encodes the record.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![self.stage as u8, u8::from(self.keeps_newest)];
        let after = match self.after {
            AfterClosing::Stay => 0,
            AfterClosing::Drop => 1,
            AfterClosing::Move(group) => 2 + u64::from(group.0),
        };
        for number in [after, self.version, self.instance] {
            put_varint(&mut out, number);
        }
        for bytes in [&self.prefix, self.failure.as_bytes(), &self.settings] {
            put_bytes(&mut out, bytes);
        }
        out
    }

    /// Decodes the output of [`OpenRecord::encode`]; rejects anything else.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (mut reader, malformed) = (Reader::new(bytes), DecodeError::Malformed(0));
        let [stage, keeps_newest] = reader.array()?;
        let record = Self {
            stage: *OpenStage::ALL.get(usize::from(stage)).ok_or(malformed)?,
            keeps_newest: keeps_newest != 0,
            after: match reader.varint()? {
                0 => AfterClosing::Stay,
                1 => AfterClosing::Drop,
                id => AfterClosing::Move(GroupId(u32::try_from(id - 2).map_err(|_| malformed)?)),
            },
            version: reader.varint()?,
            instance: reader.varint()?,
            prefix: take_prefix(&mut reader)?.to_vec(),
            failure: String::from_utf8_lossy(reader.string()?).into_owned(),
            settings: reader.string()?.to_vec(),
        };
        let is_valid =
            reader.is_done() && !record.prefix.is_empty() && bytes.len() <= OPEN_RECORD_MAX_BYTES;
        is_valid.then_some(record).ok_or(malformed)
    }
}

impl Authority {
    /// Returns the records that were decided at the epochs at which the group owns their prefixes,
    /// or are not closed.
    pub fn open_records(&self) -> impl Iterator<Item = &OpenRecord> {
        self.opened.values().filter(|record| {
            let owned = self.domain_or_empty(&record.prefix).owned;
            owned.is_some_and(|owned| {
                owned.epoch == record.epoch() || record.stage != OpenStage::Closed
            })
        })
    }

    /// Returns the record that the next change of a prefix follows; `None` if the group does not own
    /// the prefix.
    #[must_use]
    pub fn open_record(&self, prefix: &[u8]) -> Option<OpenRecord> {
        let floor = OpenRecord::version_before(self.domain(prefix)?.owned?.epoch);
        let stored = self.opened.get(prefix);
        let stored =
            stored.filter(|stored| stored.version > floor || stored.stage != OpenStage::Closed);
        let mut record = stored.cloned().unwrap_or_default();
        record.prefix = prefix.to_vec();
        record.version = record.version.max(floor);
        Some(record)
    }

    /// Replaces the record of a prefix by its next version.
    pub fn change_open(&mut self, next: OpenRecord, has_keys: bool) -> Result<Effect, Refusal> {
        use OpenStage::{Closed, Draining, Filling, Frozen, Open, Sealed};
        let prefix = next.prefix.clone();
        let present = self
            .open_record(&prefix)
            .filter(|it| it.version + 1 == next.version);
        let present = present.ok_or_else(|| Refusal::Changed(prefix.clone()))?;
        if present.stage == Closed {
            self.check_may_open(&prefix)?;
        }
        if let AfterClosing::Move(to) = next.after
            && next.after != present.after
        {
            self.refuse_cordoned(to)?;
        }
        let effect = match (present.stage, next.stage) {
            (Closed | Filling, Filling) | (Filling, Closed) | (Open, Open) | (Draining, Sealed) => {
                Effect::None
            }
            (Filling, Frozen) => Effect::Freeze,
            (Frozen, Filling | Closed) => Effect::Thaw,
            (Closed, Open) if !has_keys => Effect::Vacate,
            (Frozen, Open) => Effect::Vacate,
            (Open, Draining) | (Draining | Sealed, Open | Draining) => Effect::Stage,
            (Sealed, Closed) => Effect::Admit,
            _ => return Err(Refusal::Phase(prefix, "cannot take this step")),
        };
        self.set_opened(next);
        Ok(effect)
    }

    fn check_may_open(&self, prefix: &[u8]) -> Result<(), Refusal> {
        self.refuse_in_family(prefix)?;
        self.refuse_open_feed(prefix)?;
        self.policies.check_open_limits(prefix)?;
        let phase = self.domain_or_empty(prefix).owned.map(|owned| owned.phase);
        if let Some(Phase::Leaving { to } | Phase::Frozen { to, .. }) = phase {
            return Err(Refusal::Moving(prefix.to_vec(), to));
        }
        match self.delegations_of(prefix).live.is_empty() {
            true => Ok(()),
            false => Err(NESTED),
        }
    }

    /// Returns the visibility of a prefix's keys; `None` if there are no keys to see.
    #[must_use]
    pub fn visibility(&self, prefix: &[u8]) -> Option<Visibility> {
        match self.open_stage(prefix) {
            OpenStage::Frozen => Some(Visibility::Frozen),
            stage if stage.is_open() => Some(Visibility::Staged),
            _ => self.domain(prefix)?.visibility(),
        }
    }

    /// How far a prefix has been opened.
    #[inline]
    pub fn open_stage(&self, prefix: &[u8]) -> OpenStage {
        self.opened
            .get(prefix)
            .map_or(OpenStage::Closed, |record| record.stage)
    }

    /// Refuses to let a prefix change hands unless it is closed.
    pub(super) fn refuse_open(&self, prefix: &[u8]) -> Result<(), Refusal> {
        match self.open_stage(prefix) {
            OpenStage::Closed => Ok(()),
            _ => Err(Refusal::Changed(prefix.to_vec())),
        }
    }

    /// Refuses a new prefix below one that is not closed.
    pub(super) fn refuse_below_open(&self, prefix: &[u8]) -> Result<(), Refusal> {
        let parent = self.governing_parent(prefix);
        parent.map_or(Ok(()), |(parent, _)| {
            self.refuse_open(parent).map_err(|_| NESTED)
        })
    }
}

const NESTED: Refusal =
    Refusal::Invalid("an open prefix cannot have prefixes below it; see PREFIX LIST");

#[cfg(test)]
mod tests {
    use super::*;
    use crate::authority::{Place, ROOT, Share};

    fn step(authority: &mut Authority, stage: OpenStage) -> Result<Effect, Refusal> {
        let next = authority.open_record(b"c:").unwrap().next(stage);
        authority.change_open(next, true)
    }

    fn created() -> Authority {
        let mut authority = Authority::new(ROOT);
        assert_eq!(authority.delegate(b"c:", ROOT), Ok(Effect::Split));
        authority
    }

    #[test]
    fn the_group_serves_no_key_while_it_is_open_also_after_a_checkpoint() {
        use OpenStage::{Closed, Draining, Filling, Frozen, Open, Sealed};
        let mut authority = created();
        for stage in [Filling, Frozen, Open, Draining, Sealed, Closed] {
            assert!(step(&mut authority, stage).is_ok());
            let mut bytes = Vec::new();
            authority.put_all(&mut bytes);
            let loaded = Authority::take_all(&mut Reader::new(&bytes)).unwrap();
            loaded.check_invariants();
            assert_eq!(loaded.digest(), authority.digest());
            let serves = matches!(stage, Filling | Closed);
            assert_eq!(loaded.place(b"c:1") == Place::Here, serves);
            assert_eq!(Share::of(&loaded, b"").served != 0, serves);
        }
    }

    #[test]
    fn steps_that_would_lose_keys_are_refused() {
        let mut authority = created();
        assert!(step(&mut authority, OpenStage::Open).is_err());
        let late = authority
            .open_record(b"c:")
            .unwrap()
            .next(OpenStage::Filling);
        assert!(step(&mut authority, OpenStage::Filling).is_ok());
        assert!(authority.change_open(late, true).is_err());
        assert_eq!(authority.delegate(b"c:x:", ROOT), Err(NESTED));
        assert!(authority.drop_prefix(b"c:").is_err());
        assert!(authority.relocate(b"c:", GroupId(1)).is_err());
        assert!(authority.leave(b"c:", 2, GroupId(1)).is_err());
    }
}
