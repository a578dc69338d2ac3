//! Listings over several groups: which groups to ask, whether the answers fit together, and the
//! merged result. Pure; the connection does the asking.
//!
//! A listing is about the keys that begin with its *head* (all keys, if the head is empty). One
//! group serves the head itself; the others serve prefixes below it, each of which was handed out
//! by the owner of its parent. Each group describes what it serves in a [`Share`], and [`judge`]
//! accepts a set of shares only if every prefix is listed once: what a group serves must match what
//! the others say it does. The directory is used to guess which groups to ask, so that one round is
//! nearly always enough; correctness does not depend on the guess. While a prefix changes hands the
//! shares do not fit, and the round is repeated.
//!
//! **Why timing does not matter.** Groups answer one after the other, and prefixes may move in
//! between. But a prefix is served by one group at each of its epochs, epochs only rise, and an
//! accepted set names one owner at one epoch for each prefix. That group served the prefix when it
//! listed it, and no group listed it at another epoch. So a key that existed all the time is listed
//! exactly once.
//!
//! **Cursors.** All groups hash keys alike, so a position in hash order means the same everywhere.
//! A step of SCAN ends at the position that all groups have reached ([`merge`]); keys that some
//! groups have listed beyond it are dropped and come again with the next step. The cursor holds
//! nothing but that position, so it survives anything that happens to groups in between.

use std::collections::{BTreeMap, BTreeSet};

use bailiwick_authority::authority::{Head, Share};
use bailiwick_frame::ReplyRef;
use bailiwick_group::proposal::Target;
use bailiwick_keyspace::codec::Reader;
use bailiwick_keyspace::injected_bug::{self, InjectedBug};
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::{ListingLocks, Page};

/// Minimum count that a group is asked for in a step of SCAN.
const LEAST_COUNT: usize = 8;
/// Maximum count for all groups together in a step, whatever the client requests.
const MOST_COUNT: usize = 1 << 16;

/// A group's answer to its part of a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListingAnswer {
    /// The prefixes that the group serves.
    pub share: Share,
    /// The requested data, which follows the share.
    pub rest: Vec<u8>,
}

impl ListingAnswer {
    /// Parses the reply of `_SCAN` and similar commands; `None` if it is malformed.
    #[must_use]
    pub fn read(bytes: &[u8]) -> Option<Self> {
        let mut reader = Reader::new(bytes);
        let share = Share::take(&mut reader).ok()?;
        let rest = bytes[reader.at()..].to_vec();
        Some(Self { share, rest })
    }

    /// Result of `_COUNT`: the number of keys in the group; `None` if it is malformed.
    #[must_use]
    pub fn count(&self) -> Option<u64> {
        Reader::new(&self.rest).varint().ok()
    }

    /// The locked keys that the result of `_SCAN` or `_COUNT` may be wrong about, if there are any.
    #[must_use]
    pub fn locks(&self) -> Option<ListingLocks> {
        ListingLocks::find(&self.rest)
    }

    /// Result of `_SCAN`, with the number of keys in the group; `None` if it is malformed.
    #[must_use]
    pub fn page(&self) -> Option<(u64, Page)> {
        let mut reader = Reader::new(&self.rest);
        let keys = reader.varint().ok()?;
        Some((keys, Page::take(&mut reader).ok()?))
    }
}

/// Splits a reply in the form of SCAN's into cursor and elements; `None` if it is anything else.
#[must_use]
pub fn parse_scan_reply(reply: &[u8]) -> Option<(u64, Vec<&[u8]>)> {
    let (ReplyRef::Bulk(cursor), elements) = ReplyRef::split(reply.strip_prefix(b"*2\r\n")?)?
    else {
        return None;
    };
    let cursor = std::str::from_utf8(cursor).ok()?.parse().ok()?;
    let elements = ReplyRef::elements(elements)?
        .into_iter()
        .map(ReplyRef::bulk);
    Some((cursor, elements.collect::<Option<_>>()?))
}

/// Result of checking whether some shares make a complete listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListingVerdict {
    /// Each prefix is listed once.
    Complete,
    /// These groups have to be asked as well.
    Ask(BTreeSet<GroupId>),
    /// A prefix is changing hands.
    Moving {
        /// The prefix, if a group named it.
        prefix: Option<Vec<u8>>,
        /// A group whose share does not fit.
        group: Option<GroupId>,
    },
}

/// Checks whether the groups' shares fit together.
#[must_use]
pub fn judge<'s>(
    shares: impl Iterator<Item = (impl Into<Target>, &'s Share)> + Clone,
) -> ListingVerdict {
    // Nobody has claims on an open prefix.
    let mut groups = shares
        .clone()
        .filter_map(|(of, share)| Some((of.into().group()?, share)));
    let asked: BTreeSet<GroupId> = groups.clone().map(|(group, _)| group).collect();
    let mut claimed: BTreeMap<GroupId, u64> = BTreeMap::new();
    let mut missing = BTreeSet::new();
    for (_, share) in shares.clone() {
        for &(group, digest) in &share.claims {
            let sum = claimed.entry(group).or_default();
            *sum = sum.wrapping_add(digest);
            if !asked.contains(&group) {
                missing.insert(group);
            }
        }
    }
    let serve_head = shares
        .clone()
        .filter(|(_, share)| share.head == Head::Here)
        .count();
    if serve_head == 0 {
        let hints = shares.clone().filter_map(|(_, share)| match share.head {
            Head::Gone { group } => group,
            _ => None,
        });
        missing.extend(hints.filter(|group| !asked.contains(group)));
    }
    if !missing.is_empty() {
        return ListingVerdict::Ask(missing);
    }
    let misfit = groups
        .find(|(group, share)| share.served != claimed.get(group).copied().unwrap_or_default());
    // A frozen prefix is listed here, and may be listed by its next owner in a moment.
    let frozen = shares.clone().find_map(|(_, share)| share.frozen.clone());
    let is_accepted = injected_bug::is_on(InjectedBug::SharesNotCompared);
    if is_accepted || serve_head == 1 && misfit.is_none() && frozen.is_none() {
        return ListingVerdict::Complete;
    }
    ListingVerdict::Moving {
        prefix: frozen,
        group: misfit.map(|(group, _)| group),
    }
}

/// Whether a complete round of shares has every child once. Children are in no sums, so that takes an
/// earlier complete round, which `earlier` keeps: if no group has gained or lost a child with its
/// keys in between, each was in one place all that time.
pub fn has_all_children<'s>(
    shares: impl Iterator<Item = (Target, &'s Share)>,
    earlier: &mut Option<ChildMoves>,
) -> bool {
    let moves =
        ChildMoves::from_iter(shares.filter_map(|(of, share)| Some((of, share.child_moves?))));
    let is_same = moves.is_empty() || earlier.as_ref() == Some(&moves);
    *earlier = Some(moves);
    is_same || injected_bug::is_on(InjectedBug::ChildMovesNotCompared)
}

/// The numbers of children that have come or gone, by group.
pub type ChildMoves = BTreeMap<Target, u64>;

/// Merges pages that several groups listed from the same position, up to the position that all of
/// them have reached.
#[must_use]
pub fn merge(pages: impl IntoIterator<Item = Page>) -> Page {
    let mut merged = Page::default();
    let end = |next: u64| if next == 0 { u64::MAX } else { next };
    for page in pages {
        if end(page.next) < end(merged.next) {
            merged.next = page.next;
        }
        merged.keys.extend(page.keys);
    }
    let limit = end(merged.next);
    merged.keys.retain(|(position, _)| *position < limit);
    merged
}

/// Divides `count` among the groups so that all of them advance about equally far. `weights` are
/// the groups' numbers of keys, as far as known.
#[must_use]
pub fn divide<K: Copy + Ord>(
    count: usize,
    groups: &BTreeSet<K>,
    weights: &BTreeMap<K, u64>,
) -> BTreeMap<K, usize> {
    let count = count.min(MOST_COUNT);
    let known: u64 = groups.iter().filter_map(|group| weights.get(group)).sum();
    let is_known = groups.iter().all(|group| weights.contains_key(group)) && known > 0;
    let part = |group: &K| {
        let part = if is_known {
            let weight = u128::from(weights[group]);
            (count as u128 * weight).div_ceil(u128::from(known)) as usize
        } else {
            count.div_ceil(groups.len().max(1))
        };
        part.max(LEAST_COUNT.min(count)).max(1)
    };
    groups.iter().map(|group| (*group, part(group))).collect()
}

/// The group that holds the `draw`-th key if all keys are numbered group by group. `None` if there
/// are no keys.
#[must_use]
pub fn choose<K: Copy>(draw: u64, keys: &BTreeMap<K, u64>) -> Option<K> {
    let total: u64 = keys.values().sum();
    let mut left = draw.checked_rem(total)?;
    for (group, keys) in keys {
        if left < *keys {
            return Some(*group);
        }
        left -= keys;
    }
    None
}

#[cfg(test)]
mod tests;
