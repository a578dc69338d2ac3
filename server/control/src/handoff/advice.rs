//! Asks all nodes where the requests come from, and says which prefixes and children would be better
//! off in another region, or in one group. These functions block.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::time::Duration;

use bailiwick_cluster::node_core::NodeCore;
use bailiwick_cluster::remote::RemoteRequest;
use bailiwick_cluster::routing::internal_request::{self, Reply};
use bailiwick_cluster::routing::locator::Locator;
use bailiwick_directory::directory::membership::Liveness;
use bailiwick_directory::directory::{SurveyOrder, choose_home, survey_level};
use bailiwick_frame::Protocol;
use bailiwick_keyspace::codec::Reader;
use bailiwick_replication::{GroupId, NodeId};
use bailiwick_runtime::{threads, wait};
use bailiwick_state_machine::commands::CommandError;

use super::crossings::linked_stems;
use super::demand::Demand;
use super::gathering::{GatherAdvice, GatherPlanner};
use super::order::{self, cluster_node};

/// Number of nodes that are asked at the same time.
const ASKED_AT_ONCE: usize = 32;
/// Time for which a survey outlasts its next order.
pub(super) const SURVEY_GRACE: Duration = Duration::from_secs(15);

/// A move that would save requests a trip to another region.
pub struct Advice {
    /// A prefix or a child.
    pub prefix: Vec<u8>,
    pub from: GroupId,
    pub to: GroupId,
    pub region: String,
    pub requests: u64,
    /// How many more of them would have stayed in their region.
    pub saved: u64,
}

/// Counts the requests for a while, and returns both kinds of advice below `under`, the best first.
///
/// # Errors
/// A node that seems to be alive has not counted all that time.
pub fn advise(
    node: &NodeCore,
    under: &[u8],
    period: Duration,
) -> Result<(Vec<Advice>, Vec<GatherAdvice>), CommandError> {
    let directory = &cluster_node(node)?.directory;
    let orders = [0, SurveyOrder::CROSSINGS].map(|parent| {
        let id = fastrand::u64(..);
        let keep_ms = (period + SURVEY_GRACE).as_millis() as u64;
        let order = SurveyOrder {
            id,
            parent,
            salt: id,
            keep_ms,
        };
        let _ = collect(node, order, id);
        SurveyOrder {
            keep_ms: 0,
            ..order
        }
    });
    wait::pause(period);
    let [demands, crossings] = orders.map(|order| {
        collect(node, order, order.salt).map_err(|silent| {
            CommandError::composed(format!(
                "TRYAGAIN Node {silent} has not counted its clients' requests, so the advice could be \
                 wrong; see CLUSTER MEMBERS and CLUSTER UPGRADE"
            ))
        })
    });
    let (demands, mut sets) = (demands?, linked_stems(&crossings?));
    sets.retain(|set| set.keys().any(|it| it.starts_with(under)));
    if !sets.is_empty() {
        // A prefix that a partial directory lacks would be taken for a new one.
        node.complete_directory(b"")?;
    }
    let view = directory.snapshot();
    let regional = demands.iter().filter(|(name, it)| {
        name.starts_with(under) && !name.is_empty() && it.clear_leader().is_some()
    });
    let names = regional
        .clone()
        .map(|it| it.0)
        .chain(sets.iter().flat_map(|it| it.keys()));
    let is_child = |name: &&[u8]| view.children().child_of(name).is_some();
    let mut locator = Locator::new(
        &view,
        names.map(Vec::as_slice).filter(is_child).collect(),
        false,
    );
    while let Some((group, command)) = locator.request(&view) {
        locator.answered(&view, order::run(node, group, &command));
    }
    locator
        .error()
        .map_or(Ok(()), |it| Err(CommandError::composed(it)))?;
    let advice = regional.filter_map(|(name, demand)| {
        let is_movable = !view.is_spread(name) && view.open().route(name).is_none();
        let from = match view.owner_of_prefix(name) {
            Some(owner) => is_movable.then_some(owner.group)?,
            None => *locator
                .homes
                .get(name)
                .filter(|_| !locator.homeless.contains(name))?,
        };
        let (region, present) = (demand.clear_leader()?, node.region_of_group(from));
        Some(Advice {
            prefix: name.clone(),
            from,
            to: choose_home(name, &node.homes_in(region, name))?,
            region: region.to_owned(),
            requests: demand.total(),
            saved: demand.of(region) - present.map_or(0, |it| demand.of(&it)),
        })
    });
    let mut advice = Vec::from_iter(advice.filter(|it| it.saved > 0));
    advice.sort_unstable_by(|a, b| (b.saved, &a.prefix).cmp(&(a.saved, &b.prefix)));
    let planner = GatherPlanner {
        node,
        view: &view,
        children: &locator,
        demands: &demands,
    };
    let mut gatherings = Vec::from_iter(sets.iter().flat_map(|it| planner.plan(it)));
    gatherings.retain(|it| it.prefix.starts_with(under));
    gatherings.sort_by_key(|it| Reverse(it.crossings));
    Ok((advice, gatherings))
}

/// Gives all living nodes an order, and returns what they have counted since the last one, whose
/// salt was `salt`; or a node that has not.
pub(super) fn collect(
    node: &NodeCore,
    order: SurveyOrder,
    salt: u64,
) -> Result<HashMap<Vec<u8>, Demand>, NodeId> {
    let mut members =
        (node.cluster_node()).map_or_else(Vec::new, |it| it.cluster_members.members());
    members.retain(|it| it.liveness != Liveness::Dead);
    let ask = |id| {
        let reply = node
            .remote
            .ask(id, RemoteRequest::Survey(order), Protocol::Resp2);
        match internal_request::parse(&reply.ok()?) {
            Ok(Reply::Bulk(report)) => report,
            _ => None,
        }
    };
    let (mut demands, mut level, mut silent) = (HashMap::new(), 0, None);
    for some in members.chunks(ASKED_AT_ONCE) {
        std::thread::scope(|scope| {
            let spawn = |id| threads::spawn_scoped(scope, "survey", move || ask(id));
            for (member, asked) in Vec::from_iter(some.iter().map(|it| (it, spawn(it.node)))) {
                let report = asked.ok().and_then(|it| it.join().ok()).flatten();
                match report.and_then(|it| add(&mut demands, &member.facts.region, &it)) {
                    Some(own) => level = level.max(own),
                    None => silent = Some(member.node),
                }
            }
        });
    }
    demands.retain(|name, _| u64::from(survey_level(name, salt)) >= level);
    silent.map_or(Ok(demands), Err)
}

/// Adds a report, and returns its level.
fn add(demands: &mut HashMap<Vec<u8>, Demand>, region: &str, report: &[u8]) -> Option<u64> {
    let mut reader = Reader::new(report);
    let level = reader.varint().ok()?;
    while !reader.is_done() {
        let demand = demands.entry(reader.string().ok()?.to_vec()).or_default();
        demand.add(region, reader.varint().ok()?);
    }
    Some(level)
}
