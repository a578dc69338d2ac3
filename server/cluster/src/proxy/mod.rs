//! Requests of this node's clients that other groups execute, and requests of other nodes' clients
//! that groups of this node execute.
//!
//! A client may ask any node for any key. A request for a group in which this node has no group
//! replica goes to a member of that group and comes back with replies: one hop, whatever the number
//! of nodes. [`RequestSender`] is the asking side, [`proxy_handler`] the serving one; both do no
//! I/O. `proxy_server` has the threads that serve, `group::proxy_message` defines the messages, and
//! [`Proxy`] joins them with the links.
//!
//! Writes are executed once, whatever breaks meanwhile: the asking node gives each request batch a
//! number of its own, which is recorded in the executing group's log, and the group keeps the
//! replies until the asking node confirms them.

mod cold_reads;
mod group_queue;
mod outages;
mod outcome;
pub mod proxy_handler;
mod proxy_server;
mod read_traces;
mod request_batch;
mod request_sender;
mod service;
mod work_queue;

pub(crate) use outcome::distribute;
pub use request_sender::{Groups, RequestSender, Timeouts};
pub use service::Proxy;
