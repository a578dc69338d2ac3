//! Bugs that tests inject to show that the simulation's checkers find them.
//!
//! They exist only in the tests of this crate; otherwise [`is_on`] is a constant and the compiler
//! removes the code that it guards. A bug is injected per thread, so that parallel simulations do
//! not affect each other.

/// A rule to break.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InjectedBug {
    /// Accepted is sent before the entries are on disk.
    AcceptedBeforeSync,
    /// Promise is sent before it is on disk.
    PromiseBeforeSync,
    /// A leader counts its own log before it is on disk.
    LeaderNotSynced,
    /// A leader counts its own log before the round in which it was accepted is on disk.
    RoundNotSynced,
    /// A grantor's own Prepare is sent while its grant runs.
    LeaseWithoutOutgoingHold,
    /// Prepares of others are handled while a grant runs.
    LeaseWithoutIncomingHold,
    /// A new leader serves reads before the log that it found is decided.
    NoBarrier,
    /// A leader without a lease serves reads without a confirmation.
    NoConfirmation,
    /// A restarted node takes part at once, although it has forgotten its grants.
    NoWaitAfterRestart,
    /// A restarted node takes over when asked to, although it has forgotten its grants.
    LeadsInQuarantine,
    /// Entries are handed to the crate beyond the decided index.
    NoClamp,
    /// Messages from before a reconnection are handled after it.
    NoSessions,
    /// Decided entries are taken from a node in an earlier configuration, which does not know yet
    /// that they are void.
    EntriesOfEarlierConfiguration,
    /// After a restart the log's entries below a received checkpoint count as decided.
    TrustsLogBelowCheckpoint,
    /// A restarted member takes part regardless of what its disk has forgotten.
    TrustsItsDisk,
    /// Logs are merged even if their decided entries differ.
    NoLineage,
    /// A replica whose log would have to begin behind a checkpoint starts without having loaded it.
    StartedWithoutCheckpoint,
    /// A leader keeps sending to a member that confirms nothing.
    NoFlowControl,
    /// A short grant replaces a longer one that still runs.
    GrantEndsEarlier,
    /// A restarted node waits only for the minimum length of a lease.
    ForgetsLongGrants,
    /// A leader counts the length that it asked for, not the one that was granted.
    CountsRequestedLease,
}

#[cfg(test)]
std::thread_local! {
    static INJECTED: std::cell::Cell<Option<InjectedBug>> = const { std::cell::Cell::new(None) };
}

/// Injects a bug for this thread, or removes it.
#[cfg(test)]
pub(crate) fn inject(bug: Option<InjectedBug>) {
    INJECTED.set(bug);
}

/// Whether this bug is injected.
#[cfg(test)]
pub(crate) fn is_on(bug: InjectedBug) -> bool {
    INJECTED.get() == Some(bug)
}

/// Whether this bug is injected; always false outside of tests.
#[cfg(not(test))]
pub(crate) const fn is_on(_: InjectedBug) -> bool {
    false
}
