//! Abandoned waiters: those of clients that have disconnected, or that could not be told the
//! outcome of their request.
//!
//! Each is removed through its group's log, repeatedly until it is certainly gone;
//! [`AbandonedWaiter`] says when that is.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use bailiwick_cluster::proposal::Proposal;
use bailiwick_cluster::routing::abandoned_waiter::AbandonedWaiter;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::join::all;
use super::waiting::ask_after;
use crate::worker::Worker;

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
    pub(super) fn add(&self, abandoned_waiter: AbandonedWaiter) {
        self.add_for(abandoned_waiter, Instant::now());
    }

    fn add_for(&self, abandoned_waiter: AbandonedWaiter, not_before: Instant) {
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

    fn next(&self) -> Option<Instant> {
        let waiting = self.waiting.borrow();
        waiting.iter().map(|next| next.not_before).min()
    }
}

/// Gives up the waiters that a thread's connections leave behind.
pub async fn run_abandoned_waiters(worker: Rc<Worker>) {
    loop {
        let due = worker.abandoned_waiters.take();
        if due.is_empty() {
            let added = worker.abandoned_waiters.added.notified();
            match worker.abandoned_waiters.next() {
                None => added.await,
                Some(at) => tokio::select! {
                    () = added => {}
                    () = tokio::time::sleep_until(at) => {}
                },
            }
            continue;
        }
        let answers = all(due
            .iter()
            .map(|abandoned_waiter| give_up(&worker, abandoned_waiter)))
        .await;
        let timeout_ms = worker.node.settings.load().request_timeout_ms;
        let request_timeout = Duration::from_millis(timeout_ms);
        for (mut abandoned_waiter, answered) in due.into_iter().zip(answers) {
            if let Some(rest) = abandoned_waiter.rest(&answered.outcome.replies, request_timeout) {
                worker
                    .abandoned_waiters
                    .add_for(abandoned_waiter, Instant::now() + rest);
            }
        }
    }
}

/// Removes a waiter from the group where it is known to wait, and from the one that has its key
/// now.
async fn give_up(worker: &Rc<Worker>, abandoned_waiter: &AbandonedWaiter) -> Box<Proposal> {
    let words = abandoned_waiter.words();
    let answered = ask_after(worker, &words, abandoned_waiter.group()).await;
    match abandoned_waiter.who_else(&answered.outcome.replies, &**worker) {
        Some(owner) => ask_after(worker, &words, owner).await,
        None => answered,
    }
}
