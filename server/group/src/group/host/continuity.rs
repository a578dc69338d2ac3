//! [`Continuity`]: tells whether a node may have been out of touch with other nodes.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::group::clock::boot_ns;

/// Other nodes may give up a node that has not run for this long, which it learns only afterwards.
const PAUSE_NS: u64 = 700_000_000;
/// Time that links to other regions take to come up after a start or a pause.
const RELINK_NS: u64 = 3_000_000_000;

/// The interruptions of a node.
#[derive(Default)]
pub struct Continuity {
    interruptions: AtomicU64,
    awake_ns: AtomicU64,
    resumed_ns: AtomicU64,
}

impl Continuity {
    /// A number that rises when a link comes up, and after the process was paused. It says nothing
    /// about a node's absence if links are opened on demand.
    pub fn interruptions(&self) -> u64 {
        self.note_pause(boot_ns());
        self.interruptions.load(Ordering::Acquire)
    }

    /// The time for which links may still be coming up, if the process has just started or resumed.
    pub fn time_to_relink(&self) -> Duration {
        let until_ns = self.resumed_ns.load(Ordering::Relaxed) + RELINK_NS;
        Duration::from_nanos(until_ns.saturating_sub(boot_ns()))
    }

    /// The last time at which the process has started, or continued after a pause.
    pub fn resumed_at(&self, now_ns: u64) -> u64 {
        self.note_pause(now_ns);
        self.resumed_ns.load(Ordering::Relaxed)
    }

    pub(super) fn note_link(&self) {
        self.interruptions.fetch_add(1, Ordering::Release);
    }

    /// Has to be called many times a second.
    pub(super) fn tick(&self) {
        let now_ns = boot_ns();
        self.note_pause(now_ns);
        self.awake_ns.store(now_ns, Ordering::Release);
    }

    fn note_pause(&self, now_ns: u64) {
        if now_ns > self.awake_ns.load(Ordering::Acquire) + PAUSE_NS {
            self.resumed_ns.store(now_ns, Ordering::Relaxed);
            self.interruptions.fetch_add(1, Ordering::Release);
            self.awake_ns.store(now_ns, Ordering::Release);
        }
    }
}
