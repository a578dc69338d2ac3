//! Passes a `SCRIPT FLUSH` on to a group that was away or is new, without waiting for a client's call.

use bailiwick_replication::{Feature, GroupId};
use bailiwick_state_machine::commands::FoundScripts;

use super::internal_request::{self, Failure, Reply};
use crate::node_core::NodeCore;

/// Gives two groups the higher of their generations of scripts. That of the `own` group is known. Blocks.
///
/// # Errors
/// One of them does not answer.
pub fn align(
    node: &NodeCore,
    (own, generation): (GroupId, u64),
    other: GroupId,
) -> Result<(), Failure> {
    if !node.has(Feature::SCRIPT_CHANGES_ACROSS_GROUPS) {
        return Ok(());
    }
    let aligned = internal_request::run(node, other, &[b"_FINDSCRIPTS"]).and_then(|reply| {
        let found = match reply {
            Reply::Bulk(Some(bytes)) => FoundScripts::decode(&bytes),
            _ => None,
        };
        let Some(found) = found.filter(|it| it.generation != generation) else {
            return Ok(());
        };
        let behind = if found.generation < generation {
            other
        } else {
            own
        };
        let latest = generation.max(found.generation).to_string();
        internal_request::run(node, behind, &[b"_FLUSHSCRIPTS", latest.as_bytes()]).map(drop)
    });
    match aligned {
        // A group stays below level 8 until its leader has heard from all members.
        Err(failure) if failure.is_unsupported() => Ok(()),
        outcome => outcome,
    }
}
