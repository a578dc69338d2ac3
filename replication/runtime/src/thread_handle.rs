//! Handles of threads that are safe to drop at any time.
//!
//! Dropping a handle of the standard library detaches its thread. If the thread exits at that moment,
//! glibc reads from the thread's stack after it was unmapped, and the process crashes (glibc's bug
//! 19951). Stacks as large as ours are unmapped at once, instead of being kept for reuse.
//!
//! *Invariant: a thread does not exit while it is being detached.*

use std::sync::Arc;
use std::thread::{self, Thread};

use parking_lot::Mutex;

/// Like the standard library's type of this name.
pub type JoinHandle<T> = ThreadHandle<thread::JoinHandle<T>>;
/// Like the standard library's type of this name.
pub type ScopedJoinHandle<'scope, T> = ThreadHandle<thread::ScopedJoinHandle<'scope, T>>;

/// What the standard library's two types of handles have in common.
pub trait Joinable {
    /// What the thread returns.
    type Value;

    /// Waits for the thread's end.
    ///
    /// # Errors
    /// The thread has panicked.
    fn join(self) -> thread::Result<Self::Value>;
}

impl<T> Joinable for thread::JoinHandle<T> {
    type Value = T;
    fn join(self) -> thread::Result<T> {
        self.join()
    }
}

impl<T> Joinable for thread::ScopedJoinHandle<'_, T> {
    type Value = T;
    fn join(self) -> thread::Result<T> {
        self.join()
    }
}

/// Whether a thread has done its work. It cannot exit before that, or while this is locked.
#[derive(Clone, Debug, Default)]
pub(crate) struct WorkDone(Arc<Mutex<bool>>);

impl WorkDone {
    /// Returns what the thread runs, which sets this even if the work panics.
    pub(crate) fn set_after<T, F: FnOnce() -> T>(&self, work: F) -> impl FnOnce() -> T + use<T, F> {
        struct SetOnDrop(WorkDone);
        impl Drop for SetOnDrop {
            fn drop(&mut self) {
                *self.0.0.lock() = true;
            }
        }
        let done = self.clone();
        move || {
            let _done = SetOnDrop(done);
            work()
        }
    }
}

/// Dropping it lets the thread run on.
#[derive(Debug)]
pub struct ThreadHandle<H: Joinable> {
    /// Taken only when this is consumed.
    inner: Option<H>,
    thread: Thread,
    done: WorkDone,
}

impl<H: Joinable> ThreadHandle<H> {
    pub(crate) fn new(thread: Thread, inner: H, done: WorkDone) -> Self {
        let inner = Some(inner);
        Self {
            inner,
            thread,
            done,
        }
    }

    /// Waits for the thread's end.
    ///
    /// # Errors
    /// The thread has panicked.
    pub fn join(mut self) -> thread::Result<H::Value> {
        self.inner.take().expect("it is joined only once").join()
    }

    /// Whether [`join`](Self::join) would return promptly.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        *self.done.0.lock()
    }

    /// The thread, for its name or to unpark it.
    #[must_use]
    pub fn thread(&self) -> &Thread {
        &self.thread
    }
}

impl<H: Joinable> Drop for ThreadHandle<H> {
    fn drop(&mut self) {
        let is_done = self.done.0.lock();
        match self.inner.take() {
            // The panic hook has dealt with a panic.
            Some(exiting) if *is_done => drop(exiting.join()),
            running => drop(running),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    /// Lets its thread finish while it is being detached, and reports what became of it.
    struct Watched {
        inner: Option<thread::JoinHandle<()>>,
        finish: Option<mpsc::Sender<()>>,
        events: mpsc::Sender<&'static str>,
    }

    impl Joinable for Watched {
        type Value = ();
        fn join(mut self) -> thread::Result<()> {
            self.events.send("joined").unwrap();
            self.inner.take().unwrap().join()
        }
    }

    impl Drop for Watched {
        fn drop(&mut self) {
            let Some(inner) = &self.inner else { return };
            self.finish = None;
            thread::sleep(Duration::from_millis(50));
            let event = if inner.is_finished() {
                "exited"
            } else {
                "detached"
            };
            self.events.send(event).unwrap();
        }
    }

    #[test]
    fn a_thread_is_detached_before_it_can_exit_or_else_joined() {
        for (is_running, expected) in [(true, "detached"), (false, "joined")] {
            let ((finish, finishing), (events, seen)) = (mpsc::channel(), mpsc::channel());
            let done = WorkDone::default();
            let inner = thread::spawn(done.set_after(move || while finishing.recv().is_ok() {}));
            let thread = inner.thread().clone();
            let watched = Watched {
                inner: Some(inner),
                finish: is_running.then_some(finish),
                events,
            };
            let handle = ThreadHandle::new(thread, watched, done);
            while !is_running && !handle.is_finished() {
                thread::yield_now();
            }
            drop(handle);
            assert_eq!(Vec::from_iter(seen), [expected]);
        }
    }
}
