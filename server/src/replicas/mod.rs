//! The node as a master of Redis replicas: SYNC and PSYNC.
//!
//! A replica gets a snapshot, and then the effects of all later entries of this node's groups
//! (`state_machine::commands::effects`). These are appended to one `ReplicationStream`, a stream of bytes with a
//! replication ID, of which `backlog` keeps the end. `attach` joins snapshot and feed.
//!
//! Invariant: under one replication ID, a snapshot and the bytes from its offset on lack no change.
//! Whatever would break this ends the feed and disconnects its replicas; the next feed has another
//! ID.
//!
//! Not done here: sockets (`connection::wire::replica`), and continuing on another node or after a
//! restart. Redis replicas are not members of groups, and never count towards a majority.

mod attach;
mod backlog;
mod feed;
mod move_order;
mod replica;
mod supplement;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use bailiwick_cluster::NodeCore;
use parking_lot::Mutex;

pub use attach::SyncStart;
pub use feed::{FeedReader, ReplicationStream};
pub use replica::{ReplicaOptions, ReplicaProgress};
pub use supplement::{PieceSink, Supplement};

use bailiwick_settings::config::Settings;

/// The Redis replicas of a node.
#[derive(Default)]
pub struct Replicas {
    /// Groups record effects as long as this exists.
    feed: Mutex<Option<Arc<ReplicationStream>>>,
    /// True once a supplement was longer than the offset of its snapshot. Later feeds begin at a high
    /// offset.
    needs_high_offsets: AtomicBool,
    /// Number of snapshots that were requested.
    pub full_syncs: AtomicU64,
    /// Number of replicas that continued from the backlog.
    pub partial_syncs: AtomicU64,
    /// Number of replicas that wanted to, but could not.
    pub refused_partial_syncs: AtomicU64,
    /// Bytes of snapshots and changes.
    pub sent_bytes: AtomicU64,
}

impl Replicas {
    /// Returns the stream of changes, if there is one.
    #[must_use]
    pub fn feed(&self) -> Option<Arc<ReplicationStream>> {
        let mut feed = self.feed.lock();
        feed.take_if(|feed| feed.has_ended());
        feed.clone()
    }

    /// Returns the attached replicas.
    #[must_use]
    pub fn all(&self) -> Vec<ReplicaProgress> {
        self.feed().map_or_else(Vec::new, |feed| feed.replicas())
    }

    /// Ends the feed if it no longer has what it promises, or has what it must not.
    pub fn review(&self, core: &NodeCore, settings: &Settings) {
        if let Some(feed) = self.feed()
            && let Some(reason) = attach::outdated(&feed, core, settings)
        {
            feed.end(reason);
        }
    }

    /// Sends pings, applies timeouts, and checks that the feed is still complete. Call it every
    /// second.
    pub fn tick(&self, core: &NodeCore, settings: &Settings) {
        let Some(feed) = self.feed() else {
            return;
        };
        if let Some(reason) = attach::outdated(&feed, core, settings) {
            return feed.end(reason);
        }
        // Without pings, replicas notice that their data may be stale.
        let is_in_touch = feed.groups().into_iter().all(|id| {
            core.group_replicas.get(id).is_some_and(|group| {
                let standing = group.standing();
                standing.serves() && (standing.leads() || standing.leader().is_some())
            })
        });
        feed.tick(settings, is_in_touch);
    }
}
