//! What a row of the command table consists of, and how rows are found and shown.

pub(crate) mod categories;
pub(crate) mod claims;
pub(crate) mod command;
pub mod docs;
pub(crate) mod flags;
pub(crate) mod key_positions;
pub(crate) mod key_uses;
pub(crate) mod levels;
pub(crate) mod modules;
pub(crate) mod node_command;
pub(crate) mod registry;
