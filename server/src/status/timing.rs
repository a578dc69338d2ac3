//! Advice on periods that an operator has set too short for the distances in a group.

use bailiwick_replication::link::LinkState;

use crate::node::Node;

/// Returns a sentence for each such setting of this node.
pub(super) fn advice(node: &Node) -> Vec<String> {
    let Some(host) = node.core.host() else {
        return Vec::new();
    };
    let (timing, own) = (host.config().timing, host.me().node);
    let groups = node.core.group_replicas.all();
    let links = host
        .link_status()
        .into_iter()
        .filter(|link| link.state == LinkState::Up);
    let members = links.filter_map(|link| {
        let group = groups
            .values()
            .find(|it| it.has_member(own) && it.has_member(link.node))?;
        Some((
            host.links().sustained_round_trip(link.node)?,
            link.node,
            group.id(),
        ))
    });
    let Some((round_trip, farthest, group)) = members.max() else {
        return Vec::new();
    };
    let advise = |setting: &str, effect: &str| {
        format!(
            "The {setting} of node {own} is too short for the round trip of {} ms to node \
             {farthest}, so group {} {effect}. Remove the setting to have it adjusted automatically.",
            round_trip.as_millis(),
            node.core.group_name(group)
        )
    };
    let (round_trip_ns, mut advice) = (round_trip.as_nanos() as u64, Vec::new());
    if timing.is_period_too_short(round_trip_ns) {
        advice.push(advise("election-period", "may be unable to elect a leader"));
    }
    if timing.is_lease_too_short(round_trip_ns) {
        advice.push(advise(
            "lease-duration",
            "may need a round trip for each read",
        ));
    }
    advice
}

/// The `election-period` that is set on this node, or 0; `None` without a cluster.
pub(super) fn fixed_election_period_ms(node: &Node) -> Option<u64> {
    let timing = node.core.host()?.config().timing;
    let period_ms = (timing.election_ticks * timing.tick_ns).div_ceil(1_000_000);
    Some(if timing.is_period_fixed { period_ms } else { 0 })
}
