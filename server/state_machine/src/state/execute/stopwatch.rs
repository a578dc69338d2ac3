//! Times the commands that run for clients of other nodes. The state never depends on it.

use bailiwick_frame::Args;

use crate::commands::{Command, CommandRef, Flag, Keys, lookup_logged};
use crate::state::Origin;

/// Number of arguments, and their size, from which even a simple command may take long.
const MANY_ARGS: usize = 17;
const MANY_BYTES: usize = 16 << 10;

/// The place of a request among all that a node has sent to a group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequestPlace {
    pub origin: Origin,
    /// The node's number for the batch.
    pub sequence: u64,
    /// Number of commands and transactions before it in the batch.
    pub request: usize,
}

/// A command that has run, as its client sent it.
#[derive(Clone, Copy)]
pub struct TimedCommand<'a> {
    pub command: CommandRef,
    pub args: Args<'a>,
    pub place: RequestPlace,
    pub nanos: u64,
    pub reply_bytes: usize,
}

/// A clock, and the receiver of what it has measured.
#[derive(Clone, Copy)]
pub struct Stopwatch<'a> {
    /// Returns nanoseconds since some fixed time.
    pub clock: fn() -> u64,
    /// False if only commands that [may be slow](may_be_slow) are timed.
    pub times_all: bool,
    pub report: &'a dyn Fn(TimedCommand<'_>),
}

impl Stopwatch<'_> {
    /// Reads the clock, if this call is to be timed.
    #[inline]
    #[must_use]
    pub fn start(&self, command: &Command, args: Args<'_>) -> Option<u64> {
        (self.times_all || may_be_slow(command, args)).then(self.clock)
    }

    /// Reports a call that was [started](Stopwatch::start) at this time.
    #[inline(never)]
    pub fn stop(
        &self,
        began_ns: u64,
        (command, args): (CommandRef, Args<'_>),
        place: RequestPlace,
        reply_bytes: usize,
    ) {
        let nanos = (self.clock)().saturating_sub(began_ns);
        if let Some((command, args)) = as_sent(command, args) {
            (self.report)(TimedCommand {
                command,
                args,
                place,
                nanos,
                reply_bytes,
            });
        }
    }
}

/// Whether a call is worth two readings of the clock, which cost as much as a small command.
#[inline]
#[must_use]
pub fn may_be_slow(command: &Command, args: Args<'_>) -> bool {
    // Redis calls these slow because they may free a large value, which here another thread does.
    let is_simple = command.has(Flag::Fast) || command.has(Flag::Overwrites);
    !is_simple || args.len() >= MANY_ARGS || args.iter().any(|arg| arg.len() >= MANY_BYTES)
}

/// Returns a request without what nodes have put before it. `None` for those that nodes make by
/// themselves, some of which hold secrets; a group's share of a listing or a flush is kept.
#[must_use]
pub fn as_sent(mut command: CommandRef, mut args: Args<'_>) -> Option<(CommandRef, Args<'_>)> {
    while let Keys::Inner { at } = command.keys {
        args = Some(args.from(usize::from(at).min(args.len()))).filter(|it| !it.is_empty())?;
        command = lookup_logged(args).ok()?;
    }
    (!command.has(Flag::Internal) || command.has(Flag::Share)).then_some((command, args))
}

#[cfg(test)]
mod tests {
    use bailiwick_frame::RequestBuf;

    use super::*;

    fn with<R>(line: &str, look: impl FnOnce(CommandRef, Args<'_>) -> R) -> R {
        let words = RequestBuf::of(line.split(' ').map(str::as_bytes));
        look(lookup_logged(words.get(0)).unwrap(), words.get(0))
    }

    #[test]
    fn small_simple_commands_cost_no_reading_of_the_clock() {
        let is_timed = |line: &str| with(line, |command, args| may_be_slow(&command, args));
        assert!(
            !["SET k v", "GET k", "HSET k f v", "DEL k"]
                .into_iter()
                .any(is_timed)
        );
        assert!(is_timed("LRANGE k 0 -1") && is_timed("EVAL return 0"));
        assert!(is_timed(&format!("SADD k{}", " m".repeat(MANY_ARGS))));
        assert!(is_timed(&format!("SET k {}", "v".repeat(MANY_BYTES))));
    }

    #[test]
    fn rights_and_users_are_not_shown() {
        let shown = |line| {
            with(line, |command, args| {
                as_sent(command, args).map(|it| it.1.len())
            })
        };
        assert_eq!(
            shown("_GIVEN answers _AS name rules EVAL return 0"),
            Some(3)
        );
        assert_eq!(shown("_UNBLOCK 1 2 3"), None);
    }
}
