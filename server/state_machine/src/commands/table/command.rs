//! [`Command`]: a row of the command table.
//!
//! *Invariant: code outside a command's module knows the command only by its row.* A row can only be
//! made by [`Family::read`], [`Family::write`] and their kin, which demand what has no safe default.

use bailiwick_frame::{Args, Encoder};
use bailiwick_ids::{Feature, Level};
use bailiwick_keyspace::Entry;

use super::flags::ANYTIME;
use super::key_uses::KeyUses;
use super::registry::lookup_logged;
use crate::commands::effects::EffectRule;
use crate::commands::events::Event;
use crate::commands::{
    Change, Flag, Keys, NodeCommand, Outcome, Pages, ReadContext, Returns, Split, WriteContext,
};

/// Runs a read-only command.
pub type ReadHandler = fn(&ReadContext<'_>, Args<'_>, &mut Encoder<'_>) -> Outcome;
/// Runs a command that may change the keyspace. Deterministic in (state, entry, arguments).
pub type WriteHandler = fn(&mut WriteContext<'_>, Args<'_>, &mut Encoder<'_>) -> Outcome;

/// Number of arguments, the command's name included, as Redis writes it: `-n` is "at least n".
pub type Arity = i16;

/// The function that runs a command, and where it runs.
#[derive(Clone, Copy)]
pub enum Handler {
    /// Reads the keyspace; runs on the connection's thread, or in order within a proposal.
    Read(ReadHandler),
    /// Changes the keyspace, through the log.
    Write(WriteHandler),
    /// Concerns the connection or the node.
    Node(NodeCommand),
    /// Only has subcommands.
    Container,
}

/// ACL categories that do not follow from the flags.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum Category {
    Keyspace = 1 << 0,
    Set = 1 << 1,
    Sortedset = 1 << 2,
    List = 1 << 3,
    Hash = 1 << 4,
    String = 1 << 5,
    Bitmap = 1 << 6,
    Hyperloglog = 1 << 7,
    Geo = 1 << 8,
    Stream = 1 << 9,
    Pubsub = 1 << 10,
    Dangerous = 1 << 11,
    Connection = 1 << 12,
    Transaction = 1 << 13,
    Scripting = 1 << 14,
    /// For commands in this category that lack the flag of the same name.
    Admin = 1 << 15,
    Bloom = 1 << 16,
    Cuckoo = 1 << 17,
    CountMin = 1 << 18,
    TopK = 1 << 19,
    TDigest = 1 << 20,
    Json = 1 << 21,
}

/// Documentation group of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Group {
    Generic,
    String,
    List,
    Set,
    SortedSet,
    Hash,
    Geo,
    Bitmap,
    HyperLogLog,
    Stream,
    Transactions,
    Connection,
    Server,
    Cluster,
    Scripting,
    Pubsub,
    Bloom,
    Cuckoo,
    CountMin,
    TopK,
    TDigest,
    Json,
}

/// Treatment of a command on the keyspace that concerns several groups: either its keys belong to
/// several groups, or it has no keys and is about all existing ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FanOut {
    /// Refused, because it would have to be done atomically in all groups.
    Refused,
    /// Each group runs it for its keys, and the numbers returned are added up.
    Sum,
    /// Each group runs it for its keys, and returns a list with one element for each.
    Each,
    /// Scans the keys of all groups step by step.
    Scan,
    /// Returns all keys of all groups.
    Keys,
    /// Returns the number of keys of all groups.
    Count,
    /// Returns a key of any group.
    Random,
    /// Each group removes its keys.
    Flush,
    /// A step of a restore, in the groups that have keys of its prefix.
    Stage,
    /// Without keys, any group can run it, and the most suitable one depends on what it needs.
    Anywhere,
    /// Each group runs it, so that all have the same information.
    Everywhere,
}

/// Position of a request's time-out for waiting for its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timeout {
    /// The command does not wait.
    Never,
    /// First argument, in seconds.
    First,
    /// Last argument, in seconds.
    Last,
    /// Argument of the option BLOCK, in milliseconds; without it the request does not wait.
    Option,
}

/// Reply of a writing command that has changed nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoopReply {
    Null,
    Zero,
    EmptyArray,
}

impl NoopReply {
    /// Returns the handler that writes the reply.
    #[must_use]
    pub fn handler(self) -> ReadHandler {
        match self {
            NoopReply::Null => |_, _, out| {
                out.null();
                Ok(())
            },
            NoopReply::Zero => |_, _, out| {
                out.integer(0);
                Ok(())
            },
            NoopReply::EmptyArray => |_, _, out| {
                out.array(0);
                Ok(())
            },
        }
    }
}

/// Condition under which a writing command changes nothing.
#[derive(Clone, Copy)]
pub struct Noop {
    /// Whether the request makes it worthwhile to check the key: [`Command::is_shortest`] for most.
    pub may_be: fn(&Command, Args<'_>) -> bool,
    /// Whether such a request changes nothing if its first key has this entry.
    pub when: fn(Option<&Entry>, Args<'_>) -> bool,
    /// The reply in that case.
    pub reply: NoopReply,
}

impl Noop {
    /// The condition that the key is absent, whatever the arguments are.
    #[must_use]
    pub const fn if_absent(reply: NoopReply) -> Option<Self> {
        Some(Self {
            may_be: Command::is_shortest,
            when: |entry, _| entry.is_none(),
            reply,
        })
    }
}

/// One row of the command table, or of a container's table of subcommands.
pub struct Command<H = Handler> {
    /// Lower-case name; for a subcommand its own part only.
    pub name: &'static str,
    /// Number of arguments.
    pub arity: Arity,
    /// Bitwise or of [`Flag`]s.
    pub flags: u64,
    /// Bitwise or of [`Category`]s.
    pub categories: u32,
    /// Positions of the keys.
    pub keys: Keys,
    /// Documentation group.
    pub group: Group,
    /// Redis version that introduced it; for commands that Redis does not have, the version of
    /// Bailiwick.
    pub since: &'static str,
    /// Time complexity.
    pub complexity: &'static str,
    /// Description in one sentence.
    pub summary: &'static str,
    /// Its arguments in the notation of Redis's documentation: `key [NX | XX] [EX seconds]`.
    pub syntax: &'static str,
    /// Hints for clients that distribute commands over several servers, in Redis's terms: request
    /// and response policy, and which parts of the reply are not deterministic.
    pub tips: &'static [&'static str],
    /// Use of its keys, if it does not follow from the flags.
    pub key_uses: KeyUses,
    /// Use of the keys of a request, if it depends on the options.
    pub actual_key_uses: Option<fn(Args<'_>) -> KeyUses>,
    /// Subcommands of a container.
    pub subcommands: &'static [Command],
    /// Name of the container for a subcommand, otherwise empty.
    pub parent: &'static str,
    /// Function that runs the command.
    pub handler: H,
    /// What it does to space and to clients that wait.
    pub change: Change,
    /// How long its reply can be.
    pub returns: Returns,
    /// What it reads of a value that is on disk.
    pub(crate) pages: Pages,
    /// How it is divided among the groups of its keys. Required if it can have several.
    pub split: Split,
    /// What Redis replicas get for it, unless it is [`Flag::Repeatable`].
    pub(crate) effects: EffectRule,
    /// The name of its keyspace event.
    pub(crate) event: Event,
    /// Treatment if several groups are concerned.
    pub fan_out: FanOut,
    /// Position of the time-out, if it waits for its keys.
    pub timeout: Timeout,
    /// Condition under which it changes nothing, so that the request can be run as a read.
    pub noop: Option<Noop>,
}

impl Command {
    /// Whether the command is about all existing keys, so that only a group that has them all can
    /// run it.
    #[must_use]
    pub fn concerns_all_keys(&self) -> bool {
        self.keys == Keys::None
            && !self.has(Flag::Internal)
            && !matches!(self.fan_out, FanOut::Anywhere | FanOut::Everywhere)
    }
}

/// The columns that some rows have in common.
pub(crate) type Family = Command<()>;

impl Family {
    /// Returns the row of a command that only reads.
    pub(crate) const fn read(
        self,
        returns: Returns,
        pages: Pages,
        handler: ReadHandler,
    ) -> Command {
        self.row(Change::None, returns, pages, Handler::Read(handler))
    }

    /// Returns the row of a command that goes through the log.
    pub(crate) const fn write(
        self,
        change: Change,
        returns: Returns,
        pages: Pages,
        handler: WriteHandler,
    ) -> Command {
        self.row(change, returns, pages, Handler::Write(handler))
    }

    /// Returns the row of a command about the connection or the node.
    pub(crate) const fn node(self, which: NodeCommand) -> Command {
        self.row(
            Change::None,
            Returns::Part,
            Pages::Unread,
            Handler::Node(which),
        )
    }

    /// Returns the row of an internal write without keys.
    pub(crate) const fn step(
        self,
        name: &'static str,
        arity: Arity,
        change: Change,
        handler: WriteHandler,
    ) -> Command {
        let family = self.internal(name, arity).with(Flag::Write as u64);
        family.write(change, Returns::Short, Pages::None, handler)
    }

    /// Returns the row of an internal read without keys.
    pub(crate) const fn query(
        self,
        name: &'static str,
        arity: Arity,
        handler: ReadHandler,
    ) -> Command {
        let family = self.internal(name, arity).with(Flag::Readonly as u64);
        family.read(Returns::Part, Pages::None, handler)
    }

    /// Returns the row of the subcommand HELP.
    pub(crate) const fn help(mut self, since: &'static str) -> Command {
        (self.name, self.arity, self.flags) = ("help", 2, ANYTIME);
        (self.keys, self.since, self.summary) = (Keys::None, since, "Lists the subcommands.");
        self.node(NodeCommand::Help)
    }

    /// Adds flags.
    pub(crate) const fn with(mut self, flags: u64) -> Self {
        self.flags |= flags;
        self
    }

    const fn internal(mut self, name: &'static str, arity: Arity) -> Self {
        assert!(matches!(self.keys, Keys::None), "it must name its pages");
        (self.name, self.arity) = (name, arity);
        self.with(Flag::Internal as u64)
    }

    /// Returns the row of a command that only has subcommands.
    pub(crate) const fn container(mut self, subcommands: &'static [Command]) -> Command {
        (self.subcommands, self.arity) = (subcommands, -2);
        self.complexity = "Depends on subcommand.";
        self.row(
            Change::None,
            Returns::Short,
            Pages::Unread,
            Handler::Container,
        )
    }

    const fn row(
        self,
        change: Change,
        returns: Returns,
        pages: Pages,
        handler: Handler,
    ) -> Command {
        Command {
            handler,
            change,
            returns,
            pages,
            name: self.name,
            arity: self.arity,
            flags: self.flags,
            categories: self.categories,
            keys: self.keys,
            group: self.group,
            since: self.since,
            complexity: self.complexity,
            summary: self.summary,
            syntax: self.syntax,
            tips: self.tips,
            key_uses: self.key_uses,
            actual_key_uses: self.actual_key_uses,
            subcommands: self.subcommands,
            parent: self.parent,
            split: self.split,
            effects: self.effects,
            event: self.event,
            fan_out: self.fan_out,
            timeout: self.timeout,
            noop: self.noop,
        }
    }
}

/// Default values for struct update syntax.
pub(crate) const DEFAULT: Family = Family {
    name: "",
    arity: 1,
    flags: 0,
    categories: 0,
    keys: Keys::None,
    group: Group::Generic,
    since: "1.0.0",
    complexity: "O(1)",
    summary: "",
    syntax: "",
    tips: &[],
    key_uses: &[],
    subcommands: &[],
    parent: "",
    actual_key_uses: None,
    handler: (),
    change: Change::Any,
    returns: Returns::Whole,
    pages: Pages::All,
    split: Split::OneKey,
    effects: EffectRule::Values,
    event: Event::Own,
    fan_out: FanOut::Refused,
    timeout: Timeout::Never,
    noop: None,
};

impl Command {
    /// Returns the condition under which this request would change nothing; `None` if there is
    /// none.
    #[must_use]
    #[inline]
    pub fn noop(&self, args: Args<'_>) -> Option<Noop> {
        self.noop.filter(|noop| (noop.may_be)(self, args))
    }

    /// Whether a request has the minimum number of arguments.
    #[must_use]
    pub fn is_shortest(&self, args: Args<'_>) -> bool {
        args.len() == usize::from(self.arity.unsigned_abs())
    }

    /// Whether the command has this property.
    #[must_use]
    pub fn has(&self, flag: Flag) -> bool {
        self.flags & flag as u64 != 0
    }

    /// The lowest level whose log entries may contain the command.
    #[must_use]
    pub fn since(&self) -> Level {
        match () {
            () if self.has(Flag::Level9) => Feature::LEVEL_9_COMMANDS.level(),
            () if self.has(Flag::Level8) => Feature::LEVEL_8_COMMANDS.level(),
            () if self.has(Flag::Level7) => Feature::LEVEL_7_COMMANDS.level(),
            () if self.has(Flag::Level6) => Feature::LEVEL_6_COMMANDS.level(),
            () => Level::FIRST,
        }
    }

    /// Whether the command is logged even below the disk's reserve, so that a full disk can be emptied.
    #[must_use]
    pub fn only_removes(&self) -> bool {
        matches!(self.change, Change::Shrinks | Change::Removes)
    }

    /// Whether a request may store more than it removes. A wrapper does if its request does.
    #[must_use]
    pub fn may_add(&self, args: Args<'_>) -> bool {
        if let Keys::Inner { at } = self.keys {
            let request = args.from(at.into());
            return lookup_logged(request).map_or(true, |it| it.may_add(request));
        }
        self.is_write() && !self.only_removes()
    }

    /// Whether the command may need more memory. The writes of a script are not known before it
    /// runs, so its commands are refused one by one (`WriteContext::lacks_memory`).
    #[must_use]
    pub fn may_grow(&self) -> bool {
        self.is_write() && self.has(Flag::Denyoom)
    }

    /// Whether the command runs a Lua script.
    #[must_use]
    #[inline]
    pub fn runs_script(&self) -> bool {
        self.group == Group::Scripting
    }

    /// Index of the argument that is most likely a key, for prefetching. The keys of a script follow
    /// its text and their number.
    #[must_use]
    #[inline]
    pub fn likely_key_index(&self) -> usize {
        match self.keys {
            _ if !self.runs_script() => 1,
            Keys::Inner { at } => usize::from(at) + 3,
            _ => 3,
        }
    }

    /// Prefetches the likely fields or members of some requests. The first is of this command, and
    /// only those with its key count.
    #[inline]
    pub fn prefetch_elements<'a>(
        &self,
        keyspace: &bailiwick_keyspace::Keyspace,
        database: usize,
        mut requests: impl Iterator<Item = Args<'a>>,
    ) {
        if matches!(self.group, Group::Hash | Group::Set | Group::SortedSet)
            && let Some(key) = requests.next().and_then(|args| args.get(1))
        {
            // Members follow their scores.
            let is_last = self.group == Group::SortedSet;
            let same = requests
                .filter(|args| args.len() > 2 && bailiwick_keyspace::same_bytes(args.arg(1), key));
            let mut names = same.map(|args| args.arg(if is_last { args.len() - 1 } else { 2 }));
            keyspace.prefetch_elements(database, key, self.is_write(), &mut names);
        }
    }

    /// Whether the command goes through the log.
    #[must_use]
    pub fn is_write(&self) -> bool {
        matches!(self.handler, Handler::Write(_))
    }

    /// Returns the name as shown in errors and statistics: `get`, `object|encoding`.
    #[must_use]
    pub fn full_name(&self) -> String {
        match self.parent {
            "" => self.name.to_owned(),
            parent => format!("{parent}|{}", self.name),
        }
    }
}

#[cfg(test)]
mod tests {
    use bailiwick_frame::Protocol;

    use super::*;
    use crate::commands::all;
    use crate::commands::testing::{Fixture, run, with_args};

    #[test]
    fn where_a_row_says_that_nothing_changes_nothing_does_and_the_reply_is_the_rows() {
        let values = [
            "GET key",
            "SET key x",
            "SADD key x y",
            "SADD key y",
            "HSET key x 1 y 2",
            "HSET key y 2",
            "ZADD key 1 x 2 y",
            "ZADD key 2 y",
            "RPUSH key x",
        ];
        for command in all() {
            let Some(idle) = command.noop else {
                continue;
            };
            assert!(command.is_write(), "{}", command.name);
            let others = match command.name {
                "set" => " x PX 9 NX".to_owned(),
                "zadd" => " 1 x".to_owned(),
                _ => " x".repeat(usize::from(command.arity.unsigned_abs()) - 2),
            };
            let request = format!("{} key{others}", command.name);
            let mut times = 0;
            let both = [Protocol::Resp2, Protocol::Resp3];
            let cases = values.iter().flat_map(|value| both.map(|p| (value, p)));
            for (value, protocol) in cases {
                let mut fixture = Fixture {
                    protocol,
                    ..Fixture::default()
                };
                run(&mut fixture, value);
                let changes = fixture.counters.changes.get();
                let is_idle = with_args(&request, |args| {
                    (idle.when)(fixture.keyspace.get(0, b"key", fixture.now_ms), args)
                });
                if !is_idle {
                    continue;
                }
                times += 1;
                let expected = match idle.reply {
                    NoopReply::Null => "nil",
                    NoopReply::Zero => "0",
                    NoopReply::EmptyArray => "[]",
                };
                assert_eq!(
                    run(&mut fixture, &request),
                    expected,
                    "{request} after {value}"
                );
                assert_eq!(
                    fixture.counters.changes.get(),
                    changes,
                    "{request} after {value}"
                );
            }
            assert!(times > 0, "{request} is never idle");
        }
    }
}
