//! [`GroupHooks`]: the ways in which a group reaches the rest of its node.

use std::sync::Arc;

use bailiwick_replication::CausalClock;
use bailiwick_replication::steady_clock::SteadyClock;
use bailiwick_runtime::ThreadPool;

use super::clock::ClockFile;
use super::wakeups::Wakeups;
use super::{ClusterLevel, DiskSpace, NodeMemory, Observer, ProposalForwarder};
use crate::group::NodeRegions;
use crate::trace::Tracer;

/// Callback that gets true when a script has been running for a moment, and false when it is over.
pub type ScriptNotice = dyn Fn(bool) + Send + Sync;

/// The callbacks that a group is created with. They run on its threads, and must not block. A node
/// gives all of them; simulators and tests only those that they need.
#[derive(Clone, Default)]
pub struct GroupHooks {
    /// Observer of what happens to keys.
    pub observer: Option<Arc<dyn Observer>>,
    /// Wake-ups of the node's clients that wait for keys.
    pub wakeups: Option<Arc<Wakeups>>,
    /// Called when the log has changed which prefixes the group serves or has delegated.
    pub on_authority: Option<Arc<dyn Fn() + Send + Sync>>,
    /// Takes over waiting proposals when this node is no longer a member.
    pub on_leaving: Option<Arc<ProposalForwarder>>,
    pub on_script: Option<Arc<ScriptNotice>>,
    /// Queue for the spans of traced writes.
    pub tracer: Option<Arc<Tracer>>,
    /// The free space of the disk that the node's groups share.
    pub disk_space: Arc<DiskSpace>,
    /// The memory of all the node's data, which shares one limit.
    pub memory: Arc<NodeMemory>,
    pub tier: Arc<super::NodeTier>,
    /// The highest level that the node's groups may use.
    pub cluster_level: Arc<ClusterLevel>,
    /// Gives entries their moments.
    pub causal_clock: Option<&'static CausalClock>,
    /// Returns the node's steady clock, from which new groups start.
    pub steady_clock: Option<fn() -> SteadyClock>,
    pub clock_file: Arc<ClockFile>,
    /// Where the nodes are.
    pub regions: Arc<NodeRegions>,
    pub threads: GroupThreads,
}

/// The threads that a node's groups share. A group has one only while it has work for it.
#[derive(Clone)]
pub struct GroupThreads {
    pub(crate) replicas: Arc<ThreadPool>,
    pub(crate) checkpoints: Arc<ThreadPool>,
    pub(crate) scripts: Arc<ThreadPool>,
}

impl GroupThreads {
    pub(crate) fn pools(&self) -> [&Arc<ThreadPool>; 2] {
        [&self.replicas, &self.checkpoints]
    }
}

impl Default for GroupThreads {
    fn default() -> Self {
        Self {
            replicas: ThreadPool::new("replica"),
            checkpoints: ThreadPool::new("checkpoint"),
            scripts: ThreadPool::new("scripts"),
        }
    }
}
