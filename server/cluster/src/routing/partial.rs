//! What routing needs on a node with a partial directory.
//!
//! Such a node sends a request to the best known group, which names the right one. That must not make
//! a healthy prefix depend on the groups above it, so the ring is asked when one of them is silent.

use std::time::Duration;

use bailiwick_authority::authority::MAX_PREFIX_BYTES;
use bailiwick_replication::{Feature, GroupId};
use bailiwick_runtime::Wait;
use bailiwick_state_machine::commands::{CommandError, Outcome};

use crate::node_core::NodeCore;
use crate::overlay::ListingCoverage;

/// Maximum wait for the ring; long enough to go around a node that hangs.
pub const LOOKUP_TIMEOUT: Duration = Duration::from_secs(4);
/// Pause before an incomplete listing is repeated.
const LISTING_PAUSE: Duration = Duration::from_secs(1);
/// Pause between two checks for missing records.
pub(super) const RECORDS_PAUSE: Duration = Duration::from_millis(20);

pub(super) const NO_RECORDS: CommandError = CommandError::text(
    "TRYAGAIN This node has not received the directory yet, and needs the root group or a node that \
     has it; see CLUSTER MEMBERS",
);
const INCOMPLETE: CommandError = CommandError::text(
    "TRYAGAIN This node has a partial directory, and the nodes that hold some of the prefixes do \
     not answer; see CLUSTER MEMBERS",
);

impl NodeCore {
    /// The silent group that seems to own a key, if a missing record could name another group.
    #[must_use]
    pub fn silent_guess(&self, key: &[u8]) -> Option<GroupId> {
        let silent = self.partial_directory()?.silent_groups();
        let view = self.cluster_node()?.directory.view();
        let (prefix, owner) = view.owner(key);
        // Neither an open prefix nor one with EACH has records below it.
        let is_doubtful = silent.contains(&owner.group)
            && view.open().route(key).is_none()
            && self.policies().each(key).is_none_or(|it| it.0 != prefix)
            && !self.replica_serves(owner.group, key);
        is_doubtful.then_some(owner.group)
    }

    /// Opens the links to the members of a group.
    pub fn link_with(&self, group: GroupId) {
        let Some(cluster_node) = self.cluster_node() else {
            return;
        };
        let (host, members) = (cluster_node.host(), cluster_node.members_to_ask(group));
        for member in members.into_iter().filter(|it| *it != host.me().node) {
            host.links().need(member);
        }
    }

    /// Whether prefixes that begin with `head` may be missing, because this node has started without
    /// its saved records, and no other node has supplied them yet.
    #[must_use]
    pub fn awaits_records(&self, head: &[u8]) -> bool {
        let Some(directory) = self.cluster_node().map(|it| &it.directory) else {
            return false;
        };
        let (view, replicas) = (directory.snapshot(), self.group_replicas.all());
        let owners = || view.owners_with(head).map(|(_, owner)| owner.group);
        let is_unknown = |group: GroupId| view.group(group).is_none() && !view.is_dropped(group);
        // A replica knows the prefixes that its own group has handed out.
        owners().any(|group| {
            !replicas
                .get(&group)
                .is_some_and(|it| it.standing().takes_part())
        }) && (owners().chain(replicas.keys().copied()).any(is_unknown)
            || directory.with_store(|store| store.root_history().is_empty()))
    }

    /// Waits until the directory has all prefixes that begin with `head`. Blocks.
    ///
    /// # Errors
    /// Some may still be missing after `request-timeout`.
    pub fn complete_directory(&self, head: &[u8]) -> Outcome {
        let wait = Wait::at_most(self.group_replicas.request_timeout()).every(RECORDS_PAUSE);
        while self.awaits_records(head) {
            if !wait.again() {
                return Err(NO_RECORDS);
            }
        }
        let overlay = self.partial_directory();
        let Some(overlay) = overlay.filter(|_| head.len() <= MAX_PREFIX_BYTES) else {
            return Ok(());
        };
        let wait = Wait::at_most(self.group_replicas.request_timeout()).every(LISTING_PAUSE);
        loop {
            match overlay.list(head, LOOKUP_TIMEOUT) {
                ListingCoverage::Complete => return Ok(()),
                ListingCoverage::Reachable if !self.has(Feature::ISOLATED_GROUPS) => {
                    return Ok(());
                }
                _ if wait.again() => {}
                _ => return Err(INCOMPLETE),
            }
        }
    }
}
