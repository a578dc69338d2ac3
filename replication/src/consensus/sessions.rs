//! Sessions between two replicas.
//!
//! Each side numbers its sessions with the other and sends the number in a Hello; the numbers also
//! rise over restarts. A message of consensus carries both sides' numbers and is dropped unless
//! they are the present ones. So nothing from before a break is handled after it, in either
//! direction, however late the links deliver it.

use bailiwick_ids::Mark;
use omnipaxos::ballot_leader_election::Ballot;
use omnipaxos::messages::Message as CrateMessage;
use omnipaxos::messages::sequence_paxos::{Accepted, PaxosMessage, PaxosMsg};

use super::distance::RoundTrips;
use super::engine::Engine;
use super::entry::LogSlot;
use super::flow::Backlog;
use super::injected_bug::{self, InjectedBug};
use super::mark::Marks;
use super::message::{Message, Status};
use super::thrift::HeldMessages;
use super::{RETRY_TICKS, Replica};
use crate::link::Class;
use crate::{Feature, Level, NodeId};

/// Number of bits that count the sessions since the last start; the incarnation, which may be a
/// time in milliseconds, is stored above them.
pub(super) const SESSION_BITS: u32 = 20;

/// State that a replica keeps of another member.
#[derive(Debug, Default)]
pub(crate) struct PeerSession {
    /// This node's session with it.
    pub(crate) session: u64,
    /// Its session with this node; 0 until it has sent it.
    pub(crate) theirs: u64,
    /// Its decided index, as sent in this session.
    pub(crate) decided: u64,
    /// Its decided index in its last Prepare, and the mark of that entry.
    pub(crate) prepared: (u64, Mark),
    /// The last ballot that it promised to this node.
    pub(crate) promised: Option<Ballot>,
    /// The ballot of the last Promise that it was sent in this session, and the time.
    pub(crate) sent_promise: Option<(Ballot, u64)>,
    /// The last round of heartbeats that it has answered in time.
    pub(crate) answered_round: u32,
    /// The highest ballot that it ever promised to this node; it is reminded of this and of
    /// `confirmed`.
    pub(crate) vowed: Ballot,
    /// Decided index up to which it had its log on disk.
    pub(crate) confirmed: u64,
    /// The last index that it accepted from this node, and the ballot.
    pub(crate) accepted: Option<(Ballot, u64)>,
    /// Marks that came with its last message of consensus.
    pub(crate) marks: Marks,
    /// Number of Prepares received although this node accepts under that very ballot.
    pub(crate) odd_prepares: u32,
    /// A Prepare that waits for the end of a grant.
    pub(crate) held_prepare: Option<(Ballot, CrateMessage<LogSlot>)>,
    /// An Accepted that waits for this node's disk, with its ballot and index.
    pub(crate) held_accepted: Option<(Ballot, u64, CrateMessage<LogSlot>)>,
    /// The ballot under which it last claimed to lead, and the time of the claim.
    pub(crate) claim: Option<(Ballot, u64)>,
    /// The length of its last grant, if that was longer than the minimum.
    pub(crate) long_lease_ns: Option<u64>,
    /// Its last status report.
    pub(crate) status: Status,
    /// Time of its last message; 0 if there was none.
    pub(crate) heard_at: u64,
    /// Tick at which it was told of a later configuration.
    pub(crate) told_sealed: u64,
    /// Messages to it that wait for others.
    pub(crate) held: HeldMessages,
    pub(crate) backlog: Backlog,
    pub(crate) round_trips: RoundTrips,
}

impl PeerSession {
    /// Both numbers of the session, once it is open.
    pub(crate) fn open(&self) -> Option<(u64, u64)> {
        (self.theirs != 0).then_some((self.session, self.theirs))
    }

    /// Drops the messages that wait in the previous session.
    pub(crate) fn forget_messages(&mut self) {
        self.held_prepare = None;
        self.held_accepted = None;
        self.promised = None;
        self.sent_promise = None;
        self.odd_prepares = 0;
        self.backlog = Backlog::default();
    }
}

impl Replica {
    /// Notes that the connection to a node has ended.
    pub fn link_down(&mut self, node: NodeId) {
        self.note_link(node, false);
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.round_trips = RoundTrips::default();
        }
        self.judge_distance();
    }

    /// Notes a new connection to a node of this level. Messages sent before may be lost.
    pub fn link_up(&mut self, node: NodeId, level: Level) {
        self.levels.insert(node, level.min(self.level));
        self.outdated.remove(&node);
        self.note_link(node, true);
        self.steps_in_flight.remove(&node);
        self.remind(node);
        if matches!(self.engine, Engine::Paxos(_)) && self.number_of(node).is_some() {
            self.open_session(node);
        }
        self.reads.ask_again();
    }

    /// The lowest level among the members, as far as it is known; the first level if one of them
    /// has never been linked.
    #[must_use]
    pub fn lowest_level(&self) -> Level {
        self.lowest_level_assuming(Level::FIRST)
    }

    /// The lowest level among the members, if those that have never been linked have `unheard`.
    #[must_use]
    pub fn lowest_level_assuming(&self, unheard: Level) -> Level {
        let level_of = |node| self.levels.get(&node).copied().unwrap_or(unheard);
        let levels = self.others().into_iter().map(level_of);
        levels.fold(self.level, Level::min)
    }

    /// The highest level that this replica uses.
    #[must_use]
    pub fn level(&self) -> Level {
        self.level
    }

    /// Makes a replica without links use no more than this level, as an older build does.
    pub fn limit_level(&mut self, level: Level) {
        self.level = level;
    }

    /// The level that a node had when it was last linked, or this replica's if that is lower.
    #[must_use]
    pub fn level_of(&self, node: NodeId) -> Level {
        self.levels.get(&node).copied().unwrap_or(Level::FIRST)
    }

    /// Whether [`Replica::level_of`] a node has a feature.
    #[must_use]
    pub fn knows(&self, node: NodeId, feature: Feature) -> bool {
        self.level_of(node).has(feature)
    }

    /// Begins a new session with another member.
    pub(super) fn open_session(&mut self, node: NodeId) {
        self.sessions += 1;
        let session = (self.options.incarnation << SESSION_BITS) + self.sessions;
        let peer = self.peers.entry(node).or_default();
        peer.session = session;
        if !injected_bug::is_on(InjectedBug::NoSessions) {
            peer.theirs = 0;
            peer.forget_messages();
        }
        self.drop_waiting(node);
        self.push(node, Class::Ordered, &Message::Hello { session, echo: 0 });
    }

    /// Takes the session number of the other side.
    pub(super) fn handle_hello(&mut self, from: NodeId, session: u64, echo: u64) {
        let Engine::Paxos(_) = self.engine else {
            return;
        };
        let peer = self.peers.entry(from).or_default();
        if session < peer.theirs {
            return;
        }
        let own = peer.session;
        if session != peer.theirs {
            peer.theirs = session;
            peer.forget_messages();
            self.drop_waiting(from);
            self.votes.remove(&from);
            self.remind(from);
            self.count_anew(from);
            let number = self.number_of(from);
            if let (Engine::Paxos(instance), Some(number)) = (&mut self.engine, number) {
                instance.reconnected(number);
            }
        }
        if echo != own {
            let hello = Message::Hello {
                session: own,
                echo: session,
            };
            self.push(from, Class::Ordered, &hello);
        }
    }

    /// Resets what a leader has counted for a member: it may have been restarted, and entries that
    /// it accepted before count only once it has confirmed them again.
    fn count_anew(&mut self, node: NodeId) {
        let number = self.number_of(node);
        if let (Engine::Paxos(instance), Some(from)) = (&mut self.engine, number) {
            let accepted = Accepted {
                n: instance.get_promise(),
                accepted_idx: 0,
            };
            instance.handle_incoming(CrateMessage::SequencePaxos(PaxosMessage {
                from,
                to: instance.get_pid(),
                msg: PaxosMsg::Accepted(accepted),
            }));
        }
    }

    /// Whether this is the present session with a node, given both sides' numbers.
    pub(super) fn is_open(&self, node: NodeId, ours: u64, theirs: u64) -> bool {
        let open = self.peers.get(&node).and_then(PeerSession::open);
        open == Some((ours, theirs)) || injected_bug::is_on(InjectedBug::NoSessions)
    }

    /// Repeats the Hello of sessions that have no answer yet.
    pub(super) fn tick_sessions(&mut self) {
        if !matches!(self.engine, Engine::Paxos(_)) || !self.ticks.is_multiple_of(RETRY_TICKS) {
            return;
        }
        for node in self.others() {
            let silent = self.peers.get(&node).filter(|peer| peer.theirs == 0);
            if let Some(session) = silent.map(|peer| peer.session) {
                self.push(node, Class::Ordered, &Message::Hello { session, echo: 0 });
            }
        }
    }

    fn drop_waiting(&mut self, node: NodeId) {
        self.late.retain(|(to, _)| *to != node);
        self.in_write.retain(|(to, _)| *to != node);
        self.held_prepares.retain(|(to, _)| *to != node);
    }
}
