//! Threads of the process, with stacks large enough for scripts.

use std::io;
use std::thread::{self, JoinHandle, Scope, ScopedJoinHandle};
use std::time::Duration;

use parking_lot::Mutex;

use crate::NodeScope;

/// Stack size of a thread that runs scripts, which is every thread that applies entries or serves
/// reads. 200 calls from C into Lua, of which each may hold a buffer of 8 KiB (as `gsub` does),
/// take more than the 2 MiB that threads have by default.
pub const SCRIPT_STACK_BYTES: usize = 16 << 20;

/// Time without work after which a thread that was started on demand ends.
pub const IDLE_FOR: Duration = Duration::from_secs(5);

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
fn spawn_boxed(name: String, run: Box<dyn FnOnce() + Send>) -> io::Result<JoinHandle<()>> {
    spawn_with_result(name, run)
}

/// Like [`spawn`], for a thread that returns a value.
///
/// # Errors
/// The system has no room for another thread.
pub fn spawn_with_result<T: Send + 'static>(
    name: impl Into<String>,
    run: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    builder(name.into()).spawn(in_current_node(run))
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
    builder(name.into()).spawn_scoped(scope, in_current_node(run))
}

/// Checks that the system has room for some more threads, by starting and ending them.
///
/// # Errors
/// It has not.
pub fn check_room(count: usize) -> io::Result<()> {
    let gate = Mutex::new(());
    thread::scope(|scope| {
        let closed = gate.lock();
        let probes = (0..count).map(|_| spawn_scoped(scope, "probe", || drop(gate.lock())));
        let probes: io::Result<Vec<_>> = probes.collect();
        drop(closed);
        // The end of the scope would not wait until the threads have gone.
        probes?.into_iter().for_each(|probe| drop(probe.join()));
        Ok(())
    })
}

/// Like `spawn`, for the start of the node, or after [`check_room`].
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
