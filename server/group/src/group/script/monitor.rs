//! The script that a group is running: since when, whether it can be ended, and what happens to
//! requests that need the group meanwhile.
//!
//! The thread that runs a script reports here every few hundred microseconds
//! ([`ScriptMonitor::look`]). A script that has been running for [`NOTICED_MS`] is *noticed*:
//! connections check each request before they run it. From `busy-reply-threshold` on the group is
//! *busy*: requests that need its state are answered with `-BUSY` at once, and with every report so
//! are all waiting requests that are not logged yet. Requests in the log wait for their outcome.
//!
//! A script is *killed* through the return value of its next report. Scripts that are in the log
//! ignore it, because replicas could not agree on the moment.
//!
//! Threads that serve connections must not wait for the state while a script holds it: they check
//! whether a script *occupies* the group ([`ScriptMonitor::is_occupied`]), which is announced
//! before it begins, or they fail to get a lock and check for a running script
//! ([`ScriptMonitor::runs`]).
//!
//! Not here: where scripts run (`scheduling`, `reader`, `order`), and what
//! connections do.

use std::sync::atomic::{AtomicBool, AtomicU8, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use bailiwick_state_machine::commands::{CommandError, ScriptView};
use parking_lot::Mutex;

use crate::group::ScriptNotice;
use crate::group::order::replica::parked::Parked;

/// Running time after which connections check for the script.
const NOTICED_MS: u64 = 10;

const IDLE: u8 = 0;
const RUNNING: u8 = 1;
const NOTICED: u8 = 2;
const BUSY: u8 = 3;

/// The error for requests that need a group that runs a script.
pub(crate) const BUSY_SCRIPT: CommandError = CommandError::text(
    "BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.",
);
/// The same for a function.
const BUSY_FUNCTION: CommandError = CommandError::text(
    "BUSY Redis is busy running a script. You can only call FUNCTION KILL or SHUTDOWN NOSAVE.",
);

/// A running script.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunningScript {
    /// The function's name, or the script's SHA-1.
    pub name: String,
    /// True if it is a function of a library.
    pub is_function: bool,
    /// The request that called it, if it is a function.
    pub request: Vec<Vec<u8>>,
    /// Time of its first report, in milliseconds of the boot clock.
    pub since_ms: u64,
    /// Number of libraries in its group.
    pub libraries: usize,
    /// Number of functions in the libraries.
    pub functions: usize,
    may_be_ended: bool,
}

impl RunningScript {
    /// The error for requests that cannot be served meanwhile.
    #[must_use]
    pub fn busy(&self) -> CommandError {
        match self.is_function {
            false => BUSY_SCRIPT,
            true => BUSY_FUNCTION,
        }
    }
}

/// The outcome of an order to end a script.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kill {
    /// No script is running.
    Idle,
    /// The script will end in a moment.
    Done,
    /// The script is in the log, so it cannot be ended.
    Logged,
    /// The order is for the other kind of script; this is the error.
    Other(CommandError),
}

type RejectWaiting = dyn Fn(&CommandError) + Send + Sync;
type Gate = dyn Fn() + Send + Sync;

/// The scripts of a group, as seen by the threads of its node.
///
/// Invariant: `stage` is `IDLE` if and only if `present` is `None`, except during a report.
#[derive(Default)]
pub struct ScriptMonitor {
    stage: AtomicU8,
    is_killed: AtomicBool,
    /// Number of threads of the group that run scripts or are about to.
    occupants: AtomicUsize,
    present: Mutex<Option<RunningScript>>,
    /// Called when a script is noticed, and when it is over.
    notice: Option<Arc<ScriptNotice>>,
    /// Answers the requests that wait for the group and are not logged yet with this error.
    turn_away: OnceLock<Box<RejectWaiting>>,
    /// Waits for threads that have not seen yet that the group is occupied.
    gate: OnceLock<Box<Gate>>,
    /// The requests that wait in the group's member while it applies entries.
    pub(crate) parked: Mutex<Parked>,
}

impl ScriptMonitor {
    pub(crate) fn new(notice: Option<Arc<ScriptNotice>>) -> Self {
        Self {
            notice,
            ..Self::default()
        }
    }

    /// Sets the callbacks. `turn_away` answers waiting requests. `gate` is called before a script
    /// runs on the separate thread, and waits for threads that may still hold the group's state for
    /// long. Only the first call has an effect.
    pub(crate) fn set_calls(
        &self,
        turn_away: impl Fn(&CommandError) + Send + Sync + 'static,
        gate: impl Fn() + Send + Sync + 'static,
    ) {
        let _ = self.turn_away.set(Box::new(turn_away));
        let _ = self.gate.set(Box::new(gate));
    }

    /// Reports that a script has begun or is still running. False if it is to end.
    pub(crate) fn look(&self, script: &ScriptView<'_>, now_ms: u64, busy_ms: u64) -> bool {
        let before = self.stage.load(Ordering::Acquire);
        if before == IDLE {
            self.enter(script, now_ms);
        }
        let (mut stage, ran_ms) = (before.max(RUNNING), self.ran_ms(now_ms));
        if stage < NOTICED && (ran_ms >= NOTICED_MS || ran_ms >= busy_ms) {
            stage = NOTICED;
            self.notice.iter().for_each(|call| call(true));
        }
        if stage < BUSY && ran_ms >= busy_ms {
            stage = BUSY;
            tracing::warn!(
                script = script.name(),
                ran_ms,
                may_be_ended = script.may_be_ended,
                "a script has been running for longer than busy-reply-threshold"
            );
        }
        if stage != before {
            self.stage.store(stage, Ordering::Release);
        }
        if stage == BUSY
            && let (Some(call), Some(busy)) = (self.turn_away.get(), self.busy())
        {
            call(&busy);
        }
        !self.is_killed.load(Ordering::Acquire)
    }

    fn enter(&self, script: &ScriptView<'_>, now_ms: u64) {
        let mut present = self.present.lock();
        self.is_killed.store(false, Ordering::Release);
        *present = Some(RunningScript {
            name: script.name(),
            is_function: script.is_function,
            request: match script.is_function {
                true => script.request.iter().map(<[u8]>::to_vec).collect(),
                false => Vec::new(),
            },
            since_ms: now_ms,
            libraries: script.libraries,
            functions: script.functions,
            may_be_ended: script.may_be_ended,
        });
    }

    fn ran_ms(&self, now_ms: u64) -> u64 {
        let present = self.present.lock();
        let since_ms = present.as_ref().map_or(now_ms, |script| script.since_ms);
        now_ms.saturating_sub(since_ms)
    }

    /// Reports that the script is over.
    pub(crate) fn left(&self) {
        let stage = self.stage.swap(IDLE, Ordering::AcqRel);
        *self.present.lock() = None;
        if stage >= NOTICED {
            self.notice.iter().for_each(|call| call(false));
        }
    }

    /// Whether a script is running that has made its first report.
    pub(crate) fn runs(&self) -> bool {
        self.stage.load(Ordering::Acquire) >= RUNNING
    }

    /// The error for requests that need the group's state; `None` if they are served.
    #[must_use]
    pub fn busy(&self) -> Option<CommandError> {
        let is_busy = self.stage.load(Ordering::Acquire) == BUSY;
        is_busy.then(|| self.present.lock().as_ref().map(RunningScript::busy))?
    }

    /// The running script.
    #[must_use]
    pub fn running(&self) -> Option<RunningScript> {
        self.runs().then(|| self.present.lock().clone())?
    }

    /// Ends the running script, for SCRIPT KILL or, if `functions` is set, FUNCTION KILL.
    pub fn kill(&self, functions: bool) -> Kill {
        let present = self.present.lock();
        match &*present {
            None => Kill::Idle,
            Some(script) if !script.may_be_ended => Kill::Logged,
            Some(script) if script.is_function != functions => Kill::Other(script.busy()),
            Some(_) => {
                self.is_killed.store(true, Ordering::Release);
                Kill::Done
            }
        }
    }

    /// Ends the running script if it may be ended, whatever its kind.
    pub(crate) fn kill_any(&self) {
        for functions in [false, true] {
            let _ = self.kill(functions);
        }
    }

    /// Whether a thread of the group runs scripts, so that its state may be unavailable for long.
    pub(crate) fn is_occupied(&self) -> bool {
        self.occupants.load(Ordering::Acquire) > 0
    }

    /// Announces that a thread of the group is about to run scripts, until the returned guard is
    /// dropped.
    pub(crate) fn occupy(&self) -> OccupationGuard<'_> {
        self.occupants.fetch_add(1, Ordering::AcqRel);
        OccupationGuard(self)
    }

    /// Waits for threads that have not seen yet that the group is occupied.
    pub(crate) fn pass_gate(&self) {
        self.gate.get().into_iter().for_each(|gate| gate());
    }
}

/// Ends an occupation when it is dropped.
pub(crate) struct OccupationGuard<'a>(&'a ScriptMonitor);

impl Drop for OccupationGuard<'_> {
    fn drop(&mut self) {
        self.0.occupants.fetch_sub(1, Ordering::AcqRel);
    }
}

#[cfg(test)]
mod tests;
