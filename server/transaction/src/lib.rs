//! Requests whose keys belong to several groups: the part of the node whose client has sent one.
//!
//! A connection hands a proposal to [`submit`], and gets it back with its replies. `path` chooses how
//! it runs. A read is a *snapshot*, without locks and without the log. Anything else waits in a `lane`
//! for company, and then commits in one of three ways:
//!
//! | commit path | for | module |
//! |---|---|---|
//! | joint shares | commands that the shards of a lone node can each run for their own keys | `joint::shares` |
//! | joint steps | scripts and other central steps on these shards | `joint::steps` |
//! | two phases | everything else, and whatever a joint commit has refused | `two_phase` |
//!
//! All of them divide commands with [`split`]. `docs/internals/transactions.md` has the protocol.
//!
//! *Invariant: the coordinator has no essential state.* It may stop at any point; the leaders of the
//! groups settle what it leaves (`handoff::settling`).
//!
//! There are no threads, clocks or links here, only [`GroupAccess`] and [`NodeAccess`], so the simulator
//! runs this code, too.

#![forbid(unsafe_code)]
#![cfg_attr(
    test,
    allow(
        clippy::unwrap_used,
        reason = "a test that fails by panicking fails as it should"
    )
)]

mod access;
mod census;
mod fit;
mod hints;
mod joint;
mod lane;
mod optimization;
mod path;
mod reply;
mod request;
pub mod split;
pub mod two_phase;
mod waits;

pub use access::{Distance, GroupAccess, Release};
pub use census::{Census, HAS_OPEN_KEYS};
pub use fit::{BatchClass, BatchFit, MAX_BATCH_STEPS, fit, fit_routed};
pub use hints::ScriptHints;
pub use joint::{Round, RoundWork};
pub use lane::{Lanes, NodeAccess, ReleaseWatch, Report, Submitter, Turn};
pub use optimization::{Optimization, Optimizations};
pub use path::{Terms, submit};
pub use request::{locks_whole_groups, named_keys};
pub use two_phase::{Effort, reservation, withdrawal};
