//! [`Share`]: a group's statement about its part of a listing.
//!
//! A listing over several groups is complete if each prefix was listed by the group that serves it
//! and by no other. No single node knows that for certain, as a directory can be out of date. But
//! the statements of the groups are enough: every prefix was delegated by the owner of its parent,
//! which knows the epoch and the group. So the parts fit together exactly when each group serves
//! what the others say it does. Both sides are digests, so the size of the comparison does not grow
//! with the number of prefixes.
//!
//! A listing covers the keys with a certain beginning, its *head*. The group that serves the head
//! itself is stated explicitly ([`Head`]); everything below are prefixes that begin with the head
//! and are longer, and the ranges of the head's own prefix.
//!
//! Not done here: comparing the shares of several groups (`routing::listing`).

use bailiwick_ids::GroupId;
use bailiwick_keyspace::codec::{DecodeError, Reader, put_bytes, put_varint};
use bailiwick_keyspace::slot_range::prefix_of;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{Authority, Domain, Place};

/// Marks the encoded head of a share that goes on with the moves of children, from level 7.
const WITH_CHILDREN: u64 = 1 << 34;

/// Whether a group serves the head of a listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Head {
    /// The group serves it.
    Here,
    /// The head is being moved.
    Held,
    /// The group does not serve it.
    Gone {
        /// The group that does, if known.
        group: Option<GroupId>,
    },
}

/// The prefixes below a head that a group serves and has delegated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Share {
    /// Whether the group serves the head.
    pub head: Head,
    /// Wrapping sum of the hashes of served prefixes with their epochs. Frozen prefixes are not
    /// served.
    pub served: u64,
    /// The same sum over the prefixes delegated to each group, by group. The group itself can be
    /// among them.
    pub claims: Vec<(GroupId, u64)>,
    /// A prefix that is frozen at this moment, if there is one, the head's included. Its keys are
    /// among those that the group lists, so a listing must not be composed of such a share.
    pub frozen: Option<Vec<u8>>,
    /// If the group knows of children below the head: how many have come or gone with their keys.
    pub child_moves: Option<u64>,
}

impl Share {
    /// Returns this group's share of the keys that begin with `head`.
    #[must_use]
    pub fn of(authority: &Authority, head: &[u8]) -> Self {
        let mut share = Self {
            head: Head::Here,
            served: 0,
            claims: Vec::new(),
            frozen: None,
            child_moves: None,
        };
        match authority.place_of_prefix(head) {
            Place::Here => {}
            Place::Held { prefix } => {
                share.head = Head::Held;
                share.frozen = Some(prefix.to_vec());
            }
            Place::Gone { group, .. } => share.head = Head::Gone { group },
        }
        for (name, domain) in authority.domains.ordinary.under(head) {
            if name.len() > head.len() && prefix_of(name).starts_with(head) {
                share.add(authority, name, domain);
            }
        }
        share.add_children(authority, head);
        let home = authority.governing_prefix(head).map(|(prefix, _)| prefix);
        for spread in authority.ranges.above(head) {
            let (serves, claims) = (
                authority.hole_of(spread, head).is_none(),
                home == Some(spread),
            );
            for (range, _) in authority.ranges.of(spread).filter(|_| spread != head) {
                let name = range.name(spread);
                let mut domain = authority.domain_or_empty(&name);
                domain.owned = domain.owned.filter(|_| serves);
                domain.delegated = domain.delegated.filter(|_| claims);
                share.add(authority, &name, &domain);
            }
        }
        share
    }

    /// Children come and go all the time, so they are in no sum. Their homes are only named.
    fn add_children(&mut self, authority: &Authority, head: &[u8]) {
        if authority
            .children_from(head, b"")
            .all(|(child, _)| child == head)
        {
            return;
        }
        self.child_moves = Some(authority.children.moves);
        authority
            .children
            .tallies
            .keys()
            .for_each(|group| self.claim(*group, 0));
        let from = authority.frozen.range(Box::<[u8]>::from(head)..);
        let frozen = from
            .take_while(|it| it.starts_with(head))
            .find(|it| authority.domain_or_empty(it).is_child());
        self.frozen = self.frozen.take().or(frozen.map(|it| it.to_vec()));
    }

    fn add(&mut self, authority: &Authority, prefix: &[u8], domain: &Domain) {
        match domain.owned {
            // The asking node adds it when it has listed the open keys.
            Some(_) if authority.open_stage(prefix).is_open() => {}
            Some(_) if authority.is_frozen(prefix, domain) => {
                self.frozen.get_or_insert_with(|| prefix.to_vec());
            }
            Some(owned) => self.served = self.served.wrapping_add(served_hash(prefix, owned.epoch)),
            None => {}
        }
        if let Some(delegated) = domain.delegated {
            self.claim(delegated.group, served_hash(prefix, delegated.epoch));
        }
    }

    fn claim(&mut self, group: GroupId, hash: u64) {
        match self.claims.binary_search_by_key(&group, |claim| claim.0) {
            Ok(at) => self.claims[at].1 = self.claims[at].1.wrapping_add(hash),
            Err(at) => self.claims.insert(at, (group, hash)),
        }
    }

    /// Encodes the share for the node that asks.
    pub fn put(&self, out: &mut Vec<u8>) {
        let head = match self.head {
            Head::Here => 0,
            Head::Held => 1,
            Head::Gone { group: None } => 2,
            Head::Gone { group: Some(group) } => 3 + u64::from(group.0),
        };
        put_varint(out, head + self.child_moves.map_or(0, |_| WITH_CHILDREN));
        self.child_moves.iter().for_each(|it| put_varint(out, *it));
        out.extend_from_slice(&self.served.to_le_bytes());
        put_varint(out, self.claims.len() as u64);
        for (group, digest) in &self.claims {
            put_varint(out, u64::from(group.0));
            out.extend_from_slice(&digest.to_le_bytes());
        }
        // The empty prefix never moves, so it stands for none here.
        put_bytes(out, self.frozen.as_deref().unwrap_or_default());
    }

    /// Returns the output of [`Share::put`].
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.put(&mut out);
        out
    }

    /// Decodes the output of [`Share::put`], leaving the bytes after it.
    ///
    /// # Errors
    /// Fails if the bytes are anything else.
    pub fn take(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let number = reader.varint()?;
        let child_moves = (number & WITH_CHILDREN != 0)
            .then(|| reader.varint())
            .transpose()?;
        let head = match number & !WITH_CHILDREN {
            0 => Head::Here,
            1 => Head::Held,
            2 => Head::Gone { group: None },
            number => Head::Gone {
                group: Some(group_id(number - 3, reader)?),
            },
        };
        let served = u64::from_le_bytes(reader.array()?);
        let mut claims: Vec<(GroupId, u64)> = Vec::new();
        for _ in 0..reader.length()? {
            let number = reader.varint()?;
            let group = group_id(number, reader)?;
            if claims.last().is_some_and(|(last, _)| *last >= group) {
                return Err(DecodeError::Malformed(reader.at()));
            }
            claims.push((group, u64::from_le_bytes(reader.array()?)));
        }
        let frozen = reader.string()?;
        Ok(Self {
            head,
            child_moves,
            served,
            claims,
            frozen: (!frozen.is_empty()).then(|| frozen.to_vec()),
        })
    }
}

/// Returns the hash that a prefix at an epoch adds to the sums of a [`Share`].
#[must_use]
pub fn served_hash(prefix: &[u8], epoch: u64) -> u64 {
    xxh3_64_with_seed(prefix, epoch)
}

fn group_id(number: u64, reader: &Reader<'_>) -> Result<GroupId, DecodeError> {
    let number = u32::try_from(number);
    number
        .map(GroupId)
        .map_err(|_| DecodeError::Malformed(reader.at()))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn heads() -> impl Strategy<Value = Head> {
        prop_oneof![
            Just(Head::Here),
            Just(Head::Held),
            prop::option::of(any::<u32>()).prop_map(|group| Head::Gone {
                group: group.map(GroupId)
            }),
        ]
    }

    prop_compose! {
        fn shares()(
            head in heads(),
            served in any::<u64>(),
            claims in prop::collection::btree_map(any::<u32>(), any::<u64>(), 0..5),
            frozen in prop::option::of(prop::collection::vec(any::<u8>(), 1..5)),
        ) -> Share {
            let claims = claims.into_iter().map(|(group, digest)| (GroupId(group), digest));
            Share { head, served, claims: claims.collect(), child_moves: None, frozen }
        }
    }

    proptest! {
        #[test]
        fn a_share_survives_the_way_to_another_node(share in shares(), cut in any::<usize>()) {
            let mut bytes = Vec::new();
            share.put(&mut bytes);
            let mut reader = Reader::new(&bytes);
            prop_assert_eq!(Share::take(&mut reader), Ok(share));
            prop_assert!(reader.is_done());
            let cut = cut % bytes.len();
            prop_assert!(Share::take(&mut Reader::new(&bytes[..cut])).is_err());
        }

        #[test]
        fn no_bytes_make_the_reader_panic(bytes in prop::collection::vec(any::<u8>(), 0..60)) {
            let _ = Share::take(&mut Reader::new(&bytes));
        }
    }

    #[test]
    fn the_root_serves_the_head_of_everything() {
        let root = Share::of(&Authority::new(GroupId(0)), b"");
        assert_eq!(
            (root.head, root.served, root.claims.len()),
            (Head::Here, 0, 0)
        );
        let other = Share::of(&Authority::new(GroupId(7)), b"eu:");
        assert_eq!(other.head, Head::Gone { group: None });
    }
}
