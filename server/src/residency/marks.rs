//! The file `PURGED`, in which a node notes for which prefixes it has purged its files.
//!
//! A line has a prefix in hexadecimal, and the [history](super::holding) of its keys on this node at
//! that time. Other lines are ignored, so a damaged file only calls for another purge.

use bailiwick_replication::{DataDir, Error};

const FILE: &str = "PURGED";
/// Maximum number of lines; the oldest give way.
const MARKS_MAX: usize = 1024;

/// Returns the prefixes that `head` begins with and that were purged, with their histories.
pub(super) fn above<'h>(data: &DataDir, head: &'h [u8]) -> Vec<(&'h [u8], u64)> {
    let name = hexadecimal(head);
    let mark = |line: &str| {
        let (prefix, history) = line.split_once(' ')?;
        let len = name.starts_with(prefix).then_some(prefix.len() / 2)?;
        Some((&head[..len], history.parse().ok()?))
    };
    read(data).lines().filter_map(mark).collect()
}

/// Notes a purge.
pub(super) fn add(data: &DataDir, prefix: &[u8], history: u64) -> Result<(), Error> {
    let (name, before) = (hexadecimal(prefix) + " ", read(data));
    let others = before.lines().filter(|line| !line.starts_with(&name));
    let mut text = format!("{name}{history}\n");
    text.extend(others.take(MARKS_MAX - 1).flat_map(|line| [line, "\n"]));
    data.replace(FILE, text.as_bytes())
}

fn read(data: &DataDir) -> String {
    std::fs::read_to_string(data.path().join(FILE)).unwrap_or_default()
}

fn hexadecimal(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
