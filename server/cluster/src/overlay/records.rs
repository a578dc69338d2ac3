//! [`RecordSync`]: broadcasts records, and keeps them with their holders if directories are partial.
//!
//! The *holders* of a prefix's record are the first [`COPIES`] nodes from its hash on. All nodes
//! hear a new record, and partial ones soon drop it unless they have a reason to keep it. Holders
//! compare their common stretch of the ring, so copies follow when nodes come and go. If all
//! holders are lost, the record returns from the groups that it concerns: their members look up
//! their own prefixes in turn, and a look-up offers what its sender has.

use std::collections::BTreeSet;
use std::sync::Arc;

use bailiwick_directory::directory::record::{DirectoryMember, SignedRecord, Topic};
use bailiwick_directory::directory::{Directory, Scope, Store};
use bailiwick_replication::{GroupId, NodeId};
use bailiwick_ring::{COPIES, Interval};
use bytes::Bytes;

use super::note::{Note, encode_records};
use super::position_of;
use super::resolver::{Resolver, find};
use super::transport::Transport;

/// Maximum number of records in a note.
const PAGE_RECORDS: usize = 512;
/// Number of rounds in which a node looks up all its own prefixes, and the most in one round.
const REFRESH_ROUNDS: usize = 16;
const REFRESH_MAX: usize = 256;

pub(super) struct RecordSync {
    directory: Arc<Directory>,
    /// The prefixes that were spare in the last round. Only these are dropped, so that a node whose
    /// groups or neighbours are just changing has a round to find out.
    spare: BTreeSet<Vec<u8>>,
    refreshed: usize,
    next_round_ms: u64,
}

impl RecordSync {
    pub(super) fn new(directory: Arc<Directory>) -> Self {
        Self {
            directory,
            spare: BTreeSet::new(),
            refreshed: 0,
            next_round_ms: 0,
        }
    }

    pub(super) fn broadcast(&self, records: &[SignedRecord], net: &mut Transport) {
        for page in records.chunks(PAGE_RECORDS) {
            let records = self.chains(page.iter().map(SignedRecord::topic).collect());
            net.ring.broadcast(&Note::Records(records).encode());
        }
    }

    /// Checks records up to the root group, and takes those that pass.
    pub(super) fn take(&self, from: NodeId, records: Vec<Bytes>) {
        if !records.is_empty() {
            self.directory.offer_all(records, from);
        }
    }

    /// The answer to a look-up.
    pub(super) fn answer_find(&self, prefix: Vec<u8>) -> Vec<u8> {
        encode_records(&self.chains(vec![Topic::Prefix(prefix)]))
    }

    /// This node's part of the prefixes that begin with `head`. All holders answer, because the
    /// first one may be new. The node's key and the groups that it leads show what the part
    /// [covers](super::coverage).
    pub(super) fn answer_list(
        &self,
        head: &[u8],
        me: DirectoryMember,
        led: &[GroupId],
        net: &Transport,
    ) -> Vec<u8> {
        let scope = Scope::Held(net.ring.table().share(COPIES));
        let mut topics = self.directory.with_store(|store| store.topics_in(scope));
        if !led.is_empty() {
            let own = self.directory.holdings(led, &|_| true).own;
            topics.extend(own.into_iter().map(Topic::Prefix));
        }
        topics.retain(
            |it| matches!(it, Topic::Prefix(it) if it.starts_with(head) || head.starts_with(it)),
        );
        topics.push(Topic::Key(me));
        topics.extend(led.iter().copied().map(Topic::Group));
        encode_records(&self.chains(topics))
    }

    /// Asks a node for its records in a scope, if they differ.
    pub(super) fn compare(&self, with: NodeId, scope: Scope, net: &Transport) {
        let note = |store: &Store| Note::Compare(scope, store.digest_of(scope), store.lengths());
        net.tell(with, &self.directory.with_store(note));
    }

    pub(super) fn answer_compare(
        &self,
        from: NodeId,
        (scope, digest): (Scope, u64),
        lengths: &[usize],
        net: &Transport,
    ) {
        self.directory.learn_lengths(lengths);
        let (records, knows_more) = self.directory.with_store(|store| {
            let differs = store.digest_of(scope) != digest;
            let records = differs.then(|| store.chains(store.topics_in(scope)));
            (
                records.unwrap_or_default(),
                store.lengths().len() > lengths.len(),
            )
        });
        for page in records.chunks(PAGE_RECORDS) {
            net.tell(from, &Note::Records(page.to_vec()));
        }
        if knows_more {
            self.compare(from, Scope::Common, net);
        }
    }

    /// Runs a round for a member of `groups`. Without a `cache`, the directory keeps everything.
    pub(super) fn round(
        &mut self,
        groups: &[GroupId],
        cache: Option<&Resolver>,
        net: &mut Transport,
    ) {
        if net.now_ms < self.next_round_ms {
            return;
        }
        // A round goes over all records, so a large directory has fewer of them.
        self.next_round_ms = net.now_ms + self.directory.with_store(Store::len) as u64 / 8;
        self.compare_with_neighbours(net);
        let share = net.ring.table().share(COPIES);
        let holdings = self.directory.holdings(groups, &|prefix| {
            cache.is_none_or(|it| it.keeps(prefix, net.now_ms))
                || share.contains(position_of(prefix))
        });
        let dropped = holdings.spare.intersection(&self.spare).cloned();
        self.directory.evict(&dropped.collect::<Vec<_>>());
        self.spare = holdings.spare;
        let count = holdings.own.len().div_ceil(REFRESH_ROUNDS).min(REFRESH_MAX);
        for prefix in holdings.own.iter().cycle().skip(self.refreshed).take(count) {
            find(&self.directory, prefix, net);
        }
        self.refreshed = (self.refreshed + count) % holdings.own.len().max(1);
    }

    fn compare_with_neighbours(&self, net: &Transport) {
        let table = net.ring.table();
        if let (Some(before), Some(next)) =
            (table.predecessors().first(), table.successors().first())
        {
            let behind = Interval {
                last: before.position(),
                ..table.share(COPIES)
            };
            self.compare(NodeId(before.0), Scope::Held(behind), net);
            self.compare(NodeId(next.0), Scope::Held(table.share(COPIES - 1)), net);
        }
        if let Some(node) = fastrand::choice(net.linked()) {
            self.compare(node, Scope::Common, net);
        }
    }

    fn chains(&self, topics: Vec<Topic>) -> Vec<Bytes> {
        self.directory.with_store(|store| store.chains(topics))
    }
}
