//! The state that an HTTP connection keeps between requests.

use std::cell::Cell;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::os::fd::RawFd;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bailiwick_group::trace::Traceparent;
use bailiwick_state_machine::acl::User;
use bytes::Bytes;
use hyper::StatusCode;

use super::batch::CommandBatch;
use super::body::BodyRoom;
use super::bridge::Bridge;
use super::memory::ResponseMemory;
use super::request::{HttpRequest, header};
use super::response::{HttpError, check_reply};
use super::sync_token::RequestReads;
use super::transport::Transport;
use crate::clients::ClientFlag;
use crate::connection::Ends;
use crate::node::Node;
use crate::worker::Worker;

/// Interval at which a command whose client has closed its side is checked for whether it waits.
const BLOCKED_POLL: Duration = Duration::from_millis(2);

const ABANDONED: HttpError = HttpError::fixed(
    StatusCode::INTERNAL_SERVER_ERROR,
    "UNCERTAIN a command waited while the client had closed its side; others may have been executed",
);

/// The client at the other end of an HTTP connection.
///
/// Invariant: no request sees anything of an earlier one. A proxy may send requests of different
/// people over the same connection.
pub(super) struct HttpPeer {
    pub(super) worker: Rc<Worker>,
    pub(super) room: Arc<BodyRoom>,
    pub(super) transport: Transport,
    /// File descriptor of the socket.
    fd: RawFd,
    pub(super) address: SocketAddr,
    pub(super) local_address: SocketAddr,
    /// Common name of the client's certificate.
    pub(super) common_name: Option<String>,
    pub(super) memory: ResponseMemory,
    /// The bridge of the last request, if it is as good as a new one.
    idle_bridge: Cell<Option<Bridge>>,
    /// The trace that the present request belongs to.
    traceparent: Cell<Option<Traceparent>>,
    pub(super) reads: RequestReads,
}

impl HttpPeer {
    pub(super) fn new(
        worker: Rc<Worker>,
        room: Arc<BodyRoom>,
        transport: Transport,
        fd: RawFd,
        (address, local_address): (SocketAddr, SocketAddr),
    ) -> Self {
        Self {
            memory: ResponseMemory::new(&worker.node.clients.memory),
            worker,
            room,
            transport,
            fd,
            address,
            local_address,
            common_name: None,
            idle_bridge: Cell::new(None),
            traceparent: Cell::new(None),
            reads: RequestReads::default(),
        }
    }

    pub(super) fn node(&self) -> &Arc<Node> {
        &self.worker.node
    }

    /// Returns the time for which the node waits for this client.
    pub(super) fn timeout(&self) -> Duration {
        Duration::from_secs(self.node().settings.load().http.timeout_s.into())
    }

    pub(super) fn max_response_bytes(&self) -> usize {
        // Replies are copied on their way into a response.
        let room = self.node().clients.memory.limits().total_bytes / 2;
        room.min(self.node().settings.load().http.max_response_bytes as usize)
    }

    /// Takes the header `traceparent` of a new request. The standard says to ignore a malformed one.
    pub(super) fn note_traceparent(&self, request: &HttpRequest) {
        let text = header(request, "traceparent").unwrap_or_default();
        self.traceparent.set(Traceparent::parse(text.as_bytes()));
    }

    /// Runs commands, and returns one reply in RESP2 for each. If the client disconnects while a
    /// command waits for keys, the bridge is dropped, which ends it.
    pub(super) async fn run(
        &self,
        user: &Arc<User>,
        batch: &CommandBatch,
    ) -> Result<Vec<Bytes>, HttpError> {
        let mut bridge = self.take_bridge(user)?;
        let client = bridge.client().clone();
        self.memory.note_batch(batch);
        let is_abandoned = async {
            poll_fn(|context| self.transport.poll_end(context)).await;
            while !client.has(ClientFlag::Blocked) {
                tokio::time::sleep(BLOCKED_POLL).await;
            }
        };
        let replies = tokio::select! {
            biased;
            replies = bridge.exchange(batch, self.max_response_bytes()) => replies?,
            () = is_abandoned, if batch.may_block() => return Err(ABANDONED),
        };
        self.keep_bridge(bridge, batch);
        Ok(replies)
    }

    /// Runs MULTI and then commands that end with EXEC. Returns its reply, or the first refusal.
    pub(super) async fn run_after_multi(
        &self,
        user: &Arc<User>,
        batch: &CommandBatch,
    ) -> Result<Bytes, HttpError> {
        self.run_after_multi_on(self.take_bridge(user)?, batch)
            .await
    }

    /// The same on a bridge that may be watching keys.
    pub(super) async fn run_after_multi_on(
        &self,
        mut bridge: Bridge,
        batch: &CommandBatch,
    ) -> Result<Bytes, HttpError> {
        let max_bytes = self.max_response_bytes();
        self.memory.note_batch(batch);
        // MULTI is sent alone: if it is refused, the commands must not run one by one.
        let multi = CommandBatch::of(&[b"MULTI"]);
        check_reply(&bridge.exchange(&multi, max_bytes).await?[0])?;
        let mut replies = bridge.exchange(batch, max_bytes).await?;
        replies.iter().try_for_each(|reply| check_reply(reply))?;
        self.keep_bridge(bridge, batch);
        Ok(replies.pop().unwrap_or_default())
    }

    fn keep_bridge(&self, bridge: Bridge, last: &CommandBatch) {
        self.reads.take_back(bridge.client());
        if !last.changes_session() {
            self.idle_bridge.set(Some(bridge));
        }
    }

    /// Returns a bridge that the caller has to itself.
    pub(super) fn take_bridge(&self, user: &Arc<User>) -> Result<Bridge, HttpError> {
        let bridge = self.idle_or_new_bridge(user)?;
        bridge.set_traceparent(self.traceparent.get());
        self.reads.lend(bridge.client());
        Ok(bridge)
    }

    fn idle_or_new_bridge(&self, user: &Arc<User>) -> Result<Bridge, HttpError> {
        if let Some(bridge) = self
            .idle_bridge
            .take()
            .filter(|idle| idle.is_ready_for(user))
        {
            return Ok(bridge);
        }
        let ends = Ends {
            peer: self.address.to_string(),
            local: self.local_address.to_string(),
        };
        Bridge::open(&self.worker, ends, self.fd, user)
    }
}
