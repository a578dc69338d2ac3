//! The memory of responses, which counts towards `maxmemory-clients` until they have been sent.

use std::cell::Cell;
use std::sync::Arc;

use bailiwick_group::client_memory::{ClientMemory, MemoryAccount, Reservation};
use bytes::Bytes;
use hyper::StatusCode;
use tokio::sync::Notify;

use super::batch::CommandBatch;
use super::response::{HttpError, HttpResponse, ResponseBody};

/// Size from which a response is counted.
const COUNTED_BYTES: usize = 64 << 10;

/// The error for replies that do not fit.
pub(super) const TOO_LARGE: HttpError = HttpError::fixed(
    StatusCode::BAD_REQUEST,
    "ERR the replies exceed http-max-response, or they or the request exceed maxmemory-clients: \
     send and ask for less at once; commands may have been executed",
);

const TOO_MANY_ARGUMENTS: HttpError = HttpError::fixed(
    StatusCode::PAYLOAD_TOO_LARGE,
    "ERR the body has more arguments than fit into maxmemory-clients; send fewer at once. Nothing \
     was done",
);

/// The responses of one HTTP connection.
pub(super) struct ResponseMemory {
    account: Arc<MemoryAccount>,
    evicted: Arc<Notify>,
    /// True if the next response has the reply of a write.
    is_owed: Cell<bool>,
}

/// A body whose memory is given back with its last byte.
struct CountedBody {
    bytes: Bytes,
    _room: Reservation,
}

impl AsRef<[u8]> for CountedBody {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl ResponseMemory {
    pub(super) fn new(memory: &Arc<ClientMemory>) -> Self {
        let (account, evicted) = (memory.account(), Arc::new(Notify::new()));
        let notified = evicted.clone();
        account.set_eviction(move || notified.notify_one());
        Self {
            account,
            evicted,
            is_owed: Cell::new(false),
        }
    }

    /// Notes commands whose replies go into the next response.
    pub(super) fn note_batch(&self, batch: &CommandBatch) {
        self.is_owed.set(self.is_owed.get() || batch.has_write());
    }

    /// Waits until the connection has to be closed to make room for others.
    pub(super) async fn evicted(&self) {
        self.evicted.notified().await;
    }

    /// Checks that a request which takes this much memory fits at all.
    pub(super) fn check_request(&self, bytes: usize) -> Result<(), HttpError> {
        self.account
            .could_hold(bytes)
            .then_some(())
            .ok_or(TOO_MANY_ARGUMENTS)
    }

    /// Checks that replies fit as JSON, in which one byte can take six.
    pub(super) fn check_json(&self, replies: &[u8]) -> Result<(), HttpError> {
        let size_of = |byte: &u8| match byte {
            b'\r' | b'\n' | b'"' | b'\\' => 2,
            ..b' ' => 6,
            0x80.. => 3,
            _ => 1,
        };
        let fits = replies.len() < COUNTED_BYTES
            || self.account.could_hold(replies.iter().map(size_of).sum());
        fits.then_some(()).ok_or(TOO_LARGE)
    }

    /// Counts the body of a response. If there is no room, the connection is evicted.
    pub(super) fn count(&self, response: &mut HttpResponse) {
        let is_owed = self.is_owed.take();
        if let ResponseBody::Whole(body) = response.body_mut()
            && body.len() >= COUNTED_BYTES
        {
            let room = Reservation::new(self.account.clone());
            if is_owed {
                room.owe(0);
            }
            room.resize(body.len());
            room.note_unread(body.len());
            let bytes = std::mem::take(body);
            *body = Bytes::from_owner(CountedBody { bytes, _room: room });
        }
    }
}
