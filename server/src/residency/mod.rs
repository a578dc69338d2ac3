//! Where the bytes of a prefix are, and the node's part in the rule `WITHIN`.
//!
//! Each node answers for its own files (`holding`), and purges them itself (`purge`). The client's
//! node asks all of them (`survey`), also before and after it sets a rule (`rule`). `breaches` finds
//! what needs attention, and `region` keeps a node with data where it is.
//! `docs/internals/residency.md` has the invariants.

pub(crate) mod breaches;
mod feeds;
pub(crate) mod holding;
mod marks;
pub(crate) mod purge;
pub(crate) mod region;
pub(crate) mod rule;
pub(crate) mod survey;
