//! TCP for hosts with several addresses: resolving a name, connecting and listening.
//!
//! Invariant: no connect timeout includes name resolution, which takes several seconds while the
//! first name server is down. So [`connect`] takes only IP addresses.

mod connecting;
mod listening;
mod lookup;

pub use connecting::connect;
pub(crate) use connecting::first_to_answer;
pub use listening::{ListeningPort, is_unavailable};
pub use lookup::{look_up, look_up_async};
