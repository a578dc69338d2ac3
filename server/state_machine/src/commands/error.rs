//! [`CommandError`]: the reason why a command was refused.

use std::borrow::Cow;

use bailiwick_authority::authority::{CROSSSLOT, NotServed};
use bailiwick_frame::{ErrorCode, KnownError};

use crate::waiters::Awaits;

/// A refusal. The client gets it as an error reply, and the connection stays open. The display form
/// is the reply without the leading `-`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// The key holds another type.
    #[error("WRONGTYPE Operation against a key holding the wrong kind of value")]
    WrongType,
    /// An argument or a value is not a 64-bit integer.
    #[error("ERR value is not an integer or out of range")]
    NotInteger,
    /// An argument or a value is not a number.
    #[error("ERR value is not a valid float")]
    NotFloat,
    /// The options do not exist or contradict each other.
    #[error("ERR syntax error")]
    Syntax,
    /// The command needs a key that does not exist.
    #[error("ERR no such key")]
    NoSuchKey,
    /// An increment would exceed the range of 64 bits.
    #[error("ERR increment or decrement would overflow")]
    Overflow,
    /// The index does not exist.
    #[error("ERR index out of range")]
    IndexOutOfRange,
    /// The database does not exist.
    #[error("ERR DB index is out of range")]
    DatabaseOutOfRange,
    /// A string would become longer than `proto-max-bulk-len`.
    #[error("ERR string exceeds maximum allowed size (proto-max-bulk-len)")]
    StringTooLong,
    /// The data is not loaded yet.
    #[error("LOADING Redis is loading the dataset in memory")]
    Loading,
    /// One of the keys is not served by the group. Nothing was done; another group may run the
    /// command.
    #[error("{0}")]
    NotServed(Box<NotServed>),
    /// There is nothing to reply with yet, and the client may wait. Nothing was done.
    #[error("ERR this command waits for keys")]
    Blocks(Box<Awaits>),
    /// A script that was run as a read must be run through the log. Nothing was done.
    #[error("ERR this script has to be run by the group's log")]
    Logged,
    /// The [`MemoryBudget`](super::MemoryBudget) of the entry is too small. Nothing was done.
    #[error(
        "OOM command not allowed: it would take memory far beyond 'maxmemory', alone or with the \
         writes just before it. Nothing was done; write less at once, or raise maxmemory"
    )]
    NoRoom,
    /// The same for the later items of a request to a sketch.
    #[error(
        "OOM the value cannot grow within 'maxmemory'. The first items of the request are added"
    )]
    NoRoomForRest,
    /// The command might add to a prefix that is over the limit which the text names. Nothing was done.
    #[error("OOM command not allowed when used memory > {0}")]
    Full(Box<str>),
    /// A script has exceeded its [`StepBudget`](super::StepBudget). Nothing was done.
    #[error("ERR the script takes too long for this thread")]
    StepBudget,
    /// Any error used in only one place; the text begins with its code.
    #[error("{0}")]
    Text(Cow<'static, str>),
}

impl CommandError {
    /// Memory is short, and the command might need some.
    pub const OUT_OF_MEMORY: Self =
        Self::text("OOM command not allowed when used memory > 'maxmemory'.");

    /// The command would have to be atomic across several groups.
    pub const CROSSSLOT: Self = Self::text(CROSSSLOT);

    /// It is unknown whether the command was executed.
    pub const UNCERTAIN: Self = Self::text(
        "UNCERTAIN The command was given to the group, but its outcome could not be learnt in \
         time: it may have been done, or be done yet. Read the keys before repeating it",
    );

    /// The reply of a read does not fit into the memory for replies.
    pub const REPLY_TOO_LONG: Self = Self::text(
        "OOM The reply is too long for the memory that a node has for replies. Ask for less at \
         once, or raise maxmemory-clients and client-output-buffer-limit",
    );

    /// The reply of a write or a script does not fit. This is no refusal, and has the code of
    /// errors after which a command must not simply be repeated.
    pub const REPLY_DROPPED: Self = Self::text(
        "UNCERTAIN The command was executed, but its reply was too long for the memory that a node \
         has for replies; see maxmemory-clients. Read the keys before repeating it",
    );

    /// The kind of the error, as another node would see it.
    #[must_use]
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Text(text) => ErrorCode::of(text),
            other => ErrorCode::of(&other.to_string()),
        }
    }

    /// Whether this is a particular error.
    #[must_use]
    pub fn is(&self, known: KnownError) -> bool {
        known.matches(&self.to_string())
    }

    /// Returns the reply of EXEC if one of its commands is refused with this error just before it
    /// runs.
    #[must_use]
    pub fn aborting_exec(&self) -> Self {
        let text = self.to_string();
        // As in Redis, the generic code is left out.
        let reason = text.strip_prefix("ERR ").unwrap_or(&text);
        Self::composed(format!(
            "EXECABORT Transaction discarded because of: {reason}"
        ))
    }

    /// Creates an error from a fixed text, including its code.
    #[must_use]
    pub const fn text(text: &'static str) -> Self {
        Self::Text(Cow::Borrowed(text))
    }

    /// Creates an error from a composed text, including its code.
    #[must_use]
    pub fn composed(text: String) -> Self {
        Self::Text(Cow::Owned(text))
    }

    /// `ERR wrong number of arguments for 'name' command`.
    #[must_use]
    pub fn arity(full_name: &str) -> Self {
        Self::composed(format!(
            "ERR wrong number of arguments for '{full_name}' command"
        ))
    }

    /// `ERR invalid expire time in 'name' command`.
    #[must_use]
    pub fn invalid_expire(name: &str) -> Self {
        Self::composed(format!("ERR invalid expire time in '{name}' command"))
    }
}

#[cfg(test)]
mod tests {
    use bailiwick_frame::ErrorEffect;

    use super::*;

    #[test]
    fn the_wording_of_an_error_tells_other_nodes_its_effect() {
        for (error, effect) in [
            (CommandError::OUT_OF_MEMORY, ErrorEffect::None),
            (CommandError::NoRoom, ErrorEffect::None),
            (CommandError::Full("a limit".into()), ErrorEffect::None),
            (CommandError::REPLY_TOO_LONG, ErrorEffect::None),
            (CommandError::UNCERTAIN, ErrorEffect::Unknown),
            (CommandError::NoRoomForRest, ErrorEffect::Some),
            (CommandError::REPLY_DROPPED, ErrorEffect::Some),
        ] {
            assert_eq!(error.code().effect(), effect, "{error}");
        }
        assert!(CommandError::OUT_OF_MEMORY.is(KnownError::NodeFull));
        assert!(!CommandError::Full("a limit".into()).is(KnownError::NodeFull));
    }
}
