//! `REPLICAOF` and `SLAVEOF`: following a Redis server, and the failovers of Redis Sentinel.
//!
//! An address outside the cluster is a server to follow, until `NO ONE`. Either order is refused
//! where it would lose data, unless it ends with `FORCE`, which Sentinel never sends.
//!
//! A group chooses its leader itself, and replaces a dead one without help. Sentinel's commands can
//! still be followed: the node that it promotes shall lead (`NO ONE`), and so shall the node that
//! others are told to follow (`host port`). So Sentinel's view and the group's become the same. OK
//! means that the leadership was requested and a majority is there; the change takes some
//! hundredths of a second.

use std::sync::Arc;

use bailiwick_cluster::residency::check_replicaof;
use bailiwick_directory::cluster_file::Address;
use bailiwick_frame::Args;
use bailiwick_group::group::{Change, Survey};
use bailiwick_replication::NodeId;
use bailiwick_services::follow::{Consent, FollowHost, Master, check_reachable, masters_of};
use bailiwick_settings::config::master_address;
use bailiwick_state_machine::commands::{CommandError, Outcome, is_option};

use super::info::SENTINEL;
use super::{NodeContext, NodeOutcome};
use crate::node::Node;

#[derive(Debug)]
enum ReplicaOf {
    NoOne,
    Server(Address),
    /// All masters of the Redis Cluster that this server is in.
    Cluster(Address),
}

/// `REPLICAOF <NO ONE | host port | CLUSTER host:port> [FORCE]`.
pub(super) fn replicaof(context: &mut NodeContext<'_>) -> NodeOutcome {
    let (node, order) = (context.node.clone(), parse(context.args)?);
    let client = context.session.client.address.clone();
    let consent = match context.args.len() {
        3 if context.session.client.name.lock().starts_with(SENTINEL) => Consent::Sentinel,
        3 => Consent::Usual,
        4 if is_option(context.args, 3, "force") => Consent::Forced,
        _ => return Err(CommandError::arity(context.command.name)),
    };
    context.blocking(move |out| {
        carry_out(&node, order, consent, &client)?;
        out.ok();
        Ok(())
    })
}

fn parse(args: Args<'_>) -> Result<ReplicaOf, CommandError> {
    let [first, second] = [1, 2].map(|at| String::from_utf8_lossy(args.arg(at)));
    if is_option(args, 1, "no") && is_option(args, 2, "one") {
        return Ok(ReplicaOf::NoOne);
    }
    if is_option(args, 1, "cluster")
        && let Ok(seed) = second.parse()
    {
        return Ok(ReplicaOf::Cluster(seed));
    }
    if !matches!(second.parse::<u16>(), Ok(1..)) {
        return Err(CommandError::text("ERR Invalid master port"));
    }
    let address = master_address(&first, &second);
    address
        .map(ReplicaOf::Server)
        .ok_or(CommandError::text("ERR Invalid master host"))
}

fn carry_out(node: &Arc<Node>, order: ReplicaOf, consent: Consent, client: &str) -> Outcome {
    let host: Arc<dyn FollowHost> = node.clone();
    let masters = match &order {
        ReplicaOf::NoOne if node.following.is_active(&host) => Vec::new(),
        ReplicaOf::NoOne => {
            return node
                .core
                .place()
                .map_or(Ok(()), |own| promote(node, own.node, client));
        }
        ReplicaOf::Server(address) => match node.node_at(address) {
            Some(member) => return promote(node, member, client),
            None => vec![Master::at(address.clone())],
        },
        ReplicaOf::Cluster(seed) => masters_of(seed, &host.settings())
            .map_err(|error| CommandError::composed(format!("ERR {seed}: {error}")))?,
    };
    if !masters.is_empty() {
        check_replicaof(&node.core, &node.core.policies())?;
    }
    if !masters.is_empty() && node.core.policies().iter().any(|it| it.1.each.is_some()) {
        return Err(CommandError::text(
            "ERR a cluster with a rule EACH cannot follow a Redis master; set EACH after the switch",
        ));
    }
    if let (ReplicaOf::Server(address) | ReplicaOf::Cluster(address), Some(_)) =
        (&order, node.core.place())
    {
        // A Sentinel with an outdated address must not make a whole cluster read-only.
        check_reachable(address, &host.settings()).map_err(|error| {
            CommandError::composed(format!(
                "ERR {address} is not a node of this cluster, and cannot be followed: {error}"
            ))
        })?;
    }
    tracing::info!(
        client,
        ?order,
        ?consent,
        "REPLICAOF names the servers to follow"
    );
    let done = node.following.order(&host, masters, consent);
    done.map_err(|error| {
        tracing::warn!(client, %error, "REPLICAOF is answered with an error");
        CommandError::composed(format!("ERR {error}"))
    })
}

fn promote(node: &Node, member: NodeId, client: &str) -> Outcome {
    tracing::info!(
        client,
        node = member.0,
        "REPLICAOF requested a change of leader"
    );
    let group_replica = node.core.group().and_then(|group| group.group_replica());
    let group_replica = group_replica.ok_or(CommandError::Loading)?;
    let survey = group_replica.survey().ok_or(CommandError::Loading)?;
    check(member, &group_replica.group_name(), &survey)?;
    group_replica.order(Change::Transfer(member));
    Ok(())
}

/// Refuses a leader that the group cannot have.
fn check(node: NodeId, name: &str, survey: &Survey) -> Outcome {
    if !survey.members.contains(&node) {
        return Err(CommandError::composed(format!(
            "ERR node {node} is no member of group '{name}' and cannot lead it; see GROUP ADD"
        )));
    }
    if !survey.has_majority() || !survey.present.contains(&node) {
        return Err(CommandError::composed(format!(
            "ERR node {node} cannot lead group '{name}' now: it takes a majority of the members; see \
             GROUP INFO"
        )));
    }
    Ok(())
}
