//! A connection's bytes apart from ordinary requests and replies: how it begins, lends its socket,
//! counts its memory, and sends pushes or the stream of a replica.

mod early_pushes;
pub(super) mod foreign;
mod handshake;
mod lend;
mod long_pipelines;
pub(super) mod memory;
pub(super) mod push;
mod replica;
mod sharing;
mod tls_end;
