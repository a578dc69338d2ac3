//! The system's limit on open files, and the number of clients that it allows.
//!
//! Each client takes a descriptor, and so does each file of the log, each link to another node and
//! each checkpoint that is written or sent. A log that cannot open its next file refuses all
//! writes, so some descriptors are reserved for the node itself, whatever clients do.
//!
//! The limit applies to the process, and several nodes may share one, so the counts here cover all
//! of them. The limit is raised to what they need if the system allows it. Otherwise there can be
//! fewer clients than `max-clients`, and the log says so.
//!
//! Invariant: the number of clients of a process is at most [`room`]. That leaves the nodes what
//! they need for themselves, or half of a limit that is too low for that.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use bailiwick_group::group::{DEFAULT_CHECKPOINT_LOG_BYTES, limit_value_files};
use bailiwick_replication::WalOptions;
use bailiwick_replication::link::LinkLimits;
use parking_lot::Mutex;

/// Descriptors for everything that is not counted separately: checkpoints, settings and ACL files,
/// the runtime and libraries.
const VARIOUS: u64 = 48;
/// Descriptors for the event queue of a thread.
const PER_THREAD: u64 = 4;
/// Connections with another node, two of which are for large transfers.
const PER_NODE: u64 = 4;

/// Files that a node with much data may have open beyond its needs, if the system allows it. A third is
/// for the disk tier, and the rest for the log.
const SPARE_FILES: u64 = 12_288;
/// The tier gets this many of the various descriptors in any case.
const VALUE_FILES: u64 = 16;

/// Connections beyond `max-clients` that the Unix socket and the HTTP port each take, so that a full
/// node does not seem dead to health checks. They are among the various descriptors.
pub const PROBES: usize = 4;

/// Total needs of the nodes in this process.
static WANTED: Mutex<Needs> = Mutex::new(Needs { clients: 0, own: 0 });
/// Maximum number of clients of this process.
static ROOM: AtomicUsize = AtomicUsize::new(usize::MAX);
/// Descriptors that neither clients nor nodes need.
static SPARE: AtomicU64 = AtomicU64::new(0);
/// Current number of clients of this process.
static CLIENTS: AtomicUsize = AtomicUsize::new(0);

/// Room for one more socket on behalf of a client, until this is dropped.
pub struct Descriptor(());

impl Descriptor {
    /// Takes the room of one client; `None` if there is none left.
    #[must_use]
    pub fn reserve() -> Option<Self> {
        admit().then(|| Self(()))
    }
}

impl Drop for Descriptor {
    fn drop(&mut self) {
        release();
    }
}

/// Descriptors that a node needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Needs {
    clients: u64,
    /// For the node itself.
    own: u64,
}

/// The numbers that determine what a node needs.
#[derive(Clone, Copy, Debug)]
pub struct Demand {
    pub max_clients: usize,
    /// Size of the log at which a checkpoint is written.
    pub checkpoint_log_bytes: u64,
    /// Number of threads that serve clients.
    pub threads: usize,
    /// Number of addresses on which each of them listens.
    pub listeners: usize,
    /// Number of other nodes in the cluster.
    pub other_nodes: usize,
}

impl Needs {
    fn of(demand: Demand) -> Self {
        // The log is trimmed one checkpoint behind. With short intervals, it is still kept for members
        // that are away.
        let interval_bytes = (demand.checkpoint_log_bytes).max(DEFAULT_CHECKPOINT_LOG_BYTES);
        let log_bytes = interval_bytes.saturating_mul(2);
        let options = WalOptions::default();
        let log_files = (log_bytes + options.purge_bytes) / options.file_bytes;
        let threads = demand.threads as u64 * (PER_THREAD + demand.listeners as u64);
        let handshakes = match demand.other_nodes {
            0 => 0,
            _ => LinkLimits::default().max_handshakes as u64,
        };
        let links = demand.other_nodes as u64 * PER_NODE + handshakes;
        Self {
            clients: demand.max_clients as u64,
            own: VARIOUS + log_files + threads + links,
        }
    }
}

/// A node's share of the descriptors, until it is dropped.
pub struct Share(Needs);

impl Drop for Share {
    fn drop(&mut self) {
        let mut wanted = WANTED.lock();
        wanted.clients -= self.0.clients;
        wanted.own -= self.0.own;
        fit(*wanted);
    }
}

/// Reserves descriptors for a node that starts. Logs a warning if there can be fewer clients than
/// it allows.
pub fn claim(demand: Demand) -> Share {
    let needs = Needs::of(demand);
    let mut wanted = WANTED.lock();
    wanted.clients += needs.clients;
    wanted.own += needs.own;
    let limit = fit(*wanted);
    limit_value_files((VALUE_FILES + third_of_spare()) as usize);
    let (room, max_clients) = (room(), demand.max_clients);
    if room < max_clients {
        tracing::warn!(
            "max-clients is {room} in this run and not {max_clients}, because the system lets this \
             process open only {limit} files; raise that limit to {} (ulimit -n, or LimitNOFILE= of \
             the service) and start again",
            needs.clients + needs.own
        );
    }
    Share(needs)
}

/// Raises the limit for this many clients, if the system allows it. Returns the resulting maximum.
pub fn make_room(clients: usize) -> usize {
    let mut wanted = *WANTED.lock();
    wanted.clients = wanted.clients.max(clients as u64);
    fit(wanted);
    room()
}

/// Returns the maximum number of clients of this process.
#[must_use]
pub fn room() -> usize {
    ROOM.load(Ordering::Relaxed)
}

/// Returns the maximum number of clients of a node that allows this many.
#[must_use]
pub fn max_clients(allowed: usize) -> usize {
    allowed.min(room())
}

/// Returns how much later checkpoints may be, in bytes of log, before the log runs out of
/// descriptors. It is trimmed one checkpoint behind, and grows while one is written.
#[must_use]
pub fn extra_checkpoint_log_bytes() -> u64 {
    2 * third_of_spare() * WalOptions::default().file_bytes / 3
}

fn third_of_spare() -> u64 {
    SPARE.load(Ordering::Relaxed).min(SPARE_FILES) / 3
}

/// Returns the number of descriptors that the clients of this process hold.
#[must_use]
pub fn used() -> usize {
    CLIENTS.load(Ordering::Relaxed)
}

/// Counts a new client; false if there is no room for it.
pub fn admit() -> bool {
    let count = |clients| (clients < room()).then_some(clients + 1);
    CLIENTS
        .try_update(Ordering::Relaxed, Ordering::Relaxed, count)
        .is_ok()
}

/// Uncounts a client that has disconnected.
pub fn release() {
    CLIENTS.fetch_sub(1, Ordering::Relaxed);
}

/// Raises the limit to what is wanted, as far as possible, and divides it between clients and
/// nodes. Returns the limit.
fn fit(wanted: Needs) -> u64 {
    let needed = wanted.clients.saturating_add(wanted.own);
    let limit = raise(needed.saturating_add(SPARE_FILES));
    SPARE.store(limit.saturating_sub(needed), Ordering::Relaxed);
    let room = limit - wanted.own.min(limit / 2);
    ROOM.store(
        usize::try_from(room).unwrap_or(usize::MAX),
        Ordering::Relaxed,
    );
    limit
}

/// Raises the limit on open files to `wanted`, or as far as the system allows. Returns the limit.
pub fn raise(wanted: u64) -> u64 {
    let mut limit = libc::rlimit {
        rlim_cur: 0,
        rlim_max: 0,
    };
    // SAFETY: the structure lives during the call, which fills it in.
    if unsafe { libc::getrlimit(libc::RLIMIT_NOFILE, &raw mut limit) } != 0 {
        return u64::MAX;
    }
    if limit.rlim_cur >= wanted {
        return limit.rlim_cur;
    }
    let raised = libc::rlimit {
        rlim_cur: wanted.min(limit.rlim_max),
        ..limit
    };
    // SAFETY: the structure is only read.
    let outcome = unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &raw const raised) };
    if outcome == 0 {
        raised.rlim_cur
    } else {
        limit.rlim_cur
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_keeps_descriptors_for_its_log_and_its_links() {
        let demand = Demand {
            max_clients: 10_000,
            checkpoint_log_bytes: 0,
            threads: 4,
            listeners: 3,
            other_nodes: 0,
        };
        let (alone, member) = (
            Needs::of(demand),
            Needs::of(Demand {
                other_nodes: 4,
                ..demand
            }),
        );
        assert_eq!(alone.clients, 10_000);
        assert!((64..200).contains(&alone.own), "{}", alone.own);
        assert!(member.own >= alone.own + 16);
        let larger = Demand {
            checkpoint_log_bytes: 32 << 30,
            ..demand
        };
        assert!(Needs::of(larger).own > 2048, "its log has more files");
    }
}
