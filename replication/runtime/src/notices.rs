//! What background work has done, on its way to the node's record of events.
//!
//! The crates that do the work know nothing of that record, so the node collects these.

use std::time::Instant;

use parking_lot::Mutex;

use crate::NodeScope;

/// Maximum number of notices that wait. A node collects them long before, and a tool never does.
const WAITING_MAX: usize = 4096;

/// What a notice is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Topic {
    Election,
    /// Keys, slots or members change their place.
    Move,
}

/// Something that has ended.
pub struct Notice {
    pub topic: Topic,
    pub at: Instant,
    /// It names no key and has no value.
    pub text: String,
    /// `None` after a success.
    pub error: Option<String>,
}

#[derive(Default)]
struct Waiting(Mutex<Vec<Notice>>);

/// Leaves a notice for the node of this thread.
pub fn post(topic: Topic, text: String, error: Option<String>) {
    let waiting = NodeScope::part::<Waiting>();
    let mut waiting = waiting.0.lock();
    if waiting.len() < WAITING_MAX {
        waiting.push(Notice {
            topic,
            at: Instant::now(),
            text,
            error,
        });
    }
}

/// Takes the notices of this thread's node, oldest first.
#[must_use]
pub fn take() -> Vec<Notice> {
    std::mem::take(&mut NodeScope::part::<Waiting>().0.lock())
}
