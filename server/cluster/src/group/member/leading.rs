//! The leader's work: making entries.
//!
//! An entry holds, in this order, the leader's own *chores* (the first item of a new log,
//! evictions, nodes whose clients are no longer waited for, a digest of the state; sent once, and
//! without an answer), the proposal batches of the leader's own clients, and those that others
//! forwarded. Its time is the group's, which the leader keeps (`timekeeping`).

mod unserved;

use bailiwick_keyspace::AccessClock;
use bailiwick_replication::consensus::Member as MemberId;
use bailiwick_replication::link::Class;
use bailiwick_replication::{ConfigurationId, Level, LogIndex, NodeId};
use bailiwick_state_machine::commands::CommandError;
use bailiwick_state_machine::state::{
    EntryHead, EntryWriter, MAX_DATABASES, ProposalHead, ProposalWriter, examine_proposal,
};
use bytes::Bytes;

use super::Member;
use super::contacts::ExpiredNode;
use super::message::Message;
use super::proposal_batches::{LeaderTerm, ProposalBatch};
use crate::group::eviction::{EvictionPlan, make_room};
use crate::group::refusal::Refusals;

/// After an entry is decided, its clients are given time to come back with their next commands and
/// share the next entry with those already waiting. Otherwise clients fall into groups that take
/// turns, and each group pays for an entry of its own. The wait ends when most are back, or when no
/// proposal has come for this long: the more clients there are, the longer a thread is busy with
/// others before it submits.
const LINGER_NS: u64 = 200_000;
/// The part of the wait that grows with each client, in nanoseconds.
const LINGER_NS_PER_CLIENT: u64 = 4_000;
/// The longest such wait, in nanoseconds.
const MAX_LINGER_NS: u64 = 4_000_000;
/// Proposals beyond this many bytes go into the next entry.
const ENTRY_TARGET_BYTES: usize = 32 << 20;
/// Room for the heads of an entry and of its first proposal.
const HEADS_BYTES: usize = 64;

/// A member's state as leader.
pub(super) struct Leading {
    /// State of the generator of entries' seeds.
    random: u64,
    /// The ballot in which this node leads, and the end of the log when it began to lead.
    since: Option<(u32, LogIndex)>,
    /// The time of the last entry that this leader proposed.
    time_ms: i64,
    /// Index of the last logged digest.
    digest: LogIndex,
    /// The last entry, which is not decided yet, and the number of proposals in it.
    proposed: Option<(LogIndex, usize)>,
    linger: Option<Linger>,
    /// Number of active proposals, waiting or in the last entry.
    population: usize,
}

/// A wait for more proposals.
#[derive(Clone, Copy)]
struct Linger {
    /// Maximum time without a new proposal.
    timeout: u64,
    until: u64,
    /// Time at which the wait ends in any case.
    end: u64,
    /// Number of proposals that ends the wait.
    enough: usize,
    /// Number of proposals when `until` was set.
    seen: usize,
}

impl Leading {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            random: seed,
            since: None,
            time_ms: 0,
            digest: LogIndex::ZERO,
            proposed: None,
            linger: None,
            population: 0,
        }
    }

    /// Whether this node led at the last check.
    pub(super) fn leads(&self) -> bool {
        self.since.is_some()
    }

    /// The wait under way, unless this many proposals are enough to end it.
    pub(super) fn lingers(&self, waiting: usize) -> Option<(u64, usize)> {
        let linger = self.linger.filter(|linger| waiting < linger.enough)?;
        Some((linger.until, linger.enough))
    }

    /// Continues the wait, or ends it.
    fn linger_on(&mut self, waiting: usize, now: u64) {
        let Some(linger) = &mut self.linger else {
            return;
        };
        if waiting >= linger.enough || now >= linger.end {
            self.linger = None;
        } else if now >= linger.until {
            if waiting == linger.seen {
                self.linger = None;
            } else {
                linger.seen = waiting;
                linger.until = (now + linger.timeout).min(linger.end);
            }
        }
    }

    /// After an entry was decided, begins the wait for the clients that it answers.
    fn note_decided(&mut self, decided: LogIndex, waiting: usize, now: u64) {
        if let Some((index, count)) = self.proposed
            && index <= decided
        {
            self.proposed = None;
            // Clients whose answer is still on its way are not counted, so use the recent maximum.
            self.population = (waiting + count).max(self.population * 15 / 16);
            let timeout = LINGER_NS + self.population as u64 * LINGER_NS_PER_CLIENT;
            self.linger = Some(Linger {
                timeout,
                until: now + timeout,
                end: now + MAX_LINGER_NS,
                enough: self.population * 4 / 5,
                seen: waiting,
            });
        }
    }

    pub(super) fn next_random(&mut self) -> u64 {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.random ^ (self.random >> 32)).wrapping_mul(0xd6e8_feb8_6659_fd93);
        mixed ^ (mixed >> 32)
    }
}

impl Member {
    /// Detects the beginning and the end of a leadership.
    pub(super) fn note_leadership(&mut self) {
        let ballot = self.replica.ballot();
        if !self.replica.is_leader() {
            if self.leading.since.take().is_some() {
                self.reports.is_chosen = false;
            }
            self.leading.linger = None;
        } else if self.leading.since.is_none_or(|(of, _)| of != ballot) {
            self.leading.since = Some((ballot, self.replica.end()));
            self.leading.proposed = None;
            self.leading.linger = None;
            tracing::info!(
                group = self.shared.name(),
                node = self.replica.member().node.0,
                ballot,
                "this node leads the group"
            );
            // The previous leader may have died before it could notify them.
            self.call_served(|_| true);
        }
    }

    /// Proposes an entry if there is something to propose and the replica has room for it.
    pub(super) fn lead(&mut self, now: u64) {
        let Some((ballot, end)) = self.leading.since else {
            return;
        };
        let waiting = self.waiting.len() + self.forwarded.len();
        let decided = self.replica.decided();
        self.leading.linger_on(waiting, now);
        self.leading.note_decided(decided, waiting, now);
        // This comes first: an entry that cannot be decided because a disk is full blocks all
        // others.
        if self.refuse_if_full(now) || self.leading.proposed.is_some() || !self.replica.has_room() {
            return;
        }
        // The time of the last entry is unknown until the old end of the log is applied.
        if self.replica.applied() < end {
            return;
        }
        // A log begins with the shape of the group.
        if end == LogIndex::ZERO && self.options.databases == 0 {
            return;
        }
        if self.leading.lingers(waiting).is_some() {
            return;
        }
        self.form_batches(now);
        self.forget_forwarded_before_the_seal();
        self.examine_forwarded();
        let own = self.replica.member().node;
        let post = self.post(own, ballot);
        let head = self.next_head(now);
        let due = self.due(post, head.level, now);
        let expired = self.expired(now);
        let chores = self.chores(head, &expired);
        if due.is_empty() && self.forwarded.is_empty() && chores.is_none() {
            return;
        }
        let expected_bytes = (self.waiting_bytes() as usize).min(ENTRY_TARGET_BYTES);
        let mut entry = Vec::with_capacity(expected_bytes + HEADS_BYTES);
        let mut writer = EntryWriter::new(&mut entry, head);
        if let Some(chores) = &chores {
            writer.append_encoded(chores);
        }
        let mut count = 0;
        for sequence in due {
            if writer.bytes() >= ENTRY_TARGET_BYTES {
                break;
            }
            count += self
                .proposal_batches
                .get(sequence)
                .map_or(0, ProposalBatch::len);
            let floor = self.proposal_batches.floor_below(sequence);
            let mut proposal = writer.proposal(self.options.origin, sequence, floor);
            self.proposal_batches.fill(sequence, &mut proposal);
            proposal.finish();
            self.proposal_batches.note_sent(sequence, post, now);
        }
        let mut taken = 0;
        for forwarded in &self.forwarded {
            if writer.bytes() >= ENTRY_TARGET_BYTES {
                break;
            }
            let substitute = self.substitute(forwarded, head.level);
            writer.append_encoded(substitute.as_deref().unwrap_or(&forwarded.proposal));
            taken += 1;
        }
        self.forwarded.drain(..taken);
        self.propose(entry, head, count + taken);
    }

    /// Ends the configuration with an entry that names the next members.
    pub(super) fn seal(&mut self, next: ConfigurationId, members: &[MemberId]) {
        let Some((_, end)) = self.leading.since else {
            return;
        };
        // There is no digest in between, and none of this node's proposals, which would have to be
        // proposed again.
        if self.replica.applied() < end || !self.replica.has_room() {
            return;
        }
        let head = EntryHead {
            level: self.next_level(),
            time_ms: self.leading.time_ms.max(self.shared.state.read().time_ms),
            seed: self.leading.next_random(),
        };
        let mut entry = Vec::new();
        let mut writer = EntryWriter::new(&mut entry, head);
        writer.append_encoded(&self.chore(|writer| writer.seal(next, members)));
        if self.replica.propose_seal(entry.into()).is_some() {
            self.leading.time_ms = head.time_ms;
        }
    }

    /// The writes that are refused before they are logged. The leader decides whether memory is
    /// short, by its own setting: for its own clients here, for all others in the entry
    /// (`refuse_growth`). Logs of older builds do not support the latter; there each member goes by
    /// its own setting.
    pub(super) fn refusals(&mut self) -> Refusals {
        let mut refusals = Refusals::default();
        let tuning = self.shared.tuning.load_full();
        let state = self.shared.state.read();
        let judges = self.replica.is_leader() || state.level < Level::V6;
        if tuning.max_memory_bytes > 0 && judges {
            let seed = self.leading.next_random();
            let clock = AccessClock::new(tuning.access, state.time_ms, seed);
            let random = || self.leading.next_random();
            let allowance = self.shared.memory.allowance(&tuning);
            refusals.growth = make_room(&state.keyspace, allowance, &tuning, &clock, random).short;
        }
        refusals
    }

    /// Handles a proposal that the leader did not log. It is certain that it was never logged only
    /// if it was sent once.
    pub(super) fn note_refused(&mut self, sequence: u64, reason: String) {
        let is_certain = self
            .proposal_batches
            .get(sequence)
            .is_some_and(|proposal_batch| proposal_batch.times_sent == 1);
        if is_certain && let Some(proposal_batch) = self.proposal_batches.take(sequence) {
            self.fail_all(proposal_batch.proposals, &CommandError::composed(reason));
        }
    }

    fn propose(&mut self, mut entry: Vec<u8>, head: EntryHead, count: usize) {
        // The log keeps it in memory and counts only its length. Reads took no room in it.
        entry.shrink_to(2 * entry.len());
        let proposed = self.replica.propose(Bytes::from(entry));
        debug_assert!(proposed.is_some(), "there was room");
        self.leading.proposed = proposed.map(|index| (index, count));
        self.leading.time_ms = head.time_ms;
    }

    fn next_head(&mut self, now: u64) -> EntryHead {
        let last_ms = self.shared.state.read().time_ms.max(self.leading.time_ms);
        self.shared.clock.raise(last_ms, now);
        EntryHead {
            level: self.next_level(),
            time_ms: self.shared.clock.now_ms(now).max(last_ms),
            seed: self.leading.next_random(),
        }
    }

    /// The highest level that all members can read, or that the group already has.
    pub(super) fn next_level(&self) -> Level {
        let lowest = self.replica.lowest_level();
        self.shared.state.read().next_level(lowest)
    }

    /// The proposal batches that go into the next entry. While a member has an older build,
    /// proposals that it could not run are refused.
    fn due(&mut self, post: LeaderTerm, level: Level, now: u64) -> Vec<u64> {
        let mut due = self.proposal_batches.due(post, now);
        if level == Level::CURRENT {
            return due;
        }
        let databases = self.databases();
        due.retain(|&sequence| {
            let examined =
                examine_proposal(&self.proposal_batches.encoded(sequence), databases, level);
            let Err(reason) = examined else {
                return true;
            };
            // A proposal that was sent to another leader may be in the log; it is answered when
            // that is known.
            let is_certain = self
                .proposal_batches
                .get(sequence)
                .is_some_and(|it| it.times_sent == 0);
            if is_certain && let Some(proposal_batch) = self.proposal_batches.take(sequence) {
                self.fail_all(proposal_batch.proposals, &CommandError::composed(reason));
            }
            false
        });
        due
    }

    /// The leader's own items for the next entry, as an encoded proposal.
    fn chores(&mut self, head: EntryHead, expired: &[ExpiredNode]) -> Option<Vec<u8>> {
        let (databases, hash_seed) = (self.options.databases, self.options.hash_seed);
        let group = self.options.group;
        let begins = self.replica.end() == LogIndex::ZERO;
        let EvictionPlan {
            victims,
            short: refuses_growth,
        } = self.room(head);
        let digest = self.shared.state.read().last_digest();
        let digest = digest.filter(|(index, _)| *index > self.leading.digest);
        let is_idle = victims.is_empty() && digest.is_none() && expired.is_empty();
        if !begins && is_idle && !refuses_growth {
            return None;
        }
        if let Some((index, _)) = digest {
            self.leading.digest = index;
        }
        Some(self.chore(|writer| {
            if begins {
                writer.genesis(databases.min(MAX_DATABASES), hash_seed, group);
            }
            expired.iter().for_each(|expired| expired.put(writer));
            for victim in &victims {
                writer.evict(victim.database, &victim.key);
            }
            if refuses_growth {
                writer.refuse_growth();
            }
            if let Some((index, digest)) = digest {
                writer.digest(index, digest);
            }
        }))
    }

    fn chore(&mut self, fill: impl FnOnce(&mut ProposalWriter<'_>)) -> Vec<u8> {
        let sequence = self.proposal_batches.next_sequence();
        let floor = self.proposal_batches.floor_below(sequence);
        let mut out = Vec::new();
        let mut writer = ProposalWriter::new(&mut out, self.options.origin, sequence, floor);
        fill(&mut writer);
        writer.finish();
        out
    }

    /// The keys to evict before new data is written.
    fn room(&mut self, head: EntryHead) -> EvictionPlan {
        let tuning = self.shared.tuning.load_full();
        let brings_something = !self.forwarded.is_empty() || self.proposal_batches.len() > 0;
        if tuning.max_memory_bytes == 0 || !brings_something {
            return EvictionPlan::default();
        }
        let state = self.shared.state.read();
        if state.upstream.is_following() {
            return EvictionPlan::default();
        }
        let clock = AccessClock::new(tuning.access, head.time_ms, head.seed);
        let random = || self.leading.next_random();
        let allowance = self.shared.memory.allowance(&tuning);
        make_room(&state.keyspace, allowance, &tuning, &clock, random)
    }

    /// Number of databases of the group.
    fn databases(&self) -> usize {
        match self.shared.state.read().keyspace.databases() {
            // The entry that creates them is not applied yet.
            0 => self.options.databases.min(MAX_DATABASES),
            present => present,
        }
    }

    /// Refuses proposals that replicas could not run: each of them must be able to run the whole
    /// log. Waits until the log's old end is applied, because a restarted node may not know before
    /// how many databases the group has.
    fn examine_forwarded(&mut self) {
        if self.forwarded.iter().all(|forwarded| forwarded.is_fit) {
            return;
        }
        let (databases, level) = (self.databases(), self.next_level());
        let mut unfit: Vec<(ProposalHead, String)> = Vec::new();
        self.forwarded.retain_mut(|forwarded| {
            if !forwarded.is_fit {
                match examine_proposal(&forwarded.proposal, databases, level) {
                    Ok(()) => forwarded.is_fit = true,
                    Err(reason) => unfit.push((forwarded.head, reason)),
                }
            }
            forwarded.is_fit
        });
        for (head, reason) in unfit {
            self.refuse_forwarded(&head, &reason);
        }
    }

    /// Turns away all forwarded proposals, because another node leads, or none: this one will not
    /// log them.
    pub(super) fn turn_away_forwarded(&mut self, leader: Option<NodeId>) {
        for forwarded in std::mem::take(&mut self.forwarded) {
            self.turn_away_proxied(&forwarded.head, leader);
        }
    }

    /// Tells the sender of a forwarded proposal that it will not be logged.
    pub(super) fn refuse_forwarded(&mut self, head: &ProposalHead, reason: &str) {
        let sequence = head.sequence;
        if !self.refuse_proxied(head.origin, sequence, reason) {
            let to = NodeId(u64::from(head.origin.node));
            let reason = reason.to_owned();
            self.send(to, Class::Ordered, &Message::Refused { sequence, reason });
        }
    }
}
