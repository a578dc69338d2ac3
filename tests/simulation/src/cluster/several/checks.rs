//! Checks of the invariants, one checker per property.

use std::collections::BTreeMap;

use bailiwick_authority::authority::{Phase, Place};
use bailiwick_directory::directory::ROOT_GROUP;
use bailiwick_replication::GroupId;
use bailiwick_workloads::history::Operation;

use super::places::{self, HOMES, PREFIXES};
use super::{DecidedState, World};
use crate::cluster::SECOND;
use crate::cluster::end::RECOVERY_NS;
use crate::cluster::outages::EntryPosition;
use crate::cluster::replica::REQUEST_TIMEOUT_NS;

/// Maximum time for directories to agree: two that found nothing new in each other do not talk for
/// up to a minute.
const AGREEMENT_NS: u64 = 240 * SECOND;

impl World {
    /// Checks after a group replica has applied entries that no key has two servers.
    pub(super) fn check_authority(&mut self, id: u64, group: GroupId) {
        let Some(replica) = self.nodes[&id].group_replica(group) else {
            return;
        };
        let state = replica.shared.state();
        let (applied, position) = (state.applied.0, EntryPosition::of(&state));
        let known = self.case.truth.get(&group);
        if known.is_some_and(|known| position <= known.position) {
            return;
        }
        let is_changed =
            known.is_none_or(|known| known.authority.digest() != state.authority.digest());
        let authority = is_changed.then(|| state.authority.clone());
        let transactions = state.authority.transactions.clone();
        drop(state);
        if let Some(authority) = authority {
            authority.check_invariants();
            self.tell(|| {
                let shown = authority.domains().map(|(prefix, domain)| {
                    format!("\n      '{}' {domain:?}", prefix.escape_ascii())
                });
                format!("group {group} at {applied}:{}", shown.collect::<String>())
            });
            self.case.truth.insert(
                group,
                DecidedState {
                    applied,
                    position,
                    authority,
                },
            );
            self.check_servers(group);
        } else if let Some(known) = self.case.truth.get_mut(&group) {
            // The digest of an authority leaves these out.
            transactions.check_invariants();
            known.applied = applied;
            (known.position, known.authority.transactions) = (position, transactions);
        }
        self.check_locks(group);
    }

    /// Checks that no key has two servers, and that no prefix has had two at one epoch.
    fn check_servers(&mut self, changed: GroupId) {
        for home in HOMES {
            let servers = self.servers_of(home);
            if servers.len() > 1 {
                return self.fail(format!("keys of '{home}' are served by {servers:?}"));
            }
        }
        let owned = self.case.truth[&changed].authority.owned();
        let is_served = |phase: Phase| !matches!(phase, Phase::Frozen { .. });
        let owned = owned.filter(|(_, owned)| is_served(owned.phase));
        let owned: Vec<_> = owned
            .map(|(prefix, owned)| (prefix.to_vec(), owned.epoch))
            .collect();
        for (prefix, epoch) in owned {
            let shown = prefix.escape_ascii().to_string();
            let first = *self.case.served.entry((prefix, epoch)).or_insert(changed);
            if first != changed {
                return self.fail(format!(
                    "groups {first} and {changed} have both served '{shown}' at epoch {epoch}"
                ));
            }
        }
    }

    /// The groups that serve the keys of a home, according to their decided entries.
    fn servers_of(&self, home: &str) -> Vec<GroupId> {
        let key = format!("{home}text:0");
        let serves = |truth: &DecidedState| truth.authority.place(key.as_bytes()) == Place::Here;
        let servers = self.case.truth.iter().filter(|(_, truth)| serves(truth));
        servers.map(|(group, _)| *group).collect()
    }

    /// Checks a read under a lease: while a member of this group reads a key, no other group may
    /// serve it.
    pub(super) fn check_reader(&mut self, group: GroupId, key: &str) {
        let serves = |truth: &DecidedState| truth.authority.place(key.as_bytes()) == Place::Here;
        let mut others = self.case.truth.iter().filter(|(other, _)| **other != group);
        if let Some((other, _)) = others.find(|(_, truth)| serves(truth)) {
            let other = *other;
            self.fail(format!(
                "group {group} reads {key} under a lease, while group {other} serves it"
            ));
        }
    }

    /// Checks the end of a run: after all faults are healed, the cluster must settle, with the
    /// right result.
    pub(super) fn check_end(&mut self) {
        let is_answered = |world: &Self| {
            let mut clients = world.clients.iter();
            clients.all(|client| client.asked.is_none() && client.spreading.is_none())
        };
        self.run_until(2 * REQUEST_TIMEOUT_NS + 4 * SECOND, is_answered);
        self.demand("a client is not answered", is_answered);
        if self.plan.regions > 0 {
            self.check_planner();
        }
        if !self.replace_strangers() {
            self.counts.lost += 1;
            return self.check_history();
        }
        // A prefix that is gathered has hundreds of ranges to move.
        let factor = if self.plan.spreads { 10 } else { 1 };
        self.run_until(factor * RECOVERY_NS, Self::is_settled);
        self.demand("prefixes do not come to rest", Self::is_settled);
        for home in HOMES {
            let servers = self.servers_of(home);
            if self.violation.is_none() && servers.len() != 1 {
                self.fail(format!("keys of '{home}' are served by {servers:?}"));
            }
        }
        self.run_until(AGREEMENT_NS, |world| world.misled().is_none());
        if self.violation.is_none()
            && let Some(text) = self.misled()
        {
            self.fail(format!("{text}; {}", self.show()));
        }
        if self.plan.transacting_clients > 0 {
            return self.check_transactions_end();
        }
        self.end_all_waits();
        for client in 0..self.clients.len() {
            let home = HOMES[client % HOMES.len()];
            self.ask_at_last(client, &places::counter(home), &Operation::Increment);
        }
        for name in places::all(&self.plan).chain(places::all_of_pairs()) {
            let client = self.rng.usize(..self.clients.len());
            self.ask_at_last(client, &name, &Operation::Get);
        }
        self.look_at_elements();
        self.catch_up();
        self.check_history();
    }

    /// Whether no prefix is moving.
    fn is_settled(&self) -> bool {
        let mut all = self.case.truth.values();
        all.all(|DecidedState { authority, .. }| {
            authority.unsettled().next().is_none() && authority.reshapes().next().is_none()
        })
    }

    /// The first error in a node's directory, if there is one.
    fn misled(&self) -> Option<String> {
        let mut owners = BTreeMap::new();
        for (group, truth) in &self.case.truth {
            for (prefix, owned) in truth.authority.owned() {
                owners.insert(prefix.to_vec(), (*group, owned.epoch));
            }
        }
        let root = &self.case.truth.get(&ROOT_GROUP)?.authority;
        for node in self.nodes.values() {
            let view = node
                .running
                .as_ref()?
                .services
                .cluster_node
                .directory()
                .snapshot();
            for prefix in PREFIXES {
                let known = view.owner_of_prefix(prefix.as_bytes());
                let known = known.map(|owner| (owner.group, owner.epoch));
                let owner = owners.get(prefix.as_bytes()).copied();
                if known != owner {
                    let id = node.id;
                    return Some(format!(
                        "node {id} takes {known:?} for the owner of '{prefix}', which is {owner:?}"
                    ));
                }
            }
            for home in HOMES {
                let known = view.owner(home.as_bytes()).1.group;
                let is_child = self.case.truth.values().any(|it| {
                    it.authority
                        .domain(home.as_bytes())
                        .is_some_and(|it| it.is_child())
                });
                if !is_child && self.servers_of(home) != [known] {
                    return Some(format!(
                        "node {} sends keys of '{home}' to {known}",
                        node.id
                    ));
                }
            }
            for (group, record) in root.groups() {
                let known = view.group(group).map(|known| known.configuration);
                let newest = u64::from(self.newest_configuration(group).id.0);
                let is_known = known == Some(newest) && u64::from(record.configuration) == newest;
                if !is_known {
                    let (id, told) = (node.id, record.configuration);
                    return Some(format!(
                        "node {id} has configuration {known:?} of group {group}, the root group \
                         {told}, and the newest is {newest}"
                    ));
                }
            }
        }
        None
    }

    /// Sends a request that has to succeed by now.
    fn ask_at_last(&mut self, client: usize, name: &str, operation: &Operation) {
        let node = self.clients[client].node;
        let what = format!("{operation:?} of {name} through node {node}");
        self.insist(&what, |world| {
            world.ask_for(client, name, operation.clone());
            Some(client)
        });
    }

    /// A description of what clusters with one group do not have.
    pub(super) fn describe(&self) -> String {
        let mut text = String::new();
        for (group, truth) in &self.case.truth {
            text += &format!("\ngroup {group} at {}:", truth.applied);
            for (prefix, domain) in truth.authority.domains() {
                text += &format!("\n  '{}' {domain:?}", prefix.escape_ascii());
            }
        }
        for node in self.nodes.values() {
            if let Some(process) = &node.running {
                text += &format!("\nnode {}:", node.id);
                text += &process.services.drivers.describe();
                text += &process.services.abandoned_waiters.describe();
                for (group, replica) in &process.group_replicas {
                    let waiters = &replica.shared.state().waiters;
                    if !waiters.is_empty() {
                        let waiting = Vec::from_iter(waiters.ids());
                        let served = Vec::from_iter(waiters.served());
                        text +=
                            &format!(" (group {group}: {waiting:?} wait, {served:?} are served)");
                    }
                }
            }
        }
        for (at, client) in self.clients.iter().enumerate() {
            if let Some(wait) = &client.wait {
                let node = client.node;
                text += &format!("\nclient {at} at node {node} waits: {}", wait.describe());
            }
        }
        text
    }
}
