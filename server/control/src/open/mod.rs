//! The life of open prefixes in a node: their threads, files and moves.
//!
//! The directory says which prefixes are open, and `supervisor` runs a replica for each
//! ([`bailiwick_cluster::open_replicas`]). `journal` makes writes durable, and `record_file` lets a node serve
//! the prefix after a restart without anybody's help.
//!
//! [`order`] logs what operators ask for in the prefix's home group. The leader of that group does
//! the rest (`duty`), such as moving the keys from the group (`fill`) or into it (`drain`).
//!
//! *Invariants:* an engine acts on a record only after it is on this node's disk. Copies are deleted
//! only after a record on this disk says that they are void.
//!
//! Not here: versions, placement, quorums and repair (`bailiwick-open`).

mod drain;
mod duty;
mod fill;
mod job;
mod journal;
mod journal_writer;
mod manifest;
pub mod order;
mod pipeline;
mod record_file;
mod settings;
mod stored;
mod supervisor;

pub use record_file::stored_prefixes;
pub use settings::{OPEN_NODES_MAX, OpenNode, OpenOptions, OpenSettings};
pub use stored::StoredCopies;
pub use supervisor::start;
