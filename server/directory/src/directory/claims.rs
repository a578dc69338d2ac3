//! Claims to prefixes that no signed record confirms.
//!
//! Only the owner of a parent prefix can sign that a prefix has moved. If that group is lost before
//! its record has been published and saved, only the new owner's members know of the move. They
//! pass their claim on without a signature, so that the healthy prefix can still be found.
//!
//! Invariant: another node's claim counts only while the group that could sign it is silent, and
//! only if its epoch is above that of the signed record. It entitles nobody to sign.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bailiwick_replication::GroupId;

use super::record::{PrefixRecord, Topic};
use super::{Directory, OwnerClaim, Writer};

/// Maximum number of claims in one message. With the longest prefixes, they fill half of it.
pub(super) const PAGE_CLAIMS: usize = 512;
/// Maximum number of other nodes' claims that are kept.
const RELAYED_MAX: usize = 1 << 16;

/// The unconfirmed claims that a node knows.
#[derive(Default)]
pub(super) struct UnsignedClaims {
    /// The groups that cannot sign records at present.
    silent: BTreeSet<GroupId>,
    /// The claims of other nodes.
    relayed: BTreeMap<Vec<u8>, OwnerClaim>,
    /// The prefixes whose owner in the view comes from such a claim, or from a replica of this node.
    unconfirmed: BTreeSet<Vec<u8>>,
    /// The prefix after which the next page begins.
    cursor: Vec<u8>,
}

impl UnsignedClaims {
    pub(super) fn relayed(&self, prefix: &[u8]) -> Option<OwnerClaim> {
        self.relayed.get(prefix).copied()
    }

    /// Notes whether a signed record has the newest known claim to a prefix.
    pub(super) fn set_confirmed(&mut self, prefix: &[u8], is_confirmed: bool) {
        if is_confirmed {
            self.unconfirmed.remove(prefix);
            self.relayed.remove(prefix);
        } else if !prefix.is_empty() {
            self.unconfirmed.insert(prefix.to_vec());
        }
    }
}

impl Directory {
    /// Sets the groups that cannot sign records, and forgets the claims that others can confirm.
    pub(super) fn set_silent_groups(&self, silent: BTreeSet<GroupId>) {
        self.change(|writer| {
            writer.claims.silent = silent;
            let relayed = writer.claims.relayed.keys();
            let ended = Vec::from_iter(relayed.filter(|it| !writer.lacks_signer(it)).cloned());
            for prefix in ended {
                writer.claims.relayed.remove(&prefix);
                writer.show_prefix(&prefix);
            }
        });
    }

    /// The next page of the claims that other nodes need. The first page follows the last.
    pub(super) fn next_claims(&self) -> Vec<PrefixRecord> {
        let writer = &mut *self.writer.lock();
        if writer.claims.silent.is_empty() {
            return Vec::new();
        }
        let after = Bound::Excluded(std::mem::take(&mut writer.claims.cursor));
        let prefixes = writer.claims.unconfirmed.range((after, Bound::Unbounded));
        let claims = prefixes
            .filter(|it| writer.lacks_signer(it))
            .filter_map(|prefix| {
                let own = writer.local.get(prefix).copied();
                let (epoch, group) = own.max(writer.claims.relayed(prefix))?;
                Some(PrefixRecord {
                    prefix: prefix.clone(),
                    epoch,
                    group,
                })
            });
        let page = Vec::from_iter(claims.take(PAGE_CLAIMS));
        if let Some(last) = page.get(PAGE_CLAIMS - 1) {
            writer.claims.cursor.clone_from(&last.prefix);
        }
        page
    }

    /// Accepts those of another node's claims that count.
    pub(super) fn offer_claims(&self, claims: Vec<PrefixRecord>) {
        self.change(|writer| {
            for PrefixRecord {
                prefix,
                epoch,
                group,
            } in claims
            {
                let is_new = match writer.claims.relayed(&prefix) {
                    Some((known, _)) => known < epoch,
                    None => writer.claims.relayed.len() < RELAYED_MAX,
                };
                let is_usable = group.is_none_or(|it| writer.view.group(it).is_some());
                if is_new && is_usable && writer.lacks_signer(&prefix) {
                    writer.claims.relayed.insert(prefix.clone(), (epoch, group));
                    writer.show_prefix(&prefix);
                }
            }
        });
    }
}

impl Writer {
    /// Whether the group that could sign a prefix is silent, or that of an unconfirmed one above it.
    fn lacks_signer(&self, prefix: &[u8]) -> bool {
        let above = (1..prefix.len()).map(|length| &prefix[..length]);
        let unconfirmed = above.filter(|it| self.claims.unconfirmed.contains(*it));
        std::iter::once(prefix).chain(unconfirmed).any(|it| {
            let signer = self.store.entitled_group(&Topic::Prefix(it.to_vec()));
            self.claims.silent.contains(&signer)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::directory::testing::*;

    /// Group 1 owns `a:` and has created `a:b:`.
    fn before_the_move() -> Directory {
        directory_with(&[
            prefix_record("a:", 2, Some(1), 1),
            prefix_record("a:b:", 1, Some(1), 4),
        ])
    }

    fn silence(directory: &Directory, group: u32) {
        directory.set_silent_groups([GroupId(group)].into());
    }

    #[test]
    fn a_claim_counts_only_while_its_signer_is_silent_and_has_signed_nothing_newer() {
        let (owner, other) = (before_the_move(), before_the_move());
        owner.learn_prefix(b"a:b:", 2, Some(GroupId(2)));
        silence(&owner, 0);
        assert_eq!(owner.next_claims(), []);
        silence(&owner, 1);
        other.offer_claims(owner.next_claims());
        assert_eq!(group_of(&other, "a:b:k"), 1);

        silence(&other, 1);
        other.offer_claims(owner.next_claims());
        assert_eq!(group_of(&other, "a:b:k"), 2);
        assert_eq!(other.next_claims(), owner.next_claims());
        silence(&other, 0);
        assert_eq!(group_of(&other, "a:b:k"), 1);

        silence(&other, 1);
        offer(&other, &prefix_record("a:b:", 3, None, 4));
        other.offer_claims(owner.next_claims());
        assert_eq!(group_of(&other, "a:b:k"), 1);
        assert_eq!(other.next_claims(), []);
    }

    #[test]
    fn prefixes_come_and_go_below_one_that_has_left_a_healthy_group() {
        let (owner, other) = (before_the_move(), before_the_move());
        owner.learn_prefix(b"a:", 3, Some(GroupId(2)));
        silence(&owner, 0);
        silence(&other, 0);
        for (epoch, group) in [(1, Some(GroupId(2))), (2, None)] {
            owner.learn_prefix(b"a:new:", epoch, group);
            other.offer_claims(owner.next_claims());
            assert_eq!(
                other.view().owner_of_prefix(b"a:new:").map(|it| it.group),
                group
            );
        }
    }

    #[test]
    fn pages_cover_all_claims() {
        let (owner, other) = (before_the_move(), before_the_move());
        let prefixes = Vec::from_iter((0..=PAGE_CLAIMS).map(|n| format!("a:{n}:")));
        for prefix in &prefixes {
            owner.learn_prefix(prefix.as_bytes(), 2, Some(GroupId(2)));
        }
        silence(&owner, 1);
        silence(&other, 1);
        for length in [PAGE_CLAIMS, 1, PAGE_CLAIMS] {
            let page = owner.next_claims();
            assert_eq!(page.len(), length);
            other.offer_claims(page);
        }
        assert!(prefixes.iter().all(|it| group_of(&other, it) == 2));
    }
}
