//! The requests that this module's state machines make to their drivers.
//!
//! They use no threads, clocks or links: each call of their `next` gets the group's state and the
//! reply to the last request, and returns what to do now.

use bailiwick_cluster::routing::internal_request::{Failure, Reply};
use bailiwick_frame::ErrorCode;
use bailiwick_replication::GroupId;

/// A group's answer to a request.
pub type Answer = Result<Reply, Failure>;

/// The next thing to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Execute an internal command in a group, and return with its answer. Earlier requests without
    /// an answer no longer matter.
    Ask {
        group: GroupId,
        /// The command with its arguments.
        command: Vec<Vec<u8>>,
    },
    /// Send an internal command to a group, behind those already in flight. Afterwards return at
    /// once if [`Source::sends_ahead`](super::Source::sends_ahead) holds, otherwise with the oldest
    /// answer.
    Send {
        group: GroupId,
        /// The command with its arguments.
        command: Vec<Vec<u8>>,
    },
    /// Return with the oldest answer.
    Await,
    /// There is nothing more to do for now.
    End(End),
}

/// The outcome of a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum End {
    /// There is nothing left to do.
    Done,
    /// It is not this node's turn, or another node has to act first. Try again soon.
    Later,
    /// A request was refused or failed; everything is as before, or will be resolved by the next
    /// attempt.
    Failed(String),
}

/// A command for a group.
#[derive(Clone, Debug)]
pub struct Order(Vec<Vec<u8>>);

impl Order {
    /// Creates the command with this name for a prefix.
    #[must_use]
    pub fn new(name: &str, prefix: &[u8]) -> Self {
        Self(vec![name.as_bytes().to_vec(), prefix.to_vec()])
    }

    /// Adds a number as the next argument.
    #[must_use]
    pub fn number(mut self, number: u64) -> Self {
        self.0.push(number.to_string().into_bytes());
        self
    }

    /// Adds a group as the next argument.
    #[must_use]
    pub fn group(self, group: GroupId) -> Self {
        self.number(group.0.into())
    }

    /// Adds bytes as the next argument.
    #[must_use]
    pub fn bytes(mut self, bytes: Vec<u8>) -> Self {
        self.0.push(bytes);
        self
    }

    /// The step that executes it in this group.
    #[must_use]
    pub fn ask(self, group: GroupId) -> Step {
        Step::Ask {
            group,
            command: self.0,
        }
    }

    /// The step that sends it to this group.
    #[must_use]
    pub fn send(self, group: GroupId) -> Step {
        Step::Send {
            group,
            command: self.0,
        }
    }

    /// The command with its arguments.
    #[must_use]
    pub fn into_command(self) -> Vec<Vec<u8>> {
        self.0
    }
}

/// The code of a refusal.
#[must_use]
pub fn code(answer: &Answer) -> Option<ErrorCode> {
    answer.as_ref().err().map(Failure::code)
}

/// The step that ends a job after this answer.
#[must_use]
pub fn failed(answer: &Answer) -> Step {
    let reason = match answer {
        Ok(reply) => format!("an unexpected reply: {reply:?}"),
        Err(failure) => failure.to_string(),
    };
    Step::End(End::Failed(reason))
}
