//! What each item of an entry does to the state. `execute` decides which items run.

use bailiwick_authority::authority::Authority;
use bailiwick_authority::configuration::Configuration;
use bailiwick_authority::policy::{FEED_DATABASE, Feed};
use bailiwick_frame::{Args, Encoder};
use bailiwick_ids::{ConfigurationId, Feature, GroupId, Level, LogIndex};
use bailiwick_keyspace::AccessClock;

use super::execute::PipelineProgress;
use super::key_history::{HistoryStep, KeyHistory};
use super::{
    ASK_FOR_DIGEST, Admission, DIGEST_EVERY, EntryHead, Member, PROXIED, ProposalHead, Ran,
    ReadView, State, digest, empty_keyspace, end_reply, not_served_by,
};
use crate::author::Author;
use crate::commands::key_change::ChangeKind;
use crate::commands::{
    Command, CommandError, Counters, Flag, Group, Handler, ItemOutputs, MemoryBudget, ScriptInput,
    Shortage, WriteCaller, WriteContext, events, feeds,
};

/// Applies the items of one entry in order.
pub(super) struct Applier<'a> {
    pub(super) state: &'a mut State,
    pub(super) head: EntryHead,
    pub(super) progress: EntryProgress,
    /// True if a command has run that may have changed which keys are served here.
    pub(super) authority_changed: bool,
    /// True if the current item was proposed by a node that need not be a member.
    pub(super) is_proxied: bool,
    pub(super) clock: &'a AccessClock,
    pub(super) counters: &'a Counters,
    pub(super) history: Option<&'a mut KeyHistory>,
}

/// What the items of an entry leave to the following ones.
#[derive(Clone, Copy, Default)]
pub(super) struct EntryProgress {
    /// Number of writing commands so far, which gives each its own random sequence.
    pub(super) ordinal: u64,
    /// Set if the leader was short of memory when it made the entry. It logs this decision, because
    /// only its settings count.
    pub(super) shortage: Option<Shortage>,
    /// What is left of the memory that the leader has allowed.
    pub(super) budget: MemoryBudget,
    pub(super) pipeline: PipelineProgress,
}

/// Returns the start of the random sequence of an entry's next writing command.
#[inline]
pub(super) fn next_random(head: EntryHead, ordinal: &mut u64) -> u64 {
    *ordinal += 1;
    head.seed ^ ordinal.wrapping_mul(0xa076_1d64_78bd_642f)
}

/// Tells the keys that must not expire yet, since the transaction that has locked them may renew them.
fn awaits_verdict(authority: &Authority, level: Level) -> impl Fn(&[u8]) -> bool {
    let transactions = &authority.transactions;
    let has_locks = level.has(Feature::LOCKS_DEFER_EXPIRY) && transactions.has_locks();
    move |key| has_locks && transactions.holder_of(key).is_some()
}

impl<'a> Applier<'a> {
    /// Prepares to apply items of the entry with this head.
    pub(super) fn new(
        state: &'a mut State,
        head: EntryHead,
        clock: &'a AccessClock,
        counters: &'a Counters,
    ) -> Self {
        counters
            .key_changes
            .record_for_feeds(Some(state.authority.policies()));
        Self {
            state,
            head,
            progress: EntryProgress::default(),
            authority_changed: false,
            is_proxied: false,
            clock,
            counters,
            history: None,
        }
    }

    /// Tells the history of a key, if one is kept, what has just run.
    #[inline]
    pub(super) fn note_step(&mut self, step: HistoryStep<'_>) {
        if let Some(history) = &mut self.history {
            history.note(self.state, &self.counters.key_changes, step);
        }
    }

    /// Begins the entry, whose index must follow that of the last one. Must be ended with
    /// [`Applier::finish`].
    pub(super) fn begin(&mut self, index: LogIndex) {
        let (state, head) = (&mut *self.state, self.head);
        let applied = std::mem::replace(&mut state.applied, index);
        assert!(
            index == applied.next(),
            "entry {index} applied after entry {applied}"
        );
        let previous_ms = std::mem::replace(&mut state.time_ms, head.time_ms);
        let is_upgrade = state.level < head.level;
        state.level = state.level.max(head.level);
        let offset = state.keyspace.clock_offset;
        (state.outlet).begin_entry(&state.authority, offset, &self.counters.effects);
        if is_upgrade {
            // Until now, replicas may have differed in these keys; see `digest`.
            self.expire_keys(previous_ms, usize::MAX);
            self.feed();
        }
    }

    /// Begins a proposal and returns whether its items are to be applied or have been already. From
    /// here on the proposal counts as applied.
    #[must_use]
    pub(super) fn admit(&mut self, proposal: &ProposalHead) -> Admission {
        let (origin, state) = (proposal.origin, &mut *self.state);
        let node = origin.node & !PROXIED;
        if let Some(history) = &mut self.history {
            history.set_users(b"");
        }
        self.counters.key_changes.set_author(Author {
            node,
            incarnation: origin.incarnation,
            number: 0,
        });
        if !state.waiters.is_empty()
            && let Some(before) = origin.incarnation.checked_sub(1)
        {
            // Clients of earlier incarnations of the origin have gone, so their waiters are
            // removed.
            let awaited = &mut state.keyspace.awaited;
            state.waiters.expire_node(node, before, true, awaited);
        }
        (state.origins).admit(origin, proposal.sequence, proposal.floor)
    }

    /// Returns the state at this point of the entry, for reads.
    #[inline]
    pub(super) fn view(&self) -> ReadView<'_> {
        ReadView {
            state: self.state,
            now_ms: self.head.time_ms,
            clock: self.clock,
            counters: self.counters,
            entry_level: Some(self.head.level),
        }
    }

    /// Runs calls of a command, and writes their replies, which may be errors. A call whose keys are
    /// not served is not run. What a call does to the state does not depend on the quota of `out`.
    ///
    /// The calls share one context, which costs as much as a small command. They stop behind one that
    /// fails, may serve a waiter, or has entries for a feed.
    #[inline(always)]
    pub(super) fn answer<'r>(
        &mut self,
        command: &Command,
        database: usize,
        mut calls: impl Iterator<Item = Args<'r>>,
        script: &ScriptInput<'_>,
        out: &mut Encoder<'_>,
    ) -> Ran {
        let Handler::Write(handler) = command.handler else {
            let args = calls.next().expect("there is a call");
            return Ran::once(out, |out| {
                self.view().answer(command, database, args, script, out)
            });
        };
        // All steps of a handoff are such commands.
        if command.has(Flag::Internal) && command.group == Group::Cluster {
            self.authority_changed |= !self.state.waiters.is_empty();
        }
        let (head, mut ordinal) = (self.head, self.progress.ordinal);
        let key_changes = &self.counters.key_changes;
        let (context, mut ran) = (&mut self.write_context(database, script), Ran::NOTHING);
        for args in calls {
            (ran.calls, ran.last_start) = (ran.calls + 1, out.position());
            let first_change = key_changes.is_on().then(|| key_changes.len());
            let outcome = match not_served_by(context.authority, head.level, command, args) {
                Some(not_served) => Err(CommandError::NotServed(Box::new(not_served))),
                None => match WriteCaller::Entry.admit(context, command, handler) {
                    Ok(call) => {
                        context.random = next_random(head, &mut ordinal);
                        call.run(context, args, out)
                    }
                    Err(error) => Err(error),
                },
            };
            if let Some(first_change) = first_change {
                events::name(command, args, key_changes, first_change);
            }
            if outcome.is_err()
                || out.is_cut()
                || context.keyspace.awaited.has_touched()
                || key_changes.is_feed_due()
            {
                ran.outcome = end_reply(command, outcome, out, ran.last_start);
                break;
            }
        }
        self.progress.ordinal = ordinal;
        ran
    }

    /// Adds the changes since the last call to their feeds, as one transaction.
    #[inline]
    pub(super) fn feed(&mut self) {
        if self.counters.key_changes.is_feed_due() {
            feeds::append_changes(&mut self.write_context(FEED_DATABASE, &ScriptInput::NONE));
        }
    }

    /// The shortage for which a command is refused. Below level 6 only proxied ones are.
    #[inline]
    pub(super) fn shortage_for(&self, command: &Command) -> Option<Shortage> {
        self.progress.shortage.filter(|_| {
            command.may_grow()
                && (self.is_proxied || self.head.level.has(Feature::LOGGED_MEMORY_REFUSALS))
        })
    }

    /// Creates the context of a writing command, without its random sequence.
    #[inline(always)]
    pub(super) fn write_context<'c>(
        &'c mut self,
        database: usize,
        script: &'c ScriptInput<'c>,
    ) -> WriteContext<'c> {
        WriteContext {
            keyspace: &mut self.state.keyspace,
            authority: &mut self.state.authority,
            upstream: &mut self.state.upstream,
            scripts: &mut self.state.scripts,
            users: &mut self.state.users,
            settings: &mut self.state.settings,
            nodes: &mut self.state.nodes,
            database,
            now_ms: self.head.time_ms,
            level: self.head.level,
            random: 0,
            clock: self.clock,
            counters: self.counters,
            waiters: &mut self.state.waiters,
            may_wait: false,
            is_scripted: false,
            script,
            is_proxied: self.is_proxied,
            lacks_memory: self.progress.shortage.is_some(),
            is_tiered: self.progress.budget.is_tiered,

            growth_left: &mut self.progress.budget.growth_bytes,
        }
    }

    /// Removes up to `limit` keys that have expired, and a similar amount of hash fields.
    pub(super) fn expire(&mut self, limit: u64) {
        self.state.digests.is_wanted |= limit == ASK_FOR_DIGEST;
        if self.state.upstream.is_following() {
            return;
        }
        let budget = crate::commands::expired::budget_of(limit);
        self.expire_keys(self.head.time_ms, budget);
        let keyspace = &mut self.state.keyspace;
        let at = (self.head.time_ms, self.head.level);
        let is_spared = awaits_verdict(&self.state.authority, self.head.level);
        crate::commands::expired::remove_fields(keyspace, self.counters, at, limit, &is_spared);
    }

    fn expire_keys(&mut self, before_ms: i64, limit: usize) {
        let key_changes = &self.counters.key_changes;
        let gone = |database: usize, key: &[u8]| {
            key_changes.note(database, key, ChangeKind::Expired);
            self.counters.effects.delete(database, key);
        };
        let keyspace = &mut self.state.keyspace;
        let is_spared = awaits_verdict(&self.state.authority, self.head.level);
        let removed = keyspace.remove_expired(before_ms, limit, &is_spared, gone);
        let expired = &self.counters.expired;
        expired.set(expired.get() + removed as u64);
    }

    /// Removes a key to make room, unless it has been frozen, locked, given to a feed or protected by
    /// the policy of its prefix since it was chosen.
    pub(super) fn evict(&mut self, database: usize, key: &[u8]) {
        let (policies, keyspace) = (self.state.authority.policies(), &self.state.keyspace);
        let is_spared = policies.memory_limits().covers(key)
            && keyspace
                .entry(database, key)
                .is_some_and(|it| policies.spares(it));
        if self.state.authority.not_served(key).is_none()
            && !is_spared
            && Feed::of_stream(self.state.authority.policies(), database, key).is_none()
            && !self.state.upstream.is_following()
            && self.state.keyspace.remove(database, key).is_some()
        {
            self.counters.effects.delete(database, key);
            self.state.keyspace.ledger.note_evicted(key);
            let evicted = &self.counters.evicted;
            evicted.set(evicted.get() + 1);
            self.counters
                .key_changes
                .note(database, key, ChangeKind::Evicted);
        }
    }

    /// Creates the databases of a new log, which belongs to `group`.
    pub(super) fn genesis(&mut self, databases: usize, hash_seed: u64, group: GroupId) {
        let authority = Authority::new(group);
        self.state.keyspace = empty_keyspace(databases, hash_seed, &authority);
        self.state.authority = authority;
        // Until now the state was that of a root group, which serves everything.
        self.state.authority.note_change();
    }

    /// Records the next membership of the group, unless the group has a later one. The rest of the
    /// entry still applies.
    pub(super) fn seal(&mut self, configuration: ConfigurationId, members: &[Member]) {
        let present = self.state.configuration.as_ref();
        if present.is_some_and(|present| present.id >= configuration) {
            return;
        }
        self.state.configuration = Some(Configuration {
            id: configuration,
            members: members.to_vec(),
            sealed_at: self.state.applied,
        });
        let is_member = |node| {
            let mut nodes = members.iter().map(|member| member.node.0);
            nodes.any(|member| member == u64::from(node))
        };
        self.state.waiters.keep_for_all_but(is_member);
    }

    /// Ends the entry and takes a digest of the state if one is due.
    pub(super) fn finish(mut self, takes_digests: bool) {
        self.note_step(HistoryStep::EndOfEntry);
        if self.counters.items.is_on() {
            self.counters.begin_item(ItemOutputs::BEHIND);
        }
        self.counters.key_changes.record_for_feeds(None);
        self.counters.damage.end_entry();
        if !self.state.keyspace.ledger.claimed.is_empty() {
            self.state.keyspace.ledger.claimed.clear();
        }
        self.state.keep_accounts();
        if self.counters.effects.is_on() {
            let effects = self.counters.effects.take();
            let offset = self.state.keyspace.clock_offset;
            (self.state.outlet).end_entry(&self.state.authority, offset, &effects);
        }
        let index = self.state.applied;
        let is_wanted = std::mem::take(&mut self.state.digests.is_wanted);
        let is_due = is_wanted || index.0.is_multiple_of(DIGEST_EVERY);
        if takes_digests
            && is_due
            && self.state.level.has(Feature::STATE_DIGESTS)
            && let Some(digest) = digest::digest(self.state)
        {
            self.state.digests.remember(index, digest);
        }
    }
}
