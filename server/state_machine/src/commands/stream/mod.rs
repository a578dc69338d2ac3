//! Streams: commands that add, trim and read entries, and manage consumer groups.
//!
//! Times of entries and deliveries are log times. As in Redis, WATCH notices changes of entries,
//! but not changes within a group.

pub(super) mod add;
pub(super) mod claim;
pub(super) mod delete;
pub(super) mod edit;
pub(super) mod group;
pub(super) mod id;
pub(super) mod idle;
pub(super) mod info;
mod lag;
pub(super) mod nack;
pub(super) mod pending;
pub(super) mod producers;
pub(super) mod range;
pub(super) mod read;
mod read_group;
pub(super) mod reply;
#[cfg(test)]
mod tests;

pub(super) use read_group::{is_seen, no_group_to_read, would_wait_in_group};

use super::{Category, CommandError, DEFAULT, Group, Keys};
use crate::commands::Family;

/// Common fields of the rows about streams.
const ROW: Family = Family {
    categories: Category::Stream as u32,
    keys: Keys::FIRST,
    group: Group::Stream,
    since: "5.0.0",
    ..DEFAULT
};

/// Returns the error about a key without the group, followed by a text of the command.
fn no_group(key: &[u8], group: &[u8], behind: &str) -> CommandError {
    let (key, group) = (text(key), text(group));
    CommandError::composed(format!(
        "NOGROUP No such key '{key}' or consumer group '{group}'{behind}"
    ))
}

/// Returns the error about a missing group in an existing stream.
fn no_group_in(key: &[u8], group: &[u8]) -> CommandError {
    let (key, group) = (text(key), text(group));
    CommandError::composed(format!(
        "NOGROUP No such consumer group '{group}' for key name '{key}'"
    ))
}

/// Returns the error about a subcommand's arguments.
fn bad_subcommand(container: &str, name: &[u8]) -> CommandError {
    let name = text(&name[..name.len().min(128)]);
    CommandError::composed(format!(
        "ERR unknown subcommand or wrong number of arguments for '{name}'. Try {container} HELP."
    ))
}

fn text(bytes: &[u8]) -> std::borrow::Cow<'_, str> {
    String::from_utf8_lossy(bytes)
}
