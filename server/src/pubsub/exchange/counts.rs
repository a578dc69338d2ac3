//! The subscribers of the whole cluster.
//!
//! Linked nodes announce their counts, so nobody waits for them. A node has to be asked only if it
//! has too many names to announce, or no link on a ring.
//!
//! The links of a node that is cut off end one by one, and in between it seems to have a majority.
//! So for a moment after any link has ended, the other nodes are asked, too.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bailiwick_keyspace::codec::{Reader, put_bytes, put_varint};
use bailiwick_replication::NodeId;
use bailiwick_state_machine::commands::glob_matches;

use super::Exchange;
use crate::pubsub::subscriptions::{SubscriberCount, SubscriptionKind, SubscriptionTable};
use crate::pubsub::summary::hashes_of;
use crate::pubsub::{Message, PubSub};

/// The longest silence that a link between members outlasts.
const LINKS_END_WITHIN: Duration = Duration::from_secs(3);

/// A question of `PUBSUB`.
pub struct SubscriberQuery {
    pub kind: SubscriptionKind,
    /// True to list the names that match all `words`; false to count the subscribers of each word.
    pub is_listing: bool,
    pub words: Vec<Box<[u8]>>,
}

/// The names that have subscribers, with their numbers.
#[derive(Default)]
pub struct SubscriberCounts(pub BTreeMap<Box<[u8]>, u64>);

impl SubscriberQuery {
    /// Answers it for this node's clients.
    #[must_use]
    pub fn count_in(&self, table: &SubscriptionTable) -> SubscriberCounts {
        let mut counts = SubscriberCounts::default();
        table.with_tables(|tables| {
            let count = |name: &[u8]| tables.subscribers(self.kind, name) as u64;
            self.add_to(&mut counts, tables.names(self.kind), count);
        });
        counts
    }

    fn add_to<'a>(
        &self,
        counts: &mut SubscriberCounts,
        names: impl Iterator<Item = &'a [u8]>,
        count: impl Fn(&[u8]) -> u64,
    ) {
        if self.is_listing {
            let names = names.filter(|name| self.words.iter().all(|it| glob_matches(it, name)));
            names.for_each(|name| counts.add(name, count(name)));
        } else {
            self.words
                .iter()
                .for_each(|name| counts.add(name, count(name)));
        }
    }

    /// The kind and `is_listing` as bytes, then the words after their lengths.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![self.kind as u8, self.is_listing.into()];
        self.words.iter().for_each(|it| put_bytes(&mut out, it));
        out
    }

    /// `None` if the bytes are malformed.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (mut reader, mut words) = (Reader::new(bytes), Vec::new());
        let [kind, is_listing] = reader.array().ok()?;
        while !reader.is_done() {
            words.push(reader.string().ok()?.into());
        }
        Some(Self {
            kind: *SubscriptionKind::ALL.get(usize::from(kind))?,
            is_listing: is_listing != 0,
            words,
        })
    }
}

impl SubscriberCounts {
    fn add(&mut self, name: &[u8], subscribers: u64) {
        if subscribers > 0 {
            let sum = self.0.entry(name.into()).or_default();
            *sum = sum.saturating_add(subscribers);
        }
    }

    /// Each name after its length, then its count.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        for (name, subscribers) in &self.0 {
            put_bytes(&mut out, name);
            put_varint(&mut out, *subscribers);
        }
        out
    }

    /// Adds the encoded counts of another node.
    pub fn merge(&mut self, bytes: &[u8]) {
        let mut reader = Reader::new(bytes);
        while let (Ok(name), Ok(subscribers)) = (reader.string(), reader.varint()) {
            self.add(name, subscribers);
        }
    }
}

impl PubSub {
    /// Adds the counts that other nodes have announced. Returns the nodes that have to be asked.
    pub fn count_elsewhere(
        &self,
        query: &SubscriberQuery,
        linked: impl Iterator<Item = NodeId>,
        counts: &mut SubscriberCounts,
    ) -> Vec<NodeId> {
        let state = self.exchange.state.lock();
        // The exchange hears of a new link a moment late.
        let mut unknown = BTreeSet::from_iter(linked.filter(|it| !state.peers.contains_key(it)));
        let is_settled = (state.link_ended_at).is_none_or(|at| at.elapsed() > LINKS_END_WITHIN);
        let is_sharded = query.kind == SubscriptionKind::Shard;
        for node in state.correspondents.keys() {
            match (state.peers.get(node), state.distant.summaries.get(node)) {
                (Some(peer), _)
                    if !peer.has_series
                        || is_settled && peer.is_ready && !peer.wants.is_unlisted() =>
                {
                    let names = peer.wants.names(query.kind);
                    let count = |name: &[u8]| names.get(name).copied().unwrap_or(0);
                    query.add_to(counts, names.keys().map(|it| &**it), count);
                }
                (Some(_), _) => {
                    unknown.insert(*node);
                }
                (None, Some(summary)) => {
                    let may_have = |channel: &[u8]| {
                        summary.has_any(&hashes_of(&Message {
                            is_sharded,
                            channel,
                            payload: b"",
                        }))
                    };
                    if query.is_listing || query.words.iter().any(|it| may_have(it)) {
                        unknown.insert(*node);
                    }
                }
                (None, None) => {}
            }
        }
        Vec::from_iter(unknown)
    }
}

impl Exchange {
    /// Like [`SubscriptionTable::listeners`], for the linked nodes. A name can occur several times.
    pub(in crate::pubsub) fn listeners(
        &self,
        channels: &[&[u8]],
        max: usize,
    ) -> (Vec<SubscriberCount>, bool) {
        let state = self.state.lock();
        let tables = state
            .peers
            .values()
            .flat_map(|peer| SubscriptionKind::ALL.map(|kind| (kind, peer.wants.names(kind))));
        let is_part = tables.clone().map(|(_, names)| names.len()).sum::<usize>() > max;
        let mut listeners = Vec::new();
        for (kind, names) in tables {
            let found: BTreeMap<_, _> = match kind {
                _ if !is_part => names.iter().collect(),
                SubscriptionKind::Pattern => names
                    .iter()
                    .filter(|(name, _)| channels.iter().any(|it| glob_matches(name, it)))
                    .collect(),
                _ => channels
                    .iter()
                    .filter_map(|it| names.get_key_value(*it))
                    .collect(),
            };
            let found = found.into_iter().filter(|(_, count)| **count > 0);
            listeners.extend(found.map(|(name, count)| (kind, name.clone(), *count as usize)));
        }
        (listeners, is_part)
    }
}
