//! The body of a request, and the room that all bodies of a node share.
//!
//! **Invariant: the large requests in progress have at most [`FULL_BODIES`] times
//! `http-max-request` bytes, and [`ARGUMENTS_MAX`] arguments unless one has more by itself, within
//! `maxmemory-clients`.** Others wait before their bodies are read or parsed. A request takes its room for bytes at once, and
//! that for arguments after it, so no two wait for each other. Small requests never wait; there are
//! at most `max-clients` of them.

use std::future::poll_fn;
use std::pin::Pin;

use hyper::StatusCode;
use hyper::body::Body as _;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

use super::peer::HttpPeer;
use super::request::HttpRequest;
use super::response::HttpError;

/// Size up to which a body takes no room.
const SMALL_BYTES: u64 = 64 * 1024;
/// Number of bodies of the maximum size that fit.
const FULL_BODIES: usize = 4;
/// Number of parts in which the maximum size is counted, since the setting may change.
const PARTS: u64 = 1024;
/// Number of arguments that fit.
const ARGUMENTS_MAX: usize = 1 << 20;
/// Memory of an argument on its way to the log, although it may take only two bytes in JSON.
const ARGUMENT_BYTES: usize = 48;

const TOO_LARGE: HttpError = HttpError::fixed(
    StatusCode::PAYLOAD_TOO_LARGE,
    "ERR the body exceeds http-max-request; send less at once, or raise that setting",
);
const TOO_SLOW: HttpError = HttpError::fixed(
    StatusCode::REQUEST_TIMEOUT,
    "ERR the body did not arrive within http-timeout",
);
const NO_ROOM: HttpError = HttpError::fixed(
    StatusCode::SERVICE_UNAVAILABLE,
    "TRYAGAIN other large requests have taken all room for http-timeout. Nothing was done",
);
const PARTIAL: HttpError = HttpError::fixed(
    StatusCode::BAD_REQUEST,
    "ERR Content-Range is not supported; send the whole value, or use SETRANGE",
);
const COMPRESSED: HttpError = HttpError::fixed(
    StatusCode::UNSUPPORTED_MEDIA_TYPE,
    "ERR bodies are not decompressed; send it plain, or leave out Content-Encoding to store \
     compressed bytes",
);

/// The room of a node for large requests.
pub(super) struct BodyRoom {
    bytes: Semaphore,
    arguments: Semaphore,
}

/// A body with its room, which it keeps until it is dropped, even if the bytes are taken.
pub(super) struct RequestBody<'p> {
    pub(super) bytes: Vec<u8>,
    room: Vec<SemaphorePermit<'p>>,
}

impl Default for BodyRoom {
    fn default() -> Self {
        Self {
            bytes: Semaphore::new(FULL_BODIES * PARTS as usize),
            arguments: Semaphore::new(ARGUMENTS_MAX),
        }
    }
}

impl<'p> RequestBody<'p> {
    /// Reads the whole body, within the limits of size and time.
    pub(super) async fn read(
        peer: &'p HttpPeer,
        request: &mut HttpRequest,
    ) -> Result<Self, HttpError> {
        check_headers(request)?;
        let max_bytes = peer.node().settings.load().http.max_request_bytes;
        let declared = request.body().size_hint().exact();
        if declared > Some(max_bytes) {
            return Err(TOO_LARGE);
        }
        let mut body = Self {
            bytes: Vec::new(),
            room: Vec::new(),
        };
        let expected = declared.unwrap_or(max_bytes);
        // A body in chunks may turn out to be small.
        let is_small = declared.is_none_or(|bytes| bytes <= SMALL_BYTES);
        if !is_small || !body.receive(peer, request, SMALL_BYTES).await? {
            let parts =
                (u128::from(expected) * u128::from(PARTS)).div_ceil(max_bytes.max(1).into());
            body.take(peer, &peer.room.bytes, parts as u32).await?;
            if !body.receive(peer, request, max_bytes).await? {
                return Err(TOO_LARGE);
            }
        }
        match body.bytes.len() as u64 > max_bytes {
            true => Err(TOO_LARGE),
            false => Ok(body),
        }
    }

    /// Like [`RequestBody::read`], for commands in JSON.
    pub(super) async fn read_commands(
        peer: &'p HttpPeer,
        request: &mut HttpRequest,
    ) -> Result<Self, HttpError> {
        let mut body = Self::read(peer, request).await?;
        if !body.room.is_empty() {
            let commas = separators(&body.bytes);
            if commas > ARGUMENTS_MAX {
                peer.memory.check_request(commas * ARGUMENT_BYTES)?;
            }
            let count = commas.min(ARGUMENTS_MAX) as u32;
            body.take(peer, &peer.room.arguments, count).await?;
        }
        Ok(body)
    }

    async fn take(
        &mut self,
        peer: &HttpPeer,
        room: &'p Semaphore,
        count: u32,
    ) -> Result<(), HttpError> {
        let taken = timeout(peer.timeout(), room.acquire_many(count)).await;
        self.room
            .push(taken.ok().and_then(Result::ok).ok_or(NO_ROOM)?);
        Ok(())
    }

    /// Reads on until the end, and returns true, or until there are more than `max_bytes`.
    async fn receive(
        &mut self,
        peer: &HttpPeer,
        request: &mut HttpRequest,
        max_bytes: u64,
    ) -> Result<bool, HttpError> {
        let mut rest = Pin::new(request.body_mut());
        // Growing step by step would leave as much again in the allocator.
        let _ = self.bytes.try_reserve(rest.size_hint().lower() as usize);
        let read = async {
            while let Some(frame) = poll_fn(|context| rest.as_mut().poll_frame(context)).await {
                let frame =
                    frame.map_err(|error| HttpError::bad_request(format!("ERR {error}")))?;
                self.bytes
                    .extend_from_slice(&frame.into_data().unwrap_or_default());
                if self.bytes.len() as u64 > max_bytes {
                    return Ok(false);
                }
            }
            Ok(true)
        };
        timeout(peer.timeout(), read).await.unwrap_or(Err(TOO_SLOW))
    }
}

/// Counts the commas of a JSON text that are outside its strings.
fn separators(json: &[u8]) -> usize {
    let (mut bytes, mut is_quoted, mut count) = (json.iter(), false, 0);
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'"' => is_quoted = !is_quoted,
            b',' if !is_quoted => count += 1,
            _ => {}
        }
    }
    count
}

/// Refuses a body whose headers say that it is not the value or the commands as they are.
fn check_headers(request: &HttpRequest) -> Result<(), HttpError> {
    let has_only = |name, wanted: &[u8]| {
        let lines = request.headers().get_all(name).iter();
        let words = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b','));
        let mut words = words.map(<[u8]>::trim_ascii);
        words.all(|word| word.is_empty() || word.eq_ignore_ascii_case(wanted))
    };
    if request.headers().contains_key("content-range") {
        Err(PARTIAL)
    } else if has_only("content-encoding", b"identity") && has_only("transfer-encoding", b"chunked")
    {
        Ok(())
    } else {
        Err(COMPRESSED)
    }
}
