//! Open prefixes: keys that every node can write at any time, also when it is cut off.
//!
//! The design is Dynamo's. Consistent hashing gives each key its owners, a write waits for W copies
//! and a read for R, and hints, read repair and digest trees bring the others up to date. All of
//! these send the same thing, a part of a key's state, and merging is commutative, associative and
//! idempotent. So such messages may be lost, repeated or reordered.
//!
//! An [`Engine`] is one prefix on one node. It has no clock, socket, file or thread: its caller
//! passes in requests, frames and the time, and takes out replies, frames and bytes for the disk.
//!
//! Not done here: agreeing on the [`Config`], permissions, and finding the prefix of a key.

#![forbid(unsafe_code)]

mod archive;
mod clock;
mod codec;
mod commands;
mod config;
mod context;
mod conversion;
mod digest_tree;
mod edit;
mod engine;
mod export;
mod failure;
pub mod injected_bug;
mod journal;
mod key;
mod placement;
mod resolved;
mod state;
mod status;
mod steady_time;
mod store;
mod trace;
mod wire;

pub use archive::{Archive, ArchivedKey};
pub use commands::{check_step, command_names};
pub use config::{Config, Conflicts, MAX_COPIES, Member, NodeId, Now, Options};
pub use engine::{Engine, Listing};
pub use export::{ExportHashes, ExportedKey};
pub use failure::{Failure, Reply};
pub use journal::{Flush, has_damage};
pub use resolved::{ResolvedKey, ResolvedValue};
pub use status::{Counters, MemberStatus, Queue, Status};
pub use trace::{SpanEvent, TraceContext, TracedStep};
