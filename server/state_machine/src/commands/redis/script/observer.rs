//! Observation and killing of a running script.
//!
//! Scripts have no clock, so slow ones are detected by a callback: a [`ScriptObserver`] is called
//! after every [`bailiwick_lua::LOOK_STEPS`] steps, and when the script ends. Shorter scripts cost nothing.
//!
//! **Killing.** A logged script is aborted only by the step limit, at the same step on all
//! replicas. A read-only script may be killed at any step if its reply is not kept for another node.

use bailiwick_frame::Args;

use super::run::Name;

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
