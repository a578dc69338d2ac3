//! [`Family`]: a prefix with `EACH`, as its owner knows it; and the names and epochs of children.
//!
//! ```text
//! family = version | delimiter | 0 founding, 1 gathering, or 2 + the position of the division
//! ```

use bailiwick_keyspace::codec::{DecodeError, Reader, put_bytes, put_varint};
use bailiwick_keyspace::slot_range::SlotRange;

use super::{Authority, MAX_PREFIX_BYTES, NotServed, Refusal};

/// The epochs of children begin here, far above those of other prefixes. So every record of a
/// prefix, and every hint, shows whether it is about a child.
pub const CHILD_EPOCHS: u64 = 1_000_000_000_000_000_000;

/// Whether this is the epoch of a child.
#[must_use]
#[inline]
pub fn is_child_epoch(epoch: u64) -> bool {
    epoch >= CHILD_EPOCHS
}

/// Returns the child to which a key belongs that begins with `parent`: the key up to the next
/// delimiter. Without one, or if that is too long for a prefix, the key is the parent's own.
#[must_use]
pub fn child_of<'k>(parent: &[u8], delimiter: &[u8], key: &'k [u8]) -> Option<&'k [u8]> {
    let rest = key.get(parent.len()..key.len().min(MAX_PREFIX_BYTES))?;
    let mut windows = rest.windows(delimiter.len().max(1));
    let at = windows.position(|it| it == delimiter)?;
    Some(&key[..parent.len() + at + delimiter.len()]).filter(|it| SlotRange::parse(it).is_none())
}

/// The state of a prefix whose children get their homes by first use. It moves with the prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Family {
    /// The version of the policy table that it follows.
    pub version: u64,
    pub delimiter: Box<[u8]>,
    pub stage: FamilyStage,
}

/// Where the keys of children without a home are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FamilyStage {
    /// The parent has keys from before the rule, which get children in its own group. Those before
    /// this position of the hash order have theirs.
    Dividing(u64),
    /// There are no such keys, so a new child is empty, and can begin in any group.
    Founding,
    /// The rule was removed. The parent takes all such keys, and the children return to it.
    Gathering,
}

impl Family {
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        put_varint(out, self.version);
        put_bytes(out, &self.delimiter);
        let stage = match self.stage {
            FamilyStage::Founding => 0,
            FamilyStage::Gathering => 1,
            FamilyStage::Dividing(position) => 2 + position,
        };
        put_varint(out, stage);
    }

    pub(super) fn take(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            version: reader.varint()?,
            delimiter: reader.string()?.into(),
            stage: match reader.varint()? {
                0 => FamilyStage::Founding,
                1 => FamilyStage::Gathering,
                stage => FamilyStage::Dividing(stage - 2),
            },
        })
    }
}

impl Authority {
    /// Returns the family of a prefix that this group owns.
    #[must_use]
    pub fn family(&self, prefix: &[u8]) -> Option<&Family> {
        self.families.get(prefix)
    }

    /// Returns the families of the prefixes that this group owns.
    pub fn families(&self) -> impl Iterator<Item = (&[u8], &Family)> {
        self.families.iter()
    }

    /// Returns the reason why a key that is served here cannot be written yet: its child has no home.
    #[must_use]
    #[inline]
    pub fn homeless(&self, key: &[u8]) -> Option<NotServed> {
        if self.families.is_empty() {
            return None;
        }
        Some(NotServed::Gone {
            prefix: self.homeless_child(key)?.to_vec(),
            group: None,
            epoch: 0,
        })
    }

    /// Returns the child that has to get a home from this group before the key is written.
    #[must_use]
    pub fn homeless_child<'k>(&self, key: &'k [u8]) -> Option<&'k [u8]> {
        let (parent, family) = self.families.longest(key)?;
        let child = child_of(parent, &family.delimiter, key)?;
        let is_new = family.stage != FamilyStage::Gathering && self.governing(child)?.0 == parent;
        is_new.then_some(child)
    }

    /// Gives a prefix of this group children with this delimiter, or gathers them if it is empty.
    /// An order that follows an earlier policy table has no effect.
    pub fn set_each(
        &mut self,
        prefix: &[u8],
        version: u64,
        delimiter: &[u8],
    ) -> Result<(), Refusal> {
        self.check_decides(prefix)?;
        let present = self.family(prefix).cloned();
        let delimiter = Box::<[u8]>::from(delimiter);
        let (delimiter, stage) = match present {
            Some(present) if present.version >= version => return Ok(()),
            None if delimiter.is_empty() => return Ok(()),
            Some(it) if it.stage != FamilyStage::Gathering && it.delimiter == delimiter => {
                (delimiter, it.stage)
            }
            // Another delimiter needs a new family, once this one is gone.
            Some(present) => (present.delimiter, FamilyStage::Gathering),
            None => {
                self.check_may_divide(prefix)?;
                (delimiter, FamilyStage::Dividing(0))
            }
        };
        let family = Family {
            version,
            delimiter,
            stage,
        };
        self.set_family(prefix, Some(family));
        Ok(())
    }

    /// Refuses children for a prefix that is divided in another way.
    pub fn check_may_divide(&self, prefix: &[u8]) -> Result<(), Refusal> {
        let mut below = self.domains.ordinary.under(prefix);
        let has_below = below.any(|(it, domain)| it != prefix && domain.delegated.is_some());
        let is_owned = self.domain_or_empty(prefix).owned.is_some();
        if prefix.is_empty() {
            return Err(Refusal::Invalid(
                "the empty prefix cannot have EACH; name the beginning of the keys, as in room:",
            ));
        }
        if !is_owned {
            return Err(Refusal::NoPrefix(prefix.to_vec()));
        }
        match has_below || self.reshapes.contains_key(prefix) || self.refuse_open(prefix).is_err() {
            true => Err(Refusal::Invalid(
                "a prefix with EACH cannot be open or spread, or have other prefixes below it; see \
                 PREFIX LIST",
            )),
            false => Ok(()),
        }
    }

    /// Moves a family on to another stage, or ends it.
    pub fn set_family_stage(&mut self, prefix: &[u8], stage: Option<FamilyStage>) {
        let family = self.family(prefix).cloned().zip(stage);
        self.set_family(prefix, family.map(|(it, stage)| Family { stage, ..it }));
    }

    /// Refuses unless this group serves the prefix, and so may decide about what is below it.
    pub fn check_decides(&self, prefix: &[u8]) -> Result<(), Refusal> {
        let place = self.place_of_prefix(prefix);
        NotServed::of(place).map_or(Ok(()), |it| Err(Refusal::NotServed(it)))
    }

    /// Refuses to create, spread or open a prefix at or below one with children. Its directory
    /// record would have no author that other nodes know.
    pub(super) fn refuse_in_family(&self, prefix: &[u8]) -> Result<(), Refusal> {
        let is_child = self.governing(prefix).is_some_and(|it| it.1.is_child());
        match is_child || self.families.longest(prefix).is_some() {
            true => Err(Refusal::Invalid(
                "a prefix with EACH cannot be open or spread, and only a write creates a prefix below \
                 it; move a child with PREFIX MOVE, or set EACH NO first",
            )),
            false => Ok(()),
        }
    }
}
