//! Operators' orders about open prefixes. Each is an entry in the log of the prefix's home group.
//!
//! A move can fail because of its keys, so an order waits for the outcome as long as a client's
//! command may take. If the move takes longer, it continues in the background.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bailiwick_authority::authority::Refusal;
use bailiwick_authority::authority::{AfterClosing, OpenRecord, OpenStage};
use bailiwick_authority::policy::Policies;
use bailiwick_cluster::node_core::NodeCore;
use bailiwick_cluster::open_replicas::OpenService;
use bailiwick_cluster::residency;
use bailiwick_cluster::routing::internal_request::Reply;
use bailiwick_frame::ChangeRefusal;
use bailiwick_frame::ErrorCode;
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_replication::{Feature, GroupId, NodeId};
use bailiwick_runtime::Wait;
use bailiwick_state_machine::commands::{CommandError, Outcome};

use super::settings::{OpenOptions, OpenSettings};
use crate::handoff::order::{self, Decision, cluster_node, deadline, explain};
use crate::handoff::ranges;

/// Maximum wait for the locks of a prefix to end, and the interval between tries.
const LOCKS_PATIENCE: Duration = Duration::from_secs(10);
const LOCKS_POLL: Duration = Duration::from_millis(10);

/// Maximum wait for links to the nodes of a new placement.
const LINKS_PATIENCE: Duration = Duration::from_secs(2);

/// Maximum number of open prefixes: each takes two threads on every node.
const MAX_OPEN_PREFIXES: usize = 64;
const ASK_AGAIN: Duration = Duration::from_millis(20);
/// Maximum wait for the nodes of a new prefix to compare their copies.
const SETTLE_PATIENCE: Duration = Duration::from_secs(3);

/// Whether a prefix is open or about to be, as far as this node knows.
#[must_use]
pub fn is_open(node: &NodeCore, prefix: &[u8]) -> bool {
    let stage = node
        .cluster_node()
        .and_then(|it| Some(it.directory.view().open().record(prefix)?.stage));
    stage.is_some_and(|stage| stage != OpenStage::Closed)
}

/// Creates an open prefix, with the keys that its parent has of it.
pub fn create(node: &NodeCore, prefix: &[u8], options: &OpenOptions) -> Outcome {
    let settings = first_settings(node, prefix, options)?;
    let view = cluster_node(node)?.directory.snapshot();
    if view.owner_of_prefix(prefix).is_some() || is_open(node, prefix) {
        let known = view
            .open()
            .record(prefix)
            .and_then(|it| OpenSettings::of(it));
        let advice = "exists; change it with PREFIX SET, or with PREFIX MOVE prefix OPEN";
        return (known == Some(settings))
            .then_some(())
            .ok_or_else(|| about("EXISTS", prefix, advice));
    }
    if view.under(prefix).next().is_some() {
        return Err(about(
            "ERR",
            prefix,
            "cannot be open, because it has prefixes below it; see PREFIX LIST",
        ));
    }
    let home = order::parent_owner(&view, prefix);
    order::log_decision(node, prefix, Decision::Create(home))?;
    ranges::await_whole(node, prefix, home)?;
    let outcome = begin_opening(node, prefix, &settings, AfterClosing::Drop);
    if outcome.is_err() {
        await_drop(node, prefix)?;
    }
    outcome
}

/// Waits until a prefix that could not be opened is gone, so that the order can be repeated.
fn await_drop(node: &NodeCore, prefix: &[u8]) -> Outcome {
    let directory = &cluster_node(node)?.directory;
    let wait = Wait::until(deadline(node)).on(directory.changes());
    let is_leaving = || {
        let view = directory.view();
        let record = view.open().record(prefix);
        view.owner_of_prefix(prefix).is_some()
            && record
                .is_some_and(|it| it.stage == OpenStage::Closed && it.after == AfterClosing::Drop)
    };
    while is_leaving() && wait.again() {}
    Ok(())
}

/// Waits a moment for the nodes of a prefix to count for reads. A node without files cannot tell a
/// new prefix from lost copies until it has compared them with all others, and a cut before that
/// would make reads fail.
pub fn await_nodes(node: &NodeCore, service: &OpenService, prefix: &[u8]) {
    let wait = Wait::until(deadline(node).min(Instant::now() + SETTLE_PATIENCE)).every(ASK_AGAIN);
    let is_settled = || {
        let reports = service.reports(prefix);
        !reports.is_empty() && reports.values().all(|it| it.figure("lost_copies") == 0)
    };
    while !is_settled() && wait.again() {}
}

/// Makes a strong prefix open.
pub fn open(node: &NodeCore, prefix: &[u8], options: &OpenOptions) -> Outcome {
    let home = cluster_node(node)?.directory.view().home(prefix).1.group;
    ranges::await_whole(node, prefix, home)?;
    begin_opening(
        node,
        prefix,
        &first_settings(node, prefix, options)?,
        AfterClosing::Stay,
    )
}

/// Changes the settings of an open prefix.
pub fn set(node: &NodeCore, prefix: &[u8], options: &OpenOptions) -> Outcome {
    let (home, record) = find(node, prefix, OpenStage::Open)?;
    let mut settings = OpenSettings::of(&record).unwrap_or_default();
    let mut next = record.next(OpenStage::Open);
    let options = confined(node, &node.policies(), prefix, options, false)?;
    let before = settings.clone();
    settings.change(&options, &regions(node)?, next.version)?;
    check_live_copies(node, &before, &settings)?;
    settings.spans_regions &= knows_rules(node);
    next.settings = settings.encode();
    log(node, home, &next)
}

/// Refuses a new placement that would leave keys without a quorum on reachable nodes, unless they
/// are no better off now.
fn check_live_copies(node: &NodeCore, before: &OpenSettings, next: &OpenSettings) -> Outcome {
    if (&before.nodes, before.copies) == (&next.nodes, next.copies) {
        return Ok(());
    }
    let host = cluster_node(node)?.host();
    let wait = Wait::at_most(LINKS_PATIENCE).every(ASK_AGAIN);
    let unreachable = |settings: &OpenSettings| {
        let owners = settings
            .nodes
            .iter()
            .filter(|it| it.weight > 0)
            .map(|it| it.id);
        Vec::from_iter(
            owners.filter(|id| *id != host.me().node && host.reach(*id, Instant::now()).is_none()),
        )
    };
    let lacking_copies = |settings: &OpenSettings, unreachable: &[NodeId]| {
        let live = settings.copies.saturating_sub(unreachable.len());
        settings.read.max(settings.write).saturating_sub(live)
    };
    loop {
        let (former, missing) = (unreachable(before), unreachable(next));
        let lacking = lacking_copies(next, &missing);
        let adds_missing = missing.iter().any(|it| !former.contains(it));
        if lacking == 0 || lacking <= lacking_copies(before, &former) && !adds_missing {
            return Ok(());
        }
        if !wait.again() {
            return Err(absent(missing[0]));
        }
    }
}

/// Changes the nodes of a prefix for the planner, unless its record has another version by now.
pub fn rearrange(
    node: &NodeCore,
    (prefix, version): (&[u8], u64),
    weights: &BTreeMap<NodeId, u32>,
    forgotten: Option<NodeId>,
) -> Outcome {
    let (home, record) = find(node, prefix, OpenStage::Open)?;
    if record.version != version {
        return Err(CommandError::composed(format!(
            "ERR {}",
            ChangeRefusal::Outdated
        )));
    }
    let mut settings = OpenSettings::of(&record).unwrap_or_default();
    let (mut next, spans_regions) = (record.next(OpenStage::Open), settings.spans_regions);
    let options = OpenOptions::of_nodes(weights.clone(), forgotten);
    let options = confined(node, &node.policies(), prefix, &options, false)?;
    settings.change(&options, &regions(node)?, next.version)?;
    settings.spans_regions = spans_regions;
    next.settings = settings.encode();
    log(node, home, &next)
}

/// Returns options that keep a prefix within its rule. A new one gets the regions of that, unless the
/// options name nodes or regions.
///
/// # Errors
/// They name any outside it.
pub fn confined(
    node: &NodeCore,
    policies: &Policies,
    prefix: &[u8],
    options: &OpenOptions,
    is_new: bool,
) -> Result<OpenOptions, CommandError> {
    let (mut options, cluster) = (options.clone(), regions(node)?);
    let Some((_, allowed)) = policies.within(prefix) else {
        return Ok(options);
    };
    if is_new {
        options.default_to(
            allowed
                .iter()
                .filter(|it| cluster.values().any(|known| known == *it)),
        );
    }
    let named = cluster
        .iter()
        .filter(|(id, region)| options.names(**id, region));
    residency::check_nodes(node, policies, prefix, named.map(|(id, _)| *id))?;
    Ok(options)
}

/// Whether all nodes can read [`OpenSettings::spans_regions`], and none can go back.
fn knows_rules(node: &NodeCore) -> bool {
    node.has(Feature::OPEN_PREFIX_RULES)
}

/// Makes an open prefix strong.
pub fn close(node: &NodeCore, prefix: &[u8], after: AfterClosing, keeps_newest: bool) -> Outcome {
    let (home, record) = find(node, prefix, OpenStage::Open)?;
    if after == AfterClosing::Drop {
        Refusal::check_drop(&node.policies(), prefix)?;
    }
    check_linked(node, &OpenSettings::of(&record).unwrap_or_default())?;
    let after = if after == AfterClosing::Move(home) {
        AfterClosing::Stay
    } else {
        after
    };
    if let AfterClosing::Move(to) = after {
        order::check_reachable(node, prefix, Decision::Move(to))?;
    }
    let next = OpenRecord {
        after,
        keeps_newest,
        failure: String::new(),
        ..record.next(OpenStage::Draining)
    };
    log(node, home, &next)?;
    await_outcome(node, home, prefix)
}

fn begin_opening(
    node: &NodeCore,
    prefix: &[u8],
    settings: &OpenSettings,
    if_failed: AfterClosing,
) -> Outcome {
    let (home, record) = find(node, prefix, OpenStage::Closed)?;
    let mut next = OpenRecord {
        prefix: record.prefix,
        version: record.version + 1,
        instance: record.version + 1,
        stage: OpenStage::Open,
        settings: settings.encode(),
        ..OpenRecord::default()
    };
    // The group refuses this shortcut if it has keys.
    match log(node, home, &next) {
        Err(error) if error.code() == ErrorCode::Phase => {}
        outcome => return outcome,
    }
    (next.stage, next.after) = (OpenStage::Filling, if_failed);
    log(node, home, &next)?;
    await_outcome(node, home, prefix)
}

fn first_settings(
    node: &NodeCore,
    prefix: &[u8],
    options: &OpenOptions,
) -> Result<OpenSettings, CommandError> {
    let cluster_node = cluster_node(node)?;
    if !cluster_node.host().all_know(Feature::OPEN_PREFIXES) {
        return Err(CommandError::text(
            "ERR a node runs a version without open prefixes; upgrade all nodes first",
        ));
    }
    if cluster_node.directory.view().open().under(b"").count() >= MAX_OPEN_PREFIXES {
        return Err(CommandError::composed(format!(
            "ERR a cluster has at most {MAX_OPEN_PREFIXES} open prefixes"
        )));
    }
    let wait = Wait::until(deadline(node)).on(cluster_node.directory.changes());
    let hash_seed = loop {
        // A node that has just started knows the root group only from the cluster's file.
        match cluster_node.directory.view().group(ROOT_GROUP) {
            Some(root) if root.databases > 0 => break root.hash_seed,
            _ if !wait.again() => return Err(CommandError::Loading),
            _ => {}
        }
    };
    let mut settings = OpenSettings {
        hash_seed,
        ..OpenSettings::default()
    };
    let options = confined(node, &node.policies(), prefix, options, true)?;
    settings.change(&options, &regions(node)?, 0)?;
    settings.spans_regions &= knows_rules(node);
    check_linked(node, &settings).map(|()| settings)
}

fn regions(node: &NodeCore) -> Result<BTreeMap<NodeId, String>, CommandError> {
    let cluster = cluster_node(node)?.host().cluster();
    Ok(cluster
        .nodes
        .iter()
        .map(|node| (node.id, node.region.clone()))
        .collect())
}

/// Waits until this node is linked with all nodes of a prefix.
fn check_linked(node: &NodeCore, settings: &OpenSettings) -> Outcome {
    let (host, until) = (cluster_node(node)?.host(), deadline(node));
    let wait = Wait::until(until).every(ASK_AGAIN);
    let is_missing = |id: &NodeId| *id != host.me().node && host.reach(*id, until).is_none();
    while let Some(id) = settings.nodes.iter().map(|it| it.id).find(is_missing) {
        if !wait.again() {
            return Err(absent(id));
        }
    }
    Ok(())
}

/// Returns the home group of a prefix and its record, which has to be in this stage.
fn find(
    node: &NodeCore,
    prefix: &[u8],
    stage: OpenStage,
) -> Result<(GroupId, OpenRecord), CommandError> {
    let home = cluster_node(node)?.directory.view().home(prefix).1.group;
    if prefix.is_empty() {
        return Err(CommandError::text("ERR the empty prefix cannot be open"));
    }
    let record = read(node, home, prefix)?;
    let record = record.ok_or_else(|| {
        about(
            "NOPREFIX",
            prefix,
            "does not exist, or is being moved; see PREFIX LIST",
        )
    })?;
    match record.stage {
        present if present == stage => Ok((home, record)),
        OpenStage::Open => Err(about("EXISTS", prefix, "is open already; see PREFIX SET")),
        OpenStage::Closed => Err(about(
            "ERR",
            prefix,
            "is not open; see PREFIX MOVE prefix OPEN",
        )),
        _ => Err(about("MOVING", prefix, "is being moved; see PREFIX INFO")),
    }
}

fn await_outcome(node: &NodeCore, home: GroupId, prefix: &[u8]) -> Outcome {
    let directory = &cluster_node(node)?.directory;
    let wait = Wait::until(deadline(node)).every(ASK_AGAIN);
    while wait.again() {
        // The group no longer has the record if the prefix has moved on or was dropped.
        if let Ok(Some(record)) = read(node, home, prefix)
            && !record.settings.is_empty()
        {
            directory.learn_open(&record);
        }
        if let Some(record) = directory.view().open().record(prefix)
            && matches!(record.stage, OpenStage::Open | OpenStage::Closed)
        {
            let failed = || CommandError::composed(record.failure.clone());
            return record.failure.is_empty().then_some(()).ok_or_else(failed);
        }
    }
    Ok(())
}

fn read(node: &NodeCore, home: GroupId, prefix: &[u8]) -> Result<Option<OpenRecord>, CommandError> {
    match order::run(node, home, &[b"_OPENED".to_vec(), prefix.to_vec()]) {
        Ok(Reply::Bulk(Some(bytes))) => Ok(OpenRecord::decode(&bytes).ok()),
        Ok(_) => Ok(None),
        Err(failure) => Err(explain(node, &failure)),
    }
}

/// Has a home group decide on the next version of a record. It refuses while keys are locked, and
/// keeps new locks away until it is asked again.
pub(super) fn log(node: &NodeCore, home: GroupId, next: &OpenRecord) -> Outcome {
    let command = [b"_OPEN".to_vec(), next.prefix.clone(), next.encode()];
    let wait = Wait::at_most(LOCKS_PATIENCE).every(LOCKS_POLL);
    while let Err(failure) = order::run(node, home, &command) {
        if failure.code() != ErrorCode::Locked {
            return Err(explain(node, &failure));
        }
        if !wait.again() {
            let text = "has keys that transactions keep locked; see CLUSTER TRANSACTIONS";
            return Err(about("TRYAGAIN", &next.prefix, text));
        }
    }
    cluster_node(node)?.directory.learn_open(next);
    Ok(())
}

/// Returns the error for a node without which an order cannot be carried out.
pub(super) fn absent(id: NodeId) -> CommandError {
    CommandError::composed(format!(
        "CLUSTERDOWN Node {id} has to take part, but cannot be reached or is catching up, so nothing \
         was done. Try again later; if it is lost for good, see NODES and FORGET in PREFIX HELP"
    ))
}

fn about(code: &str, prefix: &[u8], text: &str) -> CommandError {
    CommandError::composed(format!("{code} Prefix '{}' {text}", prefix.escape_ascii()))
}
