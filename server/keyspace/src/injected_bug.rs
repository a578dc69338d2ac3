//! Bugs that a test can inject, to show that the checkers of the simulations and of the chaos run
//! find them.
//!
//! This only works in builds with debug assertions; in others `is_on` is a constant and the
//! compiler removes the guarded code. Simulations set bugs per thread, so that parallel ones do not
//! affect each other. A real node has one bug for all of its threads.

use std::sync::OnceLock;

macro_rules! injected_bugs {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// An injected bug, named after the rule it breaks.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum InjectedBug {
            $($(#[$doc])* $name,)*
        }

        impl InjectedBug {
            /// Finds a bug by the name of its variant.
            #[must_use]
            pub fn named(name: &str) -> Option<Self> {
                match name {
                    $(stringify!($name) => Some(Self::$name),)*
                    _ => None,
                }
            }
        }
    };
}

injected_bugs! {
    /// A proposal that is in the log twice is applied twice.
    NoDeduplication,
    /// Reads that requested an index do not wait until it is applied.
    ReadsDoNotWait,
    /// Reads under the lease see a state that lacks decided entries.
    LeaseWithoutDecided,
    /// Forwarded requests are answered before they are applied.
    AnsweredBeforeApplied,
    /// A leader logs proposals that members sent in an earlier configuration.
    LoggedAfterSeal,
    /// A source serves a prefix that it has frozen.
    ServedAfterFreeze,
    /// A destination serves a partly received prefix before it has committed.
    ServedBeforeCommit,
    /// A destination serves at the same epoch as the source did.
    EpochNotRaised,
    /// A chunk is lost in transit, and the digests of sent and received data are not compared.
    DigestNotCompared,
    /// Writes during the copying of a prefix are not copied.
    ChangesNotCopied,
    /// A request batch from another node is executed twice if it arrives twice.
    RequestBatchExecutedTwice,
    /// A source resumes after a failure without asking whether the destination has committed.
    ThawedWithoutAsking,
    /// A destination can still commit an attempt that it was told to forget.
    AbortForgotten,
    /// Held requests are answered by the group that the prefix has left.
    HeldAnsweredByOld,
    /// A range keeps serving the keys of a prefix that was carved out of it.
    HoleNotCut,
    /// A range arrives without knowing the prefixes below its own.
    HolesNotCopied,
    /// A child begins in another group although its parent has keys of it.
    ChildFoundedOverKeys,
    /// A group forgets the children that have left, and keeps no floor in their place.
    FloorNotKept,
    /// A listing is accepted after one round, although children may have moved during it.
    ChildMovesNotCompared,
    /// A listing is accepted although the shares do not match.
    SharesNotCompared,
    /// A client that was served gets a time-out instead of its reply.
    ServedAtTimeOut,
    /// The last client to wait for a key is served first.
    LastServedFirst,
    /// Clients waiting for keys of a departing prefix keep waiting at the old group.
    WaitersNotDismissed,
    /// The blocked clients of a node without a link are still served.
    LostNodesServed,
    /// The random numbers of a script depend on the replica.
    ScriptsDrawForThemselves,
    /// Part of a FLUSHALL is skipped without an error.
    FlushForgotten,
    /// A node that runs alone applies an entry that its log has refused.
    RefusedEntryApplied,
    /// A leader writes entries of its own level, whatever the members have.
    LevelRaisedEarly,
    /// A group rises as soon as its members allow it, although the upgrade is not finished.
    UpgradeNotHeld,
    /// A command is logged although a member does not know it.
    NewerCommandLogged,
    /// Members of level 5 get reports.
    NewerMessageSent,
    /// The planner removes a member before it has a successor.
    RemovedBeforeAdded,
    /// The planner does not wait for a silent node.
    ReplacedAtOnce,
    /// The planner goes on while many nodes fail.
    NeverHalts,
    /// The planner moves members to even out a difference of one.
    BalancedTooFinely,
    /// The planner lets a node receive any number of groups at once.
    CopiesNotLimited,
    /// A leader carries out the planner's steps whatever has changed.
    GuardNotChecked,
    /// The decider of a transaction uses keys that another transaction has locked.
    DeciderIgnoresLocks,
    /// A decider takes the replies of calls that differ from those of its steps.
    CallsNotCompared,
    /// A decider commits an attempt after it has told a participant to abort it.
    CommittedAfterAbort,
    /// A decider forgets a commit as soon as one participant has applied it.
    CommitForgottenEarly,
    /// Reads see keys that a transaction has locked.
    LockedKeysRead,
    /// The reads of several groups are not checked for writes between them.
    SnapshotNotValidated,
    /// A prefix is frozen and moved although a transaction has locked one of its keys.
    FrozenWhileLocked,
    /// A coordinator aborts an attempt whose decider has not answered.
    AbortedWhenUncertain,
    /// A participant's locks and writes are only synced as `fsync` says.
    PrepareNotSynced,
    /// The same for the decider's commit.
    DecisionNotSynced,
    /// The same for the entry in which a participant applies its verdict.
    ReleaseNotSynced,
    /// A reader counts its age from the arrival of an update.
    AgeFromArrival,
    /// A reader takes its clock to be exact.
    ReaderDriftIgnored,
    /// A leader vouches for its state without knowing that it still leads.
    FeedNotConfirmed,
    /// A reader answers a connection that has seen a later state.
    PositionIgnored,
    /// A write is logged although a holder of a lease has not confirmed its announcement.
    AnnouncementNotAwaited,
    /// An announcement ends when its write is logged, and not when it is applied.
    AnnouncementEndsEarly,
    /// A new leader does not wait for the leases that its predecessor has granted.
    LeasesNotInherited,
    /// A reader shows keys that a transaction has locked.
    LocksNotCopied,
    /// A reader reuses a key of its previous copy although the leader has another value.
    ChangedKeyReused,
    /// A reader counts the age of its previous copy from the start of the new stream.
    AgeRenewedByStart,
    /// All steps of a transaction across groups are only synced as `fsync` says.
    TransactionsNotSynced,
    /// The fencing counter of a released child does not return to its parent.
    ChildFenceForgotten,
    /// A read across groups misses the changes that WATCH ignores, such as XACK.
    UnwatchedEditsIgnored,
    /// Readers are not told of the keys from which a blocked request may take an element.
    WaiterSourcesNotAnnounced,
    /// A change of libraries skips a group with a frozen prefix, and still succeeds.
    LibraryFailureIgnored,
    /// Expiry, eviction and limits of all groups wait for each other.
    UpkeepWaitsForGroup,
    /// Election periods, leases and windows do not follow the round trips.
    RoundTripsIgnored,
    /// A group's steady time follows a step of the wall clocks.
    ClockStepFollowed,
/// Each shard of a joint commit writes a record of its own, and only the first is synced.
RoundTorn,
/// A shard applies its entry of a joint commit before the others hold back their reads.
RoundShownEarly,
/// A shard votes for a joint commit although its keys are locked or moving.
RoundIgnoresLocks,
}

static OF_PROCESS: OnceLock<InjectedBug> = OnceLock::new();

#[cfg(debug_assertions)]
std::thread_local! {
    static INJECTED: std::cell::Cell<Option<InjectedBug>> = const { std::cell::Cell::new(None) };
    static DRAWN: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

/// Injects a bug for this thread, or removes it. Without debug assertions nothing is injected.
pub fn inject(bug: Option<InjectedBug>) {
    #[cfg(debug_assertions)]
    {
        INJECTED.set(bug);
        DRAWN.set(0);
    }
    #[cfg(not(debug_assertions))]
    let _ = bug;
}

/// Injects a bug for all threads, until the process ends. Only the first call counts.
pub fn inject_into_process(bug: InjectedBug) {
    OF_PROCESS.get_or_init(|| bug);
}

/// Whether this bug is injected.
#[cfg(debug_assertions)]
pub fn is_on(bug: InjectedBug) -> bool {
    INJECTED.get() == Some(bug) || OF_PROCESS.get() == Some(&bug)
}

/// Whether this bug is injected: never in builds without debug assertions.
#[cfg(not(debug_assertions))]
pub const fn is_on(_: InjectedBug) -> bool {
    false
}

/// Returns the random seed for a script: that of the entry, unless a bug makes replicas choose
/// their own.
pub fn chance_of_script(seed: u64) -> u64 {
    #[cfg(debug_assertions)]
    if is_on(InjectedBug::ScriptsDrawForThemselves) {
        return DRAWN.replace(DRAWN.get() + (1 << 20));
    }
    seed
}
