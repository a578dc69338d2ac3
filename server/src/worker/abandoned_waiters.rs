//! Abandoned waiters: those of clients that have disconnected, or that could not be told the
//! outcome of their request.
//!
//! Each is removed through its group's log, repeatedly until it is certainly gone;
//! [`AbandonedWaiter`] says when that is.

use std::cell::RefCell;
use std::collections::VecDeque;

use bailiwick_cluster::routing::abandoned_waiter::AbandonedWaiter;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

/// Number of waiters that are given up at once.
const TOGETHER: usize = 64;
/// Maximum number remembered. Beyond it the oldest are left to their group, which removes them when
/// this run of the node ends.
const MAX_ABANDONED_WAITERS: usize = 1 << 16;

/// A waiter to be given up when its time has come.
struct Due {
    abandoned_waiter: AbandonedWaiter,
    not_before: Instant,
}

/// Abandoned waiters of a thread's clients.
///
/// Invariant: at most `MAX_ABANDONED_WAITERS`.
#[derive(Default)]
pub struct AbandonedWaiters {
    waiting: RefCell<VecDeque<Due>>,
    added: Notify,
}

impl AbandonedWaiters {
    /// Adds a waiter that is to be given up, but not before this time.
    pub fn add(&self, abandoned_waiter: AbandonedWaiter, not_before: Instant) {
        let mut waiting = self.waiting.borrow_mut();
        if waiting.len() >= MAX_ABANDONED_WAITERS {
            waiting.pop_front();
        }
        waiting.push_back(Due {
            abandoned_waiter,
            not_before,
        });
        self.added.notify_one();
    }

    /// Takes some of those that are due.
    fn take(&self) -> Vec<AbandonedWaiter> {
        let (now, mut due) = (Instant::now(), Vec::new());
        let mut waiting = self.waiting.borrow_mut();
        for _ in 0..waiting.len() {
            match waiting.pop_front() {
                Some(next) if next.not_before <= now && due.len() < TOGETHER => {
                    due.push(next.abandoned_waiter);
                }
                Some(next) => waiting.push_back(next),
                None => break,
            }
        }
        due
    }

    /// Waits until some are due, and takes them.
    pub async fn take_due(&self) -> Vec<AbandonedWaiter> {
        loop {
            let due = self.take();
            if !due.is_empty() {
                return due;
            }
            let next = self.waiting.borrow().iter().map(|it| it.not_before).min();
            match next {
                None => self.added.notified().await,
                Some(at) => drop(timeout_at(at, self.added.notified()).await),
            }
        }
    }
}
