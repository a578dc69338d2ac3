//! Forged records, and replayed old ones.
//!
//! The forger knows the network but no member's key: it signs with its own key, flips bits of
//! recorded messages, and repeats records that were valid once. A directory may refuse these or
//! have newer records, but its statements on prefixes must not get worse.

use bailiwick_directory::directory::Outcome;
use bailiwick_directory::directory::record::{DirectoryMember, GroupRecord, PrefixRecord, Record};
use bailiwick_group::service::Service;
use bailiwick_replication::link::Frame;
use bailiwick_replication::{GroupId, NodeId};
use bytes::Bytes;
use fastrand::Rng;

use super::cluster_node::Delivery;
use super::places::PREFIXES;
use super::{ClusterEvent, World, services};
use crate::cluster::MS;
use crate::cluster::network::Links;

/// Maximum number of messages that are kept to be sent again.
const MAX_KEPT: usize = 64;
/// Maximum number of records that are kept to be offered again.
const MAX_RECORDS: usize = 256;

/// The recorded messages and records.
#[derive(Default)]
pub(super) struct Forger {
    messages: Vec<Bytes>,
    records: Vec<Bytes>,
}

impl Forger {
    /// Records a message.
    pub(super) fn note(&mut self, frame: &Frame, rng: &mut Rng) {
        if frame.configuration == Service::Directory.id() && rng.u32(..8) == 0 {
            if self.messages.len() == MAX_KEPT {
                self.messages.swap_remove(rng.usize(..MAX_KEPT));
            }
            self.messages.push(frame.payload.clone());
        }
    }
}

impl World {
    /// Gives a node's directory a record or message that it must not trust.
    pub(super) fn forge(&mut self) {
        if !self.faults || !self.plan.forges {
            return;
        }
        let pause = self.rng.u64(..300 * MS);
        self.agenda.own_at(self.now + pause, ClusterEvent::Forge);
        let victim = self.any_node();
        self.counts.forgeries += 1;
        match self.rng.u32(..4) {
            0 => self.offer_forged(victim),
            1 => self.offer_old(victim),
            2 => self.send_again(victim, false),
            _ => self.send_again(victim, true),
        }
    }

    /// Offers a record with an unreachably high epoch, signed by a node that is in no group.
    fn offer_forged(&mut self, victim: u64) {
        let Some(process) = &self.nodes[&victim].running else {
            return;
        };
        let directory = process.services.cluster_node.directory().clone();
        let impostor = DirectoryMember {
            node: NodeId(self.rng.u64(1..=self.plan.nodes)),
            disk: 66,
        };
        let view = directory.snapshot();
        let is_anchored = view
            .group(GroupId(0))
            .is_none_or(|root| root.configuration == 0);
        if is_anchored && self.plan.groups[0].contains(&impostor.node.0) {
            // Before anything is known of the root group, its nodes are trusted with whatever data
            // directory they first appear: the cluster's file names no directories.
            return;
        }
        let key = services::node_key(666);
        let record = if self.rng.bool() {
            Record::Prefix(PrefixRecord {
                prefix: PREFIXES[self.rng.usize(..PREFIXES.len())].into(),
                epoch: 1 << 40,
                group: Some(GroupId(0)),
            })
        } else {
            Record::Group(GroupRecord {
                id: GroupId(self.rng.u32(..self.plan.groups.len() as u32)),
                name: "forged".to_owned(),
                configuration: 1 << 40,
                members: vec![impostor],
                hash_seed: 1,
                databases: 1,
            })
        };
        let signed = [Record::Key(key.public()), record].map(|record| record.sign(impostor, &key));
        let [Ok(introduced), Ok(forged)] = signed else {
            return self.fail("a record cannot be signed".to_owned());
        };
        // A key may become known, but it gives no rights.
        directory.offer(introduced.bytes().clone(), impostor.node);
        let outcome = directory.offer(forged.bytes().clone(), impostor.node);
        if matches!(outcome, Outcome::Fresh | Outcome::Known) {
            self.fail(format!(
                "node {victim} believes a forged record: {outcome:?}"
            ));
        }
    }

    /// Offers a record that was valid once.
    fn offer_old(&mut self, victim: u64) {
        let from = self.any_node();
        if let Some(process) = &self.nodes[&from].running {
            let all = process
                .services
                .cluster_node
                .directory()
                .with_store(|store| {
                    let records = store.after(None);
                    records
                        .map(|record| record.bytes().clone())
                        .collect::<Vec<_>>()
                });
            self.case.forger.records.extend(all);
            let excess = self.case.forger.records.len().saturating_sub(MAX_RECORDS);
            self.case.forger.records.drain(..excess);
        }
        let records = self.case.forger.records.len();
        let Some(process) = &self.nodes[&victim].running else {
            return;
        };
        if records == 0 {
            return;
        }
        let old = self.case.forger.records[self.rng.usize(..records)].clone();
        let directory = process.services.cluster_node.directory().clone();
        let epochs = || {
            let view = directory.view();
            PREFIXES.map(|prefix| {
                let owner = view.owner_of_prefix(prefix.as_bytes());
                owner.map(|owner| owner.epoch)
            })
        };
        let before = epochs();
        directory.offer(old, NodeId(from));
        let after = epochs();
        let is_lower = |(before, after): (&Option<u64>, &Option<u64>)| match (before, after) {
            (Some(before), Some(after)) => after < before,
            _ => false,
        };
        if before.iter().zip(&after).any(is_lower) {
            self.fail(format!(
                "an old record takes node {victim} back from {before:?} to {after:?}"
            ));
        }
    }

    /// Repeats a message of another node's publisher, unchanged or with a flipped bit.
    fn send_again(&mut self, victim: u64, bends: bool) {
        let messages = self.case.forger.messages.len();
        if messages == 0 {
            return;
        }
        let mut payload = self.case.forger.messages[self.rng.usize(..messages)].to_vec();
        if bends && !payload.is_empty() {
            let at = self.rng.usize(..payload.len());
            payload[at] ^= 1 << self.rng.u32(..8);
        }
        let frame = Service::Directory.frame(payload.into());
        let from = self.any_node();
        self.deliver_to_cluster_node(victim, Delivery::Frame { from, frame });
    }
}
