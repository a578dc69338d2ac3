//! What a script needs from the state machine.

use bailiwick_frame::{Args, Protocol};

/// Runs the commands of one script.
pub trait ScriptHost {
    /// Runs a command for `redis.call` or `redis.pcall`, and writes its reply or error.
    ///
    /// Returns the number of bytes that the command has scanned, or `None` if the script was aborted
    /// instead.
    fn call(&mut self, args: Args<'_>, protocol: Protocol, reply: &mut Vec<u8>) -> Option<u64>;

    /// Whether the script's user may run a command; `None` if there is no such command.
    fn permits(&self, args: Args<'_>) -> Option<bool>;

    /// Whether a command has aborted the script. The host keeps the reason.
    fn has_aborted(&self) -> bool;

    /// Called before the script writes to the process log.
    fn permit_log(&mut self) -> LogPermission;

    /// Called every [`LOOK_STEPS`](crate::LOOK_STEPS) steps. Returns true to kill the script.
    fn observe(&mut self) -> bool;
}

/// Whether a script may write to the process log. A run that may be repeated would write twice.
pub enum LogPermission {
    Granted,
    /// Only in a run without a step budget.
    WithoutBudget,
    /// The script goes on, but its line is dropped.
    Muted,
    /// The host has aborted the script.
    Aborted,
}
