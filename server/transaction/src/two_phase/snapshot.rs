//! An attempt that only reads, without locks and without the log.
//!
//! The participants are read, then the decider, and then the participants say whether their keys are
//! still the same. No read succeeds on a locked key.
//!
//! *Invariant: all values were the committed ones at the moment at which the decider was read.* A
//! transaction that had committed by then has either locked or changed each of its keys ever since.

use bailiwick_runtime::rare;
use bailiwick_state_machine::commands::PartCommand;

use super::attempt::{AttemptResult, Setback, TransactionAttempt};
use crate::access::{Distance, GroupAccess};

impl<G: GroupAccess> TransactionAttempt<'_, G> {
    pub(super) async fn snapshot(&self) -> AttemptResult {
        let (decider, participants) = (&self.plan.decider, &self.plan.participants);
        let is_far = |group| self.groups.distance(group) == Distance::Far;
        let judge = |outcome| self.judge(decider, outcome).map_err(|it| vec![it]);
        let sent = participants
            .iter()
            .map(|it| self.send(PartCommand::Peek, it, &[]));
        let sent = Vec::from_iter(sent);
        // Three rounds to far groups become two if the decider takes part in the first and the last.
        // Then all keys were unchanged at the moment between them.
        let overlaps = is_far(decider.group) && participants.iter().any(|it| is_far(it.group));
        let probed = overlaps.then(|| self.send_probe(decider));
        let mut answers = self.gather(participants, sent).await?;
        let before = match probed {
            Some(probed) => Some(judge(probed.await)?.versions()),
            None => None,
        };
        rare::delay_async("snapshot-first-round").await;
        let read = self.send(PartCommand::Peek, decider, &answers);
        let probe_all = || Vec::from_iter(participants.iter().map(|it| self.send_probe(it)));
        let probes = overlaps.then(probe_all);
        let read = judge(read.await)?;
        rare::delay_async("snapshot-second-round").await;
        let again = self
            .gather(participants, probes.unwrap_or_else(probe_all))
            .await?;
        let is_same =
            (answers.iter().zip(&again)).all(|(one, other)| one.versions() == other.versions());
        if !is_same || before.is_some_and(|it| it != read.versions()) {
            rare::mark("snapshot-overtaken");
            return Err(vec![Setback::Overtaken]);
        }
        answers.insert(0, read);
        Ok(answers)
    }
}
