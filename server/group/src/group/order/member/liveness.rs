//! Checks that a change of members or of the leader leaves the group available.
//!
//! *Invariant: the leader proposes new members only if a majority of them is live, and hands over on
//! request only to a live member.* A member is live if it is linked with the data directory that the
//! group knows, takes part in consensus, and has been heard since the change began. A link alone
//! proves nothing, because it outlasts a hung node by up to a second.

use bailiwick_replication::NodeId;
use bailiwick_replication::consensus::Member as MemberId;

use super::{Change, Member};

/// The reason why a member is not live.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
enum Unavailability {
    #[error("cannot be reached")]
    Unreachable,
    #[error("has lost its data directory")]
    Stranger,
    #[error("does not respond")]
    Silent,
    #[error("is fetching a checkpoint")]
    Downloading,
    #[error("is catching up, or its disk does not respond")]
    Idle,
    #[error("has a full disk")]
    Full,
}

/// The members that keep a change from being made.
pub(super) struct UnavailableMembers {
    /// The error for the operator.
    pub(super) refusal: String,
    /// A number that grows while they catch up.
    pub(super) progress: u64,
    /// True if one of them needs a checkpoint, during which it reports no progress.
    pub(super) is_downloading: bool,
    /// True if one of them has no link, or another data directory.
    pub(super) is_disconnected: bool,
}

impl Member {
    /// Checks a change that began at `since`. A node that joins must have caught up.
    pub(super) fn check_liveness(
        &self,
        change: Change,
        since: u64,
    ) -> Result<(), UnavailableMembers> {
        let configuration = self.replica.configuration();
        let judge = |it: &MemberId| Some((it.node, self.unavailability(*it, since)?));
        let mut missing = Vec::from_iter(configuration.members.iter().filter_map(judge));
        // Full disks already stop writes then, and other members are the remedy.
        if self.is_held_up_by_disks() {
            missing.retain(|(_, reason)| *reason != Unavailability::Full);
        }
        let (tolerated, consequence) = if let Change::Transfer(target) = change {
            missing.retain(|(node, _)| *node == target);
            (0, "leadership cannot be transferred")
        } else {
            let stays = |node| ![change.leaver(), change.joiner()].contains(&Some(node));
            missing.retain(|(node, _)| stays(*node));
            let staying = configuration.members.iter().filter(|it| stays(it.node));
            let size = staying.count() + usize::from(change.joiner().is_some());
            (
                size.saturating_sub(1) / 2,
                "the group would have no live majority",
            )
        };
        if missing.len() <= tolerated {
            return Ok(());
        }
        let reports = missing
            .iter()
            .filter_map(|(node, _)| self.replica.status_of(*node));
        Err(UnavailableMembers {
            refusal: refusal(consequence, &missing),
            progress: reports.map(|(it, _)| it.durable.min(it.applied).0).sum(),
            is_disconnected: missing.iter().any(|(_, it)| {
                matches!(it, Unavailability::Unreachable | Unavailability::Stranger)
            }),
            is_downloading: missing
                .iter()
                .any(|(_, it)| *it == Unavailability::Downloading),
        })
    }

    fn unavailability(&self, member: MemberId, since: u64) -> Option<Unavailability> {
        if member == self.replica.member() {
            return self.is_full.then_some(Unavailability::Full);
        }
        let Some(peer) = self.peers.get(&member.node) else {
            return Some(Unavailability::Unreachable);
        };
        let (status, heard_at) = self.replica.status_of(member.node).unwrap_or_default();
        Some(match () {
            () if peer.disk != member.disk => Unavailability::Stranger,
            () if heard_at <= since => Unavailability::Silent,
            () if status.is_idle && status.decided < self.replica.trimmed() => {
                Unavailability::Downloading
            }
            () if status.is_idle => Unavailability::Idle,
            () if status.is_full => Unavailability::Full,
            () => return None,
        })
    }
}

fn refusal(consequence: &str, missing: &[(NodeId, Unavailability)]) -> String {
    let reasons = missing
        .iter()
        .map(|(node, reason)| format!("node {node} {reason}"));
    let reasons = Vec::from_iter(reasons).join("; ");
    format!("{consequence}: {reasons}. Nothing was changed; see GROUP INFO")
}
