//! Gives groups the policies of the cluster.
//!
//! **Invariant: a group has logged the policies of a prefix before the reply to `PREFIX SET`, if it
//! has keys of it, and before keys arrive from a group that has logged them.** Besides, each leader
//! logs what its node learns, which covers groups that are new or were away.

use bailiwick_authority::policy::Policies;
use bailiwick_replication::GroupId;

use super::internal_request::{self, Failure, SentRequest};
use crate::node_core::NodeCore;

/// Has all these groups log the policies at once, unless they are known to have them. Blocks.
///
/// # Errors
/// The first group of which that is not known, and why. The others are served all the same.
pub fn copy_to(
    node: &NodeCore,
    policies: &Policies,
    groups: impl IntoIterator<Item = GroupId>,
) -> Result<(), (GroupId, Failure)> {
    let version = policies.version();
    let due = groups
        .into_iter()
        .filter(|it| !is_logged(node, policies, *it));
    let sent = Vec::from_iter(due.map(|group| (group, send(node, policies, group))));
    let mut outcome = Ok(());
    for (group, sent) in sent {
        match sent.wait() {
            Ok(_) => node.policies.note_logged(group, version),
            Err(failure) => outcome = outcome.and(Err((group, failure))),
        }
    }
    outcome
}

/// Whether a group is known to have logged these policies, or newer ones.
#[must_use]
pub fn is_logged(node: &NodeCore, policies: &Policies, group: GroupId) -> bool {
    node.policies.logged_by(group) >= policies.version()
}

/// Asks a group to log the policies.
pub fn send(node: &NodeCore, policies: &Policies, group: GroupId) -> SentRequest {
    let (version, content) = (policies.version().to_string(), &policies.table().content);
    internal_request::send(
        node,
        group,
        &[b"_COPYPOLICIES", version.as_bytes(), content],
    )
}
