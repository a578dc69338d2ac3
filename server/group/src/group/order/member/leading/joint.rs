//! A shard's vote and entry in a round of a joint commit (`replica::joint`).
//!
//! Invariant: the vote checks every reason for which a part could be refused. The parts are the first
//! requests of the next entry, so no such reason arises in between.

use bailiwick_frame::Args;
use bailiwick_keyspace::injected_bug::{self, InjectedBug};
use bailiwick_replication::Feature;
use bailiwick_state_machine::commands::{CommandRef, ItemOutputs, ShardCalls, lookup_logged};
use bailiwick_state_machine::state::State;
use bailiwick_state_machine::state::tier::NeededValues;

use crate::group::order::member::Member;
use crate::group::order::member::residency::LogGuard;
use crate::group::order::replica::round_votes::{RoundEntry, RoundTime};
use crate::group::write::refusal::Refusals;
use crate::proposal::{Item, Proposal};

/// Maximum size of the other proposals in the entry of a round.
const MAX_SHARING_BYTES: u64 = 1 << 20;

impl Member {
    /// Sets whether a round comes after this turn.
    pub(crate) fn set_expects_round(&mut self, expects_round: bool) {
        self.leading.expects_round = expects_round;
    }

    /// Whether the waiting proposals go into the entry of a round, which saves them a sync. Otherwise
    /// they precede it: a script could hold up its replies, a release may unlock its keys, and its pushes
    /// must not serve a client that has left.
    pub(super) fn may_share_round(&self) -> bool {
        let mut requests = self.waiting.iter().map(|(_, it)| &it.request);
        self.proposal_batches.len() == 0
            && self.forwarded.is_empty()
            && self.waiting_bytes() <= MAX_SHARING_BYTES
            && requests.all(|it| !it.runs_script && !it.is_urgent() && !it.ends_wait())
    }

    /// Returns the time of the next entry and its earliest moment, if it would run all of these parts.
    pub fn vote(&mut self, parts: &[Box<Proposal>], now: u64) -> Option<RoundTime> {
        let may_log = self.leading.leads()
            && self.replica.is_solo()
            && self.replica.has_room()
            && self.replica.applied() == self.replica.end()
            && self.proposal_batches.len() == 0
            && self.forwarded.is_empty()
            && self.has_disk_room()
            && self.shared.suits_rounds()
            && !self.is_loading()
            // These would precede the calls, and remove waiters that the steps have served.
            && self.roll_calls.removals.is_empty()
            && self.forsake_commands().is_empty()
            && self.time.next_offset().is_none()
            && !self.tier_waits.holds_entries()
            && !self.waits_for_spilling(now)
            && !self.shared.readers.leases.lock().has_announcements();
        // If only the keys of rounds can be evicted, another kind of entry has to do that.
        let has_overdrawn = std::mem::take(&mut self.leading.builder.has_overdrawn);
        if !may_log || has_overdrawn || self.refusals().growth {
            return None;
        }
        let state = self.shared.state.read();
        let is_refused = state.level.lacks(Feature::JOINT_COMMIT)
            || state.upstream.is_following()
            || !state.keyspace.ledger.full().is_empty()
            || self.shared.has_cold_values() && may_meet_damage(&state, parts)
            || self.shared.has_policies() && self.may_break_rule(&state, parts)
            || parts.iter().any(|part| {
                part.request.has_command(|command, database, args| {
                    database >= state.keyspace.databases()
                        || state.not_served(&command, args).is_some()
                            && !injected_bug::is_on(InjectedBug::RoundIgnoresLocks)
                })
            });
        let time_ms = (self.shared.time_ms(&state, now)).max(self.leading.builder.time_ms());
        let clock = self.shared.hooks.causal_clock;
        let moment_ms = clock.map_or(time_ms, |it| it.moment_at(time_ms));
        let offset_ms = state.keyspace.clock_offset.0;
        (!is_refused).then_some(RoundTime {
            time_ms,
            offset_ms,
            moment_ms,
        })
    }

    /// Whether a rule of a prefix could refuse or delay a part, or needs an entry that is not a round's.
    fn may_break_rule(&self, state: &State, parts: &[Box<Proposal>]) -> bool {
        let authority = &state.authority;
        let guard = LogGuard::new(&self.shared, authority, &self.replica);
        let lacks_home = |command: CommandRef, _, args: Args<'_>| {
            (command.keys.indexes(args)).any(|at| authority.homeless(args.arg(at)).is_some())
        };
        // The part of central steps is empty until they have run, and may then have any key.
        let has_unknown_keys = parts.iter().any(|it| it.request.items.is_empty());
        state.keyspace.ledger.has_due()
            || has_unknown_keys && guard.has_outsider()
            || authority.policies().has_readers()
            || (parts.iter())
                .any(|it| guard.judge_proposal(it).is_some() || it.request.has_command(lacks_home))
    }

    /// Proposes the parts for which this member has just voted. With central steps that is one without
    /// items, which gets their calls.
    ///
    /// # Panics
    /// The member has done something else since its vote.
    pub fn lead_joint(
        &mut self,
        mut parts: Vec<Box<Proposal>>,
        time: RoundTime,
        calls: Option<&ShardCalls>,
        now: u64,
    ) {
        if let Some(calls) = calls {
            let (part, args) = (&mut parts[0].request, calls.request.get(0));
            part.set_request(args);
            part.serials.push(ItemOutputs::BEFORE);
            let command = lookup_logged(args).expect("this build has made it");
            part.items.push(Item::command(0, 0, command));
        }
        let entry = RoundEntry {
            time_ms: time.time_ms,
            moment_ms: time.moment_ms,
            spared: calls.map_or(&[], |it| &it.keys),
        };
        let (is_shared, deadline) = (
            self.may_share_round(),
            now + self.options.request_timeout_ns,
        );
        let sequence = (self.proposal_batches).open(parts, Refusals::default(), deadline, None);
        if is_shared {
            self.form_batches(now);
        }
        self.tier_waits.has_round = true;
        self.leading.in_flight.land(self.replica.applied());
        self.propose_entry(self.replica.ballot(), Some(entry), now);
        let batch = self.proposal_batches.get(sequence);
        assert!(
            batch.is_some_and(|it| it.times_sent == 1),
            "a shard has left out the parts that it voted for"
        );
    }
}

/// Whether a share of a MULTI needs the disk. A damaged value would make it fail in this shard alone.
fn may_meet_damage(state: &State, parts: &[Box<Proposal>]) -> bool {
    let mut items = parts.iter().flat_map(|it| &it.request.items);
    items.any(|item| match item {
        Item::Transaction(share) => share.commands().any(|(command, database, args)| {
            NeededValues::may_read(&state.keyspace, database, &command, args)
        }),
        Item::Command { .. } | Item::Expire(_) => false,
    })
}
