//! Faults of the links between nodes. Clients always reach their own node.

use anyhow::{Context as _, Result, ensure};
use bailiwick_harness::name_server::NameServer;
use bailiwick_harness::relay::Rule;

use super::strike::SHORT;
use super::{Strike, await_members, persist};
use crate::chaos::excuses::Impact;
use crate::chaos::stage::{RELAY_HOST, RELAY_IP, Stage};

pub(crate) fn cut_leader(strike: &mut Strike<'_>) -> Result<()> {
    partition(strike, &[strike.target.leader], Rule::CUT)
}

pub(crate) fn isolate_leader(strike: &mut Strike<'_>) -> Result<()> {
    partition(strike, &[strike.target.leader], Rule::HELD)
}

pub(crate) fn isolate_follower(strike: &mut Strike<'_>) -> Result<()> {
    partition(strike, &[strike.target.follower], Rule::HELD)
}

pub(crate) fn cut_region(strike: &mut Strike<'_>) -> Result<()> {
    let rule = if strike.rng.bool() {
        Rule::CUT
    } else {
        Rule::HELD
    };
    partition(strike, &strike.region(), rule)
}

pub(crate) fn mute_leader(strike: &mut Strike<'_>) -> Result<()> {
    hold_one_way(strike, |leader, other| [leader, other])
}

pub(crate) fn deaf_leader(strike: &mut Strike<'_>) -> Result<()> {
    hold_one_way(strike, |leader, other| [other, leader])
}

pub(crate) fn split_pair(strike: &mut Strike<'_>) -> Result<()> {
    separate(strike, &[strike.target.leader, strike.target.follower])
}

/// All nodes reach only one follower, so the leader loses its quorum without being down.
pub(crate) fn only_bridge(strike: &mut Strike<'_>) -> Result<()> {
    separate(strike, &strike.all_except(&[strike.target.follower]))
}

pub(crate) fn slow_links(strike: &mut Strike<'_>) -> Result<()> {
    strike.begin(Impact::default());
    for from in strike.all_nodes() {
        for to in strike.all_except(&[from]) {
            let rule = Rule::slow(strike.rng.u64(..=10), 5);
            strike.stage.cluster.relay().set(from, to, rule);
        }
    }
    strike.hold()
}

/// All links lose between 0.1 and 2 % of their packets.
pub(crate) fn lose_packets(strike: &mut Strike<'_>) -> Result<()> {
    strike.begin(Impact::default());
    let rule = Rule::OPEN.lossy(strike.rng.u16(1..=20));
    for node in strike.all_nodes() {
        strike.stage.cluster.relay().set_all_of(node, rule);
    }
    strike.hold()
}

/// The files of the certificate change, and each node has to read them without a signal.
pub(crate) fn renew_certificates(strike: &mut Strike<'_>) -> Result<()> {
    const RELOADED: &str = "have changed, and were read again";
    let reloads = |stage: &Stage, node| stage.cluster.output(node).matches(RELOADED).count();
    let nodes = strike.all_nodes().into_iter();
    let before = Vec::from_iter(nodes.map(|it| (it, reloads(strike.stage, it))));
    strike.begin(Impact::default());
    let certificates = strike.stage.certificates.as_ref();
    certificates.context("there are no certificates")?.renew()?;
    persist(strike.context, "the new certificate", || {
        for (node, count) in &before {
            let has_read = reloads(strike.stage, *node) > *count;
            ensure!(has_read, "node {node} has not read it");
        }
        Ok(())
    })?;
    strike.hold_for(0..=0)
}

/// The leader's links break, and have to come back while no lookup of a name ends.
pub(crate) fn silence_names(strike: &mut Strike<'_>) -> Result<()> {
    let names = strike
        .stage
        .libraries
        .names
        .clone()
        .context("there is no name server")?;
    names.set(RELAY_HOST, NameServer::SILENT)?;
    cut_leader(strike)?;
    strike.repair()?;
    await_members(strike.context)?;
    names.set(RELAY_HOST, RELAY_IP)
}

fn partition(strike: &mut Strike<'_>, inside: &[u32], rule: Rule) -> Result<()> {
    strike.begin(Impact {
        cut_off: inside.to_vec(),
        is_partition: true,
        ..Impact::default()
    });
    for far in strike.all_except(inside) {
        for near in inside {
            strike.stage.cluster.relay().set_both(*near, far, rule);
        }
    }
    strike.hold()
}

fn hold_one_way(strike: &mut Strike<'_>, direction: fn(u32, u32) -> [u32; 2]) -> Result<()> {
    let leader = strike.target.leader;
    strike.begin(Impact {
        cut_off: vec![leader],
        ..Impact::default()
    });
    for other in strike.all_except(&[leader]) {
        let [from, to] = direction(leader, other);
        strike.stage.cluster.relay().hold_one_way(from, to);
    }
    strike.hold()
}

/// Holds all links among these nodes. A request that was sent may wait for its link, so only a
/// short fault of this kind has to pass without errors.
fn separate(strike: &mut Strike<'_>, nodes: &[u32]) -> Result<()> {
    strike.begin(Impact {
        hindered: nodes.to_vec(),
        ..Impact::default()
    });
    for (index, one) in nodes.iter().enumerate() {
        for other in &nodes[..index] {
            strike
                .stage
                .cluster
                .relay()
                .set_both(*one, *other, Rule::HELD);
        }
    }
    strike.hold_for(SHORT)
}
