//! [`Feeds`]: the readers of one group during one leadership, without I/O. It places and replaces them.
//!
//! A reader has nothing that would have to be handed over, and the leader is the first to notice its
//! loss. So this needs neither the planner nor the root group.
//!
//! Invariant: a region has at most one stream, and none if it is the leader's.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bailiwick_authority::authority::Coverage;
use bailiwick_group::group::{LEASE_NS, Leases};
use bailiwick_replication::{GroupId, Level, NodeId};
use bailiwick_state_machine::state::State;
use parking_lot::Mutex;

use super::feed::{FeedLost, HEARTBEAT_NS, ReaderStream};
use super::{FeedClocks, FeedReport, NearMessage, StreamId};

/// A reader that has been silent for this long is replaced.
const SILENCE_NS: u64 = LEASE_NS + LEASE_NS / 2;
/// Time for which a node that has declined is not asked again, and the same if it lacks memory.
const DECLINED_NS: u64 = 200_000_000;
const NO_MEMORY_NS: u64 = 30_000_000_000;
/// Interval at which a node is looked for in a region that has no reader.
const VACANT_NS: u64 = 100_000_000;
/// Time for which a region has no stream after a value could not be read.
const UNREADABLE_NS: u64 = 5_000_000_000;

/// The nodes of a cluster, as a leader sees them.
pub trait Regions {
    /// The leader's region.
    fn own(&self) -> &str;
    /// The nodes of a region that can be a reader of the group now, the preferred one first.
    fn candidates(&self, group: GroupId, region: &str) -> Vec<NodeId>;
    /// The nodes of a region to which there is a link.
    fn linked(&self, region: &str) -> Vec<NodeId>;
    /// The level of a node's build; `None` without a link.
    fn level(&self, node: NodeId) -> Option<Level>;
    /// The time that messages to and from a node may queue on a congested link, in nanoseconds.
    fn allowance_ns(&self, _node: NodeId) -> u64 {
        0
    }
}

/// The streams of a group.
pub struct Feeds {
    group: GroupId,
    leadership: u64,
    /// The changes of the authority and the version of the rules from which `regions` follows.
    basis: Option<(u64, u64)>,
    regions: BTreeMap<String, ReaderRegion>,
    /// Nodes that have failed as readers, and from when they may be tried again. Others come first.
    failed: BTreeMap<NodeId, u64>,
    last_stream: u64,
    messages: Vec<(NodeId, NearMessage)>,
}

/// A region that is to have a reader.
struct ReaderRegion {
    coverage: Arc<Coverage>,
    feed: Option<ReaderStream>,
    looks_at_ns: u64,
    search: CopySearch,
}

/// The search for a node that still has a copy, for example from the previous leader.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CopySearch {
    Asked,
    Found(NodeId),
    Over,
}

impl Feeds {
    /// Begins without streams.
    #[must_use]
    pub fn new(group: GroupId, leadership: u64) -> Self {
        Self {
            group,
            leadership,
            basis: None,
            regions: BTreeMap::new(),
            failed: BTreeMap::new(),
            last_stream: 0,
            messages: Vec::new(),
        }
    }

    /// The leadership that it belongs to.
    #[must_use]
    pub fn leadership(&self) -> u64 {
        self.leadership
    }

    /// Whether no region is to have a reader.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.regions.is_empty()
    }

    /// Starts and ends streams, and makes the updates that are due. Returns the time of the next turn,
    /// unless there is an entry, an announcement or a message before.
    pub fn turn(
        &mut self,
        (state, leases): (&State, &Mutex<Leases>),
        regions: &impl Regions,
        clocks: FeedClocks,
    ) -> u64 {
        let now_ns = clocks.now_ns;
        self.adopt_rules(state, regions.own());
        let announcement = leases.lock().last_announcement();
        let mut next_ns = now_ns + HEARTBEAT_NS;
        let mut all = std::mem::take(&mut self.regions);
        for (name, region) in &mut all {
            let is_silent = |feed: &mut ReaderStream| {
                let overdue_ns = now_ns.saturating_sub(feed.heard_ns + SILENCE_NS);
                overdue_ns > 0 && overdue_ns > regions.allowance_ns(feed.node)
            };
            if let Some(feed) = region.feed.take_if(is_silent) {
                // It keeps its copy until another node can answer, and may be chosen again.
                self.failed.insert(feed.node, now_ns);
            }
            self.prefer_found_copy(region, state, now_ns);
            let Some(feed) = &mut region.feed else {
                self.place((name, region), state, regions, now_ns);
                continue;
            };
            if feed.age_ns.is_some() && !std::mem::replace(&mut feed.is_published, true) {
                let (group, reader) = (self.group, Some(feed.node));
                let told = regions.linked(name).into_iter();
                (self.messages).extend(told.map(|to| (to, NearMessage::Located { group, reader })));
            }
            if let Some(level) = regions.level(feed.node) {
                feed.export.set_receiver_level(level);
            }
            let due_ns = |feed: &ReaderStream| feed.due_ns(state.applied, announcement);
            let made = match due_ns(feed) {
                _ if *feed.export.coverage() != region.coverage => Err(FeedLost),
                Some(due_ns) if due_ns <= now_ns => feed.update(state, leases, clocks).map(Some),
                _ => Ok(None),
            };
            if let Some(reason) = feed.export.failure() {
                tracing::warn!(
                    group = self.group.0,
                    reason,
                    "a reader's copy cannot be created"
                );
                (region.feed, region.looks_at_ns) = (None, now_ns + UNREADABLE_NS);
                continue;
            }
            match made {
                Ok(update) => self.messages.extend(update.map(|it| (feed.node, it))),
                Err(FeedLost) => {
                    // Changes pile up during a comparison, so repeating it might never end.
                    let may_compare = feed.has_sent_point;
                    *feed = self.begin(feed.node, state, &region.coverage, now_ns);
                    feed.may_compare = may_compare;
                }
            }
            next_ns = next_ns.min(due_ns(feed).unwrap_or(u64::MAX));
        }
        self.regions = all;
        next_ns
    }

    /// Handles a message of a node in `region`, which has arrived by `now_ns`.
    pub fn receive(
        &mut self,
        (from, region): (NodeId, &str),
        message: &NearMessage,
        leases: &Mutex<Leases>,
        now_ns: u64,
    ) {
        let own = self.regions.get_mut(region);
        let is_meant = |feed: &ReaderStream, stream| (feed.node, feed.stream) == (from, stream);
        match *message {
            NearMessage::Confirm {
                stream,
                sequence,
                announcement,
                at_ns,
                age_ns,
                has_previous_copy,
            } => {
                let feed = own.and_then(|it| it.feed.as_mut());
                let mut leases = leases.lock();
                if let Some(feed) = feed.filter(|it| is_meant(it, stream))
                    && leases.leadership() == Some(self.leadership)
                {
                    feed.confirm(sequence, at_ns, now_ns);
                    feed.age_ns = age_ns;
                    if has_previous_copy {
                        feed.note_previous_copy();
                    }
                    leases.confirm(from, announcement);
                }
            }
            NearMessage::Missing {
                stream,
                sequence,
                ref key_hashes,
                age_ns,
            } => {
                if let Some(region) = own
                    && let Some(feed) = region.feed.as_mut().filter(|it| is_meant(it, stream))
                {
                    feed.age_ns = age_ns;
                    if feed.note_missing(sequence, key_hashes, now_ns).is_err() {
                        region.feed = None;
                    }
                }
            }
            NearMessage::HasCopy { .. } => {
                if let Some(region) = own.filter(|it| it.search == CopySearch::Asked) {
                    region.search = CopySearch::Found(from);
                }
            }
            NearMessage::Decline {
                stream,
                lacks_memory,
            } => {
                let feed = own.and_then(|it| it.feed.take_if(|it| is_meant(it, stream)));
                if feed.is_some() {
                    let pause_ns = if lacks_memory {
                        NO_MEMORY_NS
                    } else {
                        DECLINED_NS
                    };
                    self.failed.insert(from, now_ns + pause_ns);
                }
            }
            NearMessage::Resign { stream } => {
                let feed = own.and_then(|it| it.feed.take_if(|it| is_meant(it, stream)));
                let mut leases = leases.lock();
                if feed.is_some() && leases.leadership() == Some(self.leadership) {
                    self.failed.insert(from, now_ns + DECLINED_NS);
                    leases.revoke(from);
                    tracing::info!(group = self.group.0, node = from.0, "a reader has resigned");
                }
            }
            // While a region waits for a reader, an earlier one keeps what it has.
            NearMessage::Locate { group } if self.basis.is_some() => {
                let published = |feed: &ReaderStream| feed.is_published.then_some(feed.node);
                let reader = own.map(|it| it.feed.as_ref().and_then(published));
                if reader != Some(None) {
                    let reader = reader.flatten();
                    (self.messages).push((from, NearMessage::Located { group, reader }));
                }
            }
            _ => {}
        }
    }

    /// Notes that messages to a node may have been lost.
    pub fn link_down(&mut self, node: NodeId) {
        for region in self.regions.values_mut() {
            region.feed.take_if(|feed| feed.node == node);
        }
    }

    /// Takes the messages to be sent.
    pub fn take_messages(&mut self) -> Vec<(NodeId, NearMessage)> {
        std::mem::take(&mut self.messages)
    }

    /// Frees old versions of large values, and reads pages ahead. The state must not be locked.
    pub fn work_unlocked(&mut self) {
        let feeds = self.regions.values_mut().flat_map(|it| &mut it.feed);
        feeds.for_each(|feed| feed.export.work_unlocked());
    }

    /// Describes each region that is to have a reader.
    pub fn reports(&self, now_ns: u64) -> impl Iterator<Item = FeedReport> {
        self.regions.iter().map(move |(name, region)| {
            let feed = region.feed.as_ref();
            let age_ns =
                |feed: &ReaderStream| Some(feed.age_ns? + now_ns.saturating_sub(feed.heard_ns));
            FeedReport {
                group: self.group,
                region: name.clone(),
                prefixes: region.coverage.prefixes().map(<[u8]>::to_vec).collect(),
                node: feed.map(|it| it.node),
                age_ms: feed.and_then(age_ns).map(|it| it / 1_000_000),
            }
        })
    }

    fn adopt_rules(&mut self, state: &State, own_region: &str) {
        let policies = state.authority.policies();
        let basis = Some((state.authority.changes(), policies.version()));
        if std::mem::replace(&mut self.basis, basis) == basis {
            return;
        }
        let names = policies.all_readers().flat_map(|(_, it)| &it.regions);
        let mut before = std::mem::take(&mut self.regions);
        for name in BTreeSet::from_iter(names.filter(|it| *it != own_region)) {
            let coverage = Arc::new(state.authority.coverage(name));
            if coverage.is_empty() {
                continue;
            }
            let region = match before.remove(name) {
                Some(region) if region.coverage == coverage => region,
                region => ReaderRegion {
                    coverage,
                    feed: region.and_then(|it| it.feed),
                    looks_at_ns: 0,
                    search: CopySearch::Over,
                },
            };
            self.regions.insert(name.clone(), region);
        }
        let feeds = before.into_values().flat_map(|it| it.feed);
        feeds.for_each(|feed| self.stop(&feed));
    }

    fn place(
        &mut self,
        (name, region): (&str, &mut ReaderRegion),
        state: &State,
        regions: &impl Regions,
        now_ns: u64,
    ) {
        if now_ns < region.looks_at_ns {
            return;
        }
        region.looks_at_ns = now_ns + VACANT_NS;
        let candidates = regions.candidates(self.group, name).into_iter();
        let candidates = candidates.map(|node| (self.failed.get(&node).copied(), node));
        let candidates = candidates.filter(|(again_ns, _)| *again_ns <= Some(now_ns));
        let Some((_, node)) = candidates.min_by_key(|(again_ns, _)| *again_ns) else {
            return;
        };
        region.feed = Some(self.begin(node, state, &region.coverage, now_ns));
        region.search = CopySearch::Asked;
        let others = regions.linked(name).into_iter().filter(|it| *it != node);
        (self.messages).extend(others.map(|to| (to, NearMessage::FindCopy { group: self.group })));
    }

    /// Replaces a reader that cannot answer yet by a node that has a copy.
    fn prefer_found_copy(&mut self, region: &mut ReaderRegion, state: &State, now_ns: u64) {
        let CopySearch::Found(node) = region.search else {
            return;
        };
        region.search = CopySearch::Over;
        if let Some(feed) = region
            .feed
            .take_if(|it| it.age_ns.is_none() && it.node != node)
        {
            self.stop(&feed);
        }
        region
            .feed
            .get_or_insert_with(|| self.begin(node, state, &region.coverage, now_ns));
    }

    fn begin(
        &mut self,
        node: NodeId,
        state: &State,
        coverage: &Arc<Coverage>,
        now_ns: u64,
    ) -> ReaderStream {
        // A node that leads alone has the same leadership after a restart.
        self.last_stream = now_ns.max(self.last_stream + 1);
        let stream = StreamId {
            group: self.group,
            leadership: self.leadership,
            number: self.last_stream,
        };
        let (feed, start) = ReaderStream::begin((stream, node), state, coverage.clone(), now_ns);
        self.messages.push((node, start));
        feed
    }

    fn stop(&mut self, feed: &ReaderStream) {
        let stream = feed.stream;
        self.messages
            .push((feed.node, NearMessage::Stop { stream }));
    }
}
