//! [`RemoteCalls`]: requests that only a certain node can answer, such as a member of a group.
//!
//! They are for operators and the planner, so each runs on a thread of its own and may block. The
//! asking node has checked its client's rights. Nodes below level 7 are not asked.
//!
//! ```text
//! message = REQUEST u8 | number | RESP version u8 | request
//!         | REPLY u8 | number | reply, which is empty if the node is the wrong one to ask
//! ```

mod asking;
mod request;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::Sender;
use std::sync::{Arc, OnceLock, Weak};

use bailiwick_frame::{Encoder, Protocol};
use bailiwick_keyspace::codec::{DecodeError, Reader, put_varint};
use bailiwick_replication::link::{Frame, Hello};
use bailiwick_replication::{GroupId, NodeId};
use bailiwick_state_machine::commands::Outcome;
use bytes::Bytes;
use parking_lot::Mutex;

pub use asking::Patience;
use bailiwick_directory::node_key::PublicKey;
use bailiwick_group::attention::Attention;
use bailiwick_group::group::{Host, NodeServices};
use bailiwick_group::service::Service;
use bailiwick_runtime::ThreadPool;
pub use request::RemoteRequest;

const REQUEST: u8 = 1;
const REPLY: u8 = 2;

/// Maximum number of requests that a node works on for others.
const SERVED_MAX: usize = 64;

/// Answers a request. It writes nothing if this node is the wrong one to ask.
pub type Handler = dyn Fn(RemoteRequest, &mut Encoder<'_>) -> Outcome + Send + Sync;

/// Why a node has not answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unanswered {
    /// It has done nothing.
    NotDone,
    /// The request was sent, and may have been carried out.
    Lost,
}

/// A node, with its reply or the reason why there is none.
pub type NodeReply = (NodeId, Result<Bytes, Unanswered>);

struct Attached {
    host: Weak<Host>,
    attention: Arc<Attention>,
    handler: Box<Handler>,
    served: AtomicUsize,
}

/// Sends requests, and answers those of other nodes.
#[derive(Default)]
pub struct RemoteCalls {
    attached: OnceLock<Arc<Attached>>,
    last: AtomicU64,
    waiting: Mutex<BTreeMap<(NodeId, u64), Sender<NodeReply>>>,
}

impl RemoteCalls {
    /// Begins the service.
    pub fn attach(&self, host: &Arc<Host>, attention: Arc<Attention>, handler: Box<Handler>) {
        // A late reply to an earlier run of this node must fit no request of this one.
        self.last.store(host.incarnation() << 32, Ordering::Relaxed);
        self.attached.get_or_init(|| {
            Arc::new(Attached {
                host: Arc::downgrade(host),
                attention,
                handler,
                served: AtomicUsize::new(0),
            })
        });
    }

    fn receive(&self, from: NodeId, payload: &Bytes) -> Result<(), DecodeError> {
        let mut reader = Reader::new(payload);
        match (reader.array()?, reader.varint()?, self.attached.get()) {
            ([REPLY], number, _) => {
                if let Some(sender) = self.waiting.lock().remove(&(from, number)) {
                    // The caller may have given up.
                    let _ = sender.send((from, unless_empty(payload.slice(reader.at()..))));
                }
            }
            ([REQUEST], number, Some(attached)) => {
                let protocol = match reader.array()? {
                    [3] => Protocol::Resp3,
                    _ => Protocol::Resp2,
                };
                let request = RemoteRequest::take(&mut reader).ok();
                if !request.is_some_and(|it| attached.serve((from, number), it, protocol)) {
                    attached.send(from, head(REPLY, number));
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl Attached {
    /// Answers on another thread; false if too many calls are under way.
    fn serve(
        self: &Arc<Self>,
        (from, number): (NodeId, u64),
        request: RemoteRequest,
        protocol: Protocol,
    ) -> bool {
        let this = self.clone();
        let answer = move || {
            this.send(from, this.answer(request, protocol, head(REPLY, number)));
            this.served.fetch_sub(1, Ordering::Relaxed);
        };
        let has_room = self.served.fetch_add(1, Ordering::Relaxed) < SERVED_MAX;
        if has_room {
            ThreadPool::named("remote-call").run(answer);
        } else {
            self.served.fetch_sub(1, Ordering::Relaxed);
        }
        has_room
    }

    /// Appends the reply to `bytes`.
    fn answer(&self, request: RemoteRequest, protocol: Protocol, mut bytes: Vec<u8>) -> Vec<u8> {
        let mut out = Encoder::new(&mut bytes, protocol);
        if let Err(error) = (self.handler)(request, &mut out) {
            out.error(&error.to_string());
        }
        bytes
    }

    fn send(&self, to: NodeId, message: Vec<u8>) {
        if let Some(host) = self.host.upgrade() {
            // If the link is down, the other node has noticed.
            host.links().send(to, Service::Remote.frame(message.into()));
        }
    }
}

fn unless_empty(reply: Bytes) -> Result<Bytes, Unanswered> {
    match reply.is_empty() {
        true => Err(Unanswered::NotDone),
        false => Ok(reply),
    }
}

fn head(kind: u8, number: u64) -> Vec<u8> {
    let mut message = vec![kind];
    put_varint(&mut message, number);
    message
}

impl NodeServices for RemoteCalls {
    fn admit_key(&self, _: &Hello, _: PublicKey) -> Result<(), PublicKey> {
        Ok(())
    }

    fn up(&self, _: &Hello) {}

    fn down(&self, node: NodeId) {
        let mut waiting = self.waiting.lock();
        for (_, sender) in waiting.extract_if((node, 0)..=(node, u64::MAX), |_, _| true) {
            // The caller may have given up.
            let _ = sender.send((node, Err(Unanswered::Lost)));
        }
    }

    fn received(&self, from: NodeId, frames: Vec<Frame>) {
        for frame in frames {
            if let Err(error) = self.receive(from, &frame.payload) {
                tracing::warn!(peer = from.0, %error, "a request of another node cannot be read");
            }
        }
    }

    fn called_for(&self, _: NodeId, _: GroupId) {}
}
