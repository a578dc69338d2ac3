//! A member whose disk may lack entries that it had confirmed: how long it waits for the others,
//! and what the operator is told. The replica does the repair.

use bailiwick_runtime::rare;

use super::Member;
use crate::group::Fsync;

/// Maximum wait for enough other members, if the settings allow the last writes to be lost anyway.
const TIMEOUT_NS: u64 = 10_000_000_000;
/// Interval for repeating the message.
const SAY_AGAIN_NS: u64 = 10_000_000_000;

impl Member {
    pub(super) fn watch_healing(&mut self, now: u64) {
        let timeout = match self.shared.tuning.load().fsync {
            Fsync::Always => u64::MAX,
            Fsync::Interval | Fsync::Never => TIMEOUT_NS,
        };
        self.replica.set_healing_timeout(timeout);
        let (group, is_healing) = (self.shared.name(), self.replica.is_healing());
        match self.healing_told_at {
            None if is_healing => tracing::error!(
                group,
                "this node's disk may lack writes that it had confirmed: its data directory is a \
                 copy, or the machine lost power without fsync always. It does not participate in \
                 the group until it has compared its data with the other members"
            ),
            Some(_) if !is_healing => {
                rare::mark("member-healed");
                tracing::info!(
                    group,
                    "caught up with the other members, and participates again"
                );
                self.healing_told_at = None;
                return;
            }
            Some(at) if now >= at + SAY_AGAIN_NS => {
                let members = self.replica.configuration().members.into_iter();
                let own = self.replica.member().node;
                let missing = members
                    .map(|member| member.node)
                    .filter(|node| *node != own && !self.peers.contains_key(node))
                    .map(|node| node.to_string());
                tracing::warn!(
                    group,
                    missing = missing.collect::<Vec<_>>().join(" "),
                    "this node still waits for other members to catch up with; if they are \
                     permanently lost, GROUP RECOVER lets a surviving member continue alone"
                );
            }
            _ => return,
        }
        self.healing_told_at = Some(now);
    }
}
