//! The end of a run for waiting clients and their elements.
//!
//! Clients that wait without a time-out are served in the end, because elements are pushed until no
//! client waits. After that no waiter may be left, and every pushed element must be accounted for.

use super::clients::RoutedKind;
use super::places::{self, HOMES};
use super::{World, elements};
use crate::cluster::end::RECOVERY_NS;
use crate::cluster::replica::REQUEST_TIMEOUT_NS;
use crate::cluster::{MS, SECOND, requests};

/// Maximum wait of clients with a time-out, beyond that of their requests.
const LONGEST_WAIT_NS: u64 = elements::LONGEST_TIMEOUT_MS * MS + 30 * SECOND;

impl World {
    /// Ends all waits: by a time-out, or because there are elements.
    pub(super) fn end_all_waits(&mut self) {
        let has_no_limits = |world: &Self| {
            let waits = world
                .clients
                .iter()
                .filter_map(|client| client.wait.as_ref());
            waits.filter(|wait| wait.has_deadline()).count() == 0
        };
        self.run_until(LONGEST_WAIT_NS, has_no_limits);
        self.demand("a client waits beyond its time", has_no_limits);
        let nobody_waits = |world: &Self| world.clients.iter().all(|client| client.wait.is_none());
        let until = self.now + RECOVERY_NS;
        while self.violation.is_none() && self.now < until && !nobody_waits(self) {
            for home in HOMES {
                for key in places::queues(home) {
                    let client = self
                        .clients
                        .iter()
                        .position(|client| client.asked.is_none());
                    if let Some(client) = client {
                        self.push_into(client, &key);
                    }
                    self.run_until(20 * MS, |_| false);
                }
            }
            self.run_until(SECOND, nobody_waits);
        }
        self.demand("a client waits for what is there", nobody_waits);
        self.run_until(2 * REQUEST_TIMEOUT_NS, |world| {
            world.clients.iter().all(|client| client.asked.is_none())
        });
        self.run_until(RECOVERY_NS, Self::is_free_of_waiters);
        self.demand("waiters stay behind", Self::is_free_of_waiters);
    }

    /// Whether no group has a waiter, or a reply for one.
    fn is_free_of_waiters(&self) -> bool {
        let processes = self.nodes.values().filter_map(|node| node.running.as_ref());
        let mut processes = processes.filter(|process| !process.group_replicas.is_empty());
        processes.all(|process| {
            let mut members = process.group_replicas.values();
            let is_free = members.all(|group_replica| {
                let is_member = group_replica.shared.standing().takes_part();
                !is_member || group_replica.shared.state().waiters.is_empty()
            });
            is_free && process.services.abandoned_waiters.is_empty()
        })
    }

    /// Reads the remaining elements, and checks the fate of all.
    pub(super) fn look_at_elements(&mut self) {
        for home in HOMES {
            for key in places::queues(home).into_iter().take(3) {
                self.read_remaining(&key);
            }
        }
        if self.violation.is_none()
            && let Err(text) = self.case.book.check()
        {
            self.fail(text);
        }
    }

    fn read_remaining(&mut self, key: &str) {
        let until = self.now + RECOVERY_NS;
        while self.violation.is_none() && self.now < until && !self.case.book.has_remaining(key) {
            let client = self.rng.usize(..self.clients.len());
            let range = if key.contains("ranked:") {
                "ZRANGE"
            } else {
                "LRANGE"
            };
            let words = [range, key, "0", "-1"].map(|word| word.as_bytes().to_vec());
            let proposal = requests::pipeline(&[words.to_vec()], client);
            self.record(client, Vec::new(), RoutedKind::Remains(key.to_owned()));
            self.propose(client, key, proposal);
            self.run_until(3 * REQUEST_TIMEOUT_NS, |world| {
                world.clients[client].asked.is_none()
            });
        }
        let is_read = |world: &Self| world.case.book.has_remaining(key);
        self.demand("what is left of elements cannot be read", is_read);
    }
}
