//! Figures about the node's part in its cluster: identity, links, directory and handoffs.

use std::collections::BTreeMap;

use bailiwick_control::upgrade::UpgradeStatus;
use bailiwick_replication::link::{LinkState, LinkStatus};

use super::exposition::{Exposition, Metric, label_value};
use crate::node::Node;

/// Maximum number of spread prefixes that have series.
const SPREAD_MAX: usize = 200;

static LINKS: &[Metric<LinkStatus>] = &[
    ("bailiwick_link_up", "1 if the link is up.", |link| {
        Some((link.state == LinkState::Up).into())
    }),
    (
        "bailiwick_link_round_trip_seconds",
        "Time to the other node and back.",
        |link| Some(link.round_trip?.as_secs_f64()),
    ),
    (
        "bailiwick_link_sent_bytes_total",
        "Bytes sent to the other node.",
        |link| Some(link.sent.iter().map(|it| it.bytes).sum::<u64>() as f64),
    ),
    (
        "bailiwick_link_received_bytes_total",
        "Bytes received from the other node.",
        |link| Some(link.received.iter().map(|it| it.bytes).sum::<u64>() as f64),
    ),
    (
        "bailiwick_link_queued_bytes",
        "Bytes that wait to be sent.",
        |link| Some(link.queued_bytes as f64),
    ),
    (
        "bailiwick_link_connects_total",
        "Times that the link came up.",
        |link| Some(link.connects as f64),
    ),
];

static PREFIXES: &[Metric<Node>] = &[
    (
        "bailiwick_prefixes",
        "Prefixes that this node knows, including the empty one.",
        |node| Some(node.core.cluster_node()?.directory.view().prefix_count() as f64),
    ),
    (
        "bailiwick_children_served",
        "Children of prefixes with EACH in the groups that this node leads.",
        |node| {
            let groups = node.core.group_replicas.all();
            let led = groups.values().filter(|it| it.standing().leads());
            Some(
                led.filter_map(|it| Some(it.glance()?.authority.served_children()))
                    .sum::<u64>() as f64,
            )
        },
    ),
    (
        "bailiwick_handoffs_running",
        "Prefixes that are leaving groups which this node leads.",
        |node| Some(node.handoffs.running().len() as f64),
    ),
    (
        "bailiwick_handoffs_copied_bytes",
        "Bytes that the running handoffs have sent.",
        |node| {
            let running = node.handoffs.running();
            Some(running.iter().map(|it| it.sample().bytes).sum::<u64>() as f64)
        },
    ),
    (
        "bailiwick_handoffs_completed_total",
        "Prefixes that left a group while this node led it.",
        |node| Some(node.handoffs.totals().done as f64),
    ),
    (
        "bailiwick_handoffs_failed_total",
        "Handoffs that were given up.",
        |node| Some(node.handoffs.totals().failed as f64),
    ),
];

static HEALTH: &[Metric<Node>] = &[(
    "bailiwick_ready",
    "1 if the node has loaded, and keeps up with a majority of each of its groups.",
    |node| Some(node.readiness().is_ok().into()),
)];

static UPGRADE: &[Metric<UpgradeStatus>] = &[
    (
        "bailiwick_upgrade_level",
        "The level that the groups may use.",
        |it| Some(it.level.0.into()),
    ),
    (
        "bailiwick_upgrade_held",
        "1 until the upgrade to this node's version is finished.",
        |it| Some((it.level.is_outdated()).into()),
    ),
    (
        "bailiwick_upgrade_old_nodes",
        "Linked nodes that run an older version.",
        |it| Some(it.old.len() as f64),
    ),
    (
        "bailiwick_upgrade_finishes_in_seconds",
        "Time until the upgrade finishes automatically; -1 if none is scheduled.",
        |it| Some(it.finishes_in.map_or(-1.0, |it| it.as_secs_f64())),
    ),
];

pub(super) fn write(node: &Node, out: &mut Exposition) {
    write_identity(node, out);
    out.table(HEALTH, node);
    out.table(UPGRADE, &UpgradeStatus::known_to(&node.core));
    let Some(host) = node.core.host() else {
        return;
    };
    let links = host.link_status().into_iter();
    let links = links.filter(|link| link.state != LinkState::Idle);
    let links: Vec<_> = links.map(|link| (link.node.to_string(), link)).collect();
    out.table_by("peer", LINKS, &links);
    out.table(PREFIXES, node);
    write_ranges(node, out);
}

fn write_ranges(node: &Node, out: &mut Exposition) {
    let view = node.core.cluster_node().map(|it| it.directory.snapshot());
    let Some(view) = view.filter(|view| view.spread_prefixes().next().is_some()) else {
        return;
    };
    out.family(
        "bailiwick_prefix_ranges",
        "Ranges of a spread prefix that a group has, of 256.",
    );
    for prefix in view.spread_prefixes().take(SPREAD_MAX) {
        let mut counts = BTreeMap::<_, u32>::new();
        for (_, owner) in view.ranges_of(prefix) {
            *counts.entry(owner.group).or_default() += 1;
        }
        for (group, count) in counts {
            let (prefix, group) = (label_value(prefix), node.core.group_name(group));
            out.sample(&[("prefix", &prefix), ("group", &group)], count.into());
        }
    }
}

fn write_identity(node: &Node, out: &mut Exposition) {
    out.family(
        "bailiwick_node_info",
        "Always 1; the labels describe the node.",
    );
    let version = ("version", env!("CARGO_PKG_VERSION"));
    let Some((cluster, id)) = node.settings.cluster() else {
        return out.sample(&[version], 1.0);
    };
    let labels = [
        version,
        ("cluster_name", &cluster.name),
        ("node_id", &id.to_string()),
        ("region", cluster.node(id).map_or("", |own| &own.region)),
    ];
    out.sample(&labels, 1.0);
}
