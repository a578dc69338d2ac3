//! The ring in a node: what travels over it, so that a large cluster needs few links.
//!
//! `transport` joins [`bailiwick_ring`] with the links. On top of it, `members` spreads the nodes'
//! bulletins, and `records` those of the directory. `worker` drives all three on the thread of the
//! directory sync, and [`Overlay`] is the handle for other threads.
//!
//! The ring also runs in a mesh, so that it is ready when the cluster grows. Nodes of level 5 are
//! no part of it.
//!
//! **Failures.** Any message may be lost. Neighbours compare digests, and send each other what is
//! missing. Everything here is a hint: no group relies on it for what it serves.

mod coverage;
mod members;
mod note;
mod records;
mod resolver;
mod transport;
mod worker;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, mpsc};
use std::time::Duration;

use arc_swap::{ArcSwap, Guard};
use bailiwick_replication::{GroupId, NodeId};
use bailiwick_ring::{Id, Position, Table};
use parking_lot::Mutex;
use tokio::sync::oneshot;

pub use coverage::ListingCoverage;
pub(crate) use worker::OverlayWorker;

use bailiwick_directory::directory::record::Topic;
use bailiwick_group::group::NodeServices;
use bailiwick_group::service::Service;

/// Maximum number of requests that wait for the ring's thread. Further ones fail.
const REQUESTS_MAX: usize = 1 << 14;

/// The node's publish and subscribe, as the ring's thread sees it. Summaries are opaque here.
pub trait InterestExchange: Send + Sync {
    /// This node's summary with its version, unless that is still the `known` one.
    fn summary(&self, known: Option<u64>) -> Option<(u64, Vec<u8>)>;
    /// Notes that all nodes have this version.
    fn note_spread(&self, version: u64);
    /// Sets the summary of another node; empty if it wants nothing.
    fn set_summary(&self, node: NodeId, summary: &[u8]);
}

/// Records that a partial directory may lack.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WantedRecords {
    /// Those of the prefixes of these keys, unless they were looked up lately.
    Keys(Vec<Vec<u8>>),
    /// The same, but looked up more often, because the group that seems to own them is silent.
    Unanswered(Vec<Vec<u8>>),
    /// Those of this prefix and above it, because a group has contradicted the directory.
    Correction(Vec<u8>),
    /// Those of all prefixes that begin with this, and above it. Every node is asked.
    Under(Vec<u8>),
}

enum OverlayRequest {
    Fetch(WantedRecords, oneshot::Sender<()>),
    List(Vec<u8>, mpsc::Sender<ListingCoverage>),
    Trace(Position, mpsc::Sender<Vec<NodeId>>),
    TellAll(Service, Vec<u8>, mpsc::Sender<()>),
}

/// A node's ring, for any thread.
pub struct Overlay {
    table: Mutex<Table>,
    is_partial: AtomicBool,
    silent_groups: ArcSwap<BTreeSet<GroupId>>,
    requests: Mutex<Vec<OverlayRequest>>,
    wake: OnceLock<Box<dyn Fn() + Send + Sync>>,
    interest: OnceLock<Arc<dyn InterestExchange>>,
    services: Vec<(Service, Arc<dyn NodeServices>)>,
}

impl Overlay {
    pub(crate) fn new(me: NodeId, services: Vec<(Service, Arc<dyn NodeServices>)>) -> Self {
        Self {
            table: Mutex::new(Table::among(Id(me.0), 1, &[])),
            is_partial: AtomicBool::new(false),
            silent_groups: ArcSwap::default(),
            requests: Mutex::default(),
            wake: OnceLock::new(),
            interest: OnceLock::new(),
            services,
        }
    }

    pub(crate) fn set_waker(&self, wake: Box<dyn Fn() + Send + Sync>) {
        self.wake.get_or_init(|| wake);
    }

    /// Connects publish and subscribe, before the node's threads start.
    pub fn set_interest(&self, interest: Arc<dyn InterestExchange>) {
        self.interest.get_or_init(|| interest);
    }

    /// Has the ring's thread look for news at once.
    pub fn wake(&self) {
        self.wake.get().inspect(|wake| wake());
    }

    /// This node's successors, predecessors and fingers.
    #[must_use]
    pub fn table(&self) -> Table {
        self.table.lock().clone()
    }

    /// Whether this node's directory is partial at present.
    #[must_use]
    pub fn is_partial(&self) -> bool {
        self.is_partial.load(Ordering::Relaxed)
    }

    /// The groups on whose hints a partial directory cannot count: they have no known leader, or this
    /// node has no links to a live majority.
    pub fn silent_groups(&self) -> Guard<Arc<BTreeSet<GroupId>>> {
        self.silent_groups.load()
    }

    /// Brings the records of all prefixes that begin with `head` into the directory. Blocks.
    #[must_use]
    pub fn list(&self, head: &[u8], timeout: Duration) -> ListingCoverage {
        let (sender, coverage) = mpsc::channel();
        self.request(OverlayRequest::List(head.to_vec(), sender));
        coverage
            .recv_timeout(timeout)
            .unwrap_or(ListingCoverage::Incomplete)
    }

    /// Brings records into the directory. The receiver completes when that is done or has failed.
    pub fn fetch(&self, wanted: WantedRecords) -> oneshot::Receiver<()> {
        let (done, receiver) = oneshot::channel();
        self.request(OverlayRequest::Fetch(wanted, done));
        receiver
    }

    /// The nodes that a look-up of a prefix visits, this one first; `None` if it fails. Blocks.
    #[must_use]
    pub fn trace(&self, prefix: &[u8], timeout: Duration) -> Option<Vec<NodeId>> {
        let (sender, path) = mpsc::channel();
        self.request(OverlayRequest::Trace(position_of(prefix), sender));
        path.recv_timeout(timeout).ok()
    }

    /// Calls [`NodeServices::heard`] of a service on all other nodes. Blocks, and returns whether
    /// all have confirmed in time.
    pub fn tell_all(&self, service: Service, message: Vec<u8>, timeout: Duration) -> bool {
        let (sender, done) = mpsc::channel();
        self.request(OverlayRequest::TellAll(service, message, sender));
        done.recv_timeout(timeout).is_ok()
    }

    fn request(&self, request: OverlayRequest) {
        let mut requests = self.requests.lock();
        if requests.len() < REQUESTS_MAX {
            requests.push(request);
        }
        drop(requests);
        self.wake();
    }
}

/// The position of a prefix's record.
fn position_of(prefix: &[u8]) -> Position {
    Topic::Prefix(prefix.to_vec()).hash()
}
