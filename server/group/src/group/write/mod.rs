//! The way of a write through a group, whoever orders the entries.
//!
//! 1. `build` makes an entry: its head, the group's housekeeping (`feed_trimming`, `eviction`,
//!    `limits`), and proposals (`encode`), without the writes that are refused (`refusal`).
//! 2. The entry is ordered and stored (`order`).
//! 3. The state machine's [`Executor`](bailiwick_state_machine::state::Executor) runs it, and hands
//!    the replies for this node's clients to `replies`.
//! 4. `failures` adds to the entry which writes have met damage.
//! 5. `applied` tells the rest of the node what it did.

pub(super) mod applied;
pub(super) mod build;
pub(super) mod encode;
pub(super) mod eviction;
pub(super) mod failures;
pub(super) mod feed_trimming;
mod finished_mark;
pub(super) mod limits;
pub(super) mod refusal;
pub(super) mod replies;
pub(super) mod traces;
