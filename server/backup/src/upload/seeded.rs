//! Stands in for the threads of uploads in tests, so that a seed can decide what they do and when.

use std::cell::RefCell;
use std::io;
use std::sync::mpsc::{Receiver, Sender, channel};

use bailiwick_runtime::threads::{self, JoinHandle};

/// Dropping the sender starts the job, whose end closes the receiver.
type HeldJob = (Sender<()>, Receiver<()>);

thread_local! {
    static HELD: RefCell<Option<Vec<HeldJob>>> = const { RefCell::new(None) };
}

/// Seeds the names that this thread's uploads choose, and holds their jobs until [`run_held`].
pub(crate) fn seed_uploads(seed: u64) {
    fastrand::seed(seed);
    HELD.set(Some(Vec::new()));
}

/// Runs one job after the other, in any order.
pub(super) fn run_held() {
    let jobs = HELD.with_borrow_mut(|it| it.as_mut().map(std::mem::take));
    let mut jobs = jobs.unwrap_or_default();
    fastrand::shuffle(&mut jobs);
    for (start, ended) in jobs {
        drop(start);
        let _closed = ended.recv();
    }
}

pub(super) fn spawn_with_result<T: Send + 'static>(
    name: &str,
    job: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    let ((start, started), (end, ended), seed) = (channel(), channel(), fastrand::u64(..));
    HELD.with_borrow_mut(move |held| {
        if let Some(held) = held {
            held.push((start, ended));
        }
    });
    threads::spawn_with_result(name, move || {
        let (_end, _closed) = (end, started.recv());
        fastrand::seed(seed);
        job()
    })
}
