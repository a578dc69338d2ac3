//! WAIT and WAITAOF: how many members of a group have a connection's writes. The connection runs
//! these commands; this module parses their arguments.

use bailiwick_frame::{Args, Encoder};

use crate::commands::flags::NOSCRIPT;
use crate::commands::internal::block::milliseconds;
use crate::commands::parse::{integer, integer_within};
use crate::commands::{Category, Command, CommandError, DEFAULT, Group, NodeCommand};

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "wait",
        arity: 3,
        categories: Category::Connection as u32,
        group: Group::Generic,
        since: "3.0.0",
        summary: "Waits until so many other members of the group have what the connection wrote.",
        syntax: "numreplicas timeout",
        ..DEFAULT.node(NodeCommand::Wait)
    },
    Command {
        name: "waitaof",
        arity: 4,
        flags: NOSCRIPT,
        categories: Category::Connection as u32,
        group: Group::Generic,
        since: "7.2.0",
        summary: "Waits until what the connection wrote is on disk, here and on so many others.",
        syntax: "numlocal numreplicas timeout",
        ..DEFAULT.node(NodeCommand::Waitaof)
    },
];

/// The arguments of WAIT or WAITAOF.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WantedCopies {
    /// Number of local disks required by WAITAOF: 0 or 1.
    pub local: Option<u64>,
    /// Number of other members required.
    pub others: u64,
    /// Maximum time to wait; 0 for no limit.
    pub timeout_ms: u64,
}

impl WantedCopies {
    /// # Errors
    /// Fails if an argument is not a number, or out of range.
    pub fn parse(which: NodeCommand, args: Args<'_>, now_ms: i64) -> Result<Self, CommandError> {
        if which == NodeCommand::Wait {
            let timeout_ms = milliseconds(args.arg(2), now_ms)?;
            let others = integer(args.arg(1))?.max(0) as u64;
            return Ok(Self {
                local: None,
                others,
                timeout_ms,
            });
        }
        let local = integer_within(args.arg(1), 0, 1)? as u64;
        let others = u64::try_from(integer(args.arg(2))?)
            .map_err(|_| CommandError::text("ERR value is out of range, must be positive"))?;
        Ok(Self {
            local: Some(local),
            others,
            timeout_ms: milliseconds(args.arg(3), now_ms)?,
        })
    }

    /// Writes the reply with the numbers reached.
    pub fn reply(&self, local: u64, others: u64, out: &mut Encoder<'_>) {
        if self.local.is_some() {
            out.array(2);
            out.integer(local as i64);
        }
        out.integer(others as i64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::testing::with_args;

    fn parse(which: NodeCommand, text: &str) -> Result<WantedCopies, String> {
        with_args(text, |args| WantedCopies::parse(which, args, 0))
            .map_err(|error| error.to_string())
    }

    #[test]
    fn what_is_asked_for_is_checked_as_in_redis() {
        let wanted = |local, others, timeout_ms| {
            Ok(WantedCopies {
                local,
                others,
                timeout_ms,
            })
        };
        let (wait, waitaof) = (NodeCommand::Wait, NodeCommand::Waitaof);
        assert_eq!(parse(wait, "WAIT 2 100"), wanted(None, 2, 100));
        assert_eq!(parse(wait, "WAIT -1 0"), wanted(None, 0, 0));
        assert_eq!(parse(waitaof, "WAITAOF 1 2 5"), wanted(Some(1), 2, 5));
        for (which, text, error) in [
            (
                wait,
                "WAIT x 0",
                "ERR value is not an integer or out of range",
            ),
            (wait, "WAIT 0 -1", "ERR timeout is negative"),
            (
                wait,
                "WAIT 0 x",
                "ERR timeout is not an integer or out of range",
            ),
            (
                waitaof,
                "WAITAOF 2 0 0",
                "ERR value is out of range, value must between 0 and 1",
            ),
            (
                waitaof,
                "WAITAOF 1 -1 0",
                "ERR value is out of range, must be positive",
            ),
        ] {
            assert_eq!(parse(which, text), Err(error.to_owned()), "{text}");
        }
    }
}
