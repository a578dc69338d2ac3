//! Status reports that nodes send each other while somebody has a console open.
//!
//! Only a leader knows the lag in its group, and only a node itself its traffic and round trips. So
//! the node of the console asks all others, and keeps their latest answers. Reports are for people:
//! nothing is decided by them, and a missing one leaves a gap on the page.
//!
//! A message is one byte for its kind; a report follows it as JSON. Unknown kinds are ignored, and
//! builds without this service ignore all of its messages.

mod report;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use bailiwick_cluster::group::NodeServices;
use bailiwick_cluster::node_key::PublicKey;
use bailiwick_cluster::service::Service;
use bailiwick_replication::link::{Frame, Hello};
use bailiwick_replication::{GroupId, NodeId};
use bytes::Bytes;
use parking_lot::Mutex;
use serde_json::Value;

pub(crate) use report::{listed_prefixes, own_id, prefix_id};

use crate::node::Node;

const REQUEST: u8 = 1;
const REPORT: u8 = 2;

/// Minimum time between two rounds of requests, however many consoles are open.
const ASK_EVERY: Duration = Duration::from_millis(400);
/// Age at which a report is no longer shown.
const OUTDATED: Duration = Duration::from_secs(5);
/// Maximum time for which the first round is awaited, and the interval between checks.
const FIRST_WAIT: Duration = Duration::from_millis(600);
const CHECK_EVERY: Duration = Duration::from_millis(10);
/// Maximum size of a report.
const REPORT_MAX_BYTES: usize = 2 << 20;

/// Asks for reports, and answers such requests.
#[derive(Default)]
pub(crate) struct StatusService {
    node: OnceLock<Weak<Node>>,
    state: Arc<Mutex<StatusState>>,
}

#[derive(Default)]
struct StatusState {
    asked: Option<Instant>,
    /// The latest report of each node, with the time of its arrival.
    reports: BTreeMap<NodeId, (Instant, Bytes)>,
    /// Nodes that wait for this node's report. While there are any, one thread is writing it.
    waiting: BTreeSet<NodeId>,
}

impl StatusService {
    /// Names the node to report on, which is created after the ports that use this service.
    pub(crate) fn attach(&self, node: &Arc<Node>) {
        self.node.get_or_init(|| Arc::downgrade(node));
    }

    fn node(&self) -> Option<Arc<Node>> {
        self.node.get()?.upgrade()
    }

    /// Returns the latest reports, and asks for new ones. Waits only if there are no recent ones.
    pub(crate) async fn collect(&self) -> BTreeMap<NodeId, Value> {
        let started = Instant::now();
        let is_first = self.recent().is_empty();
        let asked = self.ask_all();
        while is_first && self.recent().len() < asked && started.elapsed() < FIRST_WAIT {
            tokio::time::sleep(CHECK_EVERY).await;
        }
        let parse = |(id, json): (_, Bytes)| Some((id, serde_json::from_slice(&json).ok()?));
        self.recent().into_iter().filter_map(parse).collect()
    }

    fn recent(&self) -> Vec<(NodeId, Bytes)> {
        let reports = &mut self.state.lock().reports;
        reports.retain(|_, (arrived, _)| arrived.elapsed() < OUTDATED);
        reports
            .iter()
            .map(|(id, (_, json))| (*id, json.clone()))
            .collect()
    }

    /// Begins a round if one is due. Returns the number of nodes asked, including this one.
    fn ask_all(&self) -> usize {
        let mut state = self.state.lock();
        let is_due = state.asked.is_none_or(|asked| asked.elapsed() >= ASK_EVERY);
        let Some(node) = self.node().filter(|_| is_due) else {
            return 0;
        };
        state.asked = Some(Instant::now());
        drop(state);
        let own = own_id(&node);
        self.report_to(own);
        let cluster = node.settings.cluster();
        let all = cluster.iter().flat_map(|(cluster, _)| &cluster.nodes);
        1 + all
            .filter(|other| other.id != own && send(&node, other.id, REQUEST, &[]))
            .count()
    }

    /// Has the report written and sent. That waits for replicas, so it takes a thread of its own.
    fn report_to(&self, asker: NodeId) {
        let mut state = self.state.lock();
        let is_idle = state.waiting.is_empty();
        state.waiting.insert(asker);
        if let Some(node) = self.node().filter(|_| is_idle) {
            let (thread, shared) = (
                std::thread::Builder::new().name("status".to_owned()),
                self.state.clone(),
            );
            if thread.spawn(move || answer(&node, &shared)).is_err() {
                state.waiting.clear();
            }
        }
    }
}

fn answer(node: &Node, state: &Mutex<StatusState>) {
    let json = Bytes::from(report::of(node).to_string());
    let waiting = std::mem::take(&mut state.lock().waiting);
    for asker in waiting {
        if asker == own_id(node) {
            state
                .lock()
                .reports
                .insert(asker, (Instant::now(), json.clone()));
        } else if json.len() <= REPORT_MAX_BYTES {
            send(node, asker, REPORT, &json);
        }
    }
}

/// Sends a message; false if there is no link. One is then opened for the next round.
fn send(node: &Node, to: NodeId, kind: u8, content: &[u8]) -> bool {
    let frame = Service::Status.frame([&[kind], content].concat().into());
    node.core.host().is_some_and(|host| {
        host.links().need(to);
        host.links().send(to, frame)
    })
}

impl NodeServices for StatusService {
    fn admit_key(&self, _: &Hello, _: PublicKey) -> Result<(), PublicKey> {
        Ok(())
    }

    fn up(&self, _: &Hello) {}

    fn down(&self, node: NodeId) {
        self.state.lock().reports.remove(&node);
    }

    fn received(&self, from: NodeId, frames: Vec<Frame>) {
        for frame in frames {
            match &*frame.payload {
                [REQUEST, ..] => self.report_to(from),
                [REPORT, json @ ..] if json.len() <= REPORT_MAX_BYTES => {
                    let report = (Instant::now(), Bytes::copy_from_slice(json));
                    self.state.lock().reports.insert(from, report);
                }
                _ => {}
            }
        }
    }

    fn called_for(&self, _: NodeId, _: GroupId) {}
}
