//! A group that is lost for good, the operator's reaction, and the group's return.
//!
//! The directory has everything that all living groups would have made known by now, and what the
//! lost one had made known some time before it was lost; it has reached all nodes when the lost
//! group comes back. Until that group has released what was reclaimed, no client asks it: it is
//! neither promised nor modelled that the directory's record arrives first.

use std::collections::BTreeMap;
use std::sync::Arc;

use bailiwick_authority::authority::Place;
use bailiwick_cluster::routing::internal_request::Failure;
use bailiwick_directory::directory::keys::KeyPins;
use bailiwick_directory::directory::record::{DirectoryMember, GroupRecord};
use bailiwick_directory::directory::{Directory, OwnerClaim, ROOT_GROUP, View};
use bailiwick_frame::ErrorCode;
use bailiwick_replication::{GroupId, NodeId};

use super::{Chance, Driver, Faults, GROUPS, Job, World, all_keys};
use crate::handoff::{Answer, Reclaim, Reclaimed, Yield, reclaimed};

/// Number of operator's orders after which the test gives up.
const MAX_ORDERS: usize = 400;

/// A group that is away.
pub(super) struct Away {
    pub(super) group: usize,
    /// True if it answers no requests.
    pub(super) is_silent: bool,
}

impl World {
    /// Whether requests to this group should be avoided.
    pub(super) fn is_away(&self, group: usize) -> bool {
        self.away.as_ref().is_some_and(|away| away.group == group)
    }

    pub(super) fn is_silent(&self, group: usize) -> bool {
        let away = self.away.as_ref();
        away.is_some_and(|away| away.group == group && away.is_silent)
    }

    /// The answer of a group that cannot be reached.
    pub(super) fn no_answer() -> Answer {
        Err(Failure::Refused("CLUSTERDOWN nobody is there".to_owned()))
    }

    /// Makes all decisions of groups so far known to the others. Later decisions are known only to
    /// the group itself, should it be lost.
    pub fn fan_out(&mut self) {
        self.told = self.claims();
    }

    /// Removes all nodes of a group.
    pub fn lose(&mut self, group: usize) {
        // Its earlier messages have arrived, or never will.
        for (to, order) in std::mem::take(&mut self.late) {
            let _ = self.execute(to, &order);
        }
        let gone = self.drivers.extract_if(.., |driver| driver.group == group);
        for driver in gone.collect::<Vec<_>>() {
            self.untrack(&driver);
        }
        for key in all_keys() {
            let place = |of: usize| self.groups[of][0].authority.place(&key);
            let mut living = (0..GROUPS).filter(|of| *of != group);
            let is_safe = match place(group) {
                Place::Here => false,
                // Any other holder may have an old copy.
                Place::Held { .. } => living.any(|of| place(of) == Place::Here),
                Place::Gone { .. } => living.any(|of| !matches!(place(of), Place::Gone { .. })),
            };
            if !is_safe {
                self.expected.remove(&key);
                self.doubtful.insert(key);
            }
        }
        self.away = Some(Away {
            group,
            is_silent: true,
        });
    }

    /// Has an operator reclaim one prefix after the other until the lost group has none.
    pub fn reclaim_all(&mut self) {
        let lost = self.away.as_ref().expect("a group is lost").group;
        // An order that has failed is repeated until it succeeds.
        let mut failed = None;
        for _ in 0..MAX_ORDERS {
            let (view, claims) = self.directory();
            let next = || self.next_lost(&view, GroupId(lost as u32));
            let Some(prefix) = failed.take().or_else(next) else {
                return;
            };
            let (_, parent) = view.parent_of(&prefix).expect("it is not the empty prefix");
            let below = claims.into_iter();
            let below = below.filter(|(below, _)| below.starts_with(&prefix));
            let below = below.collect();
            let groups = (0..GROUPS as u32).map(GroupId).collect();
            let mut ask = |group: GroupId, order: &[Vec<u8>]| {
                // The other groups keep working meanwhile.
                for _ in 0..self.chance.below(3) {
                    self.drive();
                }
                self.ask(group, order)
            };
            let mut reclaim = Reclaim::new(&mut ask, groups);
            let done = match reclaim.plan(&prefix, parent.group, &below) {
                Ok(plan) => reclaim.carry_out(&plan, 1024),
                // The prefix was dropped meanwhile, or the parent prefix comes first.
                Err(failure)
                    if [ErrorCode::NoPrefix, ErrorCode::ClusterDown].contains(&failure.code()) =>
                {
                    Ok(())
                }
                Err(failure) => Err(failure),
            };
            failed = done.is_err().then_some(prefix);
            self.check();
        }
        panic!("nothing comes of the orders: {}", self.describe());
    }

    /// The shortest prefix that the lost group serves or is to receive.
    fn next_lost(&self, view: &View, lost: GroupId) -> Option<Vec<u8>> {
        let is_going_there = |prefix: &[u8]| {
            let live = (0..GROUPS).filter(|group| !self.is_away(*group));
            let mut domains =
                live.filter_map(|group| self.groups[group][0].authority.domain(prefix));
            domains.any(|domain| {
                let moving = domain.delegated.and_then(|delegated| delegated.moving);
                moving.is_some_and(|moving| moving.to == lost)
            })
        };
        let all = view.under(b"").filter(|(prefix, _)| !prefix.is_empty());
        let found = all.filter(|(prefix, owner)| owner.group == lost || is_going_there(prefix));
        let found = found.map(|(prefix, _)| prefix.to_vec());
        found.min_by_key(Vec::len)
    }

    /// Restarts the lost group's nodes with their data.
    pub fn bring_back(&mut self) {
        self.away.as_mut().expect("a group is lost").is_silent = false;
    }

    /// Makes a group first release what the directory says was reclaimed; false if there is
    /// nothing.
    pub(super) fn begin_yielding(&mut self, group: usize, replica: usize) -> bool {
        if self.told.is_empty() && self.away.is_none() {
            return false;
        }
        let Some(lost) = self.reclaimed_from(group).into_iter().next() else {
            if self.is_away(group) {
                self.away = None;
            }
            return false;
        };
        let is_same = |driver: &Driver| {
            (driver.group, driver.replica, &driver.prefix) == (group, replica, &lost.prefix)
                && matches!(driver.job, Job::Yield(_))
        };
        if !self.drivers.iter().any(is_same) {
            let id = GroupId(group as u32);
            self.drivers.push(Driver {
                group,
                replica,
                prefix: lost.prefix.clone(),
                job: Job::Yield(Yield::new(id, lost)),
                answers: Default::default(),
            });
        }
        true
    }

    fn reclaimed_from(&self, group: usize) -> Vec<Reclaimed> {
        let (view, claims) = self.directory();
        reclaimed(
            &self.groups[group][0].authority,
            claims
                .iter()
                .map(|(prefix, claim)| (prefix.as_slice(), *claim)),
            |prefix| view.owner(prefix).1.group,
        )
    }

    /// The claims made known by present groups, and by absent ones before they were lost.
    pub(super) fn claims(&self) -> BTreeMap<Vec<u8>, OwnerClaim> {
        let mut claims = BTreeMap::new();
        let mut note = |prefix: &[u8], claim: OwnerClaim| {
            let known = claims.entry(prefix.to_vec()).or_insert(claim);
            if known.0 < claim.0 {
                *known = claim;
            }
        };
        let told = self.told.iter();
        told.for_each(|(prefix, claim)| note(prefix, *claim));
        for group in (0..GROUPS).filter(|group| !self.is_away(*group)) {
            let authority = &self.groups[group][0].authority;
            for (prefix, delegated) in authority.delegated() {
                note(prefix, (delegated.epoch, Some(delegated.group)));
            }
            authority
                .retired()
                .for_each(|(prefix, epoch)| note(prefix, (epoch, None)));
        }
        claims
    }

    fn directory(&self) -> (Arc<View>, BTreeMap<Vec<u8>, OwnerClaim>) {
        let claims = self.claims();
        let member = DirectoryMember {
            node: NodeId(1),
            disk: 1,
        };
        let root = GroupRecord {
            id: ROOT_GROUP,
            name: "root".to_owned(),
            configuration: 1,
            members: vec![member],
            hash_seed: 0,
            databases: 1,
        };
        let directory = Directory::new(root, KeyPins::new());
        for (prefix, (epoch, group)) in &claims {
            directory.learn_prefix(prefix, *epoch, *group);
        }
        (directory.snapshot(), claims)
    }
}

/// Orders to reclaim a prefix whose parent the directory shows in the root group. That group does
/// not get the `_RECLAIM` of `missed`.
fn order_reclaim(world: &mut World, prefix: &[u8], missed: Option<&[u8]>) -> Result<(), Failure> {
    let mut ask = |group: GroupId, order: &[Vec<u8>]| {
        if group == ROOT_GROUP && order[0] == b"_RECLAIM" && missed == Some(order[1].as_slice()) {
            return World::no_answer();
        }
        world.ask(group, order)
    };
    let groups = (0..GROUPS as u32).map(GroupId).collect();
    let mut reclaim = Reclaim::new(&mut ask, groups);
    let plan = reclaim.plan(prefix, ROOT_GROUP, &BTreeMap::new())?;
    reclaim.carry_out(&plan, 1024)
}

/// Group 1 is lost with `a:`, and was to get `a:b:c:d` from group 0 by a decision of group 2.
fn lost_during_a_move_below() -> World {
    let mut world = World::new(Chance::new(7), Faults::NONE);
    for (prefix, to) in [("a:", 1), ("a:b", 2), ("a:b:c:d", 0)] {
        world.decide("_DELEGATE", prefix.as_bytes(), Some(to));
        world.settle();
    }
    world.write(b"a:b:c:d1");
    world.decide("_MOVE", b"a:b:c:d", Some(1));
    world.fan_out();
    world.lose(1);
    world
}

#[test]
fn a_repeated_order_completes_a_half_reclaimed_prefix_below_its_own() {
    let mut world = lost_during_a_move_below();
    order_reclaim(&mut world, b"a:", Some(b"a:b:c:d".as_slice())).unwrap_err();
    order_reclaim(&mut world, b"a:", None).unwrap();
    world.bring_back();
    world.settle();
    assert_eq!(world.owner_of(b"a:b:c:d1"), Some(0));
    world.check_all_keys();
}

#[test]
fn an_outdated_owner_of_the_parent_does_not_make_a_prefix_unknown() {
    let mut world = lost_during_a_move_below();
    let failure = order_reclaim(&mut world, b"a:b:c:d", None).unwrap_err();
    assert_eq!(failure.code(), ErrorCode::TryAgain);
    let failure = order_reclaim(&mut world, b"b", None).unwrap_err();
    assert_eq!(failure.code(), ErrorCode::NoPrefix);
}
