//! Passes on how long the commands of other nodes' clients took here, for SLOWLOG and HOTKEYS.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use bailiwick_replication::GroupId;
use bailiwick_state_machine::state::{Stopwatch, TimedCommand};

use super::batch_clients::{BatchClients, BatchName};
use super::clock::boot_ns;

/// Receives a command and its batch. It is called under the lock of a state, and must not block.
pub type CommandReport = dyn Fn(BatchName, TimedCommand<'_>) + Send + Sync;

/// What a node wants to know about single commands.
#[derive(Default)]
pub struct Profiler {
    /// True if the slow log shall have commands of less than a millisecond.
    pub watches_fast: AtomicBool,
    /// True while time is counted by key.
    pub counts_keys: AtomicBool,
    pub clients: Arc<BatchClients>,
    report: OnceLock<Box<CommandReport>>,
}

impl Profiler {
    /// Sets the receiver; only the first call has an effect.
    pub fn attach(&self, report: Box<CommandReport>) {
        let _ = self.report.set(report);
    }

    /// Whether each command has to be timed by itself, even a fast one.
    #[inline]
    #[must_use]
    pub fn times_all(&self) -> bool {
        self.watches_fast.load(Ordering::Relaxed) || self.counts_keys.load(Ordering::Relaxed)
    }

    /// Returns a stopwatch that reports to this function.
    pub fn stopwatch<'a>(&self, report: &'a dyn Fn(TimedCommand<'_>)) -> Stopwatch<'a> {
        Stopwatch {
            clock: boot_ns,
            times_all: self.times_all(),
            report,
        }
    }

    /// Reports a command of a log entry, or else of a batch of reads.
    pub fn report(&self, group: GroupId, reads: bool, timed: TimedCommand<'_>) {
        let origin = timed.place.origin;
        let name = BatchName {
            group,
            reads,
            origin: (origin.node, origin.incarnation),
            sequence: timed.place.sequence,
        };
        if let Some(report) = self.report.get() {
            report(name, timed);
        }
    }
}
