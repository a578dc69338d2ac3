//! Clusters that grow and shrink without a file.
//!
//! The root group decides only what needs agreement: the number of a new node, and that a node is
//! forgotten. Everything else is in the [`Roster`], which each node keeps on its disk and merges
//! with those of others. So nodes can change their addresses while no group has a majority, and
//! even if that is the reason why none has.
//!
//! `roster` has the data and `codec` its bytes. `exchange` spreads changes over links, without I/O.
//! `service` drives it and puts the result in force. Nodes without a link use `calls`, to an address
//! that `seed` examines. `forget` removes a node.
//!
//! Not here: flags, and the change of a running node's engine (`group::conversion`).

mod calls;
mod codec;
mod exchange;
mod forget;
mod roster;
mod seed;
mod service;
#[cfg(test)]
mod tests;

pub use calls::ask_to_join;
pub use exchange::RosterExchange;
pub use roster::{Roster, RosterRow};
pub use seed::{JoinError, LoneNode, Seed};
pub use service::{RosterConfig, RosterService};
