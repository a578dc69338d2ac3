//! Backups: their format, their targets, and the way back to a moment.
//!
//! A backup has a *stream* for each group, and one for each node of an open prefix. A stream is
//! snapshots and a log whose entries have *moments*. No entry has an earlier moment than its causes,
//! so the entries up to a moment are a consistent cut of all groups. `docs/internals/backups.md` has
//! the reasons.
//!
//! From the bottom: `store` has objects, `object` protects each, `repository` joins the two, and
//! `layout` names them. `writer` and `upload` add to a backup, and `retention` removes from it.
//! `generation` and `catalog` read it, for `restore`, `verify` and the `history` of a key.
//! A `fork` records that a copy of a
//! node has taken over the backup. `clocks` relates moments to wall time. An `inventory` has the objects
//! that an upload relies on, and an `audit` looks for those of earlier moments. A `tenure` shows which
//! cluster has uploaded a moment. A `user_history` has the users of the moments between two uploads.
//!
//! Not here: nodes. They provide a [`upload::StreamSource`], and decide who uploads.

#![forbid(unsafe_code)]

pub mod audit;
pub mod catalog;
pub mod clocks;
mod error;
pub mod fork;
mod generation;
pub mod history;
mod inventory;
pub mod layout;
pub mod moment;
mod object;
mod parallel;
mod repository;
pub mod restore;
pub mod retention;
mod store;
pub mod target;
mod tenure;
#[cfg(test)]
mod tests;
pub mod upload;
pub mod user_history;
pub mod verify;
pub mod writer;

pub use error::Error;
pub use object::{BackupKey, FORMAT_VERSION};
pub use repository::Repository;
pub use store::start_token_thread;
