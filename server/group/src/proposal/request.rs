//! What a proposal asks of its group.

use std::ops::Range;
use std::sync::Arc;

use bailiwick_frame::{Args, Protocol, RequestBuf, Requests};
use bailiwick_replication::{Feature, GroupId, Level};
use bailiwick_state_machine::author::UserNames;
use bailiwick_state_machine::commands::{Answers, CommandRef, Flag, Handler, finds_keys};
use bailiwick_state_machine::state::{FreshExpiry, PipelineHead};

use super::item::ItemCommands;
use super::{Item, Recipient, Target};
use crate::trace::SpanContext;
use bailiwick_state_machine::commands::CrossGroupStep::{
    self, Decide, Forget, Prepare, Release, Reserve,
};

/// Requests of one connection, in pipeline order.
pub struct ProposalRequest {
    /// The group or open prefix that it is for.
    pub target: Target,
    /// The bytes that `requests` points into.
    pub buffer: Vec<u8>,
    /// The requests, including those that are not part of this proposal.
    pub requests: Requests,
    /// Internal requests that are proposed in place of some of them.
    pub substitutes: Option<Box<Substitutes>>,
    pub items: Vec<Item>,
    /// In a joint commit: the place of each item among those of all shards, from 1 on.
    pub serials: Vec<usize>,
    /// Index of the first of the items that may be handed back; beyond the items if none may.
    pub repeatable_from: usize,
    /// The protocol version of the replies.
    pub protocol: Protocol,
    /// True if the outcome is to have the end of each reply.
    pub wants_ends: bool,
    /// True if the outcome is to have the time of each command that runs on this node.
    pub times_each: bool,
    /// True if the outcome is to say which item has made each call of a script.
    pub itemizes_calls: bool,
    /// The id of its client, for the slow logs of other nodes; 0 if there is none.
    pub client: u64,
    /// Its client, if the only item takes elements for a blocking command.
    pub recipient: Option<Arc<dyn Recipient>>,
    /// The author of these changes, for a client that does not want to be notified of its own
    /// ([`Author::number`](bailiwick_state_machine::author::Author::number)); 0
    /// otherwise.
    pub author: u64,
    /// On whose behalf it is made; empty until all nodes can read that in a log.
    pub users: UserNames,
    /// The client that caches what its scripts read; 0 if it does not, or if there is none.
    pub reader: u64,
    /// The client, if it gets pushes about keys, which have to keep their order with its replies; 0
    /// otherwise.
    pub listener: u64,
    /// True if one of the items involves Lua; must be set by whoever adds such an item.
    pub runs_script: bool,
    /// True if its client accepts this node's state, even if others are ahead.
    pub may_be_stale: bool,
    /// The copy that is asked before the group.
    pub near: Option<super::NearRead>,
    /// True if an item whose keys turn out to belong to several groups runs as a transaction.
    pub is_atomic: bool,
    /// True if the writes behind an item that is not served must not run.
    pub keeps_order: bool,
    /// The reads before this item are logged, so that all replicas know whether they are served.
    pub logs_reads_before: usize,
    /// The answers that this node has given to its scripts, and whether a script may ask for more;
    /// in that case it is the only item. Requires that the group's log supports such answers
    /// (level 6).
    pub given: Option<(Arc<Answers>, bool)>,
    /// The parent of its spans, if it is traced.
    pub trace: Option<SpanContext>,
}

/// Requests that stand in for those of a client.
#[derive(Default)]
pub struct Substitutes {
    pub requests: RequestBuf,
    /// For each, the index and the command of the request that it replaces, in ascending order.
    pub replaced: Vec<(usize, CommandRef)>,
}

impl Substitutes {
    #[cold]
    fn args(&self, request: usize) -> Option<Args<'_>> {
        self.position(request).map(|at| self.requests.get(at))
    }

    /// The command of the request at this index, if that has a substitute.
    #[must_use]
    pub fn replaced_command(&self, request: usize) -> Option<CommandRef> {
        self.position(request).map(|at| self.replaced[at].1)
    }

    #[inline(never)]
    fn position(&self, request: usize) -> Option<usize> {
        self.replaced.binary_search_by_key(&request, |it| it.0).ok()
    }
}

impl Default for ProposalRequest {
    /// No requests, for the root group.
    fn default() -> Self {
        Self {
            target: Target::Group(GroupId(0)),
            buffer: Vec::new(),
            requests: Requests::default(),
            substitutes: None,
            items: Vec::new(),
            serials: Vec::new(),
            repeatable_from: usize::MAX,
            protocol: Protocol::Resp2,
            wants_ends: false,
            times_each: false,
            itemizes_calls: false,
            client: 0,
            recipient: None,
            author: 0,
            users: UserNames::default(),
            reader: 0,
            listener: 0,
            runs_script: false,
            may_be_stale: false,
            near: None,
            is_atomic: false,
            keeps_order: false,
            logs_reads_before: 0,
            given: None,
            trace: None,
        }
    }
}

impl ProposalRequest {
    /// The group of a request that cannot be for an open prefix.
    #[must_use]
    pub fn group(&self) -> GroupId {
        self.target.group().expect("the request is for a group")
    }

    /// The arguments of the request at this index, or of its substitute.
    #[must_use]
    #[inline(always)]
    pub fn args(&self, request: usize) -> Args<'_> {
        if let Some(args) = self.substitutes.as_ref().and_then(|it| it.args(request)) {
            return args;
        }
        self.requests.args(request, &self.buffer)
    }

    /// The commands of an item, with their databases and arguments.
    #[inline(always)]
    pub fn steps_of<'a>(
        &'a self,
        item: &'a Item,
    ) -> impl Iterator<Item = (CommandRef, usize, Args<'a>)> {
        match item {
            Item::Command {
                request,
                database,
                command,
            } => ItemCommands::Single(Some((*command, *database, self.args(*request)))),
            Item::Transaction(it) => ItemCommands::Queued(it, it.steps.iter()),
            Item::Expire(_) => ItemCommands::Single(None),
        }
    }

    /// The same without the databases.
    #[inline(always)]
    pub fn commands_of<'a>(
        &'a self,
        item: &'a Item,
    ) -> impl Iterator<Item = (CommandRef, Args<'a>)> {
        self.steps_of(item)
            .map(|(command, _, args)| (command, args))
    }

    /// The commands of all items, with their arguments.
    pub fn commands(&self) -> impl Iterator<Item = (CommandRef, Args<'_>)> {
        self.items.iter().flat_map(|item| self.commands_of(item))
    }

    /// For prefetching: the databases and likely keys of the reads among these items.
    pub fn keys_read(&self, items: Range<usize>) -> impl Iterator<Item = (usize, &[u8])> {
        let items = self.items.iter().take(items.end).skip(items.start);
        items.filter_map(|item| match item {
            Item::Command {
                request,
                database,
                command,
            } if !command.is_write() => Some((
                *database,
                self.args(*request).get(command.likely_key_index())?,
            )),
            _ => None,
        })
    }

    /// Allows the reads behind the last write or script to be handed back.
    #[inline]
    pub fn allow_hand_back(&mut self) {
        let last = self.items.iter().rposition(|item| !item.is_repeatable());
        self.repeatable_from = last.map_or(0, |at| at + 1);
    }

    /// Total size of the requests in bytes, including those of transactions.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let queued = self.items.iter().map(|item| match item {
            Item::Transaction(transaction) => transaction.arguments.bytes_len(),
            _ => 0,
        });
        let substituted = self
            .substitutes
            .as_ref()
            .map_or(0, |it| it.requests.bytes_len());
        self.buffer.len() + self.requests.shared_bytes() + substituted + queued.sum::<usize>()
    }

    /// Whether it changes nothing, so that it needs no log entry.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        !self.items.iter().any(Item::is_write)
    }

    /// Whether one of the items may use keys that it does not name.
    #[must_use]
    pub fn finds_keys(&self) -> bool {
        self.has_command(|command, _, args| finds_keys(&command, args))
    }

    /// Whether its reads may see one of these expiries.
    #[must_use]
    pub fn meets(&self, expiry: FreshExpiry<'_>) -> bool {
        expiry.may_exist()
            && self.has_command(|command, database, args| expiry.affects(&command, database, args))
    }

    /// Whether this holds for any command, given its database and arguments.
    pub(crate) fn has_command(
        &self,
        is_meant: impl Fn(CommandRef, usize, Args<'_>) -> bool,
    ) -> bool {
        self.items.iter().any(|item| match item {
            Item::Command {
                request,
                database,
                command,
            } => is_meant(*command, *database, self.args(*request)),
            Item::Transaction(transaction) => transaction
                .commands()
                .any(|(command, database, args)| is_meant(command, database, args)),
            Item::Expire(_) => false,
        })
    }

    /// What precedes the items in the log if all are logged; `None` if they need nothing.
    #[inline]
    pub(crate) fn pipeline_head(&self) -> Option<PipelineHead> {
        let is_needed = self.keeps_order
            && match &self.items[..] {
                [Item::Transaction(transaction)] => self.is_atomic && transaction.finds_keys(),
                items => items.len() > 1,
            };
        is_needed.then_some(PipelineHead {
            requests: self.items.len() as u32,
            hides_reads: false,
            is_atomic: self.is_atomic,
            tracked: 0,
        })
    }

    /// Whether other nodes, which have this level, are asked for the keys that its scripts read.
    #[must_use]
    pub fn asks_for_reads(&self, level: impl Fn() -> Level) -> bool {
        self.reader > 0 && self.runs_script && level().has(Feature::SCRIPT_READS)
    }

    /// The first level that knows all of its commands.
    pub fn level(&self) -> Level {
        let levels = self.items.iter().filter_map(|item| match item {
            Item::Command { command, .. } => Some(command.since()),
            Item::Transaction(it) => it.commands().map(|(command, ..)| command.since()).max(),
            Item::Expire(_) => None,
        });
        levels.max().unwrap_or(Level::FIRST)
    }

    /// Determines whether one of the items involves Lua.
    pub fn note_scripts(&mut self) {
        self.runs_script = self.items.iter().any(|item| match item {
            Item::Command { command, .. } => command.runs_script(),
            Item::Transaction(transaction) => transaction.runs_script(),
            Item::Expire(_) => false,
        });
    }

    /// Whether it consists only of single commands that read.
    #[must_use]
    pub fn only_reads(&self) -> bool {
        let reads = |item: &Item| match item {
            Item::Command { command, .. } => matches!(command.handler, Handler::Read(_)),
            Item::Transaction(_) | Item::Expire(_) => false,
        };
        !self.items.is_empty() && self.items.iter().all(reads)
    }

    /// Whether its client can be told to try again, as long as it is not logged. Internal requests
    /// of nodes wait instead.
    #[must_use]
    pub fn may_be_turned_away(&self) -> bool {
        let is_clients = |item: &Item| match item {
            Item::Command { command, .. } => {
                !command.has(Flag::Internal) || self.substitutes.is_some()
            }
            Item::Transaction(_) => true,
            Item::Expire(_) => false,
        };
        !self.items.is_empty() && self.items.iter().all(is_clients)
    }

    /// Whether it is a step of a transaction across groups whose loss, together with all that the
    /// node has logged since, changes the outcome of no acknowledged request.
    pub(crate) fn is_deferrable(&self) -> bool {
        matches!(self.step(), Some(Prepare | Reserve | Release | Forget))
    }

    /// Whether it is a step of a transaction across groups whose delay keeps keys locked.
    pub(crate) fn is_urgent(&self) -> bool {
        matches!(self.step(), Some(Prepare | Decide | Release))
    }

    /// Whether it removes a blocked client, whom later pushes must not serve.
    pub(crate) fn ends_wait(&self) -> bool {
        matches!(&self.items[..], [Item::Command { command, .. }] if command.has(Flag::EndsWait))
    }

    /// The part that its only item plays in a transaction across groups, if that is a write.
    fn step(&self) -> Option<CrossGroupStep> {
        match &self.items[..] {
            [Item::Command { command, .. }] if command.is_write() => CrossGroupStep::of(command),
            _ => None,
        }
    }

    /// The first key named by the items.
    #[must_use]
    pub fn first_key(&self) -> Option<&[u8]> {
        self.commands()
            .find_map(|(command, args)| args.get(command.keys.indexes(args).next()?))
    }

    /// Replaces all requests with a copy of this one.
    pub fn set_request(&mut self, args: Args<'_>) {
        self.buffer.clear();
        self.requests.clear();
        self.requests.push(&mut self.buffer, args.iter());
    }
}
