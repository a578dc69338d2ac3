//! The meaning of error replies, for the code that aborts or retries after them.
//!
//! Errors travel between nodes as text, also from released builds and from Redis. Only this module
//! interprets that text. A script can return any error, so the code of its reply says nothing about it.

pub(crate) mod refusals;

/// The kind of an error reply, which is mostly its first word.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorCode {
    /// Any error without a code of its own.
    Generic,
    WrongType,
    NoGroup,
    BusyKey,
    CrossSlot,
    NoAuth,
    WrongPass,
    NoPerm,
    Denied,
    Busy,
    Loading,
    ClusterDown,
    MasterDown,
    Throttled,
    /// A command about keys did not run. An administrative one may have taken its first steps.
    TryAgain,
    Uncertain,
    Misconf,
    OutOfMemory,
    Io,
    /// The prefix or group exists.
    Exists,
    NoPrefix,
    /// Another move of the prefix is under way.
    Moving,
    /// A step of a move came too early.
    Phase,
    /// Transactions have locked keys of the prefix.
    Locked,
    /// The move can no longer be aborted.
    Committed,
    /// Another group serves the key.
    Stray,
    /// Another node follows the Redis master now.
    Fenced,
    /// `UNCERTAIN`, for a command that ran but whose reply was too long.
    ReplyDropped,
    /// `OOM`, after the first items of a request were added.
    OutOfMemoryPartway,
    /// A code that no decision depends on.
    Other,
}

/// What a failed request has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorEffect {
    None,
    Unknown,
    Some,
}

/// Whether the same request can succeed later. Whether it is safe to repeat is its [`ErrorEffect`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorRetry {
    Never,
    /// The cause usually ends without intervention.
    Soon,
    /// After memory or disk space has been freed.
    AfterRemedy,
}

impl ErrorCode {
    /// The code of an error's text, which has no leading `-`.
    #[must_use]
    pub fn of(text: &str) -> Self {
        Self::of_bytes(text.as_bytes())
    }

    /// The code of the first reply in these bytes, if that is an error.
    #[must_use]
    pub fn of_reply(reply: &[u8]) -> Option<Self> {
        reply.strip_prefix(b"-").map(Self::of_bytes)
    }

    fn of_bytes(text: &[u8]) -> Self {
        if text.starts_with(b"UNCERTAIN The command was executed") {
            return Self::ReplyDropped;
        }
        if text.starts_with(b"OOM the value cannot grow") {
            return Self::OutOfMemoryPartway;
        }
        match text
            .split(u8::is_ascii_whitespace)
            .next()
            .unwrap_or_default()
        {
            b"ERR" => Self::Generic,
            b"WRONGTYPE" => Self::WrongType,
            b"NOGROUP" => Self::NoGroup,
            b"BUSYKEY" => Self::BusyKey,
            b"CROSSSLOT" => Self::CrossSlot,
            b"NOAUTH" => Self::NoAuth,
            b"WRONGPASS" => Self::WrongPass,
            b"NOPERM" => Self::NoPerm,
            b"DENIED" => Self::Denied,
            b"BUSY" => Self::Busy,
            b"LOADING" => Self::Loading,
            b"CLUSTERDOWN" => Self::ClusterDown,
            b"MASTERDOWN" => Self::MasterDown,
            b"THROTTLED" => Self::Throttled,
            b"TRYAGAIN" => Self::TryAgain,
            b"UNCERTAIN" => Self::Uncertain,
            b"MISCONF" => Self::Misconf,
            b"OOM" => Self::OutOfMemory,
            b"IOERR" => Self::Io,
            b"EXISTS" => Self::Exists,
            b"NOPREFIX" => Self::NoPrefix,
            b"MOVING" => Self::Moving,
            b"PHASE" => Self::Phase,
            b"LOCKED" => Self::Locked,
            b"COMMITTED" => Self::Committed,
            b"STRAY" => Self::Stray,
            b"FENCED" => Self::Fenced,
            _ => Self::Other,
        }
    }

    fn consequences(self) -> (ErrorEffect, ErrorRetry) {
        match self {
            Self::WrongType
            | Self::NoGroup
            | Self::BusyKey
            | Self::NoAuth
            | Self::WrongPass
            | Self::NoPerm
            | Self::Denied
            | Self::Exists
            | Self::NoPrefix
            | Self::Committed
            | Self::Stray
            | Self::Fenced => (ErrorEffect::None, ErrorRetry::Never),
            Self::Misconf | Self::OutOfMemory => (ErrorEffect::None, ErrorRetry::AfterRemedy),
            Self::Busy
            | Self::Loading
            | Self::ClusterDown
            | Self::MasterDown
            | Self::Throttled
            | Self::Moving
            | Self::Phase
            | Self::Locked => (ErrorEffect::None, ErrorRetry::Soon),
            Self::ReplyDropped | Self::OutOfMemoryPartway => (ErrorEffect::Some, ErrorRetry::Never),
            Self::Generic | Self::CrossSlot | Self::Io | Self::Other => {
                (ErrorEffect::Unknown, ErrorRetry::Never)
            }
            Self::TryAgain | Self::Uncertain => (ErrorEffect::Unknown, ErrorRetry::Soon),
        }
    }

    /// What the request has changed.
    #[must_use]
    pub fn effect(self) -> ErrorEffect {
        self.consequences().0
    }

    /// Whether a retry can help.
    #[must_use]
    pub fn retry(self) -> ErrorRetry {
        self.consequences().1
    }

    /// Whether the request reached its group, but the reply was lost.
    #[must_use]
    pub fn is_uncertain(self) -> bool {
        matches!(self, Self::Uncertain | Self::ReplyDropped)
    }
}

/// Whether a script has ended with the error of one of its commands. Lua passes errors on as text,
/// to which the line of the script is appended.
#[must_use]
pub fn passes_on_error(script_error: &str, command_error: &str) -> bool {
    script_error.starts_with(command_error)
}

/// Errors that share their code with others, and that only their wording identifies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KnownError {
    /// The server lacks a command or subcommand.
    UnknownName,
    /// The server lacks a command; other nodes may have added their context.
    UnknownCommand,
    UnknownSubcommand,
    UnknownGroup,
    LeaderTooOld,
    /// A group cannot parse an internal command, or does not know one of its steps.
    MalformedInternal,
    NotInteger,
    /// A group has refused a request for its size, or for the number of keys that it changes.
    TooLargeToCommit,
    /// The error already says that an upgrade must be finished.
    UpgradeAdvised,
    ClusterDisabled,
    /// `RESTORE` cannot decode its payload.
    BadDataFormat,
    /// `RESTORE` refuses the version or checksum of its payload.
    BadDumpFooter,
    /// A missing, wrong or unneeded password, in the words of any version of Redis.
    Authentication,
    GroupBeingDropped,
    /// `maxmemory` is reached, rather than the limit of a prefix.
    NodeFull,
    NoRoomForReplies,
    /// A node refuses a link because its cluster lacks the caller.
    NotAPeer,
    /// A node refuses a link because the caller is a copy of a running node.
    CopyOfRunningNode,
    /// A node refuses a link because the caller belongs to another cluster.
    OtherCluster,
    /// A node refuses a link because the two do not share a secret.
    OtherSecret,
    /// A client without TLS has connected to a port for TLS.
    TlsPort,
    /// A group refuses a move because a reclaim of the prefix has taken the last attempt.
    BarredAttempt,
    NoJsonMatch,
    /// rustls has no variant for a CA certificate that is used as a node's own.
    AuthorityAsCertificate,
    /// The S3 client has no variant for a timeout.
    TimedOut,
    LuaOutOfMemory,
    /// The same, after a script has passed it on as an error reply.
    ScriptOutOfMemory,
    LibraryExists,
    LibraryNotFound,
}

impl KnownError {
    /// Whether an error's text is of this kind.
    #[must_use]
    pub fn matches(self, text: &str) -> bool {
        match self {
            Self::UnknownName => text.starts_with("ERR unknown"),
            Self::UnknownCommand => text.contains("unknown command"),
            Self::UnknownSubcommand => text.starts_with("ERR unknown subcommand"),
            Self::UnknownGroup => text.starts_with("ERR unknown group"),
            Self::LeaderTooOld => text.contains("the leader of the group cannot run this"),
            Self::MalformedInternal => text == "ERR malformed argument of an internal command",
            Self::NotInteger => text == "ERR value is not an integer or out of range",
            Self::TooLargeToCommit => {
                text == "ERR the request is too large for the log"
                    || text == "ERR the transaction changes too many keys; nothing was done"
            }
            Self::UpgradeAdvised => text.contains("CLUSTER UPGRADE"),
            Self::ClusterDisabled => text.contains("cluster support disabled"),
            Self::BadDataFormat => text.contains("Bad data format"),
            Self::BadDumpFooter => text.starts_with("ERR DUMP"),
            Self::Authentication => text.contains("AUTH") || text.contains("password"),
            Self::GroupBeingDropped => text.starts_with("TRYAGAIN GROUP DROP "),
            Self::NotAPeer => text.contains("is not a peer of"),
            Self::CopyOfRunningNode => text
                .ends_with("is already running, and this process has a copy of its data directory"),
            Self::OtherCluster => text.contains("belong to different clusters"),
            Self::OtherSecret => {
                text.contains("the cluster secrets of the two nodes differ")
                    || text.contains("the other node has a cluster secret")
            }
            Self::TlsPort => text.contains("This port is for TLS"),
            Self::BarredAttempt => text.ends_with(&format!(" is at attempt {} here", u64::MAX)),
            Self::NoJsonMatch => text == "ERR Path does not exist",
            Self::AuthorityAsCertificate => text.contains("CaUsedAsEndEntity"),
            Self::TimedOut => text.contains("timed out"),
            Self::LuaOutOfMemory => text.starts_with("not enough memory"),
            Self::ScriptOutOfMemory => text == "ERR not enough memory",
            Self::LibraryExists => {
                text.starts_with("ERR Library ") && text.ends_with(" already exists")
            }
            Self::LibraryNotFound => text == "ERR Library not found",
            Self::NodeFull => {
                text.starts_with("OOM command not allowed when used memory > 'maxmemory'.")
            }
            Self::NoRoomForReplies => {
                text.starts_with("TRYAGAIN the node has no room for more replies")
            }
        }
    }
}

/// The text of an error without its code.
#[must_use]
pub fn error_reason(text: &str) -> &str {
    text.split_once(' ').map_or("", |(_, reason)| reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_code_is_a_whole_word_of_an_error() {
        for (reply, code) in [
            ("-BUSY Redis is busy\r\n", Some(ErrorCode::Busy)),
            ("-BUSY\r\n+OK\r\n", Some(ErrorCode::Busy)),
            ("-BUSYKEY it exists\r\n", Some(ErrorCode::BusyKey)),
            ("-BUSYGROUP it exists\r\n", Some(ErrorCode::Other)),
            ("-", Some(ErrorCode::Other)),
            ("+BUSY\r\n", None),
            ("", None),
        ] {
            assert_eq!(ErrorCode::of_reply(reply.as_bytes()), code, "{reply}");
        }
    }

    #[test]
    fn an_error_of_a_later_version_may_have_had_an_effect() {
        let code = ErrorCode::of("NEWCODE something");
        assert_eq!(
            (code.effect(), code.retry()),
            (ErrorEffect::Unknown, ErrorRetry::Never)
        );
    }
}
