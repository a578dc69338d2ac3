//! Asking the other nodes for their reports, and answering them.
//!
//! A message is one byte for its kind; a report follows it as JSON. Unknown kinds are ignored, and
//! builds without this service ignore all of its messages.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bailiwick_directory::node_key::PublicKey;
use bailiwick_group::group::NodeServices;
use bailiwick_group::service::Service;
use bailiwick_replication::link::{Frame, Hello};
use bailiwick_replication::{GroupId, NodeId};
use bailiwick_runtime::blocking;
use bytes::Bytes;

use super::{own_id, report};
use crate::node::Node;

const REQUEST: u8 = 1;
const REPORT: u8 = 2;

/// Minimum time between two rounds of requests, however many clients ask.
const ASK_EVERY: Duration = Duration::from_millis(400);
/// Age at which a report is no longer shown.
const OUTDATED: Duration = Duration::from_secs(5);
/// Maximum size of a report.
const REPORT_MAX_BYTES: usize = 2 << 20;

/// Takes the requests and reports of other nodes.
pub(crate) struct StatusService(Weak<Node>);

impl StatusService {
    pub(crate) fn of(node: &Arc<Node>) -> Self {
        Self(Arc::downgrade(node))
    }
}

/// Returns the reports that are not outdated.
pub(super) fn latest(node: &Node) -> Vec<(NodeId, Bytes)> {
    let latest = &mut node.status_reports.lock().latest;
    latest.retain(|_, (arrived, _)| arrived.elapsed() < OUTDATED);
    latest
        .iter()
        .map(|(id, (_, json))| (*id, json.clone()))
        .collect()
}

/// Whether all nodes within reach have reported since this time.
pub(super) fn has_all(node: &Node, since: Instant) -> bool {
    let (mut awaited, missing) = (others(node), node.missing_nodes());
    awaited.retain(|id| !missing.contains(id));
    awaited.push(own_id(node));
    let latest = &node.status_reports.lock().latest;
    let has_reported = |id| latest.get(id).is_some_and(|(at, _)| *at >= since);
    awaited.iter().all(has_reported)
}

fn others(node: &Node) -> Vec<NodeId> {
    let Some((cluster, own)) = node.settings.cluster() else {
        return Vec::new();
    };
    let all = cluster.nodes.iter().map(|entry| entry.id);
    all.filter(|id| *id != own).collect()
}

/// Begins a round if one is due.
pub(super) fn ask_all(node: &Arc<Node>) {
    let mut state = node.status_reports.lock();
    if state.asked.is_some_and(|at| at.elapsed() < ASK_EVERY) {
        return;
    }
    state.asked = Some(Instant::now());
    drop(state);
    report_to(node, own_id(node));
    for other in others(node) {
        send(node, other, REQUEST, &[]);
    }
}

/// Has the report written and sent. That waits for replicas, so it takes a thread of its own.
fn report_to(node: &Arc<Node>, asker: NodeId) {
    let waiting = &mut node.status_reports.lock().waiting;
    let is_idle = waiting.is_empty();
    waiting.insert(asker);
    if is_idle {
        let node = node.clone();
        if blocking::try_start(move || answer(&node)).is_err() {
            waiting.clear();
        }
    }
}

fn answer(node: &Node) {
    let json = serde_json::to_vec(&report::of(node)).expect("a report has only text and numbers");
    let waiting = std::mem::take(&mut node.status_reports.lock().waiting);
    for asker in waiting {
        if asker == own_id(node) {
            keep(node, asker, &json);
        } else if json.len() <= REPORT_MAX_BYTES {
            send(node, asker, REPORT, &json);
        }
    }
}

fn keep(node: &Node, from: NodeId, json: &[u8]) {
    let report = (Instant::now(), Bytes::copy_from_slice(json));
    node.status_reports.lock().latest.insert(from, report);
}

/// Sends a message. If there is no link, one is opened for the next round.
fn send(node: &Node, to: NodeId, kind: u8, content: &[u8]) {
    if let Some(host) = node.core.host() {
        let frame = Service::Status.frame([&[kind], content].concat().into());
        host.links().need(to);
        host.links().send(to, frame);
    }
}

impl NodeServices for StatusService {
    fn admit_key(&self, _: &Hello, _: PublicKey) -> Result<(), PublicKey> {
        Ok(())
    }

    fn up(&self, _: &Hello) {}

    fn down(&self, other: NodeId) {
        if let Some(node) = self.0.upgrade() {
            node.status_reports.lock().latest.remove(&other);
        }
    }

    fn received(&self, from: NodeId, frames: Vec<Frame>) {
        let Some(node) = self.0.upgrade() else {
            return;
        };
        for frame in frames {
            match &*frame.payload {
                [REQUEST, ..] => report_to(&node, from),
                [REPORT, json @ ..] if json.len() <= REPORT_MAX_BYTES => keep(&node, from, json),
                _ => {}
            }
        }
    }

    fn called_for(&self, _: NodeId, _: GroupId) {}
}
