//! The RESP codec: bytes to requests, replies to bytes.
//!
//! Pure: no socket, no clock, no tokio. A connection owns its buffers; this crate finds the
//! requests in them ([`Parser`], [`Requests`], [`Args`]), writes replies into them in the
//! connection's protocol version ([`Encoder`]), and decodes the replies of other servers
//! ([`reply`]) and its own ([`ReplyRef`]). It does not know commands: their arity, keys and types
//! are checked by the layers above.
//!
//! Failures: no input of a client causes a panic. A malformed request is a [`ProtocolError`] that
//! carries Redis's text; a malformed reply is a [`reply::ReplyError`]; an incomplete one is
//! neither, it waits for more bytes. Memory is bounded by the bytes that have arrived, never by the
//! length that a header announces.
//!
//! Limit: a buffer is parsed up to 4 GiB, since argument ranges hold 32-bit offsets; a
//! request that would need more is refused ([`ProtocolError::TooBigRequest`]).

#![forbid(unsafe_code)]
#![cfg_attr(
    test,
    allow(
        clippy::unwrap_used,
        reason = "a test that fails by panicking fails as it should"
    )
)]

mod args;
mod double;
mod encoder;
mod error;
mod error_code;
mod fast;
mod inline;
mod limits;
mod parser;
pub mod reply;
mod reply_ref;
mod request_buf;
mod splices;

pub use args::{ArgRange, Args, Requests};
pub use double::format_double;
pub use encoder::{Deferred, Encoder, Protocol, Quota};
pub use error::ProtocolError;
pub use error_code::refusals::{ChangeRefusal, newer_incarnation};
pub use error_code::{
    ErrorCode, ErrorEffect, ErrorRetry, KnownError, error_reason, passes_on_error,
};
pub use fast::{announces_large_argument, peek_arguments};
pub use limits::Limits;
pub use parser::Parser;
pub use reply_ref::ReplyRef;
pub use request_buf::{RequestBuf, put_request};
pub use splices::{LARGE_BYTES, LARGE_PADDING_BYTES, SHARED_MIN_BYTES, Splices, copy_large};
