//! The leader's work: deciding when the next entry is built, and what goes into it.
//!
//! Behind the housekeeping come the proposal batches of the leader's own clients, and then those that
//! others forwarded. An entry's time is the group's, which the leader keeps (`timekeeping`).
//! Whether it may follow entries that are not decided yet is up to `in_flight`.

pub(super) mod announcing;
mod joint;
mod spliced;
mod unserved;

use bailiwick_keyspace::injected_bug::{self, InjectedBug};
use bailiwick_replication::consensus::{LogWrite, Member as MemberId};
use bailiwick_replication::link::Class;
use bailiwick_replication::{ConfigurationId, Feature, Level, LogIndex, NodeId};
use bailiwick_runtime::notices::{self, Topic};
use bailiwick_state_machine::commands::{CommandError, may_add_to_feed, may_claim};
use bailiwick_state_machine::state::{
    MAX_DATABASES, ProposalHead, commands_of, examine_proposal, may_move_keys,
    refusing_long_replies,
};

use self::spliced::SplicedEntries;
use super::Member;
use super::in_flight::{EntriesInFlight, Proposed};
use super::message::Message;
use super::proposal_batches::{LeaderTerm, ProposalBatch};
use super::roll_call::RollCalls;
use crate::group::ROOT_GROUP;
use crate::group::order::replica::round_votes::RoundEntry;
use crate::group::write::build::{Draft, EntryBuilder, Genesis, Housekeeping};
use crate::group::write::refusal::Refusals;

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
/// From this number of active proposals on, followers may lag longer to save CPU time.
const MANY_CLIENTS: usize = 8;

/// A member's state as leader.
pub(super) struct Leading {
    builder: EntryBuilder,
    /// The ballot in which this node leads, and the end of the log when it began to lead.
    since: Option<(u32, LogIndex)>,
    /// Level of the last entry that it has proposed since then.
    level: Level,
    /// Index of the last logged digest.
    digest: LogIndex,
    pub(super) in_flight: EntriesInFlight,
    pub(super) spliced: SplicedEntries,
    /// Number of entries that have overlapped others.
    overlapping_entries: u64,
    linger: Option<Linger>,
    /// Number of active proposals, waiting or in the last entry.
    population: usize,
    /// The last proposed entry, if it is [deferrable](Member::is_deferrable).
    deferrable: Option<LogIndex>,
    /// True if a round of a joint commit comes after this turn.
    expects_round: bool,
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
            builder: EntryBuilder::new(seed),
            since: None,
            level: Level::FIRST,
            digest: LogIndex::ZERO,
            in_flight: EntriesInFlight::default(),
            spliced: SplicedEntries::default(),
            overlapping_entries: 0,
            linger: None,
            population: 0,
            deferrable: None,
            expects_round: false,
        }
    }

    /// Whether this node led at the last check.
    pub(super) fn leads(&self) -> bool {
        self.since.is_some()
    }

    /// Whether this node leads, and has applied the entries of earlier leaders.
    pub(super) fn has_applied_earlier(&self, applied: LogIndex) -> bool {
        self.since.is_some_and(|(_, end)| applied >= end)
    }

    /// Whether this node has proposed an entry since it began to lead.
    pub(super) fn has_proposed(&self, index: LogIndex) -> bool {
        self.since.is_some_and(|(_, end)| index > end)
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
        if let Some(count) = self.in_flight.land(decided) {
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
}

impl Member {
    /// Detects the beginning and the end of a leadership.
    pub(super) fn note_leadership(&mut self, now: u64) {
        let leadership = self.replica.leadership();
        (self.shared.readers.leases.lock()).note_leadership(leadership, now);
        let ballot = self.replica.ballot();
        if !self.replica.is_leader() {
            if self.leading.since.take().is_some() {
                self.reports.is_chosen = false;
                self.leading.spliced = SplicedEntries::default();
            }
            self.leading.linger = None;
            self.leading.in_flight = EntriesInFlight::default();
        } else if self.leading.since.is_none_or(|(of, _)| of != ballot) {
            self.leading.since = Some((ballot, self.replica.end()));
            self.leading.level = Level::FIRST;
            self.roll_calls = RollCalls::of_new_leader();
            self.leading.in_flight = EntriesInFlight::default();
            self.leading.linger = None;
            tracing::info!(
                group = self.shared.name(),
                node = self.replica.member().node.0,
                ballot,
                "this node leads the group"
            );
            let (node, group) = (self.replica.member().node, self.shared.name());
            notices::post(
                Topic::Election,
                format!("node {node} leads group {group}"),
                None,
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
        let far_ns = self.replica.far_round_trip_ns();
        if far_ns.is_some() {
            self.leading.linger = None;
            self.leading.in_flight.land(self.replica.applied());
        } else {
            self.leading.linger_on(waiting, now);
            let decided = self.replica.decided();
            self.leading.note_decided(decided, waiting, now);
            (self.replica).set_many_clients(self.leading.population >= MANY_CLIENTS);
            if self.leading.linger.is_some()
                && self.replica.is_solo()
                && self.waiting.iter().any(|(_, it)| it.request.is_urgent())
            {
                self.leading.linger = None;
            }
        }
        // This comes first: an entry that cannot be decided because a disk is full blocks all
        // others.
        if self.refuse_if_full(now)
            || !self.replica.has_room()
            || self.tier_waits.holds_entries()
            || self.waits_for_spilling(now)
            || !self.knows_lost_waiters(now)
            || !self.may_propose(now)
        {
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
        let waits = match self.leading.expects_round {
            true => self.may_share_round(),
            false => self.leading.lingers(waiting).is_some(),
        };
        if !self.knows_absent_waiters(now) || waits {
            return;
        }
        if self.options.group == ROOT_GROUP && self.replica.end() == LogIndex::ZERO {
            self.begin_cluster();
        }
        self.form_batches(now);
        self.propose_entry(ballot, None, now);
    }

    /// Proposes the housekeeping and the proposal batches that are due, if there are any.
    fn propose_entry(&mut self, ballot: u32, round: Option<RoundEntry<'_>>, now: u64) {
        self.forget_forwarded_before_the_seal();
        self.examine_forwarded();
        let own = self.replica.member().node;
        let post = self.post(own, ballot);
        let level = self.next_level();
        let mut due = self.due(post, level, now);
        self.refuse_forbidden(&mut due);
        let unfetched = self.take_unfetched(now);
        let admitted = self.admit(due, now);
        self.forwarded.extend(unfetched);
        let has_requests = admitted.forwarded > 0 || !admitted.own.is_empty();
        let mut due = admitted.own.iter().copied();
        let mut commands = self.forsake_commands();
        commands.append(&mut self.roll_calls.removals);
        let (last_ms, digest, last_level) = {
            let state = self.shared.state.read();
            (state.time_ms, state.last_digest(), state.level)
        };
        let last_ms = last_ms.max(self.leading.builder.time_ms());
        self.shared.clock.raise(last_ms, now);
        let genesis = Genesis {
            databases: self.options.databases,
            hash_seed: self.options.hash_seed,
            group: self.options.group,
        };
        let overlaps = !self.leading.in_flight.is_empty();
        let draft = Draft {
            level,
            now_ms: round.map_or_else(|| self.shared.clock.now_ms(now), |it| it.time_ms),
            own: self.proposal_batches.next_own(),
            housekeeping: Housekeeping {
                genesis: (self.replica.end() == LogIndex::ZERO).then_some(genesis),
                clock_offset: self
                    .time
                    .next_offset()
                    .filter(|_| level.has(Feature::STEADY_TIME)),
                commands: &commands,
                digest: digest.filter(|(index, _)| *index > self.leading.digest),
                seal: None,
                joint_moment_ms: round.map(|it| it.moment_ms),
                spared: round.map_or(&[][..], |it| it.spared),
            },
            request_bytes: has_requests.then(|| self.waiting_bytes() as usize),
            spliced_bytes: 0,
            entries_in_flight: self.leading.in_flight.len() as u64,
        };
        let (batches, mut count, mut taken) = (&mut self.proposal_batches, 0, 0);
        let mut is_complete = false;
        let built = self
            .leading
            .builder
            .build(&self.shared, &draft, |entry, _| {
                if let Some(sequence) = due.next() {
                    count += batches.get(sequence).map_or(0, ProposalBatch::len);
                    let floor = batches.floor_below(sequence);
                    let mut proposal = entry.proposal(self.options.origin, sequence, floor);
                    batches.fill(sequence, &mut proposal);
                    proposal.finish();
                    batches.note_sent(sequence, post, now);
                } else if !is_complete
                    && let Some(forwarded) = self.forwarded[..admitted.forwarded].get(taken)
                {
                    let substitute = unserved::substitute(
                        &self.shared,
                        &self.replica,
                        forwarded,
                        level,
                        self.disk_room.is_for_removals,
                    );
                    entry.append_encoded(substitute.as_deref().unwrap_or(&forwarded.proposal));
                    taken += 1;
                    let (origin, index) = (forwarded.head.origin, self.replica.end().next());
                    is_complete = (self.contacts).note_logged(origin, &forwarded.proposal, index);
                } else {
                    return false;
                }
                true
            });
        let Some(built) = built else {
            return;
        };
        self.drain_forwarded(taken);
        self.proposal_batches.last += u64::from(built.has_housekeeping);
        if let Some((index, _)) = draft.housekeeping.digest {
            self.leading.digest = index;
        }
        let entry = built.joined();
        // Among close members every entry is waited for, so there is no need to look into it.
        let is_barrier = self.replica.far_round_trip_ns().is_none()
            || draft.housekeeping.genesis.is_some()
            || level != last_level
            || !commands.is_empty()
            || may_move_keys(&entry)
            || self.may_use_budget(&entry);
        let bytes = entry.len();
        let proposed = self.replica.propose(entry.clone());
        debug_assert!(proposed.is_some(), "there was room");
        if let Some(index) = proposed {
            self.leading.level = level;
            let included = &admitted.own[..admitted.own.len() - due.len()];
            // The first entry of a level removes expired keys, which feeds record.
            let is_deferrable = taken == 0
                && !built.has_work
                && level == last_level
                && self.may_defer(included, index);
            self.leading.deferrable = is_deferrable.then_some(index);
            if draft.housekeeping.clock_offset.is_some() {
                self.time.note_offset_proposed();
            }
            if !commands.is_empty() {
                self.contacts.wait_for(index);
            }
            self.note_logged(&admitted, included.len() + taken, index);
            self.leading.overlapping_entries += u64::from(overlaps);
            self.leading.in_flight.push(Proposed {
                index,
                at: now,
                bytes,
                proposals: count + taken,
                is_barrier,
            });
            self.leading.spliced.keep(index, entry, built);
        }
    }

    /// Whether these proposal batches, in the entry at `index`, show clients only what the settling
    /// of transactions would restore after a power cut.
    fn may_defer(&self, sequences: &[u64], index: LogIndex) -> bool {
        let batches = || sequences.iter().map(|it| self.proposal_batches.get(*it));
        if !self.replica.is_solo()
            || !batches().all(|it| it.is_some_and(ProposalBatch::is_deferrable))
        {
            return false;
        }
        // A repeated release would neither serve the same waiter, nor add the same records to a feed.
        let state = self.shared.state.read();
        let adds_records = || {
            let mut proposals = batches().flatten().flat_map(|it| &it.proposals);
            proposals.any(|it| {
                it.request.has_command(|command, _, args| {
                    may_add_to_feed(&state.authority, &command, args)
                })
            })
        };
        state.applied.next() == index
            && state.waiters.is_empty()
            && !(state.authority.policies().has_feeds() && adds_records())
    }

    /// Whether a write may wait for a later sync even under `fsync always`, provided that all groups
    /// of the cluster share this node's log.
    pub(crate) fn is_deferrable(&self, write: &LogWrite) -> bool {
        self.leading.deferrable == Some(write.first)
            && write.entries.len() == 1
            && write.compact.is_none()
            && !write.is_binding
    }

    /// Whether the entries in flight allow another one now.
    fn may_propose(&mut self, now: u64) -> bool {
        let in_flight = &self.leading.in_flight;
        let has_to_evict = || {
            self.shared
                .memory
                .is_over(self.shared.allowance(&self.shared.tuning()))
        };
        let allowance_ns = self.replica.members_allowance_ns();
        let next_at = in_flight.next_at(self.replica.far_round_trip_ns(), allowance_ns, now);
        match next_at.filter(|_| in_flight.is_empty() || !has_to_evict()) {
            Some(at) if at <= now => return true,
            Some(at) => self.gap_ends_at = Some(at),
            // Entries that are applied in this turn may be all that it waits for.
            None if in_flight.has_reached(self.replica.decided()) => self.gap_ends_at = Some(now),
            None => {}
        }
        false
    }

    /// Number of entries that this node, as leader, has proposed while others were in flight.
    #[must_use]
    pub fn overlapping_entries(&self) -> u64 {
        self.leading.overlapping_entries
    }

    fn may_use_budget(&self, entry: &[u8]) -> bool {
        self.shared.tuning().max_memory_bytes > 0 && commands_of(entry).split(' ').any(may_claim)
    }

    /// Ends the configuration with an entry that names the next members.
    pub(super) fn seal(&mut self, next: ConfigurationId, members: &[MemberId]) {
        let Some((_, end)) = self.leading.since else {
            return;
        };
        // There is no digest in between, and none of this node's proposals, which would have to be
        // proposed again.
        if self.replica.applied() < end
            // Only the first entry can be the genesis, without which the group has no databases.
            || self.replica.end() == LogIndex::ZERO
            || !self.replica.has_room()
            || self.tier_waits.holds_entries()
        {
            return;
        }
        let draft = Draft {
            level: self.next_level(),
            now_ms: 0,
            own: self.proposal_batches.next_own(),
            housekeeping: Housekeeping {
                seal: Some((next, members)),
                ..Housekeeping::default()
            },
            request_bytes: None,
            spliced_bytes: 0,
            entries_in_flight: self.leading.in_flight.len() as u64,
        };
        if let Some(built) = (self.leading.builder).build(&self.shared, &draft, |_, _| false) {
            self.proposal_batches.last += 1;
            self.replica.propose_seal(built.bytes);
        }
    }

    /// The writes that are refused before they are logged. The leader decides whether memory is
    /// short, by its own setting: for its own clients here, for all others in the entry
    /// (`refuse_growth`). Logs of older builds do not support the latter; there each member goes by
    /// its own setting.
    pub(super) fn refusals(&mut self) -> Refusals {
        let state = self.shared.state.read();
        let judges = self.replica.is_leader() || state.level.lacks(Feature::LOGGED_MEMORY_REFUSALS);
        let builder = &mut self.leading.builder;
        Refusals {
            growth: judges
                && builder
                    .make_room(&self.shared, &state, state.time_ms, &[])
                    .short,
            ..Refusals::default()
        }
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

    /// A new cluster has nothing to return to. It is held only if older builds take part in it.
    fn begin_cluster(&self) {
        let linked = self.peers.keys().map(|node| self.replica.level_of(*node));
        let lowest = linked.fold(self.replica.level(), Level::min);
        self.shared.hooks.cluster_level.raise(lowest);
    }

    /// The highest level that the cluster has and all members can read, or that the group already
    /// has.
    pub(super) fn next_level(&self) -> Level {
        if injected_bug::is_on(InjectedBug::LevelRaisedEarly) {
            return Level::CURRENT;
        }
        let mut lowest = self.replica.lowest_level_assuming(self.level_of_unheard());
        if !injected_bug::is_on(InjectedBug::UpgradeNotHeld) {
            lowest = lowest.min(self.shared.hooks.cluster_level.get());
        }
        // The state does not show the level of an entry in flight.
        let lowest = lowest.max(self.leading.level);
        self.shared.state.read().next_level(lowest)
    }

    /// The level that a member is taken to have as long as it has not been linked.
    ///
    /// A group that is founded after the upgrade begins at the cluster's level, or a founder that is
    /// down would keep it from all that is new. If that founder has an older build after all, the
    /// replica sends it no entry. A group with a log may have such members already, and the first
    /// entry of the root group is what decides the cluster's level; so these assume the worst.
    fn level_of_unheard(&self) -> Level {
        let is_new = self.options.group != ROOT_GROUP && self.replica.end() == LogIndex::ZERO;
        // Level 6 is also what a node assumes before it knows better, so it proves nothing.
        let cluster_level = self.shared.hooks.cluster_level.get();
        match is_new && cluster_level.has(Feature::UPGRADE_NOTICES) {
            true => cluster_level,
            false => Level::FIRST,
        }
    }

    /// The proposal batches that go into the next entry. While a member has an older build, or may
    /// return to one, proposals that it could not run are refused.
    fn due(&mut self, post: LeaderTerm, level: Level, now: u64) -> Vec<u64> {
        let mut due = self.proposal_batches.due(post, now);
        if !level.is_outdated() {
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
        let limit_bytes = self.shared.tuning().reply_limits.refused_bytes();
        let state = self.shared.state.read();
        self.forwarded.retain_mut(|forwarded| {
            if !forwarded.is_fit {
                match examine_proposal(&forwarded.proposal, databases, level) {
                    Ok(()) => forwarded.is_fit = true,
                    Err(reason) => unfit.push((forwarded.head, reason)),
                }
                if forwarded.head.origin.is_proxied()
                    && let Some(bytes) = limit_bytes.filter(|_| level.has(Feature::REPLY_BUDGETS))
                    && let Some(marked) = refusing_long_replies(&forwarded.proposal, &state, bytes)
                {
                    forwarded.proposal = marked.into();
                }
            }
            forwarded.is_fit
        });
        drop(state);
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
