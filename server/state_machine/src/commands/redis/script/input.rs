//! What a script gets from its caller, beside its request and the state.
//!
//! *Invariant: what a logged script does to the state depends only on those inputs that come from
//! its log entry:* `memory_bytes`, `answers`, `limits`, `scope`, `calls`, `is_step`, `is_batched` and
//! `is_read_only`. The others decide who watches it, and on which thread it runs.

use std::cell::Cell;

use bailiwick_lua::LuaMemory;

use super::answers::GivenAnswers;
use super::limited::Limits;
use super::observer::ScriptObserver;
use crate::commands::internal::cross_group::{CallRouter, KeyScope};
use crate::commands::table::registry::find_row;
use crate::commands::{Command, CommandError, CommandRef};

/// Step budget of a read-only script on a thread that serves other clients: at most a few
/// milliseconds. A script that exceeds it is restarted on a thread of its group, so this work is
/// wasted.
pub const QUICK_STEPS: u64 = 200_000;

/// Limit for a script whose batch has locked the keys of other clients: about ten milliseconds.
pub(super) const BATCH_STEPS: u64 = 1_000_000;
/// No client gets this error, since the script runs again by itself.
pub(crate) const TOO_LONG_FOR_BATCH: CommandError =
    CommandError::text("TRYAGAIN the script takes too long for a batch");

/// The inputs of the scripts that a command runs.
#[derive(Clone, Copy)]
pub struct ScriptInput<'a> {
    /// Without an observer, nobody notices that a script takes long.
    pub observer: Option<&'a dyn ScriptObserver>,
    /// True if the observer may kill a read-only script, because no other node waits for its reply.
    pub may_be_killed: bool,
    /// Set on threads that must not block.
    pub step_budget: Option<&'a StepBudget>,
    /// Limit of Lua's memory, within the range that [`LuaMemory`] allows.
    pub memory_bytes: u64,
    /// What the client's node has said; `None` if no node can be asked.
    pub answers: Option<GivenAnswers<'a>>,
    /// Permissions of the script's user, if they are restricted.
    pub limits: Option<&'a Limits>,
    /// The keys at hand, in a transaction across groups.
    pub scope: Option<&'a KeyScope<'a>>,
    /// Runs the script's commands, in a rehearsal and in the attempt after it.
    pub calls: Option<&'a CallRouter<'a>>,
    /// True if the run only predicts calls, so that it must not write to the node's log.
    pub is_rehearsal: bool,
    /// True in a transaction whose fate depends on the keys that the script uses.
    pub is_step: bool,
    /// True if it shares a batch across groups, and so has a lower limit of steps.
    pub is_batched: bool,
    /// True if it was called by a read-only command, and runs in its logged form.
    pub is_read_only: bool,
}

impl<'a> ScriptInput<'a> {
    /// A script runs to its end, unobserved.
    pub const NONE: Self = Self {
        observer: None,
        may_be_killed: false,
        step_budget: None,
        memory_bytes: u64::MAX,
        answers: None,
        limits: None,
        scope: None,
        calls: None,
        is_rehearsal: false,
        is_step: false,
        is_batched: false,
        is_read_only: false,
    };

    pub(crate) fn memory(&self) -> LuaMemory {
        LuaMemory {
            configured_bytes: self.memory_bytes,
        }
    }

    /// Returns the command and the inputs with which a read-only script runs as a step. All replicas
    /// must see it use the same keys, which only the logged commands ensure.
    #[inline]
    pub(crate) fn logged_form(&self, command: &Command) -> Option<(CommandRef, Self)> {
        if !self.is_step || !command.runs_script() {
            return None;
        }
        let logged = find_row(command.name.strip_suffix("_ro")?.as_bytes())?;
        let input = Self {
            is_read_only: true,
            ..*self
        };
        Some((logged, input))
    }

    /// Returns these inputs for a thread that must not block, and so needs no observer.
    #[must_use]
    pub fn within(self, budget: &'a StepBudget) -> Self {
        Self {
            observer: None,
            step_budget: Some(budget),
            ..self
        }
    }
}

/// A script that takes more steps than this is undone, and fails with
/// [`CommandError::StepBudget`](crate::commands::CommandError::StepBudget). It has to be run again
/// on another thread.
pub struct StepBudget {
    pub(super) steps: u64,
    pub(super) spent: Cell<u64>,
}

impl StepBudget {
    /// Creates a budget of this many steps for each script.
    #[must_use]
    pub fn new(steps: u64) -> Self {
        let spent = Cell::new(0);
        Self { steps, spent }
    }

    /// Returns an upper bound of the steps of the last script.
    #[must_use]
    pub fn spent_steps(&self) -> u64 {
        self.spent.get()
    }
}
