//! [`OpenService`]: the open prefixes of a node, as connections and links reach them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Instant;

use bailiwick_directory::directory::OpenPrefixId;
use bailiwick_directory::node_key::PublicKey;
use bailiwick_group::group::NodeServices;
use bailiwick_group::group::clock::boot_ns;
use bailiwick_group::proposal::{Proposal, deliver};
use bailiwick_replication::link::{Frame, Hello};
use bailiwick_replication::{Feature, GroupId, Level, NodeId};
use bytes::Bytes;
use parking_lot::Mutex;

use super::batch;
use super::replica::{OpenEvent, OpenReplica, now};
use super::report::OpenReport;

/// Limits for messages about prefixes that this node has yet to hear of.
const EARLY_MAX_BYTES: usize = 8 << 20;
const EARLY_MAX_NS: u64 = 2_000_000_000;

/// The replicas of all open prefixes.
#[derive(Default)]
pub struct OpenService {
    table: Mutex<OpenTable>,
    /// Why this node cannot load an open prefix or apply its settings, while that lasts.
    pub obstacle: Mutex<Option<String>>,
}

#[derive(Default)]
struct OpenTable {
    /// Replicas with their prefixes, by the numbers that routing uses.
    replicas: BTreeMap<OpenPrefixId, (Vec<u8>, Arc<OpenReplica>)>,
    links: BTreeMap<NodeId, Level>,
    early: VecDeque<EarlyMessage>,
    early_bytes: usize,
}

/// A message from a node that has learned of a prefix sooner than this one.
struct EarlyMessage {
    tag: u64,
    arrived_ns: u64,
    from: NodeId,
    frame: Frame,
}

impl OpenService {
    /// Returns databases with a number of keys of which this node has copies, for each prefix.
    pub fn keys_by_database(&self) -> Vec<(u32, u64)> {
        let prefixes = self.keys_by_prefix().into_iter();
        prefixes.flat_map(|(_, counts)| counts).collect()
    }

    /// The same, apart for each prefix.
    pub fn keys_by_prefix(&self) -> BTreeMap<Vec<u8>, Vec<(u32, u64)>> {
        let replicas = self.table.lock().replicas.clone().into_values();
        let counts = replicas.map(|(prefix, replica)| {
            let counts = replica.state.lock().engine.keys_by_database().collect();
            (prefix, counts)
        });
        counts.collect()
    }

    /// Returns the copies that this node keeps.
    pub fn own_copies(&self) -> Vec<super::OpenCopies> {
        let replicas = self.table.lock().replicas.clone().into_values();
        replicas
            .filter_map(|it| super::OpenCopies::of(it.1))
            .collect()
    }

    /// Returns this node's report on each prefix.
    pub fn own_reports(&self) -> BTreeMap<Vec<u8>, OpenReport> {
        let replicas = self.table.lock().replicas.clone();
        let report = |it: &OpenReplica| OpenReport::of(&it.state.lock().engine, it.host.me().node);
        replicas
            .into_values()
            .map(|(prefix, replica)| (prefix, report(&replica)))
            .collect()
    }

    /// Asks the nodes of a prefix for their reports; silent ones are left out. Blocks.
    pub fn reports(&self, prefix: &[u8]) -> BTreeMap<NodeId, OpenReport> {
        self.replica(prefix)
            .map(|replica| replica.reports())
            .unwrap_or_default()
    }

    /// Replaces this node's journals of a prefix by a snapshot. Blocks; false if that has failed.
    pub fn purge(&self, prefix: &[u8]) -> bool {
        self.replica(prefix).is_none_or(|replica| replica.purge())
    }

    /// Waits until a prefix has removed the values of its expired keys that begin with `head`; false
    /// if that is not done by `until`.
    pub fn await_expired(&self, prefix: &[u8], head: &[u8], until: Instant) -> bool {
        self.replica(prefix)
            .is_none_or(|replica| replica.await_expired(head, until))
    }

    /// Returns the nodes on which the copies of a key belong.
    pub fn owners(&self, prefix: &[u8], key: &[u8]) -> Vec<NodeId> {
        let owners = self
            .replica(prefix)
            .map(|replica| replica.state.lock().engine.owners(key).to_vec());
        owners.into_iter().flatten().map(NodeId).collect()
    }

    /// Runs proposals for a prefix.
    pub(crate) fn submit(&self, id: OpenPrefixId, mut proposals: Vec<Box<Proposal>>) {
        let replica = self.table.lock().replicas.get(&id).map(|it| it.1.clone());
        if let Some(replica) = replica {
            return replica.submit(proposals);
        }
        // The replica is about to begin, or has just ended.
        for proposal in &mut proposals {
            let key = proposal.request.first_key().unwrap_or_default().to_vec();
            batch::hold(proposal, &key);
        }
        deliver(&mut proposals);
    }

    /// The running replica of a prefix.
    pub fn replica(&self, prefix: &[u8]) -> Option<Arc<OpenReplica>> {
        let table = self.table.lock();
        let found = table.replicas.values().find(|(known, _)| known == prefix);
        found.map(|(_, replica)| replica.clone())
    }

    /// Starts to send the requests of a route to a replica.
    pub fn add(&self, route: OpenPrefixId, prefix: &[u8], replica: Arc<OpenReplica>) {
        let mut table = self.table.lock();
        let mut state = replica.state.lock();
        state.engine.set_time(now());
        for (node, link) in &table.links {
            state.engine.set_link(node.0, Some(*link));
        }
        drop(state);
        table.trim_early();
        for early in table
            .early
            .iter_mut()
            .filter(|early| early.tag == replica.tag)
        {
            replica.push(OpenEvent::Message(early.from, early.frame.clone()));
            // A later replica of the same instance must not get it again.
            early.tag = 0;
        }
        table.replicas.insert(route, (prefix.to_vec(), replica));
    }

    /// Stops sending requests to the replica of a route.
    pub fn remove(&self, route: OpenPrefixId) {
        self.table.lock().replicas.remove(&route);
    }

    fn set_link(&self, node: NodeId, link: Option<Level>) {
        let mut table = self.table.lock();
        let before = match link {
            None => table.links.remove(&node),
            Some(level) => table.links.insert(node, level),
        };
        for (_, replica) in table.replicas.values().filter(|_| before != link) {
            replica.push(OpenEvent::Link(node, link));
        }
    }
}

impl OpenTable {
    fn trim_early(&mut self) {
        while let Some(oldest) = self.early.front()
            && (self.early_bytes > EARLY_MAX_BYTES || boot_ns() > oldest.arrived_ns + EARLY_MAX_NS)
        {
            self.early_bytes -= oldest.frame.payload.len();
            self.early.pop_front();
        }
    }
}

impl NodeServices for OpenService {
    fn admit_key(&self, _: &Hello, _: PublicKey) -> Result<(), PublicKey> {
        Ok(())
    }

    fn up(&self, hello: &Hello) {
        let link = Some(hello.level).filter(|it| it.has(Feature::OPEN_PREFIXES));
        self.set_link(hello.node, link);
    }

    fn down(&self, node: NodeId) {
        self.set_link(node, None);
    }

    fn received(&self, from: NodeId, frames: Vec<Frame>) {
        let mut table = self.table.lock();
        for mut frame in frames {
            let Some((content, tag)) = frame.payload.split_last_chunk() else {
                continue;
            };
            let (len, tag) = (content.len(), u64::from_le_bytes(*tag));
            frame.payload.truncate(len);
            if let Some((_, replica)) = table.replicas.values().find(|(_, it)| it.tag == tag) {
                replica.push(OpenEvent::Message(from, frame));
                continue;
            }
            // Otherwise it would keep a whole read buffer alive.
            frame.payload = Bytes::copy_from_slice(&frame.payload);
            table.early_bytes += len;
            table.early.push_back(EarlyMessage {
                tag,
                arrived_ns: boot_ns(),
                from,
                frame,
            });
            table.trim_early();
        }
    }

    fn called_for(&self, _: NodeId, _: GroupId) {}
}
