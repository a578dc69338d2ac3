//! Checks of a cluster with one group when all faults are over: the group works again.

use bailiwick_directory::directory::ROOT_GROUP;
use bailiwick_workloads::history::Operation;

use super::OneGroup;
use crate::cluster::case::SimClient;
use crate::cluster::client::STEADY;
use crate::cluster::injected_bug::InjectedBug;
use crate::cluster::replica::REQUEST_TIMEOUT_NS;
use crate::cluster::{SECOND, Simulation};

impl Simulation<OneGroup> {
    /// Checks that the group recovers, and that clients were told the truth.
    pub(super) fn check_end(&mut self) {
        // With clocks that differ so much, progress in time is not guaranteed.
        if self.plan.injected == Some(InjectedBug::Drift) || !self.recovers() {
            return self.check_history();
        }
        self.check_keys(Self::clients_of_members);
    }

    /// Checks that each node serves its clients; returns false if the group has lost its quorum.
    fn recovers(&mut self) -> bool {
        let is_answered = |simulation: &Self| {
            let mut clients = simulation.clients.iter();
            clients.all(|client| client.asks_since().is_none())
        };
        self.run_until(REQUEST_TIMEOUT_NS + 4 * SECOND, is_answered);
        self.demand("a client is not answered", is_answered);
        if !self.replace_strangers() {
            self.counts.lost += 1;
            return false;
        }
        for client in self.clients_of_members() {
            let node = self.clients[client].node;
            self.insist(&format!("a write through node {node}"), |simulation| {
                // An earlier order may have been carried out meanwhile.
                let is_member = simulation.clients_of_members().contains(&client);
                is_member.then(|| {
                    simulation.ask_one(client, STEADY, Operation::Increment);
                    client
                })
            });
        }
        self.catch_up();
        true
    }

    /// Clients of nodes that take part; others are refused.
    fn clients_of_members(&self) -> Vec<usize> {
        let configuration = self.newest_known(ROOT_GROUP);
        let is_member = |client: usize| {
            let node = &self.nodes[&self.clients[client].node];
            configuration.members.contains(&node.member_id())
        };
        let clients = 0..self.clients.len();
        clients.filter(|client| is_member(*client)).collect()
    }
}
