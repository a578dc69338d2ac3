//! Asks all nodes about a prefix, or has them purge it. These functions block.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use bailiwick_cluster::remote::RemoteRequest;
use bailiwick_cluster::routing::internal_request::{self, Reply};
use bailiwick_frame::{Encoder, Protocol};
use bailiwick_replication::{GroupId, NodeId};
use bailiwick_runtime::{Wait, threads};
use bailiwick_state_machine::commands::{CommandError, Outcome};
use parking_lot::Mutex;

use super::feeds::LEFTOVERS_MAX;
use super::holding::{self, Holding};
use super::purge;
use crate::node::Node;

/// Maximum number of nodes that are asked at once.
const ASKED_MAX: usize = 32;
/// Maximum number of nodes that an error names.
const NAMED_MAX: usize = 8;
/// Interval for asking whether keys have arrived.
const LOOK_AGAIN: Duration = Duration::from_millis(50);

/// The answer of each node, or why there is none.
pub(crate) type NodeHoldings = BTreeMap<NodeId, Result<Holding, String>>;

/// Asks all nodes what they have of the keys that begin with `head`.
pub(crate) fn check(node: &Node, head: &[u8]) -> NodeHoldings {
    match node.core.host() {
        Some(_) => ask_all(node, &RemoteRequest::Check(head.to_vec())),
        None => [(NodeId(1), Ok(holding::of(node, head)))].into(),
    }
}

/// Like [`check`], once no such keys are on their way, the survey `is_final`, or a client's timeout is
/// over.
///
/// The groups answer one after another, so a whole move may pass between two answers. Only a survey
/// that begins after one without a move is sure to show where the keys have gone.
pub(super) fn check_at_rest(
    node: &Node,
    head: &[u8],
    is_final: impl Fn(&NodeHoldings) -> bool,
) -> NodeHoldings {
    let wait = Wait::at_most(node.core.group_replicas.request_timeout()).every(LOOK_AGAIN);
    let mut was_at_rest = false;
    loop {
        let survey = check(node, head);
        let is_moving = survey.values().flatten().any(|it| it.is_moving);
        let is_over = match is_moving {
            true => is_final(&survey) || !wait.again(),
            false => was_at_rest || is_final(&survey),
        };
        if is_over {
            return survey;
        }
        was_at_rest = !is_moving;
    }
}

/// Has all nodes purge their files. Those that can do so, whatever happens to the others.
///
/// # Errors
/// Something may be left on a node.
pub(crate) fn purge(node: &Node, head: &[u8]) -> Outcome {
    let survey = match node.core.host() {
        Some(_) => {
            check_at_rest(node, head, |_| false);
            ask_all(node, &RemoteRequest::Purge(head.to_vec()))
        }
        None => [(NodeId(1), purge::here(node, head))].into(),
    };
    forget_residues(node, &survey);
    let failed = |(id, it): (&NodeId, &Result<_, String>)| {
        Some(format!("node {id}: {}", it.as_ref().err()?))
    };
    let failures = Vec::from_iter(survey.iter().filter_map(failed));
    if failures.is_empty() {
        return check_feeds(&survey, head).and(check_forgotten(node, head));
    }
    Err(CommandError::composed(format!(
        "TRYAGAIN {} of {} nodes may still have leftovers of '{}'; the others are purged. See to \
         these, and repeat the order: {}",
        failures.len(),
        survey.len(),
        head.escape_ascii(),
        failures[..failures.len().min(NAMED_MAX)].join("; ")
    )))
}

/// Purges a node that is about to be forgotten, and so will not be asked again. Returns whether it has
/// no data left.
pub(crate) fn erase(node: &Node, id: NodeId) -> bool {
    let wait = Wait::at_most(node.core.group_replicas.request_timeout()).every(LOOK_AGAIN);
    loop {
        match ask(node, id, &RemoteRequest::Check(Vec::new())) {
            // Its replicas retire shortly after it has left their groups.
            Ok(holding) if !holding.keys.is_empty() && wait.again() => {}
            Ok(_) => {
                return ask(node, id, &RemoteRequest::Purge(Vec::new()))
                    .is_ok_and(|it| it.keys.is_empty());
            }
            Err(_) => return false,
        }
    }
}

/// Returns the forgotten nodes whose data directories may still have data.
pub(crate) fn forgotten(node: &Node) -> NodeHoldings {
    let entries = node.roster.get().into_iter().flat_map(|it| it.unerased());
    entries
        .map(|entry| {
            let holding = Holding {
                region: entry.region,
                leftovers: Some("it was forgotten without being purged".to_owned()),
                ..Holding::default()
            };
            (entry.id, Ok(holding))
        })
        .collect()
}

fn check_forgotten(node: &Node, head: &[u8]) -> Outcome {
    let named = Vec::from_iter(
        forgotten(node)
            .into_keys()
            .take(NAMED_MAX)
            .map(|id| format!("node {id}")),
    );
    named.is_empty().then_some(()).ok_or_else(|| CommandError::composed(format!(
        "ERR the present nodes are purged, but forgotten ones may still have leftovers of '{}': {}. Delete \
         their data directories, and confirm that with CLUSTER FORGET node-id ERASED",
        head.escape_ascii(),
        named.join(", ")
    )))
}

fn check_feeds(survey: &NodeHoldings, head: &[u8]) -> Outcome {
    let leftovers = survey.values().flatten().flat_map(|it| &it.feeds);
    let streams = BTreeMap::from_iter(leftovers.map(|it| (&it.stream, &it.min_id)));
    let trims = streams
        .iter()
        .take(LEFTOVERS_MAX)
        .map(|(stream, id)| format!("XTRIM \"{stream}\" MINID {id}"));
    streams.is_empty().then_some(()).ok_or_else(|| CommandError::composed(format!(
        "ERR old files are purged, but feeds still have former values or deleted keys of '{}'. When their \
         consumers have caught up, trim them and repeat the purge: {}",
        head.escape_ascii(),
        Vec::from_iter(trims).join("; ")
    )))
}

/// Lets each group forget the residues that all its members had before they purged their files.
fn forget_residues(node: &Node, survey: &NodeHoldings) {
    let groups = || survey.values().flatten().flat_map(|it| &it.groups);
    let mut purged = BTreeSet::new();
    for group in groups().filter(|it| !it.members.is_empty()) {
        let of_member = |id: &u64| {
            let holding = survey.get(&NodeId(*id))?.as_ref().ok()?;
            holding
                .groups
                .iter()
                .find(|it| it.id == group.id && it.members == group.members)
        };
        let all_had = |residue: &&(Vec<u8>, u64)| {
            (group.members.iter())
                .all(|id| of_member(id).is_some_and(|it| it.residues.contains(residue)))
        };
        purged.extend(
            group
                .residues
                .iter()
                .filter(all_had)
                .map(|it| (group.id, it)),
        );
    }
    let send = |(group, (prefix, stamp)): (u32, &(Vec<u8>, u64))| {
        let words = [b"_PURGED", &prefix[..], &stamp.to_string().into_bytes()];
        internal_request::send(&node.core, GroupId(group), &words)
    };
    for sent in Vec::from_iter(purged.into_iter().map(send)) {
        // A residue that stays only asks for another purge.
        let _ = sent.wait();
    }
}

/// Writes this node's answer for the one that has asked.
pub(crate) fn answer(holding: &Result<Holding, String>, out: &mut Encoder<'_>) {
    out.bulk(&serde_json::to_vec(holding).expect("it has only texts and numbers"));
}

fn ask_all(node: &Node, request: &RemoteRequest) -> NodeHoldings {
    let cluster = node.core.host().map(|host| host.cluster());
    let nodes = cluster.as_ref().map_or(&[][..], |it| &it.nodes);
    let (next, survey) = (AtomicUsize::new(0), Mutex::new(NodeHoldings::new()));
    let work = || {
        while let Some(entry) = nodes.get(next.fetch_add(1, Ordering::Relaxed)) {
            let answer = ask(node, entry.id, request);
            survey.lock().insert(entry.id, answer);
        }
    };
    thread::scope(|scope| {
        for _ in 1..nodes.len().min(ASKED_MAX) {
            // With fewer threads it only takes longer.
            let _ = threads::spawn_scoped(scope, "survey", work);
        }
        work();
    });
    survey.into_inner()
}

fn ask(node: &Node, id: NodeId, request: &RemoteRequest) -> Result<Holding, String> {
    let reply = node
        .core
        .remote
        .ask(id, request.clone(), Protocol::Resp2)
        .ok();
    let answer = match reply.map(|reply| internal_request::parse(&reply)) {
        Some(Ok(Reply::Bulk(Some(json)))) => serde_json::from_slice(&json).ok(),
        _ => None,
    };
    let silent = "it cannot be reached, is loading, or runs an older version";
    answer.unwrap_or_else(|| Err(silent.to_owned()))
}
