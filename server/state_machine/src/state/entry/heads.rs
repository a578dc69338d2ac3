//! Decoding of the heads of entries and proposals, for those who need not look at the items.

use std::cmp::Reverse;
use std::sync::LazyLock;

use bailiwick_ids::{Feature, Level};
use bailiwick_keyspace::codec::{DecodeError, Reader};

use super::{
    ENTRY_VERSION, EntryHead, MAX_PENDING_PROPOSALS, MOMENT, Origin, PROPOSAL_HEAD_BYTES, SEAL,
};
use crate::commands::{self, Flag};

/// The last version without floors and lengths.
pub(super) const VERSION_1: u8 = 1;

/// The head of a proposal, which precedes its items.
///
/// Invariants: `floor < sequence <= floor + MAX_PENDING_PROPOSALS`, `items <= items_bytes`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProposalHead {
    /// The node that proposes.
    pub origin: Origin,
    /// Number of this proposal, counted from 1 by its origin.
    pub sequence: u64,
    /// All proposals of the origin up to this one are finished.
    pub floor: u64,
    pub items: u32,
    /// Size of the items in bytes.
    pub items_bytes: u32,
}

/// Decodes the head of an entry.
pub fn decode_head(entry: &[u8]) -> Result<EntryHead, DecodeError> {
    Ok(entry_head(&mut Reader::new(entry))?.1)
}

/// Decodes the head of the proposal at the start of `bytes`. The items may be missing.
pub fn decode_proposal_head(bytes: &[u8]) -> Result<ProposalHead, DecodeError> {
    proposal_head(&mut Reader::new(bytes))
}

/// Splits encoded proposals without decoding their items. Ends after the first error.
#[must_use]
pub fn split_proposals(bytes: &[u8]) -> Proposals<'_> {
    Proposals {
        reader: Reader::new(bytes),
    }
}

/// Returns the heads of an entry's proposals, as far as they can be read.
pub fn proposals_of(entry: &[u8]) -> impl Iterator<Item = ProposalHead> {
    let mut reader = Reader::new(entry);
    let has_heads = entry_head(&mut reader).is_ok_and(|(version, _)| version > VERSION_1);
    let proposals = has_heads
        .then_some(Proposals { reader })
        .into_iter()
        .flatten();
    proposals.map_while(|proposal| Some(proposal.ok()?.0))
}

/// Iterator over encoded proposals, each with its head and all of its bytes.
pub struct Proposals<'a> {
    reader: Reader<'a>,
}

impl<'a> Proposals<'a> {
    fn take(&mut self) -> Result<(ProposalHead, &'a [u8]), DecodeError> {
        let start = self.reader.at();
        let head = proposal_head(&mut self.reader)?;
        let items = self.reader.range(head.items_bytes as usize)?;
        Ok((head, &self.reader.bytes()[start..items.end]))
    }
}

impl<'a> Iterator for Proposals<'a> {
    type Item = Result<(ProposalHead, &'a [u8]), DecodeError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.reader.is_done() {
            return None;
        }
        let taken = self.take();
        if taken.is_err() {
            self.reader = Reader::new(&[]);
        }
        Some(taken)
    }
}

/// Position of the first item of an entry, from version 2 on.
const FIRST_ITEM_AT: usize = 1 + 8 + 8 + PROPOSAL_HEAD_BYTES;

/// Returns the moment by which a restore takes or leaves an entry: its time, or the later
/// causal clock of its leader. 0 for bytes that are no entry.
#[must_use]
pub fn moment_of(entry: &[u8]) -> i64 {
    let Ok(head) = decode_head(entry) else {
        return 0;
    };
    let lead_ms = match entry.get(FIRST_ITEM_AT..) {
        Some([MOMENT, lead @ ..]) if head.level.has(Feature::CAUSAL_CLOCK) => {
            Reader::new(lead).varint().ok()
        }
        _ => None,
    };
    head.time_ms.saturating_add_unsigned(lead_ms.unwrap_or(0))
}

/// Whether an entry ends a configuration. A SEAL is the only item of its entry, so only the first
/// one is checked.
#[must_use]
pub fn is_seal(entry: &[u8]) -> bool {
    let first_item = entry.get(FIRST_ITEM_AT);
    entry.first() > Some(&VERSION_1) && first_item == Some(&SEAL)
}

/// Whether this entry may change which keys the group has, or under which rules. May be true for
/// other entries as well.
#[must_use]
pub fn may_move_keys(entry: &[u8]) -> bool {
    // The longest come first, since one name may begin with another.
    static NAMES: LazyLock<Vec<(String, bool)>> = LazyLock::new(|| {
        let internal = (0..commands::count())
            .map(commands::by_id)
            .filter(|it| it.has(Flag::Internal));
        let mut names = Vec::from_iter(
            internal.map(|it| (it.name.to_ascii_uppercase(), it.has(Flag::ChangesOwnership))),
        );
        let orders = Vec::from_iter(names.iter().filter(|it| it.1).map(|it| it.0.clone()));
        names.retain(|it| orders.iter().any(|order| it.0.starts_with(order)));
        names.sort_by_key(|it| Reverse(it.0.len()));
        names
    });
    names_in(entry).any(|rest| {
        let found = NAMES.iter().find(|it| rest.starts_with(it.0.as_bytes()));
        found.is_some_and(|it| it.1)
    })
}

/// The rest of an entry from each place at which the name of an internal command may begin.
fn names_in(entry: &[u8]) -> impl Iterator<Item = &[u8]> {
    let rests = memchr::memchr_iter(b'_', entry).map(|at| &entry[at..]);
    rests.filter(|rest| rest.get(1).is_some_and(u8::is_ascii_uppercase))
}

pub(super) fn entry_head(reader: &mut Reader<'_>) -> Result<(u8, EntryHead), DecodeError> {
    let [version] = reader.array()?;
    if !(VERSION_1..=ENTRY_VERSION).contains(&version) {
        return Err(DecodeError::Version(version));
    }
    let time_ms = i64::from_le_bytes(reader.array()?);
    let seed = u64::from_le_bytes(reader.array()?);
    let head = EntryHead {
        level: Level(version).max(Level::FIRST),
        time_ms,
        seed,
    };
    Ok((version, head))
}

pub(super) fn proposal_head(reader: &mut Reader<'_>) -> Result<ProposalHead, DecodeError> {
    let malformed = DecodeError::Malformed(reader.at());
    let head = ProposalHead {
        origin: origin(reader)?,
        sequence: u64::from_le_bytes(reader.array()?),
        floor: u64::from_le_bytes(reader.array()?),
        items: u32::from_le_bytes(reader.array()?),
        items_bytes: u32::from_le_bytes(reader.array()?),
    };
    let pending = head.sequence.checked_sub(head.floor);
    let is_in_window =
        pending.is_some_and(|pending| (1..=MAX_PENDING_PROPOSALS).contains(&pending));
    if !is_in_window || head.items > head.items_bytes {
        return Err(malformed);
    }
    Ok(head)
}

pub(super) fn origin(reader: &mut Reader<'_>) -> Result<Origin, DecodeError> {
    Ok(Origin {
        node: u32::from_le_bytes(reader.array()?),
        incarnation: u64::from_le_bytes(reader.array()?),
    })
}
