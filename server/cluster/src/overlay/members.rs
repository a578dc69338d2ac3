//! [`MemberSync`]: spreads bulletins, repairs them with neighbours, and finds nodes that are down.
//!
//! Each node answers for the gap between itself and its successor. It keeps probing the cluster's
//! nodes that belong there, which also joins rings that have forgotten each other, and reports
//! those that do not answer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bailiwick_directory::directory::membership::{
    Bulletin, Bulletins, Edition, NodeFacts, Statement,
};
use bailiwick_replication::NodeId;
use bailiwick_ring::Id;
use parking_lot::Mutex;

use super::Overlay;
use super::note::Note;
use super::transport::Transport;

/// Minimum time between two requests for missing bulletins; many neighbours offer the same ones.
const PULL_MS: u64 = 100;
/// Maximum number of bulletins in a note, and of nodes that are probed or reported in a round.
const BULLETINS_MAX: usize = 4096;
const PROBES_MAX: usize = 16;

pub(super) struct MemberSync {
    overlay: Arc<Overlay>,
    bulletins: Arc<Mutex<Bulletins>>,
    /// The nodes of the cluster. There are bulletins of no others.
    nodes: BTreeSet<NodeId>,
    /// The nodes whose directory is partial.
    partial: BTreeSet<NodeId>,
    /// The last edition of this node that was broadcast, and the version of the interest in it.
    sent: Option<Edition>,
    interest_version: Option<u64>,
    /// Versions of the interest, by the number of the echo that they wait for.
    spreading: BTreeMap<u64, u64>,
    pulls_at_ms: u64,
}

impl MemberSync {
    pub(super) fn new(overlay: Arc<Overlay>, bulletins: Arc<Mutex<Bulletins>>) -> Self {
        Self {
            overlay,
            bulletins,
            nodes: BTreeSet::new(),
            partial: BTreeSet::new(),
            sent: None,
            interest_version: None,
            spreading: BTreeMap::new(),
            pulls_at_ms: 0,
        }
    }

    pub(super) fn has_partial_nodes(&self) -> bool {
        !self.partial.is_empty() || self.overlay.is_partial()
    }

    pub(super) fn set_nodes(&mut self, nodes: BTreeSet<NodeId>) {
        for &gone in self.nodes.difference(&nodes) {
            self.bulletins.lock().remove(gone);
            self.partial.remove(&gone);
            self.overlay
                .interest
                .get()
                .inspect(|it| it.set_summary(gone, &[]));
        }
        self.nodes = nodes;
    }

    /// Sets this node's facts, without the digest of its directory: each new record would cost a
    /// broadcast of every node.
    pub(super) fn set_facts(&self, facts: &NodeFacts, net: &Transport) {
        self.change(net, |own| {
            own.facts = NodeFacts {
                directory: 0,
                ..facts.clone()
            };
            (own.is_mesh, own.is_partial) = (net.links.is_mesh(), self.overlay.is_partial());
        });
    }

    /// Broadcasts this node's bulletin if it is new.
    pub(super) fn announce(&mut self, net: &mut Transport) {
        let interest = self.overlay.interest.get().filter(|_| !net.links.is_mesh());
        if interest.is_none() && self.interest_version.take().is_some() {
            self.change(net, |own| own.interest.clear());
        }
        let summary = interest.and_then(|it| it.summary(self.interest_version));
        let mut awaited = None;
        if let Some((version, summary)) = summary {
            // Nobody has to wait until others know that this node wants nothing.
            match summary.is_empty() {
                true => interest.into_iter().for_each(|it| it.note_spread(version)),
                false => awaited = Some(version),
            }
            self.change(net, |own| own.interest = summary);
            self.interest_version = Some(version);
        }
        let bulletins = self.bulletins.lock();
        let own = bulletins.own();
        if self.sent.replace(own.edition) != Some(own.edition) || awaited.is_some() {
            let note = Note::Bulletins(vec![own.clone()]).encode();
            match awaited {
                Some(version) => drop(self.spreading.insert(net.ring.gather(&note), version)),
                None => net.ring.broadcast(&note),
            }
        }
    }

    /// Handles the end of an echo, which may be another one's.
    pub(super) fn gathered(&mut self, number: u64, is_complete: bool) {
        match (self.spreading.remove(&number), self.overlay.interest.get()) {
            (Some(version), Some(interest)) if is_complete => interest.note_spread(version),
            (Some(version), _) => drop(self.interest_version.take_if(|last| *last == version)),
            (None, _) => {}
        }
    }

    /// Takes the bulletins that are new; true if there were any.
    pub(super) fn learn(&mut self, news: &[Bulletin], net: &Transport) -> bool {
        let mut has_learned = false;
        for bulletin in news.iter().filter(|it| self.nodes.contains(&it.node)) {
            if !self.bulletins.lock().learn(bulletin, net.now_ms) {
                continue;
            }
            has_learned = true;
            let (node, statement) = (bulletin.node, &bulletin.statement);
            match statement.is_partial {
                true => self.partial.insert(node),
                false => self.partial.remove(&node),
            };
            self.overlay
                .interest
                .get()
                .inspect(|it| it.set_summary(node, &statement.interest));
        }
        has_learned
    }

    pub(super) fn offer_digest(&self, to: NodeId, net: &Transport) {
        net.tell(to, &Note::Digest(self.bulletins.lock().digest()));
    }

    pub(super) fn take_digest(&mut self, from: NodeId, digest: u64, net: &Transport) {
        let bulletins = self.bulletins.lock();
        if digest != bulletins.digest() && net.now_ms >= self.pulls_at_ms {
            self.pulls_at_ms = net.now_ms + PULL_MS;
            let editions = bulletins.iter().map(|it| (it.node, it.edition));
            net.tell(from, &Note::Editions(editions.collect()));
        }
    }

    pub(super) fn send_newer(&self, to: NodeId, theirs: Vec<(NodeId, Edition)>, net: &Transport) {
        let (theirs, bulletins) = (BTreeMap::from_iter(theirs), self.bulletins.lock());
        let newer = bulletins
            .iter()
            .filter(|it| theirs.get(&it.node) < Some(&it.edition));
        let newer: Vec<Bulletin> = newer.take(BULLETINS_MAX).cloned().collect();
        if !newer.is_empty() {
            net.tell(to, &Note::Bulletins(newer));
        }
    }

    /// Probes and reports the nodes that are missing between this one and its successor.
    pub(super) fn watch_gap(&self, net: &mut Transport) {
        let (ring, mut bulletins) = (&mut net.ring, self.bulletins.lock());
        let is_alone = ring.table().successors().is_empty();
        bulletins.set_alone(is_alone, net.now_ms);
        let all = self.nodes.iter().map(|node| Id(node.0));
        let mut gap: Vec<Id> = all.filter(|id| ring.table().skips(*id)).collect();
        fastrand::choice(&gap)
            .into_iter()
            .for_each(|id| ring.probe(*id));
        gap.retain(|id| {
            !is_alone
                && bulletins
                    .get(NodeId(id.0))
                    .is_some_and(|it| !it.edition.is_down)
        });
        let mut reports = Vec::new();
        for id in gap.into_iter().take(PROBES_MAX) {
            if ring.is_lost(id) && ring.has_closed_over(id) {
                reports.extend(bulletins.report_down(NodeId(id.0), net.now_ms));
            }
            ring.probe(id);
        }
        if !reports.is_empty() {
            ring.broadcast(&Note::Bulletins(reports).encode());
        }
    }

    fn change(&self, net: &Transport, change: impl FnOnce(&mut Statement)) {
        let mut bulletins = self.bulletins.lock();
        let mut statement = bulletins.own().statement.clone();
        change(&mut statement);
        if statement != bulletins.own().statement {
            bulletins.issue(statement, net.now_ms);
        }
    }
}
