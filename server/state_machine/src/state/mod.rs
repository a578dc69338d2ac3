//! The state machine of a group: a keyspace together with its position in the log.
//!
//! **Apply is a pure function of (state, entry).** Time and randomness come from the entry's head,
//! arguments from its items, and nothing else is used; so all nodes that apply the same log have
//! the same keyspace. There are two paths with the same result: the node that proposed an entry
//! applies the requests that it still holds (and answers them), while all others, and a recovering
//! node, decode the entry. Both use [`Applier`].
//!
//! Besides the data, the state records which proposals were applied ([`Origins`]), the members of
//! the group ([`Configuration`]), and digests taken at certain entries, for comparison with other
//! replicas.
//!
//! Reads that follow a write in a pipeline are not part of the entry: the proposing node runs them
//! in order during apply. As they change nothing, no other node needs to.

mod checkpoint;
mod digest;
mod entry;
mod entry_name;
mod examine;
mod handoff;
mod origins;
mod outlet;
mod proxied;
mod removals;
mod repeated;
mod replay;
mod serve;
mod suspend;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use bailiwick_frame::{Args, Encoder, Protocol};
use bailiwick_keyspace::{AccessClock, Keyspace};
use bailiwick_replication::consensus::Mark;
use bailiwick_replication::{ConfigurationId, GroupId, Level, LogIndex};

pub use crate::record::MovedKey;
pub use bailiwick_replication::consensus::Member;
pub use checkpoint::{CONTENT_VERSION, ContentWriter, FrozenState, RestoreError, Restorer};
pub use digest::{ASK_FOR_DIGEST, DIGEST_EVERY, REMEMBERED_DIGESTS};
pub use entry::{
    ENTRY_VERSION, EntryHead, EntryVisitor, EntryWriter, MAX_OPEN_PROPOSALS, Origin,
    PROPOSAL_HEAD_BYTES, PROXIED, ProposalHead, ProposalWriter, Proposals, ProxiedStep, Watched,
    decode, decode_head, decode_proposal, decode_proposal_head, is_seal, may_bind_groups,
    proposals_of, split_proposals,
};
pub use entry_name::{EntryName, commands_of};
pub use examine::{examine_proposal, is_of_clients, only_removes};
pub use handoff::{ExportPosition, Exported};
pub use origins::{Admission, Origins};
pub use outlet::{EffectSink, Outlet};
pub use proxied::{ProxiedReply, ReplyLimits, decode_replies};
pub use removals::is_removal;
pub use replay::{Replay, ReplayError};
pub use suspend::Suspension;

use crate::author::Author;
use crate::authority::{Authority, NotServed, Place};
use crate::commands::key_change::{ChangeKind, KeyChanges};
use crate::commands::{
    Calls, Command, CommandError, Counters, Flag, Group, Handler, NO_MIGRATE, NodeCommand, Outcome,
    ReadContext, Scripts, WriteContext, check_writable, effects, events, not_served_of,
};
use crate::configuration::Configuration;
use crate::copies::Copies;
use crate::node_numbers::NodeNumbers;
use crate::upstream::Upstream;
use crate::user_table::UserTable;
use crate::waiters::Waiters;
use digest::Digests;

/// Maximum number of logical databases that a log may begin with.
pub const MAX_DATABASES: usize = 1024;

/// The result of applying a group's log.
///
/// Invariants: `keyspace` is the result of applying the entries `1..=applied` to an empty one, and
/// `time_ms` is the time of the last of them; `keyspace` has a partition for each prefix that
/// `authority` owns or that is arriving, and no other.
pub struct State {
    pub keyspace: Keyspace,
    /// The prefixes that the group may serve.
    pub authority: Authority,
    /// The group's part in following a Redis master.
    pub upstream: Upstream,
    /// Scripts known to the group.
    pub scripts: Scripts,
    /// The cluster's users, if this is the root group.
    pub users: UserTable,
    /// The numbers of nodes, if this is the root group.
    pub nodes: NodeNumbers,
    /// Index of the last applied entry.
    pub applied: LogIndex,
    /// Mark that identifies the last entry, if this is a member's state.
    pub last_entry: Mark,
    /// Log time: the time of the last entry.
    pub time_ms: i64,
    /// The highest level of an entry so far.
    pub level: Level,
    /// Proposals that have been applied.
    pub origins: Origins,
    /// The membership started by the last SEAL; `None` before the first one.
    pub configuration: Option<Configuration>,
    /// Clients waiting for keys.
    pub waiters: Waiters,
    /// Last log entry that each member has on disk; not part of the replicated state.
    pub copies: Arc<Copies>,
    /// Receiver of effects for Redis replicas; not part of the replicated state.
    pub outlet: Outlet,
    /// Not part of a checkpoint: a node that loads one has nothing to compare yet.
    digests: Digests,
    /// True while the last entry is applied only in part.
    is_suspended: bool,
}

/// The state of another replica differed from this one after the same entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Divergence {
    /// The entry after which the digests were taken.
    pub index: LogIndex,
    /// Digest of this replica.
    pub ours: u64,
    /// Digest in the log.
    pub theirs: u64,
}

/// Creates a keyspace with a partition for each prefix that the group serves or that is arriving.
fn empty_keyspace(databases: usize, seed: u64, authority: &Authority) -> Keyspace {
    let mut keyspace = Keyspace::without_partitions(databases, seed);
    for (prefix, _) in authority.domains() {
        if let Some(visibility) = authority.visibility(prefix) {
            keyspace.add_partition(prefix, visibility);
        }
    }
    keyspace
}

/// Returns the start of the random sequence of the `ordinal`-th writing command of an entry.
#[inline]
fn random_of(seed: u64, ordinal: u64) -> u64 {
    seed ^ ordinal.wrapping_mul(0xa076_1d64_78bd_642f)
}

/// Writes an error in place of the reply that begins at `start`, whatever the encoder's quota.
#[cold]
pub fn replace_reply(out: &mut Encoder<'_>, start: usize, error: &CommandError) {
    out.rewind(start);
    let protocol = out.protocol();
    Encoder::new(out.buffer(), protocol).error(&error.to_string());
}

/// Ends the reply that begins at `start`: an error takes its place if the command has failed, or
/// if the reply did not fit.
#[inline(always)]
pub fn end_reply(
    command: &Command,
    outcome: Outcome,
    out: &mut Encoder<'_>,
    start: usize,
) -> Outcome {
    let error = match outcome {
        Ok(()) if !out.is_cut() => return Ok(()),
        Ok(()) if command.is_write() => CommandError::REPLY_DROPPED,
        Ok(()) => CommandError::REPLY_TOO_LONG,
        Err(error) => error,
    };
    replace_reply(out, start, &error);
    Err(error)
}

impl State {
    /// Returns the state before the first entry. It has no databases until the genesis item creates
    /// them.
    #[must_use]
    pub fn empty() -> Self {
        Self {
            keyspace: Keyspace::new(0, 0),
            authority: Authority::new(GroupId(0)),
            upstream: Upstream::default(),
            scripts: Scripts::default(),
            users: UserTable::default(),
            nodes: NodeNumbers::default(),
            applied: LogIndex(0),
            last_entry: Mark::Unknown,
            time_ms: 0,
            level: Level::V5,
            origins: Origins::default(),
            configuration: None,
            waiters: Waiters::default(),
            copies: Arc::default(),
            outlet: Outlet::default(),
            digests: Digests::default(),
            is_suspended: false,
        }
    }

    /// Returns the level of the next entry, where `lowest` is the lowest level among the members. A
    /// group never goes back to a lower level, so that commands that came with a level are not
    /// refused again while a member is away.
    #[must_use]
    pub fn next_level(&self, lowest: Level) -> Level {
        self.level.max(lowest)
    }

    /// Panics if an invariant does not hold. Slow; for tests.
    pub fn check_invariants(&self) {
        self.authority.check_invariants();
        self.keyspace.check_invariants();
        self.origins.check_invariants();
        self.waiters.check_invariants();
        let domains = self.authority.domains();
        let expected =
            domains.filter_map(|(prefix, _)| Some((prefix, self.authority.visibility(prefix)?)));
        assert_eq!(self.keyspace.partitions(), expected.collect());
    }

    /// Returns the latest digest and the index of its entry, for a leader to put into the log.
    /// `None` until the first multiple of [`DIGEST_EVERY`] since the start.
    #[must_use]
    pub fn last_digest(&self) -> Option<(LogIndex, u64)> {
        self.digests.last()
    }

    /// Returns the reason why a command must not run on this state: one of its keys is not served
    /// by the group. The keys are those that `COMMAND GETKEYS` finds.
    ///
    /// A command about all existing keys is not served if the group does not have them all, as a
    /// part would be taken for the whole. The state records everything that the group has
    /// delegated, so this holds whatever the node knows about other groups.
    #[must_use]
    #[inline]
    pub fn not_served(&self, command: &Command, args: Args<'_>) -> Option<NotServed> {
        self.not_served_by(Level::CURRENT, command, args)
    }

    /// Like [`State::not_served`], by the rules of this level. Below [`Level::V6`] a command
    /// about all keys runs on those that the group has, and waits only while some are frozen.
    #[inline]
    fn not_served_by(&self, level: Level, command: &Command, args: Args<'_>) -> Option<NotServed> {
        if self.authority.is_open() || command.keys.are_hidden_at(level, args) {
            return None;
        }
        if level >= Level::V6 && command.concerns_all_keys() {
            return Some(NotServed::Gone {
                prefix: Vec::new(),
                group: None,
                epoch: 0,
            });
        }
        not_served_of(&self.authority, command, args)
    }

    /// Creates the context for running a read-only command on this state at this time. The command
    /// does not wait for keys.
    #[must_use]
    #[inline]
    pub fn read_context<'a>(
        &'a self,
        database: usize,
        now_ms: i64,
        clock: &'a AccessClock,
        counters: &'a Counters,
    ) -> ReadContext<'a> {
        ReadContext {
            keyspace: &self.keyspace,
            authority: &self.authority,
            scripts: &self.scripts,
            database,
            now_ms,
            level: self.level,
            clock,
            touch: true,
            counters,
            may_wait: false,
            chance: None,
            copies: Some((self.applied, &self.copies)),
        }
    }

    /// Starts to apply the entry with this head, whose index must follow that of the last one. Must
    /// be ended with [`Applier::finish`].
    pub fn begin<'a>(
        &'a mut self,
        index: LogIndex,
        head: EntryHead,
        clock: &'a AccessClock,
        counters: &'a Counters,
    ) -> Applier<'a> {
        assert!(
            index.0 == self.applied.0 + 1,
            "entry {} applied after entry {}",
            index.0,
            self.applied.0
        );
        assert!(
            head.time_ms >= self.time_ms,
            "log time ran back from {} to {} ms",
            self.time_ms,
            head.time_ms
        );
        self.applied = index;
        let previous_ms = std::mem::replace(&mut self.time_ms, head.time_ms);
        let is_upgrade = self.level < head.level;
        self.level = self.level.max(head.level);
        self.outlet.begin_entry(&self.authority, &counters.effects);
        let mut applier = self.applier(head, true, clock, counters);
        if is_upgrade {
            // Until now, replicas may have differed in these keys; see `digest`.
            applier.expire_keys(previous_ms, usize::MAX);
        }
        applier
    }

    /// Runs reads as if within an entry with this head, but without an entry. Writes are refused.
    pub fn begin_reading<'a>(
        &'a mut self,
        head: EntryHead,
        clock: &'a AccessClock,
        counters: &'a Counters,
    ) -> Applier<'a> {
        self.applier(head, false, clock, counters)
    }

    fn applier<'a>(
        &'a mut self,
        head: EntryHead,
        logged: bool,
        clock: &'a AccessClock,
        counters: &'a Counters,
    ) -> Applier<'a> {
        assert!(!self.is_suspended, "the last entry is not finished");
        Applier {
            state: self,
            head,
            logged,
            ordinal: 0,
            refuses_growth: false,
            authority_changed: false,
            is_proxied: false,
            clock,
            counters,
        }
    }
}

/// Applies the items of one entry in order.
pub struct Applier<'a> {
    state: &'a mut State,
    head: EntryHead,
    /// True if there is an entry; without one nothing may change.
    logged: bool,
    /// Number of writing commands in the entry so far, which gives each its own random sequence.
    ordinal: u64,
    /// True if the leader was short of memory when it made the entry.
    refuses_growth: bool,
    /// True if a command has run that may have changed which keys are served here.
    authority_changed: bool,
    /// True if the current item was proposed by a node that need not be a member.
    is_proxied: bool,
    clock: &'a AccessClock,
    counters: &'a Counters,
}

impl Applier<'_> {
    /// Returns the keyspace at this point of the entry.
    #[must_use]
    pub fn keyspace(&self) -> &Keyspace {
        &self.state.keyspace
    }

    /// Begins a proposal and returns whether its items are to be applied or have been already. From
    /// here on the proposal counts as applied.
    #[must_use]
    pub fn admit(&mut self, origin: Origin, sequence: u64, floor: u64) -> Admission {
        assert!(self.logged, "a proposal is admitted without a log entry");
        self.counters.key_changes.set_author(Author {
            node: origin.node & !PROXIED,
            incarnation: origin.incarnation,
            number: 0,
        });
        if !self.state.waiters.is_empty()
            && let Some(before) = origin.incarnation.checked_sub(1)
        {
            // Clients of earlier incarnations of the origin have gone, so their waiters are
            // removed.
            let (node, state) = (origin.node & !PROXIED, &mut *self.state);
            let awaited = &mut state.keyspace.awaited;
            state.waiters.expire_node(node, before, true, awaited);
        }
        self.state.origins.admit(origin, sequence, floor)
    }

    /// Like [`Applier::answer`], without a limit on the reply.
    pub fn command(
        &mut self,
        command: &Command,
        database: usize,
        args: Args<'_>,
        protocol: Protocol,
        out: &mut Vec<u8>,
    ) -> Outcome {
        self.answer(command, database, args, &mut Encoder::new(out, protocol))
    }

    /// Runs a command and writes its reply, which may be an error. The error is also returned, for
    /// statistics. A command whose keys are not served is not run. What a command does to the state
    /// does not depend on the quota of `out`.
    #[inline(always)]
    pub fn answer(
        &mut self,
        command: &Command,
        database: usize,
        args: Args<'_>,
        out: &mut Encoder<'_>,
    ) -> Outcome {
        let start = out.position();
        let key_changes = self.counters.key_changes.is_on();
        let first_change = if key_changes {
            self.counters.key_changes.len()
        } else {
            0
        };
        // The reply of a read changes no state, so it need not follow the rules of the entry's
        // level.
        let level = match command.handler {
            Handler::Read(_) => Level::CURRENT,
            _ => self.rules(),
        };
        let outcome = match self.state.not_served_by(level, command, args) {
            Some(not_served) => Err(CommandError::NotServed(Box::new(not_served))),
            None => self.run(command, database, args, out),
        };
        if key_changes {
            events::name(command, args, &self.counters.key_changes, first_change);
        }
        end_reply(command, outcome, out, start)
    }

    /// Runs a command of a transaction after all its keys were found to be served here. Only a
    /// script can still use a key that is not served, if it names it while running. The transaction
    /// has begun, so no other group can run it; the command fails with an error of its own.
    pub fn step(
        &mut self,
        command: &Command,
        database: usize,
        args: Args<'_>,
        out: &mut Encoder<'_>,
    ) -> Outcome {
        let start = out.position();
        let error = match self.answer(command, database, args, out) {
            Err(CommandError::NotServed(not_served)) => match *not_served {
                NotServed::Held { .. } | NotServed::Asks { .. } => {
                    CommandError::composed(not_served.to_string())
                }
                NotServed::Gone { .. } => CommandError::CROSSSLOT,
            },
            outcome => return outcome,
        };
        replace_reply(out, start, &error);
        Err(error)
    }

    /// Returns the level whose rules decide what runs: that of the entry, as on all replicas.
    #[inline]
    fn rules(&self) -> Level {
        match self.logged {
            true => self.head.level,
            false => Level::CURRENT,
        }
    }

    /// Returns the record of the commands that scripts call.
    #[must_use]
    pub fn calls(&self) -> &Calls {
        &self.counters.calls
    }

    /// Returns the record of the changes to keys.
    #[must_use]
    #[inline]
    pub fn key_changes(&self) -> &KeyChanges {
        &self.counters.key_changes
    }

    /// Sets the author of the following items of this proposal, a client of its node
    /// ([`Author::number`]); 0 for none.
    #[inline]
    pub fn set_author(&self, number: u64) {
        self.counters.key_changes.set_author_number(number);
    }

    /// Returns the reason why a transaction must not run: one of its keys, read, written or
    /// watched, is not served here.
    #[must_use]
    pub fn not_served_of_transaction<'b>(
        &self,
        watched: &[Watched],
        mut commands: impl Iterator<Item = (&'b Command, Args<'b>)>,
    ) -> Option<NotServed> {
        let (state, level) = (&*self.state, self.rules());
        if state.authority.is_open() {
            return None;
        }
        // If a watched key is served elsewhere by now, this group cannot tell whether it has
        // changed.
        let mut watched = watched
            .iter()
            .map(|watched| state.authority.place(&watched.key));
        watched.find_map(NotServed::of).or_else(|| {
            commands.find_map(|(command, args)| state.not_served_by(level, command, args))
        })
    }

    /// Whether all watched keys are unchanged since they were watched.
    #[must_use]
    pub fn is_unchanged(&self, watched: &[Watched]) -> bool {
        watched.iter().all(|watched| {
            let now_ms = self.head.time_ms;
            let keyspace = &self.state.keyspace;
            keyspace.watch_state(watched.database, &watched.key, now_ms) == watched.state
        })
    }

    /// Refuses all further commands that need memory, including those of scripts. The leader logs
    /// this decision, because only its settings count.
    pub fn refuse_growth(&mut self) {
        self.refuses_growth = true;
    }

    /// Whether a command of a member's client is refused for lack of memory. Below
    /// [`Level::V6`] only proxied ones are.
    #[must_use]
    #[inline]
    pub fn refuses_to_grow(&self, command: &Command) -> bool {
        self.lacks_memory_for(command) && self.rules() >= Level::V6
    }

    /// Whether a proxied command is refused for lack of memory.
    #[inline]
    pub(super) fn lacks_memory_for(&self, command: &Command) -> bool {
        self.refuses_growth && command.may_grow()
    }

    /// Removes up to `limit` keys that have expired, and a similar amount of hash fields.
    pub fn expire(&mut self, limit: u64) {
        self.state.digests.is_wanted |= limit == ASK_FOR_DIGEST;
        if self.state.upstream.is_following() {
            return;
        }
        let limit = usize::try_from(limit).unwrap_or(usize::MAX);
        self.expire_keys(self.head.time_ms, limit);
        let keyspace = &mut self.state.keyspace;
        crate::commands::expired::remove_fields(keyspace, self.counters, self.head.time_ms, limit);
    }

    fn expire_keys(&mut self, before_ms: i64, limit: usize) {
        let key_changes = &self.counters.key_changes;
        let gone = |database: usize, key: &[u8]| {
            key_changes.note(database, key, ChangeKind::Expired);
            self.counters.effects.delete(database, key);
        };
        let keyspace = &mut self.state.keyspace;
        let removed = keyspace.remove_expired(before_ms, limit, gone);
        let expired = &self.counters.expired;
        expired.set(expired.get() + removed as u64);
    }

    /// Removes a key to make room, unless it has been frozen since it was chosen.
    pub fn evict(&mut self, database: usize, key: &[u8]) {
        if self.state.authority.place(key) == Place::Here
            && !self.state.upstream.is_following()
            && self.state.keyspace.remove(database, key).is_some()
        {
            self.counters.effects.delete(database, key);
            let evicted = &self.counters.evicted;
            evicted.set(evicted.get() + 1);
            self.counters
                .key_changes
                .note(database, key, ChangeKind::Evicted);
        }
    }

    /// Creates the databases of a new log, which belongs to `group`.
    pub fn genesis(&mut self, databases: usize, hash_seed: u64, group: GroupId) {
        let present = self.state.keyspace.databases();
        assert!(
            present == 0,
            "a log begins once, this one has {present} databases already"
        );
        let authority = Authority::new(group);
        self.state.keyspace = empty_keyspace(databases, hash_seed, &authority);
        self.state.authority = authority;
    }

    /// Records the next membership of the group, unless the group has a later one. The rest of the
    /// entry still applies.
    pub fn seal(&mut self, configuration: ConfigurationId, members: &[Member]) {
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

    /// Compares a digest in the log with this replica's, if it remembers one for that index. An
    /// error is a fault that must stop the node.
    pub fn compare(&self, index: LogIndex, theirs: u64) -> Result<(), Divergence> {
        match self.state.digests.at(index) {
            Some(ours) if ours != theirs => Err(Divergence {
                index,
                ours,
                theirs,
            }),
            _ => Ok(()),
        }
    }

    /// Ends the entry and takes a digest of the state if one is due.
    pub fn finish(self) {
        if self.counters.effects.is_on() {
            let effects = self.counters.effects.take();
            self.state.outlet.end_entry(&self.state.authority, &effects);
        }
        let index = self.state.applied;
        let is_wanted = std::mem::take(&mut self.state.digests.is_wanted);
        let is_due = is_wanted || index.0.is_multiple_of(DIGEST_EVERY);
        if self.logged && is_due && self.state.level > Level::V5 {
            let digest = digest::digest(self.state);
            self.state.digests.remember(index, digest);
        }
    }

    #[inline(always)]
    fn run(
        &mut self,
        command: &Command,
        database: usize,
        args: Args<'_>,
        encoder: &mut Encoder<'_>,
    ) -> Outcome {
        match command.handler {
            Handler::Write(handler) => {
                assert!(self.logged, "'{}' runs without a log entry", command.name);
                check_writable(self.state.upstream.mode, command)?;
                self.ordinal += 1;
                // All steps of a handoff are such commands.
                let is_step = command.has(Flag::Internal) && command.group == Group::Cluster;
                self.authority_changed |= is_step && !self.state.waiters.is_empty();
                let context = &mut self.write_context(database);
                effects::run(context, command, handler, args, encoder)
            }
            Handler::Read(handler) => {
                let (now_ms, clock) = (self.head.time_ms, self.clock);
                let context = ReadContext {
                    copies: None,
                    ..(self.state).read_context(database, now_ms, clock, self.counters)
                };
                handler(&context, args, encoder)
            }
            Handler::Node(NodeCommand::Migrate) => Err(NO_MIGRATE),
            Handler::Node(_) | Handler::Container => Err(CommandError::text(
                "ERR this command does not run in the log",
            )),
        }
    }

    /// Creates the context of a writing command, the `ordinal`-th of the entry.
    #[inline(always)]
    fn write_context(&mut self, database: usize) -> WriteContext<'_> {
        WriteContext {
            keyspace: &mut self.state.keyspace,
            authority: &mut self.state.authority,
            upstream: &mut self.state.upstream,
            scripts: &mut self.state.scripts,
            users: &mut self.state.users,
            nodes: &mut self.state.nodes,
            database,
            now_ms: self.head.time_ms,
            level: self.head.level,
            random: random_of(self.head.seed, self.ordinal),
            clock: self.clock,
            counters: self.counters,
            waiters: &mut self.state.waiters,
            may_wait: false,
            is_proxied: self.is_proxied,
            lacks_memory: self.refuses_growth,
        }
    }
}
