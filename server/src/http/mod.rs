//! The HTTP port: health checks, Upstash's REST protocol, keys as resources, and the console.
//!
//! `server` runs each connection on the worker thread that accepted it, and `router` chooses the
//! handler of a request. Before anything that is not public, `origin` keeps foreign web pages out
//! and `auth` finds the user.
//!
//! **Commands are not executed here.** `bridge` sends them over a socket pair to an ordinary
//! connection, so permissions, routing, transactions and statistics are those of every client, and
//! the code for Redis's protocol knows nothing of HTTP.
//!
//! Failures are responses with a status and `{"error": "CODE text"}`.
//!
//! Not done here: HTTP/2, compression, cookies.

mod auth;
mod batch;
mod body;
mod bridge;
mod cluster;
mod console;
mod documents;
mod events;
mod health;
mod json;
mod keys;
mod memory;
mod metrics;
mod origin;
mod peer;
mod request;
mod resource;
mod response;
mod router;
mod server;
mod sync_token;
mod transport;
mod upstash;

pub(crate) use server::acceptor;
