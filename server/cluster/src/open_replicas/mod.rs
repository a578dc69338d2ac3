//! The replicas of open prefixes on a node: the engines of `bailiwick-open`, and who waits for them.
//!
//! [`OpenService`] keeps an `OpenReplica` for each open prefix, which answers proposals; on a node
//! without copies it only forwards them. `batch` puts the replies in order. `control::open` starts
//! and ends the replicas, and writes their files.

mod batch;
mod copies;
mod replica;
mod replica_state;
mod report;
mod service;
mod spans;

pub use copies::OpenCopies;
pub use replica::{OpenReplica, PendingReplies, now};
pub use report::{Figure, OpenReport};
pub use service::OpenService;
