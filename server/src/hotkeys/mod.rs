//! The keys that take most time and traffic, for `HOTKEYS`.
//!
//! A node counts the commands of its own clients, and those that it runs for other nodes. Its own
//! tracking would miss the reads that followers answer. So a leader *orders* the other members to
//! count these, and they report (`node::diagnostics`).
//!
//! In a *shared* tracking, all nodes count, and their figures are added up. Each command then counts
//! only on the nodes that have a [`RequestRole`] in it.
//!
//! While nothing is counted, callers only check [`Hotkeys::is_on`], once for a batch of requests.

mod figures;
mod sample;
mod top_keys;
mod tracking;
mod usage;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bailiwick_frame::Args;
use bailiwick_group::group::profiler::Profiler;
use bailiwick_replication::{GroupId, NodeId};
use bailiwick_state_machine::commands::CommandRef;
use parking_lot::Mutex;

pub use figures::TrackingFigures;
pub use sample::BusiestKeys;
pub use tracking::{CpuMillis, HotkeysOptions};
pub use usage::{ReadReport, Usage};

use sample::KeySample;
use tracking::KeyTracking;
use usage::KeyRankings;

/// Time after which an order lapses, unless the leader repeats it.
const ORDER_LASTS: Duration = Duration::from_secs(3);
/// Maximum number of leaders for which a node counts at a time.
const MAX_ORDERS: usize = 16;
/// Number of keys in a report, for each metric.
const REPORTED_KEYS: usize = 128;

/// What a node has to do with a command that it counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestRole {
    /// The client is connected to it.
    Gateway,
    /// It has run the command for a gateway that cannot time it.
    Executor,
    /// It has run the command too.
    Replica,
}

/// All counting by key on a node.
pub struct Hotkeys {
    profiler: Arc<Profiler>,
    cpu_time: fn() -> CpuMillis,
    state: Mutex<HotkeysState>,
}

#[derive(Default)]
struct HotkeysState {
    tracking: Option<KeyTracking>,
    orders: BTreeMap<NodeId, ReadOrder>,
    samples: BTreeMap<u64, KeySample>,
}

/// A leader's order to count the reads in its groups, with the counts since the last report.
struct ReadOrder {
    tracking: u64,
    groups: BTreeSet<GroupId>,
    until: Instant,
    total: Usage,
    rankings: KeyRankings,
}

/// What INFO and the exchange with other nodes need to know of a tracking.
#[derive(Clone, Copy, Debug)]
pub struct TrackingStatus {
    pub id: u64,
    pub is_active: bool,
    pub is_shared: bool,
    /// Time that the counting itself has taken.
    pub overhead: Duration,
}

impl Hotkeys {
    /// Creates one that counts nothing. `cpu_time` reads the time of the process.
    #[must_use]
    pub fn new(profiler: Arc<Profiler>, cpu_time: fn() -> CpuMillis) -> Self {
        Self {
            profiler,
            cpu_time,
            state: Mutex::default(),
        }
    }

    /// Whether commands are to be [counted](Hotkeys::count).
    #[inline]
    #[must_use]
    pub fn is_on(&self) -> bool {
        self.profiler.counts_keys.load(Ordering::Relaxed)
    }

    /// Calls `act` on the state, after ending what has had its time.
    fn with_state<R>(&self, act: impl FnOnce(&mut HotkeysState, Instant) -> R) -> R {
        let (state, now) = (&mut *self.state.lock(), Instant::now());
        if let Some(tracking) = state.tracking.as_mut().filter(|it| it.is_due(now)) {
            tracking.end((self.cpu_time)());
        }
        state.orders.retain(|_, order| now < order.until);
        let result = act(state, now);
        let is_on =
            state.active().is_some() || !state.orders.is_empty() || !state.samples.is_empty();
        // All threads read the flag, so it is written only when it changes.
        if is_on != self.is_on() {
            self.profiler.counts_keys.store(is_on, Ordering::Relaxed);
        }
        result
    }

    /// Counts a command that has keys. `read_in` is its group, if it ran here without the log.
    #[cold]
    pub fn count(
        &self,
        (command, args): (CommandRef, Args<'_>),
        usage: Usage,
        read_in: Option<GroupId>,
        part: RequestRole,
    ) {
        let keys: Vec<_> = command
            .keys
            .indexes(args)
            .filter_map(|at| args.get(at))
            .collect();
        if keys.is_empty() {
            return;
        }
        self.with_state(|state, began| {
            for order in state.orders.values_mut() {
                if read_in.is_some_and(|group| order.groups.contains(&group)) {
                    order.total += usage;
                    order.rankings.add(&keys, usage);
                }
            }
            if part == RequestRole::Gateway {
                state.samples.values_mut().for_each(|it| it.add(&keys));
            }
            if let Some(tracking) = state.active() {
                tracking.count(&keys, usage, part);
                tracking.overhead += began.elapsed();
            }
        });
    }

    /// Begins a tracking in place of the last one; false if that is still active.
    pub fn start(&self, options: HotkeysOptions) -> bool {
        self.with_state(|state, _| {
            let is_free = state.active().is_none();
            if is_free {
                state.tracking = Some(KeyTracking::new(options, (self.cpu_time)()));
            }
            is_free
        })
    }

    /// Ends the tracking; false if none is active.
    pub fn stop(&self) -> bool {
        self.with_state(|state, _| state.active().map(|it| it.end((self.cpu_time)())).is_some())
    }

    /// Drops the counts; false if the tracking is still active.
    pub fn reset(&self) -> bool {
        self.with_state(|state, _| {
            state.tracking.take_if(|tracking| !tracking.is_active());
            state.tracking.is_none()
        })
    }

    /// Drops the keys that begin with these bytes from the counts.
    pub fn forget(&self, head: &[u8]) {
        self.with_state(|state, _| state.tracking.iter_mut().for_each(|it| it.forget(head)));
    }

    /// Returns the status of the tracking, if there is one.
    #[must_use]
    pub fn status(&self) -> Option<TrackingStatus> {
        self.with_state(|state, _| {
            state.tracking.as_ref().map(|tracking| TrackingStatus {
                id: tracking.id,
                is_active: tracking.is_active(),
                is_shared: tracking.options.is_shared,
                overhead: tracking.overhead,
            })
        })
    }

    /// Returns the counts of the tracking, if there is one.
    #[must_use]
    pub fn figures(&self) -> Option<TrackingFigures> {
        self.with_state(|state, _| Some(state.tracking.as_ref()?.figures((self.cpu_time)())))
    }

    /// Counts the requests of this node's clients by key while `wait` runs, apart from any tracking.
    pub fn sample(&self, wait: impl FnOnce()) -> BusiestKeys {
        let (id, began) = (fastrand::u64(..), Instant::now());
        self.with_state(|state, _| state.samples.insert(id, KeySample::default()));
        wait();
        let sample = self.with_state(|state, _| state.samples.remove(&id));
        sample.unwrap_or_default().rates(began.elapsed())
    }

    /// Takes a leader's order, which without groups ends the counting. Returns what was counted
    /// since its previous order for the same tracking.
    pub fn take_order(
        &self,
        leader: NodeId,
        tracking: u64,
        groups: BTreeSet<GroupId>,
    ) -> Option<ReadReport> {
        let previous = self.with_state(|state, now| {
            let previous = state.orders.remove(&leader);
            if !groups.is_empty() && state.orders.len() < MAX_ORDERS {
                let order = ReadOrder {
                    tracking,
                    groups,
                    until: now + ORDER_LASTS,
                    total: Usage::default(),
                    rankings: KeyRankings::default(),
                };
                state.orders.insert(leader, order);
            }
            previous
        });
        let previous = previous.filter(|it| it.tracking == tracking && it.total.bytes > 0)?;
        Some(ReadReport {
            total: previous.total,
            keys: previous.rankings.top(REPORTED_KEYS),
        })
    }

    /// Takes a member's report. The last one arrives after the tracking has ended.
    pub fn take_report(&self, id: u64, report: &ReadReport) {
        self.with_state(|state, _| {
            if let Some(tracking) = state.tracking.as_mut().filter(|it| it.id == id) {
                tracking.add_report(report);
            }
        });
    }
}

impl HotkeysState {
    fn active(&mut self) -> Option<&mut KeyTracking> {
        self.tracking
            .as_mut()
            .filter(|tracking| tracking.is_active())
    }
}
