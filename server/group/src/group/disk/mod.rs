//! What a group does about a disk that is full, stalled or loses files, and what is known to be on it.

pub(crate) mod background;
pub(crate) mod presence;
pub(crate) mod space;
pub(crate) mod stall;
pub(crate) mod synced;
