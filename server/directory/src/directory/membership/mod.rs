//! Membership: the list of nodes, their facts about themselves, and which of them seem to have
//! failed.
//!
//! [`Gossip`] uses scuttlebutt: every round a node increments its own *heartbeat* and tells a few
//! random linked peers the newest state that it knows of all nodes; differences are exchanged. So
//! news reaches all nodes in a few rounds, and traffic depends on the number of nodes, not on the
//! data that they serve: of the directory only the root of the digest tree is sent. If any other
//! fact of a node changes, such as which groups it leads, it is sent without waiting for the next
//! round, and passed on in the same way. A node's *suspicion* measures how unusual its silence is,
//! given the previous intervals between its heartbeats (`suspicion`, phi accrual).
//!
//! No decision about authority depends on any of this: a suspect is a node that routing avoids and
//! that operators check. The facts are not signed, and are passed on by other nodes.
//! [`MembersSnapshot`] holds the nodes' claims to lead groups.
//!
//! Large clusters use [`Bulletins`] instead, which cost nothing while nothing changes.
//!
//! Not here: links, clock and random numbers, which the caller provides. Failures only reduce what
//! is known: messages that cannot be decoded are counted and dropped, lost ones look like silence,
//! and facts that do not fit into a message follow in later rounds.

mod bulletins;
mod facts;
mod known_node;
mod members_snapshot;
mod message;
mod suspicion;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use bailiwick_replication::NodeId;
use bytes::Bytes;

pub use bulletins::{Bulletin, Bulletins, Edition, Statement};
pub use facts::{NodeFacts, ReplicaFacts};
use known_node::KnownNode;
pub use known_node::{Liveness, SUSPICION_MAX};
pub use members_snapshot::{LeaderClaim, MembersSnapshot};
pub use message::{GOSSIP_VERSION, MESSAGE_BYTES_MAX};
use message::{GossipMessage, HeartbeatState, Summary};
use suspicion::Suspicion;

/// Maximum number of known nodes.
pub const NODES_MAX: usize = 4096;
/// Number of peers that a node contacts in each round.
const FAN_OUT: usize = 3;
/// Size of the news in one message, in bytes; it may be exceeded by one node's facts.
const NEWS_BYTES: usize = 64 << 10;
/// Maximum number of extra messages per round for news that does not wait for the next one.
const HURRIES_A_ROUND: u64 = 5;

/// Settings of gossip.
#[derive(Clone, Copy, Debug)]
pub struct GossipConfig {
    /// This node.
    pub node: NodeId,
    /// The number of this incarnation of the node; rises with each start.
    pub incarnation: u64,
    /// The time between two rounds, in nanoseconds.
    pub round_ns: u64,
    /// Time for which a silent node is remembered, in nanoseconds.
    pub forget_after_ns: u64,
}

impl GossipConfig {
    /// Default settings: a round every half second; silent nodes are remembered for a day.
    pub fn new(node: NodeId, incarnation: u64) -> Self {
        let (round_ns, forget_after_ns) = (500_000_000, 24 * 3600 * 1_000_000_000);
        Self {
            node,
            incarnation,
            round_ns,
            forget_after_ns,
        }
    }
}

/// The status of a node, according to gossip.
#[derive(Clone, Debug, PartialEq)]
pub struct MemberStatus {
    pub node: NodeId,
    /// The latest known incarnation of the node.
    pub incarnation: u64,
    /// The node's facts about itself.
    pub facts: NodeFacts,
    /// Whether it seems to be alive. For a node that is only known through others, this is
    /// determined with its next heartbeat.
    pub liveness: Liveness,
    /// Time since its liveness last changed, in milliseconds; for this node itself, since it
    /// started.
    pub liveness_ms: u64,
    /// Suspicion due to its silence: 0 right after a heartbeat, about 1 after the usual interval,
    /// more than [`SUSPICION_MAX`] when it is suspected. 0 for this node itself.
    pub suspicion: f64,
    /// Time since its last known heartbeat, in milliseconds; 0 for this node itself.
    pub silent_ms: u64,
}

/// Counters for INFO.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GossipCounters {
    pub received: u64,
    /// Messages that were malformed, or from a node without a link to this one.
    pub refused: u64,
    /// Nodes for which there was no room.
    pub overflowed: u64,
}

/// One node's gossip.
///
/// Invariants: `known` contains this node, and at most [`NODES_MAX`] nodes; no node is both in
/// `known` and, with the same or a later heartbeat, in `forgotten`.
#[derive(Debug)]
pub struct Gossip {
    config: GossipConfig,
    now_ns: u64,
    round_began_ns: u64,
    /// Time when peers were last contacted, in a round or in between.
    told_ns: u64,
    /// True if there is news that does not wait for the next round.
    is_hurried: bool,
    generation: u64,
    known: BTreeMap<NodeId, KnownNode>,
    /// The last incarnation of nodes that were silent for too long: hearsay must not bring them
    /// back.
    forgotten: BTreeMap<NodeId, HeartbeatState>,
    /// The highest incarnation in news of this node that this run has not issued.
    earlier_run: Option<u64>,
    peers: BTreeSet<NodeId>,
    outbox: Vec<(NodeId, Bytes)>,
    counters: GossipCounters,
}

impl Gossip {
    /// Creates gossip that knows only this node, with these facts. Times are nanoseconds since any
    /// fixed moment.
    pub fn new(config: GossipConfig, facts: NodeFacts, now_ns: u64) -> Self {
        let heartbeat_state = HeartbeatState {
            incarnation: config.incarnation,
            heartbeat: 1,
        };
        let silence = Suspicion::new(config.round_ns, now_ns);
        let me = KnownNode {
            heartbeat_state,
            version: 1,
            facts,
            silence,
            liveness: (Liveness::Alive, now_ns),
        };
        Self {
            config,
            now_ns,
            round_began_ns: now_ns,
            told_ns: now_ns,
            is_hurried: false,
            generation: 0,
            known: BTreeMap::from([(config.node, me)]),
            forgotten: BTreeMap::new(),
            earlier_run: None,
            peers: BTreeSet::new(),
            outbox: Vec::new(),
            counters: GossipCounters::default(),
        }
    }

    /// Handles a new link; the peer is contacted at once.
    pub fn link_up(&mut self, node: NodeId) {
        self.link_down(node);
        self.peers.insert(node);
        self.tell(node);
    }

    /// Handles the end of a link; everything in flight on it is lost.
    pub fn link_down(&mut self, node: NodeId) {
        self.peers.remove(&node);
        self.outbox.retain(|(to, _)| *to != node);
    }

    /// Replaces this node's facts about itself.
    pub fn publish(&mut self, facts: NodeFacts) {
        let me = self
            .known
            .get_mut(&self.config.node)
            .expect("a node knows itself");
        if me.facts != facts {
            self.is_hurried |= facts.differs_in_itself(&me.facts);
            me.facts = facts;
            me.version += 1;
            self.generation += 1;
        }
    }

    /// Handles a message.
    pub fn receive(&mut self, from: NodeId, bytes: &Bytes) {
        self.counters.received += 1;
        match GossipMessage::decode(bytes) {
            Ok(message) if self.peers.contains(&from) => self.handle(from, message),
            _ => self.counters.refused += 1,
        }
    }

    /// Advances the time. `random` is a new random number for each call.
    pub fn tick(&mut self, now_ns: u64, random: u64) {
        self.now_ns = self.now_ns.max(now_ns);
        self.judge_all();
        let round_ns = self.config.round_ns;
        if self.now_ns - self.round_began_ns >= round_ns {
            // Rare ticks must not stretch the rounds, by which others judge this node's silence.
            self.round_began_ns = self.now_ns - (self.now_ns - self.round_began_ns) % round_ns;
            self.forget();
            let me = self
                .known
                .get_mut(&self.config.node)
                .expect("a node knows itself");
            me.heartbeat_state.heartbeat += 1;
        } else if !self.is_hurried || self.now_ns - self.told_ns < round_ns / HURRIES_A_ROUND {
            return;
        }
        (self.told_ns, self.is_hurried) = (self.now_ns, false);
        for node in self.choose_peers(random) {
            self.tell(node);
        }
    }

    /// Takes the messages to be sent, in order. To be called after the other methods; several calls
    /// may share one.
    pub fn take_messages(&mut self) -> Vec<(NodeId, Bytes)> {
        std::mem::take(&mut self.outbox)
    }

    /// All nodes that are known and not forgotten, including this one, in ascending order of their
    /// ids.
    pub fn members(&self) -> Vec<MemberStatus> {
        let status = |(node, known): (&NodeId, &KnownNode)| {
            let is_me = *node == self.config.node;
            let (suspicion, silent_ns) = if is_me {
                (0.0, 0)
            } else {
                let silence = &known.silence;
                (silence.level(self.now_ns), silence.silent_ns(self.now_ns))
            };
            let (liveness, since_ns) = known.liveness;
            MemberStatus {
                node: *node,
                incarnation: known.heartbeat_state.incarnation,
                facts: known.facts.clone(),
                liveness,
                liveness_ms: self.now_ns.saturating_sub(since_ns) / 1_000_000,
                suspicion,
                silent_ms: silent_ns / 1_000_000,
            }
        };
        self.known.iter().map(status).collect()
    }

    /// The nodes that seem to be alive, with their facts, in ascending order of their ids.
    pub fn alive(&self) -> impl Iterator<Item = (NodeId, &NodeFacts)> {
        let alive = self.known.iter();
        let alive = alive.filter(|(_, known)| known.liveness.0 == Liveness::Alive);
        alive.map(|(node, known)| (*node, &known.facts))
    }

    /// Rises whenever the result of [`alive`](Self::alive) may have changed.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// The incarnation by which others know an earlier run of this node, if it hides this one.
    pub fn earlier_run(&self) -> Option<u64> {
        self.earlier_run
    }

    /// Counters for INFO.
    pub fn counters(&self) -> GossipCounters {
        self.counters
    }

    fn handle(&mut self, from: NodeId, message: GossipMessage) {
        match message {
            GossipMessage::Tell(summaries) => {
                // A node's own word is no hearsay, whatever its incarnation.
                self.forgotten.remove(&from);
                summaries.iter().for_each(|it| self.look_for_self(it));
                let wanted = self.hear(&summaries);
                let news = self.news_for(&summaries);
                if !wanted.is_empty() || !news.is_empty() {
                    self.send(from, &GossipMessage::Answer { news, wanted });
                }
            }
            GossipMessage::Answer { news, wanted } => {
                news.iter().for_each(|(it, _)| self.look_for_self(it));
                news.into_iter()
                    .for_each(|(summary, facts)| self.learn(summary, facts));
                let news = self.facts_of(wanted.into_iter());
                if !news.is_empty() {
                    self.send(
                        from,
                        &GossipMessage::Answer {
                            news,
                            wanted: Vec::new(),
                        },
                    );
                }
            }
        }
    }

    fn look_for_self(&mut self, summary: &Summary) {
        if summary.node == self.config.node
            && summary.heartbeat_state > self.known[&summary.node].heartbeat_state
        {
            let incarnation = summary.heartbeat_state.incarnation;
            self.earlier_run = self.earlier_run.max(Some(incarnation));
        }
    }

    /// Updates the heartbeats of nodes whose facts are known. Returns the nodes that have new
    /// facts.
    fn hear(&mut self, summaries: &[Summary]) -> Vec<NodeId> {
        let mut wanted = Vec::new();
        for summary in summaries {
            if !self.is_of_interest(summary) {
                continue;
            }
            match self.known.get_mut(&summary.node) {
                Some(known) if known.edition() >= summary.edition() => {
                    if known.heartbeat_state.incarnation == summary.heartbeat_state.incarnation {
                        known.beat(summary.heartbeat_state, self.now_ns);
                    }
                }
                _ => wanted.push(summary.node),
            }
        }
        wanted
    }

    /// Records a node's facts, if they are newer than the known ones.
    fn learn(&mut self, summary: Summary, facts: NodeFacts) {
        if !self.is_of_interest(&summary) {
            return;
        }
        if !self.known.contains_key(&summary.node) && self.known.len() >= NODES_MAX {
            self.counters.overflowed += 1;
            return;
        }
        let (round_ns, now_ns) = (self.config.round_ns, self.now_ns);
        let Summary {
            node,
            heartbeat_state,
            version,
        } = summary;
        match self.known.get_mut(&node) {
            Some(known) if known.edition() >= summary.edition() => {}
            Some(known) if known.heartbeat_state.incarnation == heartbeat_state.incarnation => {
                self.is_hurried |= facts.differs_in_itself(&known.facts);
                (known.version, known.facts) = (version, facts);
                known.beat(heartbeat_state, now_ns);
                self.generation += 1;
            }
            // A node, or a new incarnation of one, that was not known.
            _ => {
                let known = KnownNode {
                    heartbeat_state,
                    version,
                    facts,
                    silence: Suspicion::new(round_ns, now_ns),
                    liveness: (Liveness::Suspect, now_ns),
                };
                self.known.insert(node, known);
                self.forgotten.remove(&node);
                self.is_hurried = true;
                self.generation += 1;
            }
        }
    }

    /// Whether a summary is relevant: it is not about this node itself, nor about a forgotten
    /// incarnation.
    fn is_of_interest(&self, summary: &Summary) -> bool {
        let is_forgotten = self
            .forgotten
            .get(&summary.node)
            .is_some_and(|l| *l >= summary.heartbeat_state);
        summary.node != self.config.node && !is_forgotten
    }

    /// The news for the sender of these summaries, as much as fits.
    fn news_for(&self, summaries: &[Summary]) -> Vec<(Summary, NodeFacts)> {
        let theirs: BTreeMap<_, _> = summaries.iter().map(|s| (s.node, s.edition())).collect();
        let is_news = |(node, known): &(&NodeId, &KnownNode)| {
            theirs
                .get(*node)
                .is_none_or(|edition| *edition < known.edition())
        };
        let nodes = self.told().filter(is_news).map(|(node, _)| *node);
        self.facts_of(nodes)
    }

    fn facts_of(&self, nodes: impl Iterator<Item = NodeId>) -> Vec<(Summary, NodeFacts)> {
        let mut news = Vec::new();
        let mut bytes = 0;
        for node in nodes {
            let Some(known) = self.known.get(&node) else {
                continue;
            };
            if bytes >= NEWS_BYTES {
                break;
            }
            bytes += known.facts.size_bytes();
            news.push((known.summary(node), known.facts.clone()));
        }
        news
    }

    /// Sends a peer the newest summaries.
    fn tell(&mut self, node: NodeId) {
        let summaries = self
            .told()
            .map(|(node, known)| known.summary(*node))
            .collect();
        self.send(node, &GossipMessage::Tell(summaries));
    }

    /// The nodes to tell others about. Nodes that are nearly forgotten are omitted, so that all
    /// nodes forget them.
    fn told(&self) -> impl Iterator<Item = (&NodeId, &KnownNode)> {
        let limit_ns = self.config.forget_after_ns / 2;
        self.known.iter().filter(move |(node, known)| {
            **node == self.config.node || known.silence.silent_ns(self.now_ns) < limit_ns
        })
    }

    fn judge_all(&mut self) {
        let (me, now_ns) = (self.config.node, self.now_ns);
        for (_, known) in self.known.iter_mut().filter(|(node, _)| **node != me) {
            self.generation += u64::from(known.judge(now_ns));
        }
    }

    fn forget(&mut self) {
        let (now_ns, limit_ns) = (self.now_ns, self.config.forget_after_ns);
        let me = self.config.node;
        self.known.retain(|node, known| {
            let stays = *node == me || known.silence.silent_ns(now_ns) < limit_ns;
            if !stays {
                self.forgotten.insert(*node, known.heartbeat_state);
            }
            stays
        });
        while self.forgotten.len() > NODES_MAX {
            self.forgotten.pop_first();
        }
    }

    /// Chooses some random peers, each with the same probability.
    fn choose_peers(&self, random: u64) -> Vec<NodeId> {
        let mut peers: Vec<NodeId> = self.peers.iter().copied().collect();
        let count = peers.len().min(FAN_OUT);
        let mut random = random;
        for chosen in 0..count {
            let left = (peers.len() - chosen) as u64;
            peers.swap(chosen, chosen + (random % left) as usize);
            // Each choice uses a part of the random number.
            random = (random / left).rotate_left(21) ^ random;
        }
        peers.truncate(count);
        peers
    }

    fn send(&mut self, to: NodeId, message: &GossipMessage) {
        if self.peers.contains(&to) {
            self.outbox.push((to, message.encode()));
        }
    }
}
