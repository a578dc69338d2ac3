//! Prefixes with `EACH`: the keys of each home below them are a child.
//!
//! Operators set and remove the rule, and move parents and children. They also take the place of the
//! leaders' upkeep, without its caution: they vacate children that are in use, raise floors at once,
//! and repeat old adoptions. The cache of a node has fewer places than there are children to remember.

use bailiwick_authority::authority::NotServed;
use bailiwick_cluster::routing::internal_request::Reply;
use bailiwick_cluster::routing::locator::Locator;
use bailiwick_cluster::routing::retry_policy::{Next, RetryPolicy};
use bailiwick_cluster::routing::steps::pack;
use bailiwick_control::handoff::Answer;
use bailiwick_directory::directory::ChildRule;
use bailiwick_group::proposal::Proposal;
use bailiwick_keyspace::PrefixMap;
use bailiwick_replication::GroupId;

use super::World;
use super::internal_requests::Purpose;
use super::places::HOMES;
use super::services::ClusterServices;
use crate::cluster::MS;
use crate::cluster::node::Process;

/// The prefixes with children, which end with the hash tag of a home.
const PARENTS: [&str; 2] = ["a", "b:"];
const DELIMITER: &str = "}";
/// Time after which a request goes on while its children are searched for.
const SEARCH: std::time::Duration = std::time::Duration::from_millis(10);

impl Process<ClusterServices> {
    /// What a request does next that was not served. A search for children runs beside it.
    pub(super) fn retry(
        &self,
        policy: &mut RetryPolicy,
        proposal: &Proposal,
        not_served: &NotServed,
    ) -> Next {
        let routes = self.routes();
        match (policy.next(routes.as_ref(), proposal, not_served), routes) {
            (Next::Locate { locator, .. }, Some(routes)) => {
                let next = policy.located(&routes, proposal, &locator);
                self.services.searches.borrow_mut().push(*locator);
                match next {
                    Next::Ask { target, .. } => Next::Ask {
                        target,
                        pause: SEARCH,
                    },
                    next => next,
                }
            }
            (next, _) => next,
        }
    }
}

impl World {
    /// Gives a node its rules once it knows the group that counts as near, and begins its searches.
    pub(super) fn look_after_children(&mut self, node: u64) {
        let Some(process) = &self.nodes[&node].running else {
            return;
        };
        let view = process.services.cluster_node.directory().snapshot();
        let near = GroupId(node as u32 % self.plan.groups.len() as u32);
        let has_begun = self
            .case
            .truth
            .get(&near)
            .is_some_and(|it| it.applied > 0 && it.authority.group() == near);
        if !view.children().has_rules() && view.group(near).is_some() && has_begun {
            let rule = ChildRule {
                delimiter: DELIMITER.into(),
                groups: vec![near],
                policies: 0,
            };
            view.children().limit_cache(1);
            (view.children()).set_rules(PrefixMap::from_iter(
                PARENTS.map(|it| (it.into(), rule.clone())),
            ));
        }
        view.children().set_time(self.now / MS);
        for locator in process.services.searches.take() {
            self.search(node, Box::new(locator), None);
        }
    }

    /// Goes on with a search, given the answer to its last request.
    pub(super) fn search(&mut self, node: u64, mut locator: Box<Locator>, answer: Option<Answer>) {
        let Some(process) = &self.nodes[&node].running else {
            return;
        };
        let view = process.services.cluster_node.directory().snapshot();
        answer
            .into_iter()
            .for_each(|it| locator.answered(&view, it));
        if let Some((group, command)) = locator.request(&view) {
            if command.get(2).is_some_and(|it| it == b"_ADOPT") {
                self.counts.adoptions += 1;
                self.case.adoptions.push((group, command.clone()));
            }
            let ticket = self.next_ticket();
            self.send_internal_request((node, ticket), group, &command, Purpose::Search(locator));
        }
    }

    pub(super) fn order_children(&mut self, node: u64) {
        let Some(process) = &self.nodes[&node].running else {
            return;
        };
        let view = process.services.cluster_node.directory().snapshot();
        let (child, to) = (HOMES[self.rng.usize(1..HOMES.len())], self.any_group());
        let parent = PARENTS[usize::from(child.starts_with('b'))];
        let (owner, version) = (view.home(parent.as_bytes()).1.group, self.now.to_string());
        let decided = self.case.truth.get(&owner).map(|it| &it.authority);
        let has_family = decided.is_some_and(|it| it.family(parent.as_bytes()).is_some());
        let delegated = decided.and_then(|it| it.domain(child.as_bytes())?.delegated);
        let (epoch, group) = (
            delegated.map_or(0, |it| it.epoch).to_string(),
            to.0.to_string(),
        );
        let words = |words: &[&str]| Vec::from_iter(words.iter().map(|it| it.as_bytes().to_vec()));
        let (asked, command) = match self.rng.u32(..20) {
            _ if view.owner_of_prefix(parent.as_bytes()).is_none() => {
                (owner, words(&["_DELEGATE", parent, &group]))
            }
            _ if !has_family => (owner, words(&["_EACH", parent, &version, DELIMITER])),
            0 => (owner, words(&["_EACH", parent, &version, ""])),
            1 => (GroupId(0), words(&["_MOVE", parent, &group])),
            2..6 => (owner, pack(vec![words(&["_VACATE", child, &epoch])])),
            6..10 => {
                let (ticket, question) = (self.next_ticket(), words(&["_FLOOROF", parent, &group]));
                return self.send_internal_request(
                    (node, ticket),
                    owner,
                    &question,
                    Purpose::Floor(parent, to),
                );
            }
            10..13 if !self.case.adoptions.is_empty() => {
                self.case.adoptions[self.rng.usize(..self.case.adoptions.len())].clone()
            }
            _ => (owner, words(&["_MOVE", child, &group])),
        };
        self.tell(|| format!("node {node}: {}", command.join(&b' ').escape_ascii()));
        self.order_prefix(node, asked, command, 0);
    }

    /// Tells a group the floor that the owner of the parent has named.
    pub(super) fn raise_floor(
        &mut self,
        node: u64,
        (parent, group): (&str, GroupId),
        answer: &Answer,
    ) {
        if let Ok(Reply::Integer(floor)) = answer {
            self.counts.floors += 1;
            let command = ["_FLOOR", parent, &floor.to_string()].map(Vec::from);
            self.order_prefix(node, group, command.into(), 0);
        }
    }

    pub(super) fn count_children(&mut self, command: &[Vec<u8>]) {
        match command.get(2).map(Vec::as_slice) {
            Some(b"_RECEIVE") => self.counts.small_moves += 1,
            Some(b"_ENDCHILD") => self.counts.vacated += 1,
            Some(b"_SETTLECHILD") if command[5] == b"0" => self.counts.vacated += 1,
            _ => {}
        }
    }
}
