//! Cordons keep prefixes away from a group that is being dropped.
//!
//! Any group that owns a prefix can hand a part of it to any other, without the root group. So a
//! group is first cordoned off in the logs of all groups, and then they are asked for uses of it.
//!
//! *Invariant: a group gains no use of a group that it has cordoned off,* neither by a decision of
//! its own nor with the delegations of a prefix that arrives.
//!
//! A cordon is a *stamp* that only rises: an odd one stands, an even one is lifted. So a late step
//! of an earlier order changes nothing.

use bailiwick_ids::GroupId;

use super::{AfterClosing, Authority, Delegations, Domain, OpenStage, Phase, Refusal, Reshape};

/// What a group has to do with a prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UseKind {
    Owns,
    /// It owns the prefix, which is open.
    IsHome,
    /// It owns the prefix, which is moving to another group.
    Gives,
    /// The prefix is moving to it, or will once it is closed.
    Receives,
    /// Transactions wait for its verdicts. There is no prefix.
    Decides,
    /// The prefix is a child of one with `EACH`. Other uses are found first.
    HasChild,
}

/// A reason why a group cannot be dropped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupUse {
    pub group: GroupId,
    pub kind: UseKind,
    pub prefix: Vec<u8>,
}

impl GroupUse {
    /// Encodes it for the node that asks: kind u8 | group u32 | prefix.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let group = self.group.0.to_le_bytes();
        [&[self.kind as u8][..], &group, &self.prefix].concat()
    }

    /// Decodes the output of [`GroupUse::encode`].
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        use UseKind::{Decides, Gives, HasChild, IsHome, Owns, Receives};
        let (kind, rest) = bytes.split_first()?;
        let (group, prefix) = rest.split_first_chunk()?;
        Some(Self {
            group: GroupId(u32::from_le_bytes(*group)),
            kind: *[Owns, IsHome, Gives, Receives, Decides, HasChild].get(usize::from(*kind))?,
            prefix: prefix.to_vec(),
        })
    }
}

impl Authority {
    /// Returns the stamp of the cordon around a group; 0 if there never was one.
    #[must_use]
    pub fn cordon_stamp(&self, group: GroupId) -> u64 {
        self.cordons.get(&group).copied().unwrap_or(0)
    }

    /// Whether no prefix may go to this group.
    #[must_use]
    pub fn is_cordoned(&self, group: GroupId) -> bool {
        self.cordon_stamp(group) % 2 == 1
    }

    /// Puts up or lifts the cordon around a group, unless it has a higher stamp or was dropped.
    pub fn cordon(&mut self, group: GroupId, stamp: u64) {
        if stamp > self.cordon_stamp(group) && !self.has_dropped(group) {
            self.set_cordon(group, stamp);
        }
    }

    /// Returns a prefix that needs one of these groups, as far as this group's log knows.
    #[must_use]
    pub fn use_of(&self, groups: &[GroupId]) -> Option<GroupUse> {
        let uses_of = |prefix: &[u8], domain: &Domain| {
            let (own, leaves_for) = match domain.owned.map(|owned| owned.phase) {
                None => (None, None),
                Some(Phase::Serving) => match self.open_stage(prefix) {
                    OpenStage::Closed => (Some(UseKind::Owns), None),
                    _ => (Some(UseKind::IsHome), None),
                },
                Some(Phase::Leaving { to } | Phase::Frozen { to, .. }) => {
                    (Some(UseKind::Gives), Some(to))
                }
            };
            let moving = domain.delegated.and_then(|delegated| delegated.moving);
            let delegated = moving.map_or(UseKind::Owns, |_| UseKind::Gives);
            let uses = [
                own.map(|kind| (self.group, kind)),
                leaves_for.map(|to| (to, UseKind::Receives)),
                domain.delegated.map(|it| (it.group, delegated)),
                moving.map(|moving| (moving.to, UseKind::Receives)),
            ];
            uses.into_iter().flatten()
        };
        let of_domains = self.domains.ordinary.iter().flat_map(|(prefix, domain)| {
            uses_of(prefix, domain).map(move |(group, kind)| (group, kind, prefix))
        });
        let of_children = self.domains.children.iter().flat_map(|(child, domain)| {
            uses_of(child, domain).map(move |(group, _)| (group, UseKind::HasChild, child))
        });
        let of_open = self.open_records().filter_map(|record| match record.after {
            AfterClosing::Move(to) => Some((to, UseKind::Receives, &record.prefix[..])),
            AfterClosing::Stay | AfterClosing::Drop => None,
        });
        let of_carved = self
            .reshapes()
            .filter_map(|(prefix, reshape)| match reshape {
                Reshape::Carve(to) => Some((to?, UseKind::Receives, prefix)),
                Reshape::Gather | Reshape::Dissolve | Reshape::Fold => None,
            });
        let mut uses = of_domains
            .chain(of_open)
            .chain(of_carved)
            .chain(of_children);
        let (group, kind, prefix) = uses.find(|(group, ..)| groups.contains(group))?;
        Some(GroupUse {
            group,
            kind,
            prefix: prefix.to_vec(),
        })
    }

    /// Returns the use of a group without which transactions could not end.
    pub fn use_as_decider(&self, group: GroupId) -> Option<GroupUse> {
        (self.transactions.depend_on(group, self.group)).then(|| GroupUse {
            group,
            kind: UseKind::Decides,
            prefix: Vec::new(),
        })
    }

    pub(super) fn refuse_cordoned(&self, group: GroupId) -> Result<(), Refusal> {
        match self.is_cordoned(group) {
            true => Err(Refusal::Cordoned(group)),
            false => Ok(()),
        }
    }

    /// Refuses delegations that would bring a use of a group that is cordoned off.
    pub(super) fn refuse_uses(&self, delegations: &Delegations) -> Result<(), Refusal> {
        delegations.live.iter().try_for_each(|(_, delegated)| {
            self.refuse_cordoned(delegated.group)?;
            (delegated.moving).map_or(Ok(()), |moving| self.refuse_cordoned(moving.to))
        })
    }
}

#[cfg(test)]
mod tests {
    use bailiwick_ids::Member;
    use bailiwick_ids::NodeId;
    use bailiwick_keyspace::codec::Reader;

    use super::*;
    use crate::authority::ROOT;

    const SPARE: GroupId = GroupId(1);
    const MEMBERS: [Member; 1] = [Member {
        node: NodeId(1),
        disk: 1,
    }];

    fn root() -> Authority {
        let mut root = Authority::new(ROOT);
        assert_eq!(root.create_group(b"spare", &MEMBERS), Ok(SPARE));
        root
    }

    #[test]
    fn a_late_step_of_an_earlier_order_neither_lifts_a_cordon_nor_drops_the_group() {
        let mut root = root();
        for stamp in [1, 2, 1] {
            root.cordon(SPARE, stamp);
        }
        assert!(!root.is_cordoned(SPARE));
        for stamp in [3, 2] {
            root.cordon(SPARE, stamp);
        }
        assert_eq!(root.delegate(b"a", SPARE), Err(Refusal::Cordoned(SPARE)));
        assert_eq!(
            root.drop_group(SPARE, 1, SPARE),
            Err(Refusal::GroupsChanged)
        );
        let later = root.create_group(b"later", &MEMBERS).unwrap();
        assert_eq!(
            root.drop_group(SPARE, 3, SPARE),
            Err(Refusal::GroupsChanged)
        );
        assert_eq!(root.drop_group(SPARE, 3, later), Ok(()));
        root.cordon(SPARE, 4);
        assert!(root.is_cordoned(SPARE));
    }

    #[test]
    fn a_dropped_group_stays_dropped_and_leaves_its_name_but_not_its_number() {
        let mut before = root();
        before.set_rule(SPARE, "REGIONS eu:1").unwrap();
        before.cordon(SPARE, 1);
        before.drop_group(SPARE, 1, SPARE).unwrap();
        let mut bytes = Vec::new();
        before.put_all(&mut bytes);
        let mut root = Authority::take_all(&mut Reader::new(&bytes)).unwrap();
        assert_eq!(root.digest(), before.digest());
        assert!(root.placement().rules.is_empty());
        root.set_members(SPARE, 7, &MEMBERS).unwrap();
        assert!(root.is_cordoned(SPARE) && root.groups().count() == 1);
        assert_eq!(root.create_group(b"spare", &MEMBERS), Ok(GroupId(2)));
    }

    #[test]
    fn an_open_prefix_needs_its_home_and_the_group_that_it_is_to_move_to() {
        let mut root = root();
        let _ = root.delegate(b"c:", ROOT).unwrap();
        let open = root.open_record(b"c:").unwrap().next(OpenStage::Open);
        let _ = root.change_open(open.clone(), false).unwrap();
        let mut closing = open.next(OpenStage::Draining);
        closing.after = AfterClosing::Move(SPARE);
        root.cordon(SPARE, 1);
        let refused = root.change_open(closing.clone(), false);
        assert_eq!(refused, Err(Refusal::Cordoned(SPARE)));
        assert_eq!(root.use_of(&[SPARE]), None);
        root.cordon(SPARE, 2);
        let _ = root.change_open(closing, false).unwrap();
        let found = root.use_of(&[SPARE]).unwrap();
        assert_eq!(
            (found.kind, &found.prefix[..]),
            (UseKind::Receives, &b"c:"[..])
        );
        assert_eq!(GroupUse::decode(&found.encode()), Some(found));
    }
}
