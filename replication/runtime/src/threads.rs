//! Threads of the process, with stacks large enough for scripts.

use std::cell::RefCell;
use std::io;
use std::marker::PhantomData;
use std::sync::{Arc, mpsc};
use std::thread::{self, Scope};
use std::time::Duration;

use parking_lot::Mutex;

use crate::NodeScope;
use crate::thread_handle::WorkDone;
pub use crate::thread_handle::{JoinHandle, Joinable, ScopedJoinHandle, ThreadHandle};

/// Stack size of a thread that runs scripts, which is every thread that applies entries or serves
/// reads. 200 calls from C into Lua, of which each may hold a buffer of 8 KiB (as `gsub` does),
/// take more than the 2 MiB that threads have by default.
pub const SCRIPT_STACK_BYTES: usize = 16 << 20;

/// Time without work after which a thread that was started on demand ends.
pub const IDLE_FOR: Duration = Duration::from_secs(5);

type Work = Box<dyn FnOnce() + Send>;

thread_local! {
    static RESERVED: RefCell<Vec<ReservedThread>> = RefCell::default();
}

/// A thread that waits for its work, and ends if the sender is dropped.
struct ReservedThread {
    work: mpsc::Sender<Work>,
    handle: JoinHandle<()>,
}

/// Threads that [`spawn`] on the calling thread falls back on, until this is dropped.
#[must_use]
pub struct Reservation {
    /// Number of threads that belong to earlier reservations.
    earlier: usize,
    of_thread: PhantomData<*const ()>,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        RESERVED.with_borrow_mut(|all| all.truncate(self.earlier));
    }
}

/// Starts a thread on which scripts may run.
///
/// # Errors
/// The system has no room for another thread.
pub fn spawn(
    name: impl Into<String>,
    run: impl FnOnce() + Send + 'static,
) -> io::Result<JoinHandle<()>> {
    spawn_boxed(name.into(), Box::new(run))
}

/// Not generic, so that the standard library's code for threads is compiled once.
fn spawn_boxed(name: String, run: Work) -> io::Result<JoinHandle<()>> {
    // A start that fails drops its closure.
    let kept = Arc::new(Mutex::new(Some(run)));
    let run = move || {
        let run = kept.lock().take();
        run.expect("only one thread is started")();
    };
    spawn_with_result(name, run.clone()).or_else(|error| {
        let reserved = RESERVED.with_borrow_mut(Vec::pop).ok_or(error)?;
        let sent = reserved.work.send(Box::new(run));
        sent.expect("the thread waits for its work");
        Ok(reserved.handle)
    })
}

/// Like [`spawn`], for a thread that returns a value.
///
/// # Errors
/// The system has no room for another thread.
pub fn spawn_with_result<T: Send + 'static>(
    name: impl Into<String>,
    run: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    let done = WorkDone::default();
    let inner = builder(name.into()).spawn(done.set_after(in_current_node(run)))?;
    Ok(JoinHandle::new(inner.thread().clone(), inner, done))
}

/// Like [`spawn_with_result`], for a thread that borrows from its caller.
///
/// # Errors
/// The system has no room for another thread.
pub fn spawn_scoped<'scope, T: Send + 'scope>(
    scope: &'scope Scope<'scope, '_>,
    name: impl Into<String>,
    run: impl FnOnce() -> T + Send + 'scope,
) -> io::Result<ScopedJoinHandle<'scope, T>> {
    let done = WorkDone::default();
    let inner = builder(name.into()).spawn_scoped(scope, done.set_after(in_current_node(run)))?;
    Ok(ScopedJoinHandle::new(inner.thread().clone(), inner, done))
}

/// Starts threads in advance, for a change that cannot be undone halfway. A mere check for room
/// would not keep other processes from taking it.
///
/// # Errors
/// The system has no room for so many.
pub fn reserve(count: usize) -> io::Result<Reservation> {
    let reservation = Reservation {
        earlier: RESERVED.with_borrow(Vec::len),
        of_thread: PhantomData,
    };
    for _ in 0..count {
        let (work, given) = mpsc::channel::<Work>();
        let wait = move || given.recv().map_or((), |run| run());
        let handle = spawn_with_result("reserved", wait)?;
        RESERVED.with_borrow_mut(|all| all.push(ReservedThread { work, handle }));
    }
    Ok(reservation)
}

/// Like `spawn`, for the start of the node, or with a [`Reservation`].
pub fn spawn_early(name: &str, run: impl FnOnce() + Send + 'static) -> JoinHandle<()> {
    spawn(name, run).expect("the system has room for a few threads at the start")
}

fn builder(name: String) -> thread::Builder {
    thread::Builder::new()
        .name(name)
        .stack_size(SCRIPT_STACK_BYTES)
}

fn in_current_node<T>(run: impl FnOnce() -> T) -> impl FnOnce() -> T {
    let node = NodeScope::current();
    move || {
        node.enter();
        run()
    }
}
