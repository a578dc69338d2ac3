//! Chord: nodes stand on a ring, know O(log n) others, and reach any place in O(log n) steps.
//!
//! A [`Ring`] is the part of one node. It keeps a [`Table`] of successors, predecessors and
//! fingers, and offers two things on top of it: a *look-up* carries a question to the first node at
//! or after a position, and a *broadcast* carries news to every node once.
//!
//! Messages may be lost, and nodes may crash or be cut off at any time. A node that does not answer
//! is taken out of the table, and tried again later; that is also how the parts of a divided ring
//! find each other. Look-ups go around such nodes. Broadcasts do not: their users repair what was
//! missed.
//!
//! Not here: sockets, clocks, random numbers, and the meaning of questions and news. Nodes are
//! trusted to follow the protocol.

#![forbid(unsafe_code)]

mod message;
mod position;
mod ring;
mod table;

pub use message::{Broadcast, Lookup, Message, PAYLOAD_BYTES_MAX};
pub use position::{Id, Interval, Position};
pub use ring::{Config, Event, Ring};
pub use table::{COPIES, LIST_LENGTH, Table};
