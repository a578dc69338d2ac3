//! Clusters that are made by joining: node 1 is alone at first, and the others get their numbers
//! from the root group, while clients work and faults happen.
//!
//! Two nodes get a link only when the real exchange of rosters, or a call, has told each the other's
//! address, and every start gives a node another one. Node 1 can always be called, as a seed.
//! Invariants: a node that asks again gets the same number, and in the end all rosters are equal.

use bailiwick_cluster::routing::internal_request::Reply;
use bailiwick_control::handoff::Answer;
use bailiwick_control::joining::{Roster, RosterExchange, RosterRow};
use bailiwick_directory::cluster_file::{Address, Listen, NodeEntry};
use bailiwick_directory::node_key::PublicKey;
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_group::service::Service;
use bailiwick_replication::NodeId;

use super::internal_requests::Purpose;
use super::{ClusterEvent, World};
use crate::cluster::MS;
use crate::cluster::end::RECOVERY_NS;
use crate::cluster::network::{Links, Site};

/// Maximum time between two rounds of calls.
const CALL_NS: u64 = 150 * MS;
const FOUNDER: u64 = 1;

impl World {
    pub(super) fn found(&mut self) {
        if self.plan.joins {
            let mut roster = Roster::new("simulated", "root", vec![NodeId(FOUNDER)]);
            roster.merge(&self.own_row(FOUNDER));
            self.case
                .rosters
                .insert(FOUNDER, RosterExchange::new(roster));
            self.agenda.own_at(200 * MS, ClusterEvent::Call);
        }
    }

    /// The next node to join. They take turns, so that each gets its number in the plan.
    pub(super) fn applicant(&self) -> Option<u64> {
        let next = self.case.rosters.len() as u64 + 1;
        (self.plan.joins && next <= self.plan.nodes).then_some(next)
    }

    pub(super) fn make_calls(&mut self) {
        let (at, members) = (
            self.now + self.rng.u64(..CALL_NS),
            self.case.rosters.len() as u64,
        );
        self.agenda.own_at(at, ClusterEvent::Call);
        let seed = self.rng.u64(1..=members);
        if let Some(applicant) = self.applicant()
            && self.can_call(applicant, seed)
        {
            let command = [
                b"_NODEJOIN".to_vec(),
                vec![applicant as u8; 32],
                b"1".to_vec(),
            ];
            let by = (seed, self.next_ticket());
            self.send_internal_request(by, ROOT_GROUP, &command, Purpose::Join(applicant));
        }
        for caller in 1..=members {
            let other = self.rng.u64(1..=members);
            let is_found = other == FOUNDER || self.has_address(caller, other);
            if is_found && self.can_call(caller, other) && self.session(caller, other).is_none() {
                for (from, to) in [(caller, other), (other, caller)] {
                    let rows: Vec<_> = self.case.rosters[&from].roster().rows().cloned().collect();
                    self.with_roster(to, |exchange| exchange.merge(&rows));
                }
            }
        }
    }

    /// Handles the root group's answer to a seed. Some replies of seeds are lost.
    pub(super) fn admit(&mut self, seed: u64, applicant: u64, answer: &Answer) {
        let Ok(number) = answer else { return };
        if *number != Reply::Integer(applicant as i64) {
            return self.fail(format!("node {applicant} is given the number {number:?}"));
        }
        let row = self.own_row(applicant);
        self.with_roster(seed, |exchange| exchange.merge(&[row]));
        if self.applicant() == Some(applicant)
            && self.can_call(applicant, seed)
            && self.rng.u32(..4) > 0
        {
            self.tell(|| format!("node {applicant} joins through node {seed}"));
            let roster = self.case.rosters[&seed].roster().clone();
            self.case
                .rosters
                .insert(applicant, RosterExchange::new(roster));
            self.with_roster(applicant, |_| {});
        }
    }

    pub(super) fn has_address(&self, node: u64, of: u64) -> bool {
        let row = self
            .case
            .rosters
            .get(&node)
            .and_then(|it| it.roster().row(NodeId(of)));
        row.is_some_and(|row| row.entry.peer.port() == self.port_of(of))
    }

    pub(super) fn link_roster(&mut self, node: u64, peer: u64, is_up: bool) {
        self.with_roster(node, |exchange| match is_up {
            true => exchange.link_up(NodeId(peer)),
            false => exchange.link_down(NodeId(peer)),
        });
    }

    /// Changes the roster of a node that has one, corrects its own row, and sends what follows.
    pub(super) fn with_roster(&mut self, node: u64, change: impl FnOnce(&mut RosterExchange)) {
        let own = self.own_row(node);
        let Some(exchange) = self.case.rosters.get_mut(&node) else {
            return;
        };
        change(exchange);
        let correction = exchange.roster().correction(&own);
        exchange.merge(correction.as_slice());
        for (to, payload) in exchange.take_messages() {
            let frame = Service::Roster.frame(payload);
            self.send_frame(node, to.0, frame);
        }
    }

    pub(super) fn check_rosters(&mut self) {
        let agree = |world: &Self| {
            let rosters = &world.case.rosters;
            world.applicant().is_none()
                && rosters
                    .values()
                    .all(|it| it.roster() == rosters[&FOUNDER].roster())
        };
        self.run_until(RECOVERY_NS, agree);
        self.demand("not all nodes join and learn of each other", agree);
    }

    fn can_call(&self, a: u64, b: u64) -> bool {
        let is_cut = self.network.is_cut(a, b) || self.network.is_cut(b, a);
        a != b && self.is_awake(a) && self.is_awake(b) && !is_cut
    }

    fn port_of(&self, node: u64) -> u16 {
        1 + self.nodes[&node].starts as u16
    }

    fn own_row(&self, node: u64) -> RosterRow {
        let address = Address::of("node", self.port_of(node)).expect("the port is not 0");
        RosterRow::joined(&NodeEntry {
            id: NodeId(node),
            region: "here".to_owned(),
            zone: String::new(),
            listen: Listen::default(),
            client: address.clone(),
            cluster: None,
            peer: address,
            key: Some(PublicKey::new([node as u8; 32])),
        })
    }
}
