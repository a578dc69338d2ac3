//! What SLOWLOG and HOTKEYS know about the clients of other nodes.
//!
//! A slow command enters the slow log at once, with the number of its node. That node is then asked
//! for the client. While a node tracks hot keys, it collects the reads that other members of its
//! groups answer. Nothing waits for these messages, and a lost one leaves a gap in a report.

mod message;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bailiwick_directory::node_key::PublicKey;
use bailiwick_group::group::NodeServices;
use bailiwick_group::group::batch_clients::BatchName;
use bailiwick_group::service::Service;
use bailiwick_replication::link::{Frame, Hello};
use bailiwick_replication::{Feature, GroupId, NodeId};
use bailiwick_runtime::{threads, wait};
use bailiwick_state_machine::state::{PROXIED, TimedCommand};

use super::Node;
use crate::hotkeys::{RequestRole, Usage};
use crate::slowlog::SlowClient;
use message::DiagnosticMessage;

/// Time between two reports of a member on its reads.
const REPORT_EVERY: Duration = Duration::from_millis(250);

impl Node {
    /// Records a command that has run here for a client of another node.
    pub(super) fn note_for_others(&self, batch: BatchName, timed: TimedCommand<'_>) {
        let TimedCommand {
            command,
            args,
            nanos,
            ..
        } = timed;
        if self.hotkeys.is_on() && self.rule_against(args.iter().skip(1)).is_none() {
            let usage = Usage::of(args, nanos, timed.reply_bytes);
            let read_in = batch.reads.then_some(batch.group);
            self.hotkeys
                .count((command, args), usage, read_in, self.part_in(batch));
        }
        self.note_run_time(command, nanos);
        let from = NodeId((batch.origin.0 & !PROXIED).into());
        let client = || SlowClient {
            via: Some(from.0),
            ..SlowClient::default()
        };
        if let Some(entry) = self.record_slow(command, args, nanos / 1000, client) {
            let request = timed.place.request;
            self.send_diagnostic(
                from,
                &DiagnosticMessage::Who {
                    entry,
                    batch,
                    request,
                },
            );
        }
    }

    /// Members time the commands of their own clients. Those of other nodes count where they are read,
    /// or on the leader.
    fn part_in(&self, batch: BatchName) -> RequestRole {
        let group = self.core.group_replicas.get(batch.group);
        let leads = group.is_some_and(|it| it.standing().leads());
        match batch.reads || leads && batch.origin.0 & PROXIED != 0 {
            true => RequestRole::Executor,
            false => RequestRole::Replica,
        }
    }

    /// Has other members report their reads for as long as the present tracking is active, and ends
    /// that on time on an idle node.
    ///
    /// # Errors
    /// The system has no room for another thread.
    pub fn attend_tracking(self: &Arc<Self>) -> std::io::Result<()> {
        let id = self.hotkeys.status().map(|status| status.id);
        let node = Arc::downgrade(self);
        self.order_reads();
        let attend = move || {
            while wait::pause(REPORT_EVERY) {
                let is_meant = |node: &Arc<Self>| node.hotkeys.status().map(|it| it.id) == id;
                if !node
                    .upgrade()
                    .filter(is_meant)
                    .is_some_and(|node| node.order_reads())
                {
                    return;
                }
            }
        };
        threads::spawn("hotkeys", attend).map(drop)
    }

    /// Asks the other members of the groups that this node leads for their reads, and tells them
    /// whether to go on. Returns whether the tracking is active.
    pub fn order_reads(&self) -> bool {
        let Some(status) = self.hotkeys.status() else {
            return false;
        };
        let mut orders = BTreeMap::<NodeId, BTreeSet<GroupId>>::new();
        if let Some(topology) = self.topology().filter(|_| !status.is_shared) {
            for (id, group) in topology
                .groups
                .iter()
                .filter(|it| it.1.leader == Some(topology.me))
            {
                for member in group.members.iter().filter(|it| **it != topology.me) {
                    orders
                        .entry(*member)
                        .or_default()
                        .extend(status.is_active.then_some(*id));
                }
            }
        }
        for (member, groups) in orders {
            self.send_diagnostic(
                member,
                &DiagnosticMessage::Order {
                    tracking: status.id,
                    groups,
                },
            );
        }
        status.is_active
    }

    fn send_diagnostic(&self, to: NodeId, message: &DiagnosticMessage) {
        if let Some(host) = self.core.host()
            && host.knows(to, Feature::REMOTE_CALLS)
        {
            host.links()
                .send(to, Service::Diagnostics.frame(message.encode().into()));
        }
    }

    fn take_diagnostic(&self, from: NodeId, message: DiagnosticMessage) {
        match message {
            DiagnosticMessage::Who {
                entry,
                batch,
                request,
            } => {
                let client = self.profiler.clients.client_of(batch, request);
                if let Some((address, name)) = client.and_then(|id| self.clients.label(id)) {
                    self.send_diagnostic(
                        from,
                        &DiagnosticMessage::Client {
                            entry,
                            address,
                            name,
                        },
                    );
                }
            }
            DiagnosticMessage::Client {
                entry,
                address,
                name,
            } => {
                self.slowlog
                    .lock()
                    .name_client(entry, from.0, address, name);
            }
            DiagnosticMessage::Order { tracking, groups } => {
                if let Some(report) = self.hotkeys.take_order(from, tracking, groups) {
                    self.send_diagnostic(from, &DiagnosticMessage::Report { tracking, report });
                }
            }
            DiagnosticMessage::Report { tracking, report } => {
                self.hotkeys.take_report(tracking, &report)
            }
        }
    }
}

/// Hands the messages of [`Service::Diagnostics`] to a node.
pub struct DiagnosticsService(pub Weak<Node>);

impl NodeServices for DiagnosticsService {
    fn admit_key(&self, _: &Hello, _: PublicKey) -> Result<(), PublicKey> {
        Ok(())
    }

    fn up(&self, _: &Hello) {}

    fn down(&self, _: NodeId) {}

    fn received(&self, from: NodeId, frames: Vec<Frame>) {
        if let Some(node) = self.0.upgrade() {
            let messages = frames
                .iter()
                .filter_map(|it| DiagnosticMessage::decode(&it.payload));
            messages.for_each(|message| node.take_diagnostic(from, message));
        }
    }

    fn called_for(&self, _: NodeId, _: GroupId) {}
}
