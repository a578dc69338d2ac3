//! [`LostGroups`]: lets a lone transaction wait for a group that seems lost before it needs it.
//!
//! *Invariant: during that wait, the transaction has no locks, no holds and no turn.* So it keeps no
//! request for a healthy group waiting.

use std::collections::BTreeSet;

use bailiwick_frame::{ErrorCode, RequestBuf};
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::CommandError;

use crate::access::GroupAccess;
use bailiwick_cluster::routing::fan_out::error_of;

#[derive(Default)]
pub(super) struct LostGroups {
    /// With partial connectivity, a group can seem lost for any time although it answers.
    answered: BTreeSet<GroupId>,
}

impl LostGroups {
    /// Whether this group has to answer before the transaction goes on.
    pub(super) fn must_await(&self, groups: &impl GroupAccess, group: GroupId) -> bool {
        groups.seems_lost(group) && !self.answered.contains(&group)
    }

    /// Waits for a group's answer to a write. False if that has to be repeated. The caller has ended
    /// its holds and its turn.
    ///
    /// # Errors
    /// The group is unavailable. Other refusals count as answers; the attempt deals with them.
    pub(super) async fn await_answer(
        &mut self,
        groups: &impl GroupAccess,
        group: GroupId,
        write: &RequestBuf,
    ) -> Result<bool, CommandError> {
        let outcome = groups.send(group, write).await;
        match error_of(&outcome.replies).filter(|_| outcome.unserved.is_empty()) {
            Some(error) if error.code() == ErrorCode::ClusterDown => Err(error),
            Some(error) if error.code() == ErrorCode::Uncertain => Ok(false),
            _ => {
                self.answered.insert(group);
                Ok(true)
            }
        }
    }

    /// Notes that a group has failed to answer an attempt.
    pub(super) fn note_silence(&mut self, group: GroupId) {
        self.answered.remove(&group);
    }
}
