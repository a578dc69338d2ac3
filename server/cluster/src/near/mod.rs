//! Near reads: copies of some prefixes in other regions, and the reads that they answer.
//!
//! The leader of a group picks one node in each region that a `READERS` rule names, and streams the
//! keys of these rules to it ([`Feeds`]). That node keeps them in memory ([`GroupReader`]), and answers the
//! reads of its whole region. Whatever it cannot answer within the connection's bound goes to the
//! group, as if there were no reader. `docs/internals/near-reads.md` has the protocol and its
//! invariants.
//!
//! [`Feeds`], [`GroupReader`] and [`Leases`](bailiwick_group::group::Leases) have no I/O and no clock, so the
//! simulator runs them. [`NearReads`] joins them with links and two threads: `feeder` sends, `server`
//! receives and answers; `asking` is the side of the client's node.
//!
//! Not done here: keeping a copy on disk.

mod asking;
mod feed;
mod feeder;
mod feeds;
mod message;
mod positions;
mod reader;
mod readers;
mod report;
mod server;
mod service;
mod surroundings;

pub use feed::FeedClocks;
pub use feeds::{Feeds, Regions};
pub use message::{NearMessage, StreamId};
pub use positions::Positions;
pub use reader::{GroupReader, ReadOutcome};
pub use readers::Readers;
pub use report::{CopyReport, FeedReport, NearCounts, NearReadCounts};
pub use service::NearReads;
