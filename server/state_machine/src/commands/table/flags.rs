//! [`Flag`], and bit masks for the `flags` column of the command table.

/// Properties of a command. Those without a description are Redis's, and `COMMAND INFO` shows them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u64)]
pub enum Flag {
    Write = 1 << 0,
    Readonly = 1 << 1,
    Denyoom = 1 << 2,
    Admin = 1 << 3,
    Noscript = 1 << 4,
    Loading = 1 << 5,
    Stale = 1 << 6,
    SkipMonitor = 1 << 7,
    SkipSlowlog = 1 << 8,
    Fast = 1 << 9,
    NoAuth = 1 << 10,
    MayReplicate = 1 << 11,
    NoMulti = 1 << 12,
    AllowBusy = 1 << 13,
    Blocking = 1 << 14,
    Pubsub = 1 << 15,
    Movablekeys = 1 << 16,
    NoAsyncLoading = 1 << 17,
    NoMandatoryKeys = 1 << 18,
    /// Only occurs in logs: nodes submit it by themselves, and for clients it does not exist.
    Internal = 1 << 19,
    /// Does not occur in log entries below level 6, because earlier builds do not know it. A group
    /// with such members refuses it, and scripts do not find it.
    Level6 = 1 << 20,
    /// The same for level 7.
    Level7 = 1 << 21,
    /// The same for level 8.
    Level8 = 1 << 22,
    /// The same for level 9.
    Level9 = 1 << 23,
    /// Sends a message to subscribers.
    Publishes = 1 << 24,
    /// Has the same effect on a Redis replica, which so gets the request as it is.
    Repeatable = 1 << 25,
    /// May take much more memory than its request has, from the budget of its entry.
    Claims = 1 << 26,
    /// Moves data from its first key to the second.
    Moves = 1 << 27,
    /// Gives a value, with the expiries of its fields, to another key.
    Copies = 1 << 28,
    /// Uses other databases than the selected one.
    CrossesDatabases = 1 << 29,
    /// Only replaces or removes its keys, unless it has options that read them.
    Overwrites = 1 << 30,
    /// Needs no memory, but removes no data either: it changes expiries, or a cache.
    OnlyTimes = 1 << 31,
    /// A write that can put one value into its reply any number of times.
    RepeatsValues = 1 << 32,
    /// A read that goes through its value in order, and so ends at a damaged page by itself.
    Walks = 1 << 33,
    /// Of a hash, it sees only the fields among its arguments.
    NamesFields = 1 << 34,
    /// Scripts get an estimate, since the true answer differs between replicas.
    Estimated = 1 << 35,
    /// Scripts in the log get the answer of their client's node.
    NodeLocal = 1 << 36,
    /// Changes no key that a read replica may show. Steps of transactions write locked keys only; an
    /// arriving prefix is not covered yet, and a departing one no longer. Without this flag, a write
    /// that names no keys counts as a change of all.
    KeepsKeys = 1 << 37,
    /// Ends the serving of the prefix in its first argument.
    Surrenders = 1 << 38,
    /// An internal write that a power cut may undo: it carries a request of a client to one group, or
    /// is repeated or verified by a later step.
    Unsynced = 1 << 39,
    /// A power cut may undo it only together with all that other groups have logged since.
    Ordered = 1 << 40,
    /// An internal command without keys for which a client waits.
    ForClient = 1 << 41,
    /// A group's share of a client's listing or flush, which the slow log may show.
    Share = 1 << 42,
    /// Runs although its key is locked.
    IgnoresLocks = 1 << 43,
    /// A read that announces a write, so the child of its key must have a home.
    NeedsHome = 1 << 44,
    /// Brings keys of the prefix in its first argument to the group.
    BringsKeys = 1 << 45,
    /// Removes a blocked client, whom later pushes must not serve.
    EndsWait = 1 << 46,
    /// May change which keys the group has, or under which rules.
    ChangesOwnership = 1 << 47,
}

pub(crate) const WRITE: u64 = Flag::Write as u64;
pub(crate) const READONLY: u64 = Flag::Readonly as u64;
pub(crate) const DENYOOM: u64 = Flag::Denyoom as u64;
pub(crate) const FAST: u64 = Flag::Fast as u64;
pub(crate) const BLOCKING: u64 = Flag::Blocking as u64;
pub(crate) const NOSCRIPT: u64 = Flag::Noscript as u64;
pub(crate) const NO_MULTI: u64 = Flag::NoMulti as u64;
pub(crate) const ALLOW_BUSY: u64 = Flag::AllowBusy as u64;
pub(crate) const NO_ASYNC_LOADING: u64 = Flag::NoAsyncLoading as u64;
pub(crate) const NO_AUTH: u64 = Flag::NoAuth as u64;
pub(crate) const MOVABLEKEYS: u64 = Flag::Movablekeys as u64;
pub(crate) const STALE: u64 = Flag::Stale as u64;
pub(crate) const LEVEL_6: u64 = Flag::Level6 as u64;
pub(crate) const LEVEL_7: u64 = Flag::Level7 as u64;
pub(crate) const LEVEL_8: u64 = Flag::Level8 as u64;
pub(crate) const LEVEL_9: u64 = Flag::Level9 as u64;
pub(crate) const INTERNAL: u64 = Flag::Internal as u64;
pub(crate) const REPEATABLE: u64 = Flag::Repeatable as u64;
pub(crate) const CLAIMS: u64 = Flag::Claims as u64;
pub(crate) const MOVES: u64 = Flag::Moves as u64;
pub(crate) const COPIES: u64 = Flag::Copies as u64;
pub(crate) const CROSSES_DATABASES: u64 = Flag::CrossesDatabases as u64;
pub(crate) const OVERWRITES: u64 = Flag::Overwrites as u64;
pub(crate) const ONLY_TIMES: u64 = Flag::OnlyTimes as u64;
pub(crate) const REPEATS_VALUES: u64 = Flag::RepeatsValues as u64;
pub(crate) const WALKS: u64 = Flag::Walks as u64;
pub(crate) const NAMES_FIELDS: u64 = Flag::NamesFields as u64;
pub(crate) const KEEPS_KEYS: u64 = Flag::KeepsKeys as u64;
pub(crate) const OWNERSHIP: u64 = Flag::ChangesOwnership as u64;
pub(crate) const UNSYNCED: u64 = Flag::Unsynced as u64;
pub(crate) const ORDERED: u64 = Flag::Ordered as u64;
pub(crate) const FOR_CLIENT: u64 = Flag::ForClient as u64;

/// Flags of commands that also run while the data is loading or stale.
pub(crate) const ANYTIME: u64 = Flag::Loading as u64 | Flag::Stale as u64;
/// Flags of commands that run at any time, but not in scripts.
pub(crate) const UNSCRIPTED: u64 = Flag::Noscript as u64 | ANYTIME;
/// Flags of commands for administrators that run at any time, but not in scripts.
pub(crate) const ADMIN: u64 = Flag::Admin as u64 | UNSCRIPTED;
