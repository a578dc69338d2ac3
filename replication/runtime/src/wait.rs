//! [`Wait`]: blocks a thread until a change, a deadline or the shutdown of its node.
//!
//! Invariant: no change is missed. A wait listens from the moment it is created, so a signal that
//! arrives between a check and [`Wait::again`] makes that call return immediately.

use std::sync::Arc;
use std::task::Wake;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use crate::signal::SignalListener;
use crate::{ChangeSignal, NodeScope, ticks};

/// The waiting of one loop. Create it before the first check of the condition.
///
/// ```
/// # use std::time::Duration;
/// # use bailiwick_runtime::{ChangeSignal, Wait};
/// # let (changes, is_ready) = (ChangeSignal::default(), || true);
/// let wait = Wait::at_most(Duration::from_secs(5)).on(&changes);
/// while !is_ready() && wait.again() {}
/// ```
#[must_use]
pub struct Wait {
    scope: Arc<NodeScope>,
    alarm: Arc<Alarm>,
    listeners: Vec<SignalListener>,
    deadline: Option<Instant>,
    interval: Duration,
    ends_at_shutdown: bool,
}

#[derive(Default)]
struct Alarm {
    has_rung: Mutex<bool>,
    rings: Condvar,
}

impl Wake for Alarm {
    fn wake(self: Arc<Self>) {
        *self.has_rung.lock() = true;
        self.rings.notify_one();
    }
}

impl Wait {
    /// A wait without a deadline.
    pub fn unlimited() -> Self {
        Self {
            scope: NodeScope::current(),
            alarm: Arc::default(),
            listeners: Vec::new(),
            deadline: None,
            interval: Duration::MAX,
            ends_at_shutdown: true,
        }
    }

    /// A wait that ends at a deadline.
    pub fn until(deadline: Instant) -> Self {
        Self {
            deadline: Some(deadline),
            ..Self::unlimited()
        }
    }

    /// A wait that ends after a timeout.
    pub fn at_most(timeout: Duration) -> Self {
        Instant::now()
            .checked_add(timeout)
            .map_or_else(Self::unlimited, Self::until)
    }

    /// Also wakes when a signal announces a change.
    pub fn on(mut self, signal: &ChangeSignal) -> Self {
        self.listeners.push(self.listen(signal));
        self
    }

    /// Also wakes at an interval, for a condition without a signal, such as another node's state.
    pub fn every(self, interval: Duration) -> Self {
        Self { interval, ..self }
    }

    /// Continues during the shutdown, for work that the shutdown itself needs.
    pub fn despite_shutdown(self) -> Self {
        Self {
            ends_at_shutdown: false,
            ..self
        }
    }

    /// Blocks until the condition is worth another check, which includes a last one at the deadline.
    /// Returns false if the deadline had already passed, or if the node shuts down.
    #[must_use]
    pub fn again(&self) -> bool {
        self.again_within(self.interval)
    }

    /// Like [`Self::again`], with this interval.
    #[must_use]
    pub fn again_within(&self, interval: Duration) -> bool {
        let _shutdown = self
            .ends_at_shutdown
            .then(|| self.listen(&self.scope.ended));
        let now = Instant::now();
        let left = self
            .deadline
            .map_or(Duration::MAX, |at| at.saturating_duration_since(now));
        if left.is_zero() || self.is_shut_down() {
            return false;
        }
        let mut has_rung = self.alarm.has_rung.lock();
        if !*has_rung {
            self.alarm.rings.wait_for(&mut has_rung, interval.min(left));
        }
        *has_rung = false;
        !self.is_shut_down()
    }

    /// Like [`Self::again`], until the next [tick](ticks) of this interval.
    #[must_use]
    pub fn next_tick(&self, interval: Duration) -> bool {
        let _activity = self.listen(&self.scope.activity.resumed);
        self.again_within(ticks::until_next(ticks::paced(interval)))
    }

    fn listen(&self, signal: &ChangeSignal) -> SignalListener {
        signal.listen(self.alarm.clone().into())
    }

    fn is_shut_down(&self) -> bool {
        self.ends_at_shutdown && self.scope.has_ended()
    }
}

/// Lets a time pass, and returns false early if the node shuts down.
pub fn pause(time: Duration) -> bool {
    Wait::unlimited().again_within(time)
}

/// Leaves the CPU or a lock to other threads for a short time, also during the shutdown.
pub fn throttle(time: Duration) {
    std::thread::sleep(time);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::threads;

    #[test]
    fn a_change_before_or_during_the_wait_wakes_it() {
        let signal = ChangeSignal::default();
        let wait = Wait::unlimited().on(&signal);
        signal.notify();
        assert!(wait.again());
        let thread = threads::spawn_early("change", move || signal.notify());
        assert!(wait.again());
        thread.join().unwrap();
    }

    #[test]
    fn changes_do_not_extend_the_deadline() {
        let signal = ChangeSignal::default();
        let wait = Wait::at_most(Duration::ZERO).on(&signal);
        signal.notify();
        assert!(!wait.again());
    }

    #[test]
    fn a_shutdown_ends_the_waits_of_its_node_only() {
        NodeScope::separate(|| {
            let thread = threads::spawn_early("waiter", || assert!(!pause(Duration::MAX)));
            NodeScope::current().shut_down();
            thread.join().unwrap();
            assert!(
                Wait::unlimited()
                    .despite_shutdown()
                    .again_within(Duration::ZERO)
            );
        });
        assert!(pause(Duration::ZERO));
    }
}
