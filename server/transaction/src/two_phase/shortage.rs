//! Says which of a transaction's groups lacks memory or disk space.
//!
//! The name is appended on the client's node. So the error still begins with the text that clients
//! match on, and neither the log nor a script ever sees it.

use bailiwick_authority::transactions::PartReport;
use bailiwick_frame::{ErrorCode, KnownError};
use bailiwick_state_machine::commands::CommandError;

use super::answer::PartAnswer;
use super::attempt::{Setback, TransactionAttempt};
use crate::access::GroupAccess;

impl<G: GroupAccess> TransactionAttempt<'_, G> {
    /// Adds the group to an error about a shortage. A decider also refuses for the participants that
    /// have lent it keys; `answers` are theirs.
    pub(super) fn name_shortage(&self, setback: Setback, answers: &[PartAnswer]) -> Setback {
        let Setback::Failed(from, ref error) = setback else {
            return setback;
        };
        let text = error.to_string();
        let group = if error.is(KnownError::NodeFull) {
            let mut participants = self.plan.participants.iter().zip(answers);
            let lender = participants.find(|(it, answer)| {
                it.has_central_keys()
                    && matches!(
                        answer.report(),
                        PartReport::Ready {
                            lacks_memory: true,
                            ..
                        }
                    )
            });
            lender.map_or(from, |it| it.0.group)
        } else if error.code() == ErrorCode::Misconf {
            from
        } else {
            return setback;
        };
        self.groups.name_in_errors(group).map_or(setback, |name| {
            Setback::Failed(
                group,
                CommandError::composed(format!("{text} (group '{name}')")),
            )
        })
    }
}
