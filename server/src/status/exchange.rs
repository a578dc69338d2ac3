//! Asking all nodes for their reports.
//!
//! Nodes below level 9 have a service of its own for that. Its message is one byte for its kind, and a
//! report follows it as JSON.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bailiwick_directory::node_key::PublicKey;
use bailiwick_group::group::NodeServices;
use bailiwick_group::service::Service;
use bailiwick_replication::link::{Frame, Hello};
use bailiwick_replication::{Feature, GroupId, NodeId};
use bailiwick_runtime::{Wait, blocking};
use bailiwick_state_machine::commands::CommandError;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::report;
use crate::node::Node;
use crate::node::all_nodes::{self, Gap, Question};

const REQUEST: u8 = 1;
const REPORT: u8 = 2;

/// Minimum time between two rounds for those who poll, however many they are.
const POLL_EVERY: Duration = Duration::from_millis(400);
/// Age at which reports are no longer shown.
const OUTDATED: Duration = Duration::from_secs(5);
/// Maximum size of a report that a released node takes.
const RELEASED_BYTES_MAX: usize = 2 << 20;
const CHECK_EVERY: Duration = Duration::from_millis(10);

/// Asks for a node's report.
#[derive(Serialize, Deserialize)]
pub(crate) struct ReportQuestion;

impl Question for ReportQuestion {
    const NAME: &str = "report";
    type Answer = Box<RawValue>;

    fn answer(&self, node: &Arc<Node>) -> Result<Self::Answer, CommandError> {
        Ok(serde_json::from_slice(&own_report(node)).expect("a report is JSON"))
    }
}

/// Returns a report that is not older than this call. Callers that wait at the same time share one.
fn own_report(node: &Node) -> Bytes {
    let asked = Instant::now();
    let mut own = node.status_reports.own.lock();
    own.take_if(|(begun, _)| *begun < asked);
    let (_, json) = own.get_or_insert_with(|| {
        let (begun, report) = (Instant::now(), report::of(node));
        let json = serde_json::to_vec(&report).expect("a report has only text and numbers");
        (begun, json.into())
    });
    json.clone()
}

/// Returns new reports of all nodes that answer in time. Blocks.
pub(super) fn collect(node: &Arc<Node>) -> Vec<(NodeId, Bytes)> {
    let answers = all_nodes::ask(node, &ReportQuestion);
    let given = answers.given.into_iter();
    let given = given.map(|(id, json)| (id, Bytes::copy_from_slice(json.get().as_bytes())));
    let released = answers
        .missing
        .0
        .into_iter()
        .filter(|it| it.1 == Gap::Outdated);
    given
        .chain(ask_released(node, released.map(|it| it.0).collect()))
        .collect()
}

/// Begins a round for those who poll, if one is due.
pub(super) fn refresh(node: &Arc<Node>) {
    let mut polled = node.status_reports.polled.lock();
    if polled.is_collecting
        || polled
            .collected_at
            .is_some_and(|at| at.elapsed() < POLL_EVERY)
    {
        return;
    }
    let node = node.clone();
    let round = move || {
        let reports = collect(&node);
        let mut polled = node.status_reports.polled.lock();
        (polled.reports, polled.collected_at) = (reports, Some(Instant::now()));
        polled.is_collecting = false;
    };
    polled.is_collecting = blocking::try_start(round).is_ok();
}

/// Returns the reports of the last such round, unless they are outdated, of the nodes within reach.
pub(super) fn latest(node: &Node) -> Vec<(NodeId, Bytes)> {
    let (missing, polled) = (node.missing_nodes(), node.status_reports.polled.lock());
    let is_recent = polled
        .collected_at
        .is_some_and(|at| at.elapsed() < OUTDATED);
    let reports = polled
        .reports
        .iter()
        .filter(|it| is_recent && !missing.contains(&it.0));
    reports.cloned().collect()
}

fn ask_released(node: &Node, mut nodes: Vec<NodeId>) -> Vec<(NodeId, Bytes)> {
    let (began, mut reports) = (Instant::now(), Vec::new());
    let reports_at_all =
        |id| (node.core.host()).is_some_and(|it| it.knows(id, Feature::STATUS_REPORTS));
    nodes.retain(|id| reports_at_all(*id));
    nodes.iter().for_each(|id| send(node, *id, REQUEST, &[]));
    let wait = Wait::at_most(all_nodes::PATIENCE).every(CHECK_EVERY);
    while !nodes.is_empty() && wait.again() {
        let arrived = node.status_reports.of_released.lock();
        nodes.retain(|id| {
            let report = arrived.get(id).filter(|(at, _)| *at >= began);
            reports.extend(report.map(|(_, json)| (*id, json.clone())));
            report.is_none()
        });
    }
    reports
}

fn send(node: &Node, to: NodeId, kind: u8, content: &[u8]) {
    if let Some(host) = node.core.host() {
        let frame = Service::Status.frame([&[kind], content].concat().into());
        host.links().send(to, frame);
    }
}

/// Takes the requests and reports of released nodes.
pub(crate) struct StatusService(Weak<Node>);

impl StatusService {
    pub(crate) fn of(node: &Arc<Node>) -> Self {
        Self(Arc::downgrade(node))
    }
}

impl NodeServices for StatusService {
    fn admit_key(&self, _: &Hello, _: PublicKey) -> Result<(), PublicKey> {
        Ok(())
    }

    fn up(&self, _: &Hello) {}

    fn down(&self, other: NodeId) {
        if let Some(node) = self.0.upgrade() {
            node.status_reports.of_released.lock().remove(&other);
        }
    }

    fn received(&self, from: NodeId, frames: Vec<Frame>) {
        for frame in frames {
            let Some(node) = self.0.upgrade() else {
                return;
            };
            match &*frame.payload {
                [REQUEST, ..] => {
                    // Writing a report waits for replicas. Without a thread, the node asks again.
                    let _ = blocking::try_start(move || {
                        let json = own_report(&node);
                        if json.len() <= RELEASED_BYTES_MAX {
                            send(&node, from, REPORT, &json);
                        }
                    });
                }
                [REPORT, json @ ..] => {
                    let report = (Instant::now(), Bytes::copy_from_slice(json));
                    node.status_reports.of_released.lock().insert(from, report);
                }
                _ => {}
            }
        }
    }

    fn called_for(&self, _: NodeId, _: GroupId) {}
}
