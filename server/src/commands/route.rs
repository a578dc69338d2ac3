//! ROUTE: where a key lives, and what becomes of this connection's requests for other groups.

use std::time::Duration;

use bailiwick_cluster::routing::slots::slot_of;
use bailiwick_directory::cluster_file::DEFAULT_GROUP;
use bailiwick_directory::cluster_file::Port;
use bailiwick_frame::Encoder;
use bailiwick_keyspace::SlotRange;
use bailiwick_replication::NodeId;
use bailiwick_state_machine::commands::CommandError;

use super::prefix::open_info;
use super::prefix::{Row, children};
use super::{Flow, NodeContext, NodeOutcome};
use crate::node::Node;
use crate::session::Scope;

/// Id of a node without a cluster.
const ONLY_NODE: NodeId = NodeId(1);
/// Maximum wait for the path of a look-up.
const TRACE_TIMEOUT: Duration = Duration::from_secs(5);

/// Answer of `ROUTE EXPLAIN`.
#[derive(Debug, PartialEq, Eq)]
struct Explained {
    prefix: Vec<u8>,
    group: String,
    epoch: u64,
    leader: Option<NodeId>,
    /// Client address of the leader.
    address: Option<String>,
    members: Vec<NodeId>,
    /// Number of hops from here to the leader.
    hops: Option<u8>,
    slot: u16,
    is_open: bool,
    /// The key's range, if its prefix is spread.
    range: Option<SlotRange>,
}

/// `ROUTE EXPLAIN key`: a map. Where the ring is in use, it ends with the path of a look-up.
pub(super) fn explain(context: &mut NodeContext<'_>) -> NodeOutcome {
    let (node, port, key) = (
        context.node.clone(),
        context.session.port,
        context.args.arg(2),
    );
    if let Some(child) = children::child_named(&node, key).map(<[u8]>::to_vec) {
        let key = key.to_vec();
        return context.blocking(move |out| {
            write(
                look(&node, port, &key, children::home(&node, &child)?),
                0,
                out,
            );
            Ok(())
        });
    }
    let explained = look(&node, port, key, None);
    let cluster_node = context.node.core.cluster_node();
    let on_ring = cluster_node.filter(|it| it.overlay.is_partial() || !it.host().links().is_mesh());
    let Some(overlay) = on_ring.map(|it| it.overlay.clone()) else {
        write(explained, 0, &mut context.encoder());
        return Ok(Flow::Continue);
    };
    context.blocking(move |out| {
        let path = overlay
            .trace(&explained.prefix, TRACE_TIMEOUT)
            .unwrap_or_default();
        write(explained, 1, out);
        out.bulk(b"lookup");
        out.array(path.len());
        path.into_iter().for_each(|node| out.integer(number(node)));
        Ok(())
    })
}

fn number(node: NodeId) -> i64 {
    i64::try_from(node.0).unwrap_or(i64::MAX)
}

/// Writes a map in which `more` fields follow.
fn write(explained: Explained, more: usize, out: &mut Encoder<'_>) {
    out.map(8 + more + usize::from(explained.is_open) + 2 * usize::from(explained.range.is_some()));
    out.bulk(b"prefix");
    out.bulk(&explained.prefix);
    out.bulk(b"group");
    out.bulk(explained.group.as_bytes());
    out.bulk(b"epoch");
    out.integer(i64::try_from(explained.epoch).unwrap_or(i64::MAX));
    out.bulk(b"leader");
    match explained.leader {
        Some(leader) => out.integer(number(leader)),
        None => out.null(),
    }
    out.bulk(b"address");
    match explained.address {
        Some(address) => out.bulk(address.as_bytes()),
        None => out.null(),
    }
    out.bulk(b"members");
    out.array(explained.members.len());
    for member in &explained.members {
        out.integer(number(*member));
    }
    out.bulk(b"hops");
    match explained.hops {
        Some(hops) => out.integer(hops.into()),
        None => out.null(),
    }
    out.bulk(b"slot");
    out.integer(explained.slot.into());
    if explained.is_open {
        open_info::text("kind", "open", out);
    }
    if let Some(range) = explained.range {
        open_info::text("kind", "spread", out);
        open_info::text("slots", &super::prefix::spread::shown(range, range), out);
    }
}

/// `child` is that of the key, if it has a home.
fn look(node: &Node, port: Port, key: &[u8], child: Option<Row>) -> Explained {
    let slot = slot_of(key);
    let (Some(topology), Some(cluster_node)) = (node.topology(), node.core.cluster_node()) else {
        let address = node.addresses(port).first().map(ToString::to_string);
        return alone(slot, address);
    };
    let view = cluster_node.directory.view();
    let (mut prefix, range, mut owner) = view.locate(key);
    if let Some(child) = &child {
        (prefix, owner.group, owner.epoch) = (
            &child.prefix,
            child.group,
            super::prefix::shown_epoch(child.epoch) as u64,
        );
    }
    if let Some((prefix, _)) = view.open().route(key) {
        let members = node.core.open_prefixes.owners(prefix, key);
        return Explained {
            prefix: prefix.to_vec(),
            group: topology.group_name(owner.group),
            epoch: owner.epoch,
            leader: None,
            address: None,
            hops: Some((!members.contains(&topology.me)).into()),
            members,
            slot,
            is_open: true,
            range: None,
        };
    }
    let group = topology.groups.get(&owner.group);
    let leader = group.and_then(|group| group.leader);
    let address = leader
        .and_then(|leader| topology.nodes.get(&leader))
        .map(|leader| topology.address(leader, port).to_string());
    Explained {
        prefix: prefix.to_vec(),
        group: topology.group_name(owner.group),
        epoch: owner.epoch,
        leader,
        address,
        members: group.map_or_else(Vec::new, |group| group.members.clone()),
        hops: leader.map(|leader| u8::from(leader != topology.me)),
        slot,
        is_open: false,
        range,
    }
}

/// Describes a key on a node without a cluster, which has all of them.
fn alone(slot: u16, address: Option<String>) -> Explained {
    Explained {
        prefix: Vec::new(),
        group: DEFAULT_GROUP.to_owned(),
        epoch: 1,
        leader: Some(ONLY_NODE),
        address,
        members: vec![ONLY_NODE],
        hops: Some(0),
        slot,
        is_open: false,
        range: None,
    }
}

/// `ROUTE MODE proxy | redirect`.
pub(super) fn mode(context: &mut NodeContext<'_>) -> NodeOutcome {
    let wanted = context.args.arg(2);
    let redirects = if wanted.eq_ignore_ascii_case(b"redirect") {
        true
    } else if wanted.eq_ignore_ascii_case(b"proxy") {
        false
    } else {
        return Err(CommandError::text(
            "ERR expected proxy (requests for other groups are passed on) or redirect (the client \
             is told where they belong)",
        ));
    };
    context.session.redirects_all = redirects;
    context.ok()
}

/// `ROUTE ATOMIC ON|OFF`.
pub(super) fn atomic(context: &mut NodeContext<'_>) -> NodeOutcome {
    context.session.is_atomic = match &*context.args.arg(2).to_ascii_lowercase() {
        b"on" => true,
        b"off" => false,
        _ => {
            return Err(CommandError::text(
                "ERR expected on (keys of several groups are used in one transaction) or off (such \
                 requests are split or refused)",
            ));
        }
    };
    context.ok()
}

/// `ROUTE SCOPE NODE|CLUSTER`.
pub(super) fn scope(context: &mut NodeContext<'_>) -> NodeOutcome {
    context.session.scope = Some(match &*context.args.arg(2).to_ascii_lowercase() {
        b"node" => Scope::Node,
        b"cluster" => Scope::Cluster,
        _ => {
            return Err(CommandError::text(
                "ERR expected node (commands such as CLIENT LIST and CONFIG SET concern this node) or \
                 cluster (they concern all nodes)",
            ));
        }
    });
    context.ok()
}

/// `ROUTE TOKEN [token]`.
pub(super) fn token(context: &mut NodeContext<'_>) -> NodeOutcome {
    let mut reads = context.session.client.reads.lock();
    match context.args.len() {
        2 => {}
        3 => reads.adopt(&context.node.core, context.args.arg(2))?,
        _ => return Err(CommandError::arity("route|token")),
    }
    let token = reads.token(&context.node.core);
    drop(reads);
    context.encoder().bulk(token.as_bytes());
    Ok(Flow::Continue)
}
