//! Who decides on the order of a group's entries: this node alone, or the members by consensus.

pub(super) mod local;
pub(crate) mod member;
pub(crate) mod replica;
