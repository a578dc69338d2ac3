//! Background work: its threads, how it waits, and how it reports failures.
//!
//! * [`threads`] starts threads, which inherit the [`NodeScope`] of their node.
//! * [`blocking`] lends threads to asynchronous code.
//! * [`Wait`] blocks until a [`ChangeSignal`] announces a change, a deadline passes, or the node shuts down.
//! * [`Task`] records successes and failures for the status and the metrics, and retries with a
//!   [`Backoff`].
//! * [`FileWriter`] keeps a slow disk from delaying what is in force already.
//! * [`SendWindow`] limits the unacknowledged bytes of a bulk copy.
//! * [`ticks`] times periodic work so that an idle node wakes rarely.
//! * [`notices`] lets background work tell operators what it has done.
//! * [`rare`] lets tests delay and fail the steps of protocols, and records rare states.
//!
//! Clippy forbids `thread::sleep` and bare threads in the other crates of the product.

#![forbid(unsafe_code)]
#![expect(
    clippy::disallowed_methods,
    reason = "this crate provides the replacements"
)]

mod backoff;
pub mod blocking;
mod file_writer;
pub mod notices;
pub mod rare;
mod scope;
mod send_window;
mod signal;
pub mod task;
mod task_records;
mod thread_handle;
mod thread_pool;
pub mod threads;
pub mod ticks;
pub mod wait;

pub use backoff::Backoff;
pub use file_writer::FileWriter;
pub use scope::NodeScope;
pub use send_window::SendWindow;
pub use signal::ChangeSignal;
pub use task::{NextTurn, Task};
pub use thread_pool::ThreadPool;
pub use wait::Wait;
