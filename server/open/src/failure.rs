//! [`Failure`]: why a request has no result, and whether to repeat it.

use bailiwick_frame::{ErrorCode, KnownError, ReplyRef};
use bailiwick_state_machine::commands::CommandError;

pub(crate) const NO_ROOM: &str = "TRYAGAIN the node has no room for more replies at the moment";

/// The result of a request in RESP, or its failure.
pub type Reply<'a> = Result<&'a [u8], Failure>;

/// The error that a request has ended with.
#[derive(Debug)]
pub enum Failure {
    /// Nothing was done, and the request can be repeated in a moment.
    Transient(CommandError),
    /// The same for a read, when other replies have been sent.
    NoRoom,
    /// The client has to know.
    Final(CommandError),
}

impl Failure {
    /// A coordinator sends its reply as the client would get it, so only the text can tell.
    pub(crate) fn check(reply: &[u8]) -> Result<&[u8], Self> {
        let Some(text) = ReplyRef::error(reply).map(String::from_utf8_lossy) else {
            return Ok(reply);
        };
        Err(match text.into_owned() {
            text if KnownError::NoRoomForReplies.matches(&text) => Self::NoRoom,
            text if ErrorCode::of(&text) == ErrorCode::TryAgain => {
                Self::Transient(CommandError::composed(text))
            }
            text => Self::Final(CommandError::composed(text)),
        })
    }
}

impl From<Failure> for CommandError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Transient(error) | Failure::Final(error) => error,
            Failure::NoRoom => Self::text(NO_ROOM),
        }
    }
}
