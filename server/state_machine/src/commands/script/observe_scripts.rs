//! Observation and killing of the script that runs on this thread.
//!
//! Scripts have no clock, so slow ones are detected by a callback: a [`ScriptObserver`] is called
//! after every [`LOOK_STEPS`] steps, and when the script ends. Shorter scripts cost nothing. An
//! observer belongs to a thread, since a thread runs one script at a time; without one, scripts run
//! to completion.
//!
//! **Killing.** A logged script is aborted only by the step limit, at the same step on all
//! replicas. A read-only script may be killed at any step if its reply is not logged either. Only
//! the caller knows that, and declares it with [`outside_log`].
//!
//! [`within`] is for threads that must not block: a script that exceeds its step budget is aborted
//! and undone, and must be restarted on another thread.

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use bailiwick_frame::Args;

use super::run::Name;

/// Steps between two calls of the observer.
pub(crate) const LOOK_STEPS: u64 = 32_000;

/// Observes running scripts.
pub trait ScriptObserver: Send + Sync {
    /// Called while a script runs. Returning false kills it, if it may be killed.
    fn look(&self, script: &ScriptView<'_>) -> bool;

    /// Called when the observed script has ended, for any reason.
    fn left(&self);
}

/// The observer's view of a running script.
pub struct ScriptView<'a> {
    /// It is a function of a library.
    pub is_function: bool,
    /// Whether the observer may kill it.
    pub may_be_ended: bool,
    /// The client's request.
    pub request: Args<'a>,
    /// Number of libraries in its group.
    pub libraries: usize,
    /// Number of functions in these libraries.
    pub functions: usize,
    pub(super) name: Name<'a>,
}

impl ScriptView<'_> {
    /// The function's name, or the script's SHA-1.
    #[must_use]
    pub fn name(&self) -> String {
        self.name.to_string()
    }
}

/// A view of a function `f`, for tests.
#[doc(hidden)]
#[must_use]
pub fn testing_script_view(
    is_function: bool,
    may_be_ended: bool,
    request: Args<'_>,
) -> ScriptView<'_> {
    ScriptView {
        is_function,
        may_be_ended,
        request,
        libraries: 0,
        functions: 0,
        name: Name::Function("f"),
    }
}

/// Step budget of a read-only script on a thread that serves other clients: at most a few
/// milliseconds. A script that exceeds it is restarted on a thread of its group, so this work is
/// wasted.
pub const QUICK_STEPS: u64 = 200_000;

thread_local! {
    static SCRIPT_OBSERVER: RefCell<Option<Arc<dyn ScriptObserver>>> = const { RefCell::new(None) };
    static IS_OUTSIDE_LOG: Cell<bool> = const { Cell::new(false) };
    /// Step budget of a script; `u64::MAX` is unlimited.
    static BUDGET: Cell<u64> = const { Cell::new(u64::MAX) };
    static SPENT_STEPS: Cell<u64> = const { Cell::new(0) };
    static IS_EXCEEDED: Cell<bool> = const { Cell::new(false) };
}

/// Sets the observer of this thread's scripts.
pub fn observe_scripts(script_observer: Arc<dyn ScriptObserver>) {
    SCRIPT_OBSERVER.set(Some(script_observer));
}

/// Runs `f`, whose replies are not logged, so that read-only scripts in it may be killed.
pub fn outside_log<R>(f: impl FnOnce() -> R) -> R {
    let before = IS_OUTSIDE_LOG.replace(true);
    let result = f();
    IS_OUTSIDE_LOG.set(before);
    result
}

/// Runs `f` with a step budget for each script. Returns `None` if one exceeded it; the output
/// of `f` must then be discarded.
pub fn within<R>(steps: u64, f: impl FnOnce() -> R) -> Option<R> {
    BUDGET.set(steps);
    let result = f();
    BUDGET.set(u64::MAX);
    (!IS_EXCEEDED.replace(false)).then_some(result)
}

/// An upper bound of the steps of this thread's last script, or 0 if that was asked before.
pub(crate) fn spent_steps() -> u64 {
    SPENT_STEPS.take()
}

/// Records the result of [`spent_steps`].
pub(super) fn spend(steps: u64) {
    SPENT_STEPS.set(steps);
}

/// Step budget of a script.
pub(super) fn budget() -> u64 {
    BUDGET.get()
}

/// Whether the budget was exceeded since [`within`] began.
pub(super) fn is_exceeded() -> bool {
    IS_EXCEEDED.get()
}

/// Records that a script exceeded its budget.
pub(super) fn note_exceeded() {
    IS_EXCEEDED.set(true);
}

/// Whether a read-only script may be killed here.
pub(super) fn is_outside_log() -> bool {
    IS_OUTSIDE_LOG.get()
}

/// Calls the observer; `None` if there is none.
pub(super) fn look(script: &ScriptView<'_>) -> Option<bool> {
    SCRIPT_OBSERVER.with_borrow(|script_observer| Some(script_observer.as_ref()?.look(script)))
}

/// Tells the script observer that the script is over.
pub(super) fn left() {
    SCRIPT_OBSERVER.with_borrow(|script_observer| {
        if let Some(script_observer) = script_observer {
            script_observer.left();
        }
    });
}
