//! Streams: commands that add, trim and read entries, and manage consumer groups.
//!
//! Times of entries and deliveries are log times. As in Redis, WATCH notices changes of entries,
//! but not changes within a group.

pub(crate) mod add;
pub(crate) mod claim;
pub(crate) mod delete;
pub(crate) mod edit;
pub(crate) mod group;
pub(crate) mod id;
pub(crate) mod idle;
pub(crate) mod info;
mod lag;
pub(crate) mod nack;
pub(crate) mod pending;
pub(crate) mod producers;
pub(crate) mod range;
pub(crate) mod read;
mod read_group;
pub(crate) mod reply;
#[cfg(test)]
mod tests;

pub(crate) use read_group::{is_seen, no_group_to_read, would_wait_in_group};

use crate::commands::{Category, CommandError, DEFAULT, Family, Group, Keys};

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
