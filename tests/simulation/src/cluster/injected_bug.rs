//! Bugs that can be injected into a run, to show that the checkers find them.
//!
//! Those of the environment (a disk that lies, a clock that drifts too far) are simulated; those of
//! the server are enabled by a switch in it that exists in debug builds only.

use bailiwick_keyspace::injected_bug::{self as server, InjectedBug as Rule};

/// A rule to break.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InjectedBug {
    /// A crash loses data that the disk had reported as written.
    LyingDisk,
    /// A clock runs so slowly that leases overlap.
    Drift,
    /// A checkpoint from another node lacks the record of applied proposals.
    CheckpointWithoutOrigins,
    /// A node starts without the state behind which its log begins.
    StartWithoutCheckpoint,
    /// A node whose directory was emptied counts its starts from 1 again.
    IncarnationsBeginAnew,
    /// Queues take whatever comes.
    UnboundedQueues,
    /// A rule of the server.
    Server(Rule),
}

impl InjectedBug {
    /// Bugs that clusters with one group show soon, with their names.
    pub const OF_ONE_GROUP: [(&str, Self); 11] = [
        ("lying-disk", Self::LyingDisk),
        ("checkpoint-without-origins", Self::CheckpointWithoutOrigins),
        ("start-without-checkpoint", Self::StartWithoutCheckpoint),
        ("incarnations-begin-anew", Self::IncarnationsBeginAnew),
        ("unbounded-queues", Self::UnboundedQueues),
        ("no-deduplication", Self::Server(Rule::NoDeduplication)),
        ("reads-do-not-wait", Self::Server(Rule::ReadsDoNotWait)),
        (
            "lease-without-decided",
            Self::Server(Rule::LeaseWithoutDecided),
        ),
        (
            "answered-before-applied",
            Self::Server(Rule::AnsweredBeforeApplied),
        ),
        ("logged-after-seal", Self::Server(Rule::LoggedAfterSeal)),
        (
            "scripts-draw-for-themselves",
            Self::Server(Rule::ScriptsDrawForThemselves),
        ),
    ];

    /// Bugs that clusters with several groups show soon, with their names.
    pub const OF_SEVERAL_GROUPS: [(&str, Self); 15] = [
        ("served-after-freeze", Self::Server(Rule::ServedAfterFreeze)),
        (
            "served-before-commit",
            Self::Server(Rule::ServedBeforeCommit),
        ),
        ("epoch-not-raised", Self::Server(Rule::EpochNotRaised)),
        ("digest-not-compared", Self::Server(Rule::DigestNotCompared)),
        ("changes-not-copied", Self::Server(Rule::ChangesNotCopied)),
        (
            "batch-executed-twice",
            Self::Server(Rule::RequestBatchExecutedTwice),
        ),
        (
            "thawed-without-asking",
            Self::Server(Rule::ThawedWithoutAsking),
        ),
        ("abort-forgotten", Self::Server(Rule::AbortForgotten)),
        (
            "held-answered-by-old",
            Self::Server(Rule::HeldAnsweredByOld),
        ),
        ("shares-not-compared", Self::Server(Rule::SharesNotCompared)),
        ("served-at-time-out", Self::Server(Rule::ServedAtTimeOut)),
        ("last-served-first", Self::Server(Rule::LastServedFirst)),
        (
            "waiters-not-dismissed",
            Self::Server(Rule::WaitersNotDismissed),
        ),
        ("lost-nodes-served", Self::Server(Rule::LostNodesServed)),
        ("flush-forgotten", Self::Server(Rule::FlushForgotten)),
    ];

    /// Bugs that clusters with the planner show soon, with their names.
    pub const OF_PLANNER: [(&str, Self); 6] = [
        (
            "removed-before-added",
            Self::Server(Rule::RemovedBeforeAdded),
        ),
        ("replaced-at-once", Self::Server(Rule::ReplacedAtOnce)),
        ("never-halts", Self::Server(Rule::NeverHalts)),
        ("balanced-too-finely", Self::Server(Rule::BalancedTooFinely)),
        ("copies-not-limited", Self::Server(Rule::CopiesNotLimited)),
        ("guard-not-checked", Self::Server(Rule::GuardNotChecked)),
    ];

    /// Bugs that clusters with spread prefixes show soon, with their names.
    pub const OF_SPREADING: [(&str, Self); 2] = [
        ("hole-not-cut", Self::Server(Rule::HoleNotCut)),
        ("holes-not-copied", Self::Server(Rule::HolesNotCopied)),
    ];

    /// Bugs that clusters with children show soon, with their names.
    pub const OF_CHILDREN: [(&str, Self); 3] = [
        (
            "child-founded-over-keys",
            Self::Server(Rule::ChildFoundedOverKeys),
        ),
        ("floor-not-kept", Self::Server(Rule::FloorNotKept)),
        (
            "child-moves-not-compared",
            Self::Server(Rule::ChildMovesNotCompared),
        ),
    ];

    /// Bugs that transactions across groups show soon, with their names.
    pub const OF_TRANSACTIONS: [(&str, Self); 7] = [
        (
            "decider-ignores-locks",
            Self::Server(Rule::DeciderIgnoresLocks),
        ),
        (
            "committed-after-abort",
            Self::Server(Rule::CommittedAfterAbort),
        ),
        (
            "commit-forgotten-early",
            Self::Server(Rule::CommitForgottenEarly),
        ),
        ("locked-keys-read", Self::Server(Rule::LockedKeysRead)),
        (
            "snapshot-not-validated",
            Self::Server(Rule::SnapshotNotValidated),
        ),
        ("frozen-while-locked", Self::Server(Rule::FrozenWhileLocked)),
        (
            "aborted-when-uncertain",
            Self::Server(Rule::AbortedWhenUncertain),
        ),
    ];

    /// Bugs that scripts on large values show soon, with their names.
    pub const OF_LARGE_SCRIPTS: [(&str, Self); 1] =
        [("calls-not-compared", Self::Server(Rule::CallsNotCompared))];

    /// Bugs that the shards of a node alone show soon, with their names.
    pub const OF_SHARDS: [(&str, Self); 1] =
        [("round-ignores-locks", Self::Server(Rule::RoundIgnoresLocks))];

    /// Bugs that power cuts during transactions show soon, with their names.
    pub const OF_POWER_CUTS: [(&str, Self); 3] = [
        ("prepare-not-synced", Self::Server(Rule::PrepareNotSynced)),
        ("decision-not-synced", Self::Server(Rule::DecisionNotSynced)),
        ("release-not-synced", Self::Server(Rule::ReleaseNotSynced)),
    ];

    /// Bugs that a node alone shows soon, with their names.
    pub const OF_NODE_ALONE: [(&str, Self); 1] = [(
        "refused-entry-applied",
        Self::Server(Rule::RefusedEntryApplied),
    )];

    /// Bugs that clusters with one group and builds of different levels show soon, with their names.
    pub const OF_MIXED_LEVELS: [(&str, Self); 4] = [
        ("level-raised-early", Self::Server(Rule::LevelRaisedEarly)),
        (
            "newer-command-logged",
            Self::Server(Rule::NewerCommandLogged),
        ),
        ("newer-message-sent", Self::Server(Rule::NewerMessageSent)),
        ("upgrade-not-held", Self::Server(Rule::UpgradeNotHeld)),
    ];

    /// This one needs more luck: the leader has to be the node with the slow clock and be cut off
    /// while a client reads.
    const RARE: (&str, Self) = ("drift", Self::Drift);

    /// The bug of this name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        let all = Self::OF_ONE_GROUP
            .into_iter()
            .chain(Self::OF_NODE_ALONE)
            .chain(Self::OF_PLANNER)
            .chain(Self::OF_SPREADING)
            .chain(Self::OF_CHILDREN)
            .chain(Self::OF_TRANSACTIONS)
            .chain(Self::OF_LARGE_SCRIPTS)
            .chain(Self::OF_SHARDS)
            .chain(Self::OF_POWER_CUTS)
            .chain(Self::OF_MIXED_LEVELS);
        let mut all = all.chain(Self::OF_SEVERAL_GROUPS).chain([Self::RARE]);
        all.find(|(known, _)| *known == name).map(|(_, bug)| bug)
    }
}

/// Injects a bug into the server's code on this thread, or removes it.
pub(super) fn inject(bug: Option<InjectedBug>) {
    server::inject(match bug {
        Some(InjectedBug::Server(rule)) => Some(rule),
        _ => None,
    });
}
