//! The state machine of a group: a keyspace together with its position in the log.
//!
//! **Apply is a pure function of (state, entry).** Time and randomness come from the entry's head,
//! arguments from its items, and nothing else is used; so all nodes that apply the same log have
//! the same keyspace. [`Executor::execute`] is the only way to change a state. Leaders, followers,
//! nodes that run alone and nodes that recover differ only in where the replies go.
//!
//! Besides the data, the state records which proposals were applied ([`Origins`]), the members of
//! the group ([`Configuration`]), and digests taken at certain entries, for comparison with other
//! replicas.
//!
//! Reads that follow a write in a pipeline are not part of the entry: the proposing node runs them
//! between the items, through a [`ReadView`], which can change nothing.

mod accounts;
mod applier;
mod checkpoint;
mod digest;
mod durability;
mod entry;
mod entry_name;
mod examine;
mod execute;
mod fresh_expiry;
mod handoff;
mod key_history;
mod origins;
mod outlet;
mod read_view;
pub mod readers;
mod restoring;
mod serve;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
pub mod tier;

use std::sync::Arc;

use bailiwick_frame::Args;
use bailiwick_ids::Mark;
use bailiwick_ids::{Feature, GroupId, Level, LogIndex};
use bailiwick_keyspace::{AccessClock, Keyspace};

pub use bailiwick_authority::record::MovedKey;
pub use bailiwick_ids::Member;
pub use checkpoint::{
    CONTENT_VERSION, ContentWriter, FrozenState, RestoreError, Restorer, time_of_content,
};
pub use digest::{ASK_FOR_DIGEST, DIGEST_EVERY, REMEMBERED_DIGESTS};
pub use durability::Durability;
pub use entry::{
    ENTRY_VERSION, EntryBytes, EntryHead, EntryWriter, MAX_PENDING_PROPOSALS, Origin,
    PROPOSAL_HEAD_BYTES, PROXIED, PipelineHead, ProposalHead, ProposalWriter, Proposals,
    ProxiedStep, Watched, decode_head, decode_proposal_head, is_seal, may_move_keys, moment_of,
    proposals_of, split_proposals, with_failures,
};
pub(crate) use entry::{ItemReader, LoggedItem, LoggedStep};
pub use entry_name::{EntryName, commands_of};
pub use examine::{examine_proposal, is_of_clients, only_removes, refusing_long_replies};
pub use execute::{
    Environment, ExecuteError, Executor, LocalClients, ProxiedReply, Ran, ReplyLimits, ReplySink,
    RequestPlace, Stopwatch, TimedCommand, as_sent, decode_replies, execute_single, may_be_slow,
};
pub use fresh_expiry::{FreshExpiry, UndecidedEntry};
pub use handoff::{ExportPosition, Exported};
pub use key_history::{ChangeCause, KeyHistory, PastChange};
pub use origins::{Admission, Origins};
pub use outlet::{EffectSink, Outlet};
pub use read_view::{ReadView, TransactionRefusal, as_step};
pub use restoring::{commits_in, put_restored_head};

pub use crate::commands::reply_end::{end_reply, refuse, replace_reply};
use crate::commands::{
    Command, Counters, GroupView, ReadContext, ScriptInput, Scripts, not_served_of,
};
use crate::copies::Copies;
use crate::node_numbers::NodeNumbers;
use crate::upstream::Upstream;
use crate::waiters::Waiters;
use applier::Applier;
use bailiwick_authority::authority::{Authority, NotServed};
use bailiwick_authority::cluster_table::ClusterTable;
use bailiwick_authority::configuration::Configuration;
use digest::Digests;
use execute::Suspension;

/// Maximum number of logical databases that a log may begin with.
pub const MAX_DATABASES: usize = Keyspace::MAX_DATABASES;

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
    pub users: ClusterTable,
    /// The cluster's settings, if this is the root group.
    pub settings: ClusterTable,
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
    /// The values on disk; not part of the replicated state.
    pub tier: Option<Arc<tier::Tier>>,
    /// Not part of a checkpoint: a node that loads one has nothing to compare yet.
    digests: Digests,
    /// Set while the last entry is applied only in part.
    suspension: Option<Suspension>,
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

/// Like [`State::not_served`], by the rules of this level. Below level 6 a command
/// about all keys runs on those that the group has, and waits only while some are frozen.
#[inline(always)]
fn not_served_by(
    authority: &Authority,
    level: Level,
    command: &Command,
    args: Args<'_>,
) -> Option<NotServed> {
    match authority.serves_all() {
        true => None,
        false => not_served_by_part(authority, level, command, args),
    }
}

/// [`not_served_by`] in a group that lacks some keys, or has locked them.
#[inline(never)]
fn not_served_by_part(
    authority: &Authority,
    level: Level,
    command: &Command,
    args: Args<'_>,
) -> Option<NotServed> {
    if command.keys.are_hidden_at(level, args) {
        return None;
    }
    if level.has(Feature::WHOLE_KEYSPACE_CHECK) && command.concerns_all_keys() {
        return Some(NotServed::Gone {
            prefix: Vec::new(),
            group: None,
            epoch: 0,
        });
    }
    not_served_of(authority, command, args)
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
            users: ClusterTable::default(),
            settings: ClusterTable::default(),
            nodes: NodeNumbers::default(),
            applied: LogIndex(0),
            last_entry: Mark::Unknown,
            time_ms: 0,
            level: Level::FIRST,
            origins: Origins::default(),
            configuration: None,
            waiters: Waiters::default(),
            copies: Arc::default(),
            outlet: Outlet::default(),
            tier: None,
            digests: Digests::default(),
            suspension: None,
        }
    }

    /// Returns the level of the next entry, where `lowest` is the lowest level among the members. A
    /// group never goes back to a lower level, so that commands that came with a level are not
    /// refused again while a member is away.
    #[must_use]
    pub fn next_level(&self, lowest: Level) -> Level {
        self.level.max(lowest)
    }

    /// Whether the last entry is applied only in part. Nothing but [`Executor::execute`] may use the
    /// state then.
    #[must_use]
    #[inline]
    pub fn is_suspended(&self) -> bool {
        self.suspension.is_some()
    }

    /// The memory that counts against `maxmemory`: keys, and what is kept for transactions.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.keyspace.memory_bytes() + self.authority.transactions.memory_bytes()
    }

    /// Panics if an invariant does not hold. Slow; for tests.
    pub fn check_invariants(&self) {
        self.authority.check_invariants();
        self.keyspace.check_invariants();
        self.origins.check_invariants();
        self.waiters.check_invariants();
        let transactions = &self.authority.transactions;
        assert!(
            self.waiters
                .promisers()
                .all(|id| transactions.is_prepared(id))
        );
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
        not_served_by(&self.authority, Level::CURRENT, command, args)
    }

    /// Shows this state to a rehearsal, at this steady time.
    #[must_use]
    pub fn view(&self, now_ms: i64) -> GroupView<'_> {
        GroupView {
            keyspace: &self.keyspace,
            authority: &self.authority,
            scripts: &self.scripts,
            now_ms,
        }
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
            waiters: &self.waiters,
            database,
            now_ms,
            level: self.level,
            clock,
            touch: true,
            counters,
            may_wait: false,
            is_scripted: false,
            script: &ScriptInput::NONE,
            chance: None,
            detached: &[],
            copies: Some((self.applied, &self.copies)),
        }
    }
}
