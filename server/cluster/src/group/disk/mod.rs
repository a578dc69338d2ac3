//! What a group does about a disk that is full or stalled, and what is known to be on it.

pub(crate) mod space;
pub(crate) mod stall;
pub(crate) mod synced;
