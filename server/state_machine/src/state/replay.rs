//! Application of decoded entries, by recovering nodes and by every replica of a group.
//!
//! Duplicate proposals in the log are skipped. A proposal of this node can be taken over by the
//! thread that still holds its requests, which runs them through the same [`Applier`] and answers
//! the clients; all other replies are discarded.
//!
//! An entry that the operator has named is *skipped*: its commands, expiries and evictions have no
//! effect, and nodes that wait for a reply get an error. Its proposals count as applied, so they do
//! not run if they are sent again. Changes of members and comparisons of digests still apply.
//!
//! Every error is a fault: the entry is partly applied, and the node must stop.

use bailiwick_frame::{Args, Encoder, Protocol};
use bailiwick_keyspace::codec::DecodeError;
use bailiwick_keyspace::injected_bug::{self, InjectedBug};
use bailiwick_keyspace::{AccessClock, AccessPolicy, Keyspace};
use bailiwick_replication::{ConfigurationId, GroupId, LogIndex};

use super::proxied::KnownStep;
use super::{
    Admission, Applier, Divergence, EntryVisitor, MAX_DATABASES, Member, Origin, ProxiedStep,
    ReplyLimits, State, Watched, decode, decode_head, proxied,
};
use super::{EntryName, ProxiedReply, commands_of};
use crate::commands::{self, Command, CommandRef, Counters};

const SKIPPED: &[u8] =
    b"-ERR the operator has skipped the log entry of this command, so it had no effect\r\n";

/// Callback that may take over a new proposal. Returns true if it has run the items itself, in
/// order.
pub type TakeOver<'a> = dyn FnMut(&mut Applier<'_>, Origin, u64) -> bool + 'a;

/// Size beyond which the replies that nobody gets are not even written.
const DISCARDED_BYTES: usize = 4096;
/// The same while Redis replicas follow, since some effects are taken from replies.
const RECORDED_BYTES: usize = 32 << 20;

/// Applies entries to a state.
#[derive(Default)]
pub struct Replay {
    /// Limits on the replies that are kept for other nodes.
    pub limits: ReplyLimits,
    replies: Vec<u8>,
    proxied: Vec<(Origin, u64)>,
    skipped: Vec<EntryName>,
    /// The last entry that was skipped, unless a later digest has matched the leader's.
    unconfirmed: Option<LogIndex>,
}

/// Reason why an entry could not be applied.
#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    /// The entry cannot be decoded.
    #[error("log entry {index}: {source}")]
    Decode {
        /// Index of the entry in the log.
        index: u64,
        source: DecodeError,
    },
    /// The log contains a command that this version does not know.
    #[error(
        "log entry {index} holds the command '{name}', which this version does not know; \
         start the version that wrote this log, or a newer one"
    )]
    UnknownCommand {
        /// Index of the entry in the log.
        index: u64,
        /// Name of the command.
        name: String,
    },
    /// The entry is well-formed, but does not fit the log before it.
    #[error("log entry {index} does not fit the log before it: {what}")]
    Unfit {
        /// Index of the entry in the log.
        index: u64,
        /// The mismatch.
        what: &'static str,
    },
    /// The data of this replica differs from that of the leader that logged the digest.
    #[error(
        "the data of this node differs from the leader's after log entry {index} (digest \
         {ours:016x} here, {theirs:016x} there; found at entry {found_at}); one of the two has \
         suffered damage in memory or on disk, runs another version, or has other skip-entries: \
         compare them with DEBUG DIGEST, then replace the wrong one"
    )]
    Diverged {
        /// The entry after which the digests were taken.
        index: u64,
        /// The entry that contained the leader's digest.
        found_at: u64,
        /// Digest of this replica.
        ours: u64,
        /// Digest of the leader.
        theirs: u64,
    },
}

impl Replay {
    /// Creates a replay that skips these entries.
    #[must_use]
    pub fn skipping(skipped: &[EntryName]) -> Self {
        Self {
            skipped: skipped.to_vec(),
            ..Self::default()
        }
    }

    /// The entries that it skips.
    #[must_use]
    pub fn skipped(&self) -> &[EntryName] {
        &self.skipped
    }

    /// Whether an entry was skipped, and no digest has shown yet that the leader did the same.
    #[must_use]
    pub fn has_unconfirmed_skip(&self) -> bool {
        self.unconfirmed.is_some()
    }

    /// Applies the entry at `index`, which must follow `state.applied`. Accesses are recorded by
    /// `policy`, and statistics in `counters`.
    pub fn apply(
        &mut self,
        state: &mut State,
        index: LogIndex,
        entry: &[u8],
        policy: AccessPolicy,
        counters: &Counters,
    ) -> Result<(), ReplayError> {
        let mut nobody = |_: &mut Applier<'_>, _: Origin, _: u64| false;
        let applied = self.apply_with(state, index, entry, policy, counters, &mut nobody);
        self.proxied.clear();
        applied
    }

    /// Returns the proxied proposals that [`Replay::apply_with`] has applied since the last call,
    /// including duplicates. Nodes waiting for them can be sent the replies that
    /// [`Origins::reply`](super::Origins::reply) has kept.
    pub fn take_proxied(&mut self) -> Vec<(Origin, u64)> {
        std::mem::take(&mut self.proxied)
    }

    /// Like [`Replay::apply`], but offers each new proposal that is not proxied to `take_over`.
    pub fn apply_with(
        &mut self,
        state: &mut State,
        index: LogIndex,
        entry: &[u8],
        policy: AccessPolicy,
        counters: &Counters,
        take_over: &mut TakeOver<'_>,
    ) -> Result<(), ReplayError> {
        let failed = |source| ReplayError::Decode {
            index: index.0,
            source,
        };
        let head = decode_head(entry).map_err(failed)?;
        if head.time_ms < state.time_ms {
            return Err(Fault::Unfit("its time is earlier").at(index));
        }
        let seed = head.seed;
        let name = EntryName { index, seed };
        let is_skipped = self.skipped.contains(&name);
        if is_skipped {
            self.unconfirmed = Some(index);
            let commands = commands_of(entry);
            tracing::warn!(entry = %name, commands, "this log entry is skipped, as the settings say");
        }
        let clock = AccessClock::new(policy, head.time_ms, head.seed);
        let mut visitor = Visitor {
            applier: state.begin(index, head, &clock, counters),
            replies: &mut self.replies,
            proxied: &mut self.proxied,
            kept: Vec::new(),
            limits: self.limits,
            keeps: None,
            take_over,
            is_skipped,
            unconfirmed: &mut self.unconfirmed,
            fault: None,
        };
        decode(entry, &mut visitor).map_err(failed)?;
        visitor.end_proposal();
        match visitor.fault {
            Some(fault) => Err(fault.at(index)),
            None => {
                visitor.applier.finish();
                Ok(())
            }
        }
    }
}

/// A [`ReplayError`] without the index.
enum Fault {
    UnknownCommand(String),
    Unfit(&'static str),
    Diverged(Divergence),
}

impl Fault {
    fn at(self, index: LogIndex) -> ReplayError {
        let found_at = index.0;
        match self {
            Self::UnknownCommand(name) => ReplayError::UnknownCommand {
                index: found_at,
                name,
            },
            Self::Unfit(what) => ReplayError::Unfit {
                index: found_at,
                what,
            },
            Self::Diverged(divergence) => ReplayError::Diverged {
                index: divergence.index.0,
                found_at,
                ours: divergence.ours,
                theirs: divergence.theirs,
            },
        }
    }
}

struct Visitor<'a, 'b> {
    applier: Applier<'a>,
    replies: &'a mut Vec<u8>,
    /// All proxied proposals, including duplicates.
    proxied: &'a mut Vec<(Origin, u64)>,
    /// Replies of the current proxied proposal.
    kept: Vec<u8>,
    limits: ReplyLimits,
    /// The current proxied proposal.
    keeps: Option<(Origin, u64)>,
    take_over: &'a mut TakeOver<'b>,
    is_skipped: bool,
    unconfirmed: &'a mut Option<LogIndex>,
    /// The first fault; nothing is applied after it.
    fault: Option<Fault>,
}

impl Visitor<'_, '_> {
    fn find(&mut self, args: Args<'_>) -> Option<CommandRef> {
        if args.is_empty() {
            self.fault = Some(Fault::Unfit("it holds a command without a name"));
            return None;
        }
        let found = commands::lookup_logged(args).ok();
        if found.is_none() {
            let name = args.get(0).unwrap_or_default();
            let name = String::from_utf8_lossy(name).into_owned();
            self.fault = Some(Fault::UnknownCommand(name));
        }
        found
    }

    fn run(&mut self, command: &Command, database: usize, args: Args<'_>) {
        self.replies.clear();
        self.replies.shrink_to(DISCARDED_BYTES);
        let room = match self.applier.counters.effects.is_on() {
            true => &RECORDED_BYTES,
            false => &DISCARDED_BYTES,
        };
        let out = &mut Encoder::limited(self.replies, Protocol::Resp2, room);
        // A command that was refused at first is refused again here.
        let _ = self.applier.answer(command, database, args, out);
    }

    /// Keeps the replies of a proxied proposal after its last item.
    fn end_proposal(&mut self) {
        let kept = std::mem::take(&mut self.kept);
        if let Some((origin, sequence)) = self.keeps.take() {
            let origins = &mut self.applier.state.origins;
            origins.make_room(kept.len(), self.limits.total_bytes);
            origins.keep_reply(origin, sequence, kept.into_boxed_slice().into());
        }
    }

    /// Whether an item that names these databases can be applied. The entry may come from a peer,
    /// so they need not exist.
    fn is_fit(&mut self, databases: impl IntoIterator<Item = usize>) -> bool {
        let present = self.applier.keyspace().databases();
        if self.fault.is_none() && databases.into_iter().any(|database| database >= present) {
            self.fault = Some(Fault::Unfit("it names a database that does not exist"));
        }
        self.fault.is_none()
    }
}

impl EntryVisitor for Visitor<'_, '_> {
    fn keyspace(&self) -> Option<&Keyspace> {
        Some(self.applier.keyspace())
    }

    fn proposal(&mut self, origin: Origin, sequence: u64, floor: u64) -> bool {
        if self.fault.is_some() {
            return false;
        }
        self.end_proposal();
        let mut admission = self.applier.admit(origin, sequence, floor);
        if origin.is_proxied() {
            if injected_bug::is_on(InjectedBug::RequestBatchExecutedTwice) {
                admission = Admission::New;
            }
            self.proxied.push((origin, sequence));
            self.keeps = Some((origin, sequence)).filter(|_| admission == Admission::New);
            return self.keeps.is_some();
        }
        match admission {
            Admission::Duplicate => false,
            Admission::New => {
                self.is_skipped || !(self.take_over)(&mut self.applier, origin, sequence)
            }
        }
    }

    fn command(&mut self, database: usize, args: Args<'_>) {
        if !self.is_skipped
            && self.is_fit([database])
            && let Some(command) = self.find(args)
        {
            if !self.applier.refuses_to_grow(&command) {
                self.run(&command, database, args);
            }
            self.applier.serve();
        }
    }

    fn transaction(&mut self, watched: &[Watched], commands: &[(usize, Args<'_>)]) {
        let databases = watched.iter().map(|watched| watched.database);
        let databases = databases.chain(commands.iter().map(|&(database, _)| database));
        if self.is_skipped || !self.is_fit(databases) {
            return;
        }
        let mut found = Vec::with_capacity(commands.len());
        for &(_, args) in commands {
            match self.find(args) {
                Some(command) => found.push(command),
                None => return,
            }
        }
        let all = found.iter().zip(commands);
        let steps = all.clone().map(|(command, &(_, args))| (&**command, args));
        let was_not_served = self
            .applier
            .not_served_of_transaction(watched, steps)
            .is_some();
        let is_short = found.iter().any(|it| self.applier.refuses_to_grow(it));
        if was_not_served || is_short || !self.applier.is_unchanged(watched) {
            return;
        }
        // Nobody waits for the results of the reads, and they change nothing.
        for (command, &(database, args)) in all.filter(|(command, _)| command.is_write()) {
            self.run(command, database, args);
        }
        self.applier.serve();
    }

    fn proxied(&mut self, protocol: Protocol, database: usize, args: Args<'_>) {
        if self.is_skipped {
            return ProxiedReply::Failed(SKIPPED).put(&mut self.kept);
        }
        if self.is_fit([database])
            && let Some(command) = self.find(args)
        {
            let at = (protocol, database);
            let kept = (&mut self.kept, self.limits);
            proxied::run_command(&mut self.applier, &command, at, args, kept);
            self.applier.serve();
        }
    }

    fn proxied_transaction(
        &mut self,
        protocol: Protocol,
        watched: &[Watched],
        steps: &[ProxiedStep<'_>],
    ) {
        if self.is_skipped {
            return ProxiedReply::Discarded(SKIPPED).put(&mut self.kept);
        }
        let databases = steps.iter().filter_map(|step| match step {
            ProxiedStep::Command(database, _) => Some(*database),
            ProxiedStep::Answered(_) => None,
        });
        let databases = databases.chain(watched.iter().map(|watched| watched.database));
        if !self.is_fit(databases) {
            return;
        }
        let mut known = Vec::with_capacity(steps.len());
        for step in steps {
            match KnownStep::of(step, |args| self.find(args)) {
                Some(step) => known.push(step),
                None => return,
            }
        }
        let (applier, kept) = (&mut self.applier, (&mut self.kept, self.limits));
        proxied::run_transaction(applier, protocol, watched, &known, kept);
        self.applier.serve();
    }

    fn refuse_growth(&mut self) {
        if self.is_fit([]) {
            self.applier.refuse_growth();
        }
    }

    fn author(&mut self, number: u64) {
        self.applier.set_author(number);
    }

    fn expire(&mut self, limit: u64) {
        if !self.is_skipped && self.is_fit([]) {
            self.applier.expire(limit);
            self.applier.serve();
        }
    }

    fn evict(&mut self, database: usize, key: &[u8]) {
        if !self.is_skipped && self.is_fit([database]) {
            self.applier.evict(database, key);
            self.applier.serve();
        }
    }

    fn genesis(&mut self, databases: usize, hash_seed: u64, group: GroupId) {
        if !self.is_fit([]) {
            return;
        }
        if self.applier.keyspace().databases() > 0 || databases > MAX_DATABASES {
            self.fault = Some(Fault::Unfit(
                "it starts the log again, or with too many databases",
            ));
            return;
        }
        self.applier.genesis(databases, hash_seed, group);
    }

    fn seal(&mut self, configuration: ConfigurationId, members: &[Member]) {
        if self.is_fit([]) {
            self.applier.seal(configuration, members);
        }
    }

    fn digest(&mut self, index: LogIndex, digest: u64) {
        if !self.is_fit([]) {
            return;
        }
        if let Err(divergence) = self.applier.compare(index, digest) {
            self.fault = Some(Fault::Diverged(divergence));
        } else if self.unconfirmed.is_some_and(|skipped| skipped <= index)
            && self.applier.state.digests.at(index).is_some()
        {
            *self.unconfirmed = None;
            tracing::info!("after the skipped entry, this node's data agrees with the leader's");
        }
    }
}

#[cfg(test)]
mod tests;
