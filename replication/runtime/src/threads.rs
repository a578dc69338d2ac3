//! Threads of the process, with stacks large enough for scripts.

mod pool;

use std::io;
use std::thread::{self, JoinHandle};
use std::time::Duration;

pub use pool::ThreadPool;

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
    let builder = thread::Builder::new().name(name.into());
    builder.stack_size(SCRIPT_STACK_BYTES).spawn(run)
}

/// Like `spawn`, for the start of the node, when there is room.
pub fn spawn_early(name: &str, run: impl FnOnce() + Send + 'static) -> JoinHandle<()> {
    spawn(name, run).expect("the system has room for a few threads at the start")
}
