//! How a node that runs alone enters a cluster: `--found`, `--join`, `CLUSTER FOUND` and `MEET`.
//!
//! The flags take the same way as the commands: the node loads its data as one that runs alone, and
//! enters before it lets clients in. Whatever fails, it is still such a node, with all its data.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bailiwick_cluster::routing::internal_request;
use bailiwick_control::joining::{
    JoinError, LoneNode, Roster, RosterRow, RosterService, Seed, ask_to_join,
};
use bailiwick_directory::cluster_file::{Address, DEFAULT_GROUP};
use bailiwick_group::attention::Condition;
use bailiwick_group::group::{Group, Host, ROOT_GROUP};
use bailiwick_runtime::{Wait, threads, wait};
use bailiwick_settings::config::Storage;
use parking_lot::{Mutex, MutexGuard};

use super::gate::gate_of;
use super::membership::Applicant;
use super::own_entry::{FIRST_NODE, Surroundings};
use super::{shards, start_member};
use crate::node::{ClusterEntrance, Node, Shutdown};

/// Time between two attempts of `--join`.
const RETRY: Duration = Duration::from_millis(250);
/// Time between two reports of why it has not succeeded.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum time that an order waits for another one, and for the node's first link.
const PATIENCE: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(10);
/// A node starts at most this many threads when it enters a cluster.
const MEMBER_THREADS: usize = 32;

const IN_MEMORY: &str = "this node has storage memory, so it would forget its cluster at a restart; \
                         start it with --join, or run SAVE and start it with storage disk";

/// Carries out the orders to enter a cluster, one at a time.
#[derive(Default)]
pub(super) struct Entrance {
    turn: Mutex<()>,
}

impl Entrance {
    /// Follows `--found`, `--join` or `--shards`. Waits for seeds that do not answer, since machines
    /// start in any order.
    pub(super) fn follow_flags(&self, node: &Arc<Node>) -> Result<(), JoinError> {
        let settings = node.settings.load_full();
        let seeds = settings.joining.seeds();
        if settings.joining.shards > 1 {
            shards::check_level(&node.core)?;
            let applicant = applicant_with(node, Vec::new(), true)?;
            let (_turn, key) = (self.take_turn()?, applicant.key.public());
            return self.found_as(node, applicant, Some(&shards::cluster_name(key)));
        }
        if seeds.is_empty() {
            return self.found(node, Some(&settings.joining.found), None);
        }
        only_group(node)?
            .check_empty()
            .map_err(JoinError::Refused)?;
        // The wait for a seed can be long. A node that starts may also try with less room.
        let _threads = reserve_threads().ok();
        let (mut prepared, mut report_at) = (None, Instant::now());
        while !node.attention.has(Condition::Closing) {
            let (mut reasons, mut is_refused) = (Vec::new(), false);
            for address in &seeds {
                // The node's own address depends on the route to a seed, so it is chosen only
                // when one can be resolved.
                if let Err(error) = address.resolve() {
                    reasons.push(format!("{address}: {error}"));
                    continue;
                }
                let applicant = match prepared.take() {
                    Some(applicant) => applicant,
                    None => {
                        applicant(node, [address].into_iter().chain(&seeds).cloned().collect())?
                    }
                };
                let seed = Seed::at(address, &applicant.security, &settings.requirepass);
                match seed.and_then(|seed| apply_at(seed, &applicant)) {
                    Ok(roster) => return self.enter(node, applicant, roster),
                    Err(error) => {
                        prepared = Some(applicant);
                        is_refused |= matches!(error, JoinError::Refused(_));
                        reasons.push(format!("{address}: {error}"));
                    }
                }
            }
            let reason = reasons.join("; ");
            if is_refused {
                return Err(JoinError::Refused(format!("cannot join {reason}")));
            }
            if Instant::now() >= report_at {
                report_at = Instant::now() + REPORT_INTERVAL;
                tracing::warn!(reason, "cannot join yet; the node keeps trying");
            }
            wait::pause(RETRY);
        }
        Ok(())
    }

    fn found_as(
        &self,
        node: &Arc<Node>,
        applicant: Applicant,
        name: Option<&str>,
    ) -> Result<(), JoinError> {
        let settings = node.settings.load_full();
        if settings.storage == Storage::Memory && !settings.has_memory_shards() {
            return Err(JoinError::refused(IN_MEMORY));
        }
        let key = applicant.key.public();
        internal_request::run(&node.core, ROOT_GROUP, &[b"_NODEJOIN", key.bytes(), b"0"])?;
        let unique = format!("cluster-{}", &key.to_string()[..8]);
        let mut roster = Roster::new(name.unwrap_or(&unique), DEFAULT_GROUP, vec![FIRST_NODE]);
        roster.merge(&RosterRow::joined(&applicant.entry));
        self.enter(node, applicant, roster)?;
        node.share_users();
        Ok(())
    }

    /// Takes the place that the roster has for this node.
    fn enter(
        &self,
        node: &Arc<Node>,
        applicant: Applicant,
        roster: Roster,
    ) -> Result<(), JoinError> {
        let (settings, group) = (node.settings.load_full(), only_group(node)?);
        let (mut membership, key) = applicant.take_place(&settings, roster)?;
        membership.host.gate = gate_of(node);
        let saved = membership.roster.save(group.data());
        saved
            .and_then(|()| settings.note_joined(group.data(), membership.is_for_shards()))
            .map_err(JoinError::refused)?;
        let listener = membership.listener.take().expect("an applicant listens");
        let host = Host::around(group, membership.host.clone(), key, listener);
        let host = host.map_err(JoinError::refused)?;
        let mut started = Ok(());
        let converted = group.convert(&host, &mut || {
            if !group.standing().takes_part() {
                // It serves no keys of the cluster before it knows the cluster's users.
                node.attention.set(Condition::Loading, true);
            }
            node.take_place(&host);
            started = start_member(node, host.clone(), &membership, &settings);
        });
        converted
            .inspect_err(|_| host.links().close())
            .map_err(JoinError::Refused)?;
        if let Err(error) = started {
            tracing::error!(%error, "the node has entered the cluster, but cannot run in it");
            node.order_shutdown(Shutdown::NoSave);
            return Err(JoinError::refused(error));
        }
        tracing::info!(
            cluster = host.cluster().name,
            node = host.me().node.0,
            "this node is part of the cluster now"
        );
        Ok(())
    }

    /// Two nodes that meet each other at once would wait for ever.
    fn take_turn(&self) -> Result<MutexGuard<'_, ()>, JoinError> {
        let busy = || JoinError::Unavailable("this node is about to enter a cluster".to_owned());
        self.turn.try_lock_for(PATIENCE).ok_or_else(busy)
    }
}

impl ClusterEntrance for Entrance {
    fn found(
        &self,
        node: &Arc<Node>,
        name: Option<&str>,
        client: Option<Address>,
    ) -> Result<(), JoinError> {
        let _turn = self.take_turn()?;
        let _threads = reserve_threads()?;
        self.found_as(node, applicant(node, Vec::from_iter(client))?, name)
    }

    fn meet(&self, node: &Arc<Node>, address: &Address) -> Result<(), JoinError> {
        if node.settings.load().has_memory_shards() {
            return Err(JoinError::refused(IN_MEMORY));
        }
        let (turn, password) = (self.take_turn()?, node.settings.load().requirepass.clone());
        if let Some(roster) = node.roster.get() {
            drop(turn);
            return meet_all(node, roster, address, &password);
        }
        let _threads = reserve_threads()?;
        let applicant = applicant(node, vec![address.clone()])?;
        match (
            Seed::at(address, &applicant.security, &password)?,
            only_group(node)?.check_empty(),
        ) {
            (Seed::Alone(other), _) if other.field("run_id") == Some(&node.run_id) => {
                self.found_as(node, applicant, None)
            }
            (Seed::Alone(other), Err(_)) if !other.has_keys() => {
                self.found_as(node, applicant, None)?;
                invite(node, other)
            }
            (_, Err(reason)) => Err(JoinError::Refused(reason)),
            (seed, Ok(())) => {
                let roster = apply_at(seed, &applicant)?;
                self.enter(node, applicant, roster)?;
                wait_until_loaded(node)
            }
        }
    }
}

/// The group of a node that runs alone.
fn only_group(node: &Node) -> Result<&Arc<Group>, JoinError> {
    if let Some((cluster, id)) = node.settings.cluster() {
        return Err(JoinError::Refused(format!(
            "this is node {id} of the cluster '{}' already",
            cluster.name
        )));
    }
    let group = node.core.group();
    let group = group.ok_or_else(|| JoinError::Unavailable("this node is loading".to_owned()))?;
    match group.has_files() {
        true => Ok(group),
        false => Err(JoinError::refused(IN_MEMORY)),
    }
}

/// Entering cannot be undone halfway, so a node without room for its threads does not begin.
fn reserve_threads() -> Result<threads::Reservation, JoinError> {
    threads::reserve(MEMBER_THREADS).map_err(|error| {
        JoinError::Unavailable(format!(
            "a cluster needs room for {MEMBER_THREADS} more threads on this node: {error}"
        ))
    })
}

fn applicant(node: &Arc<Node>, others: Vec<Address>) -> Result<Applicant, JoinError> {
    applicant_with(node, others, false)
}

fn applicant_with(
    node: &Arc<Node>,
    others: Vec<Address>,
    is_private: bool,
) -> Result<Applicant, JoinError> {
    let surroundings = Surroundings {
        settings: &node.settings.load_full(),
        listening: node.all_addresses(),
        others,
        before: None,
        is_private,
    };
    let mut applicant = Applicant::new(&surroundings, only_group(node)?.data())?;
    applicant.security.gate = gate_of(node);
    Ok(applicant)
}

fn apply_at(seed: Seed, applicant: &Applicant) -> Result<Roster, JoinError> {
    ask_to_join(&seed.into_member()?, &applicant.security, &applicant.entry)
}

/// Has a member meet the nodes at all addresses of a name, since the first may be its own. One
/// success is enough.
fn meet_all(
    node: &Node,
    roster: &RosterService,
    name: &Address,
    password: &[u8],
) -> Result<(), JoinError> {
    let meet = |at: SocketAddr| match Seed::at(&at.into(), &roster.security(), password)? {
        Seed::Member(peer) => roster.compare_with(&peer),
        Seed::Alone(other) => invite(node, other),
    };
    let outcomes = name.resolve()?.into_iter().map(meet);
    let outcome =
        outcomes.reduce(|one, other| one.or_else(|error| other.map_err(|it| error.or(it))));
    outcome.expect("a name that resolves has an address")
}

fn invite(node: &Node, other: LoneNode) -> Result<(), JoinError> {
    let invited = other.invite(&node.peer_address().expect("it is part of a cluster"));
    invited.map_err(|error| JoinError::Refused(format!("the other node answers: {error}")))
}

fn wait_until_loaded(node: &Node) -> Result<(), JoinError> {
    let wait = Wait::at_most(PATIENCE).every(POLL);
    while node.attention.has(Condition::Loading) {
        if !wait.again() || node.attention.has(Condition::Closing) {
            return Err(JoinError::refused(
                "this node has joined, but has no link yet; see CLUSTER LINKS",
            ));
        }
    }
    Ok(())
}
