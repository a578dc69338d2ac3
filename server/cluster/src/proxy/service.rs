//! Joins the request sender and the proxy server with the links.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bailiwick_group::group::proxy_message::{ProxyMessage, RequestBatch};
use bailiwick_group::group::wakeups::{WakeReason, Wakeups};
use bailiwick_group::group::{Host, clock};
use bailiwick_group::group_replicas::GroupReplicas;
use bailiwick_group::proposal::{Proposal, deliver, turn_away};
use bailiwick_group::trace::TraceNotice;
use bailiwick_replication::link::Frame;
use bailiwick_replication::{GroupId, NodeId};
use bailiwick_runtime::threads::{JoinHandle, spawn_early};
use bailiwick_state_machine::commands::CommandError;
use bailiwick_state_machine::state::{Origin, PROXIED};
use bailiwick_state_machine::waiters::WaiterId;
use parking_lot::{Condvar, Mutex};

use super::proxy_server::{ProxyServer, thread_count};
use super::read_traces::ReadTraces;
use super::request_sender::{Groups, RequestSender, Timeouts};
use super::work_queue::WorkQueue;

/// Interval for checking whether something has to be sent again.
const TICK: Duration = Duration::from_millis(5);

/// Executes requests in groups of which this node is no member, and other nodes' requests in this
/// node's groups.
pub struct Proxy {
    request_sender: Mutex<RequestSender>,
    watch: Mutex<Watch>,
    /// Signals that the watch has changed.
    changed: Condvar,
    /// The requests of other nodes.
    queue: Arc<WorkQueue>,
    groups: Box<dyn Groups + Send + Sync>,
    host: Arc<Host>,
    read_traces: OnceLock<Arc<ReadTraces>>,
    /// This node's number.
    node: u32,
    /// Wake-ups of this node's clients that wait for keys.
    wakeups: OnceLock<Arc<Wakeups>>,
}

/// State of the thread that handles missing answers.
#[derive(Default)]
struct Watch {
    /// True if the thread sleeps until there is something to watch. Waking it for each forwarded
    /// request would cost more than the request.
    is_asleep: bool,
    is_over: bool,
}

impl Proxy {
    /// Creates a proxy over a host's links. The incarnation must differ in each run of the node.
    #[must_use]
    pub fn new(
        (node, incarnation): (NodeId, u64),
        timeouts: Timeouts,
        groups: Box<dyn Groups + Send + Sync>,
        host: Arc<Host>,
    ) -> Arc<Self> {
        let origin = Origin {
            node: node.0 as u32 | PROXIED,
            incarnation,
        };
        Arc::new(Self {
            request_sender: Mutex::new(RequestSender::new(origin, timeouts)),
            watch: Mutex::default(),
            changed: Condvar::new(),
            queue: Arc::default(),
            groups,
            host,
            read_traces: OnceLock::new(),
            node: node.0 as u32,
            wakeups: OnceLock::new(),
        })
    }

    /// Starts the threads.
    pub fn start(self: &Arc<Self>, group_replicas: &Arc<GroupReplicas>) -> Vec<JoinHandle<()>> {
        self.request_sender.lock().clients =
            Some(group_replicas.observer.profiler().clients.clone());
        let _ = self.wakeups.set(group_replicas.wakeups.clone());
        let traces = Arc::new(ReadTraces::new(group_replicas.tracer.clone()));
        let _ = self.read_traces.set(traces.clone());
        let server = ProxyServer::new(
            self.host.clone(),
            group_replicas.clone(),
            traces,
            self.queue.clone(),
        );
        let (server, proxy) = (Arc::new(server), self.clone());
        let servers = std::iter::repeat_n(server, thread_count());
        let servers = servers.map(|server| spawn_early("proxy-server", move || server.run()));
        let group_replicas = group_replicas.clone();
        let request_sender = spawn_early("request-sender", move || proxy.run(&group_replicas));
        servers.chain([request_sender]).collect()
    }

    /// Ends the threads; pending requests are not finished.
    pub fn close(&self) {
        self.watch.lock().is_over = true;
        self.changed.notify_all();
        self.queue.close();
    }

    /// Has proposals executed by their groups. Answered ones are put into their mailboxes. Before
    /// the start there is no link, and no thread handles missing answers, so proposals are not
    /// taken.
    pub fn submit(&self, proposals: impl IntoIterator<Item = Box<Proposal>>) {
        if self.wakeups.get().is_none() {
            return turn_away(proposals.into_iter().collect(), &CommandError::Loading);
        }
        self.work(|request_sender, now| request_sender.submit(proposals, now));
        // The thread holds this lock from checking the request sender until it sleeps.
        if self.watch.lock().is_asleep {
            self.changed.notify_all();
        }
    }

    /// A link is up.
    pub fn up(&self, node: NodeId) {
        self.work(|request_sender, _| request_sender.link_up(node));
    }

    /// A link is down.
    pub fn down(&self, node: NodeId) {
        self.work(|request_sender, _| request_sender.link_down(node));
    }

    /// Handles frames from another node's proxy.
    pub fn received(&self, from: NodeId, frames: Vec<Frame>) {
        for frame in frames {
            match ProxyMessage::decode(&frame.payload) {
                Ok(ProxyMessage::Read { group, id, body }) => {
                    let reads = true;
                    self.queue
                        .push_reads(from, RequestBatch { group, reads, id }, body);
                }
                Ok(ProxyMessage::Write { group, body }) => {
                    self.queue.push_writes(from, group, body)
                }
                Ok(ProxyMessage::Woken { waiters }) => self.wake(&waiters),
                Ok(ProxyMessage::RollCall(mut roll)) => {
                    let wakeups = self.wakeups.get();
                    roll.retain(self.node, |id| wakeups.is_some_and(|it| it.is_absent(id)));
                    self.host
                        .links()
                        .send(from, ProxyMessage::Absent(roll).frame());
                }
                Ok(ProxyMessage::Absent(roll)) => self.host.note_absent(from, roll),
                Ok(message) => {
                    self.work(|request_sender, now| request_sender.receive(from, message, now))
                }
                Err(error) => {
                    tracing::error!(peer = from.0, %error, "malformed message; closing the link");
                    self.host.links().cut(from);
                    return;
                }
            }
        }
    }

    /// Handles a notice about reads that another node is about to send.
    pub fn trace_reads(&self, from: NodeId, notice: &TraceNotice) {
        if let Some(traces) = self.read_traces.get() {
            traces.begin(from, notice);
        }
    }

    /// Tells clients of this node to check for their replies.
    fn wake(&self, waiters: &[(u64, u64)]) {
        let Some(wakeups) = self.wakeups.get() else {
            return;
        };
        for &(incarnation, number) in waiters {
            let id = WaiterId {
                node: self.node,
                incarnation,
                number,
            };
            wakeups.wake(id, WakeReason::Look);
        }
    }

    /// The latest known leader of a group: from the answers of its members, or from gossip.
    #[must_use]
    pub fn leader(&self, group: GroupId) -> Option<NodeId> {
        self.request_sender.lock().leader(group, &*self.groups)
    }

    /// The number of times that another member than a group's leader has answered writes.
    #[must_use]
    pub fn follower_answers(&self, group: GroupId) -> u64 {
        let request_sender = self.request_sender.lock();
        let answers = request_sender.follower_answers.get(&group);
        answers.copied().unwrap_or(0)
    }

    /// For each group, the last entry that another node has shown to this one's clients.
    pub(crate) fn positions(&self) -> Vec<(GroupId, u64)> {
        let request_sender = self.request_sender.lock();
        let positions = request_sender.positions.iter();
        positions.map(|(group, it)| (*group, *it)).collect()
    }

    /// Checks again: a leader or member may have become known.
    pub fn look(&self) {
        self.work(|_, _| {});
    }

    /// Runs `act` on the request sender, then sends its messages and delivers its answers.
    fn work(&self, act: impl FnOnce(&mut RequestSender, u64)) {
        let now = clock::boot_ns();
        let mut answered = Vec::new();
        {
            let mut request_sender = self.request_sender.lock();
            let idle_ns = self
                .host
                .config()
                .ring
                .link_idle_ms
                .saturating_mul(1_000_000);
            request_sender.set_link_idle((!self.host.links().is_mesh()).then_some(idle_ns));
            act(&mut request_sender, now);
            request_sender.advance(&*self.groups, now);
            for (to, notice) in request_sender.take_notices() {
                self.host.send_trace_notice(to, &notice);
            }
            for (to, message) in request_sender.take_messages() {
                // If the link has just ended, that will be reported, and the message is sent again.
                self.host.links().send(to, message.frame());
            }
            answered.append(request_sender.take_answered());
        }
        deliver(&mut answered);
    }

    /// The thread that handles missing answers.
    fn run(&self, group_replicas: &GroupReplicas) {
        loop {
            {
                let mut watch = self.watch.lock();
                if watch.is_over {
                    return;
                }
                watch.is_asleep = self.request_sender.lock().is_idle();
                if watch.is_asleep {
                    self.changed.wait(&mut watch);
                    watch.is_asleep = false;
                } else {
                    self.changed.wait_for(&mut watch, TICK);
                }
            }
            self.return_to_own_groups(group_replicas);
            self.work(RequestSender::drop_abandoned);
        }
    }

    /// Gives this node's groups the requests that came before they served, and found no other member.
    fn return_to_own_groups(&self, group_replicas: &GroupReplicas) {
        let serving = |id: GroupId| group_replicas.get(id).filter(|it| it.standing().serves());
        let unsent = self
            .request_sender
            .lock()
            .take_back(|id| serving(id).is_some());
        for proposal in unsent {
            match serving(proposal.request.group()) {
                Some(group) => group.submit(&mut vec![proposal]),
                None => self.submit([proposal]),
            }
        }
    }
}
