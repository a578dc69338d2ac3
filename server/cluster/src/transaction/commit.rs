//! An attempt that takes locks: the participants prepare, the decider commits, and the participants
//! are released.
//!
//! *Invariant: a participant is told to abort only if the decider was never asked, or has said that
//! it has not committed.*

use bailiwick_authority::transactions::{PartReport, TransactionId, Verdict, delivery};
use bailiwick_frame::{ErrorCode, ErrorEffect, RequestBuf};
use bailiwick_group::proposal::{ProposalOutcome, WITHDRAWN};
use bailiwick_keyspace::injected_bug::{self, InjectedBug};
use bailiwick_replication::GroupId;
use bailiwick_runtime::rare;
use bailiwick_state_machine::commands::{CommandError, PartCommand};

use super::GroupAccess;
use super::attempt::{Setback, TransactionAttempt, release};
use super::reply::PartAnswer;

const UNPREPARED: CommandError = CommandError::text(
    "CLUSTERDOWN A group of the keys has not answered in time; see CLUSTER STATUS. Nothing was done",
);

/// The verdicts of a committed transaction, on their way to the participants.
#[must_use]
pub struct Releases<S> {
    id: TransactionId,
    decider: GroupId,
    sent: Vec<(GroupId, S)>,
}

impl<S: Future<Output = ProposalOutcome>> Releases<S> {
    /// Lets the groups forget the verdicts that arrive. The client need not wait for this. Returns
    /// whether all have applied theirs.
    pub async fn finish(self, groups: &impl GroupAccess<Sent = S>) -> bool {
        let (mut applied, participants) = (Vec::new(), self.sent.len());
        for (group, sent) in self.sent {
            if sent.await.replies == b"+OK\r\n" {
                applied.push(group);
            }
        }
        let is_complete = applied.len() == participants;
        if applied.is_empty() || rare::fails("transaction-forget-lost") {
            return is_complete;
        }
        let mut words = vec!["_FORGET".to_owned(), self.id.to_string()];
        words.extend(applied.iter().map(|it| it.0.to_string()));
        let words = RequestBuf::of(words.iter().map(String::as_bytes));
        let keepers = applied.iter().filter(|_| participants > 1);
        for group in keepers.chain([&self.decider]) {
            drop(groups.send(*group, &words));
        }
        is_complete
    }
}

impl<G: GroupAccess> TransactionAttempt<'_, G> {
    /// Returns the answers of the decider and the participants. `is_firm` says that the names of some
    /// keys follow from the values of others.
    pub(super) async fn commit(
        &self,
        is_firm: bool,
    ) -> Result<(Vec<PartAnswer>, Releases<G::Sent>), Vec<Setback>> {
        let (decider, participants) = (&self.plan.decider, &self.plan.participants);
        for name in self.request.steps.iter().filter_map(|it| it.script_name()) {
            self.groups.supply_script(decider.group, name).await;
        }
        let (prepare, decide) = match (self.request.runs_script(), self.request.only_removes()) {
            (true, _) => (PartCommand::Prepare, PartCommand::DecideScript),
            (false, true) => (PartCommand::PrepareRemoval, PartCommand::DecideRemoval),
            (false, false) => (PartCommand::Prepare, PartCommand::Decide),
        };
        let sent = participants.iter().map(|it| self.send(prepare, it, &[]));
        let mut answers = match self.gather(participants, sent.collect()).await {
            Ok(answers) => answers,
            Err(setbacks) => {
                self.abort(&setbacks, is_firm);
                return Err(setbacks.into_iter().map(undecided).collect());
            }
        };
        rare::delay_async("transaction-prepared").await;
        let decided = self.judge(decider, self.send(decide, decider, &answers).await);
        let decided = decided.map_err(|setback| {
            let setbacks = vec![self.name_shortage(setback, decider.group, &answers)];
            if !may_have_committed(&setbacks[0])
                || injected_bug::is_on(InjectedBug::AbortedWhenUncertain)
            {
                self.abort(&setbacks, is_firm);
            } else {
                rare::mark("transaction-decision-unknown");
            }
            setbacks
        })?;
        rare::delay_async("transaction-decided").await;
        let mut sent = Vec::new();
        if let PartReport::Committed(verdicts) = decided.report() {
            let all = participants
                .iter()
                .map(|it| it.group)
                .zip(verdicts.iter().copied());
            for own in all.clone() {
                let words = release(self.head.id, &delivery(own, all.clone()));
                sent.push((own.0, self.groups.send(own.0, &words)));
            }
        }
        answers.insert(0, decided);
        Ok((
            answers,
            Releases {
                id: self.head.id,
                decider: decider.group,
                sent,
            },
        ))
    }

    /// Ends the locks. If another attempt follows, the keys are reserved for it.
    fn abort(&self, setbacks: &[Setback], is_firm: bool) {
        // A new census may have to wait for a move, which others need not do.
        let is_last = |it: &Setback| {
            matches!(
                it,
                Setback::Changed | Setback::Outdated | Setback::Failed(_)
            )
        };
        let verdict = match setbacks.iter().any(is_last) {
            true => Verdict::Abort(self.head.priority),
            false => Verdict::Retry {
                is_firm: is_firm || matches!(setbacks, [Setback::Missing(_)]),
            },
        };
        let words = release(self.head.id, &verdict.encode());
        for participant in &self.plan.participants {
            drop(self.groups.send(participant.group, &words));
        }
    }
}

fn may_have_committed(setback: &Setback) -> bool {
    matches!(setback, Setback::Failed(error)
        if error.code().effect() != ErrorEffect::None && error.to_string() != WITHDRAWN.to_string())
}

/// Whatever a participant has done, the transaction has not happened if the decider was not asked.
fn undecided(setback: Setback) -> Setback {
    match setback {
        Setback::Failed(error) if error.code() == ErrorCode::ReplyDropped => {
            Setback::Failed(CommandError::REPLY_TOO_LONG)
        }
        Setback::Failed(error) if error.code() == ErrorCode::Uncertain => {
            Setback::Failed(UNPREPARED)
        }
        other => other,
    }
}
