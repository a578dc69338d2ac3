//! Threads of the process, with stacks large enough for scripts.

mod pool;

use std::io;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use bailiwick_state_machine::commands::SCRIPT_STACK_BYTES;

pub use pool::ThreadPool;

/// Time without work after which a thread that was started on demand ends.
pub(crate) const IDLE_FOR: Duration = Duration::from_secs(5);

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
