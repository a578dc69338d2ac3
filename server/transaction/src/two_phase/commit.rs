//! An attempt that takes locks: the participants prepare, the decider commits, and the participants
//! are released.
//!
//! *Invariant: a participant is told to abort only if the decider was never asked, or has said that
//! it has not committed.*

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::time::Duration;

use bailiwick_authority::transactions::{PartReport, TransactionId, Verdict, delivery};
use bailiwick_frame::{ErrorCode, ErrorEffect, KnownError, RequestBuf};
use bailiwick_group::proposal::{ProposalOutcome, WITHDRAWN};
use bailiwick_keyspace::injected_bug::{self, InjectedBug};
use bailiwick_replication::GroupId;
use bailiwick_runtime::rare;
use bailiwick_state_machine::commands::{CommandError, PartCommand};

use super::answer::PartAnswer;
use super::attempt::{AttemptResult, Setback, TransactionAttempt, release};
use super::plan::Assignment;
use crate::access::{Distance, GroupAccess, Release};
use crate::optimization::Optimization;
use crate::waits::{NEAR_SILENCE, finish_before, finish_within};
use bailiwick_cluster::routing::fan_out::error_of;

pub(super) const UNPREPARED: CommandError = CommandError::text(
    "CLUSTERDOWN A group of the keys has not answered in time; see CLUSTER STATUS. Nothing was done",
);

/// The verdicts of a committed transaction, on their way to the participants.
#[must_use]
pub struct Releases<S> {
    id: TransactionId,
    decider: GroupId,
    sent: Vec<(GroupId, S)>,
    /// The participants whose verdicts the clients with keys in them have to wait for.
    pub(crate) awaited: Vec<GroupId>,
}

impl<S: Future<Output = ProposalOutcome>> Releases<S> {
    /// The groups that get a verdict.
    pub fn participants(&self) -> impl Iterator<Item = GroupId> {
        self.sent.iter().map(|it| it.0)
    }

    /// Lets the groups forget the verdicts that arrive. The client need not wait for this. Reports each
    /// participant as soon as it has applied its verdict.
    pub async fn finish(self, groups: &impl GroupAccess<Sent = S>, on_applied: impl Fn(GroupId)) {
        let (participants, on_applied) = (self.sent.len(), &on_applied);
        let answers = self.sent.into_iter().map(|(group, sent)| async move {
            (sent.await.replies == b"+OK\r\n").then(|| {
                on_applied(group);
                group
            })
        });
        let answers = finish_before(std::future::pending(), answers).await;
        let applied = Vec::from_iter(answers.into_iter().flatten().flatten());
        groups.hints().forget_verdicts(self.id);
        if applied.is_empty() || rare::fails("transaction-forget-lost") {
            return;
        }
        let mut words = vec!["_FORGET".to_owned(), self.id.to_string()];
        words.extend(applied.iter().map(|it| it.0.to_string()));
        let words = RequestBuf::of(words.iter().map(String::as_bytes));
        let keepers = applied.iter().filter(|_| participants > 1);
        for group in keepers.chain([&self.decider]) {
            match groups.uses(Optimization::LateForget) {
                true => groups.send_later(*group, &words),
                false => drop(groups.send(*group, &words)),
            }
        }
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
        // A rehearsal has supplied them already.
        if self.predictor.forecast.is_none() {
            self.supply_scripts().await?;
        }
        let (prepare, decide) = match (self.request.runs_script(), self.request.only_removes()) {
            (true, _) => (PartCommand::Prepare, PartCommand::DecideScript),
            (false, true) => (PartCommand::PrepareRemoval, PartCommand::DecideRemoval),
            (false, false) => (PartCommand::Prepare, PartCommand::Decide),
        };
        let prepared = if self.request.is_batch {
            self.prepare_batch(prepare).await
        } else {
            let sent = participants.iter().map(|it| self.send(prepare, it, &[]));
            self.gather(participants, Vec::from_iter(sent)).await
        };
        let prepared = match prepared {
            Ok(answers) => self.confirm_promises().await.map(|()| answers),
            failed => failed,
        };
        let mut answers = match prepared {
            Ok(answers) => answers,
            Err(setbacks) => {
                self.abort(&setbacks, is_firm);
                return Err(setbacks.into_iter().map(undecided).collect());
            }
        };
        rare::delay_async("transaction-prepared").await;
        let decided = self.judge(decider, self.send(decide, decider, &answers).await);
        let decided = decided.map_err(|setback| {
            let setbacks = vec![match self.name_shortage(setback, &answers) {
                Setback::Failed(_, error) if may_have_committed(&error) => {
                    Setback::Uncertain(error)
                }
                other => other,
            }];
            if !matches!(setbacks[0], Setback::Uncertain(_))
                || injected_bug::is_on(InjectedBug::AbortedWhenUncertain)
            {
                self.abort(&setbacks, is_firm);
            } else {
                rare::mark("transaction-decision-unknown");
            }
            setbacks
        })?;
        rare::delay_async("transaction-decided").await;
        let mut releases = Vec::new();
        if let PartReport::Committed(verdicts) = decided.report() {
            let all = participants
                .iter()
                .map(|it| it.group)
                .zip(verdicts.iter().copied());
            for (participant, own) in participants.iter().zip(all.clone()) {
                if !participant.lent.is_empty() && self.groups.uses(Optimization::VerdictHints) {
                    self.groups.hints().note_verdict(own.0, self.head.id, own.1);
                }
                releases.push(Release {
                    group: own.0,
                    id: self.head.id.to_string().into_bytes(),
                    verdict: delivery(own, all.clone()),
                });
            }
        }
        let groups = Vec::from_iter(releases.iter().map(|it| it.group));
        let sent = groups
            .into_iter()
            .zip(self.groups.send_releases(releases))
            .collect();
        // A blocked move and a feed change keys that have no lock, where the client could look.
        // INFO and client tracking do not wait for locks either, but should see a change of all keys,
        // which costs little within a region.
        let is_near = |it: &Assignment<'_>| self.groups.distance(it.group) != Distance::Far;
        let awaits_all = decider.share.is_some() && self.plan.assignments().all(is_near);
        let awaited = (participants.iter().zip(&answers))
            .filter(|(_, answer)| awaits_all || answer.is_release_awaited())
            .map(|(participant, _)| participant.group)
            .collect();
        answers.insert(0, decided);
        Ok((
            answers,
            Releases {
                id: self.head.id,
                decider: decider.group,
                sent,
                awaited,
            },
        ))
    }

    /// Has each participant that has promised room log a write, which its leader refuses if the disk
    /// lacks that room. A verdict could not be refused any more.
    async fn confirm_promises(&self) -> Result<(), Vec<Setback>> {
        let groups = self.plan.participants.iter().map(|it| it.group);
        for group in groups.filter(|it| self.promises.contains_key(it)) {
            let outcome = self
                .groups
                .send(group, &RequestBuf::of([&b"_KEEPROOM"[..]]))
                .await;
            if let Some(error) = error_of(&outcome.replies) {
                return Err(vec![self.name_shortage(Setback::Failed(group, error), &[])]);
            }
        }
        Ok(())
    }

    /// Gives the decider the scripts and functions that the steps call by name.
    pub(super) async fn supply_scripts(&self) -> Result<(), Vec<Setback>> {
        let (decider, steps) = (self.plan.decider.group, &self.request.steps);
        let names = steps.iter().flat_map(|it| it.needed_scripts());
        for name in BTreeSet::from_iter(names) {
            let supplied = self.groups.supply_script(decider, name);
            if !self.request.is_batch {
                supplied.await;
            } else if finish_within(self.groups, self.silence_limit(), [supplied]).await[0]
                .is_none()
            {
                return Err(vec![Setback::Silent(decider)]);
            }
        }
        if !steps.iter().any(|it| it.command.calls_function(it.args)) {
            return Ok(());
        }
        let confirmed = self.groups.confirm_libraries(decider);
        let outcome = if self.request.is_batch {
            // The other items of the lane must not wait for the root group.
            let at_once = finish_before(ready(()), [confirmed]).await.pop().flatten();
            at_once.unwrap_or(Err(UNPREPARED))
        } else {
            confirmed.await
        };
        outcome.map_err(|error| vec![Setback::Failed(decider, error)])
    }

    /// Waits a limited time for the participants of a batch, and for a sign of life from its decider:
    /// one that already hangs would leave keys in doubt whose items have nothing to do with it.
    ///
    /// Near groups are asked when the far ones have answered, so their locks do not wait for those.
    async fn prepare_batch(&self, prepare: PartCommand) -> AttemptResult {
        let assignments = Vec::from_iter(self.plan.assignments());
        let (far, near): (Vec<usize>, Vec<usize>) = (0..assignments.len())
            .partition(|at| self.groups.distance(assignments[*at].group) == Distance::Far);
        let mut outcomes = BTreeMap::new();
        for (asked, limit) in [(far, self.silence_limit()), (near, NEAR_SILENCE)] {
            let sent = asked.iter().map(|&at| match at {
                0 => self.send_batch_probe(),
                _ => self.send(prepare, assignments[at], &[]),
            });
            let answers = finish_within(self.groups, limit, sent).await;
            let mut silent = Vec::new();
            for (at, answer) in asked.into_iter().zip(answers) {
                match answer {
                    Some(outcome) => drop(outcomes.insert(at, outcome)),
                    None => silent.push(Setback::Silent(assignments[at].group)),
                }
            }
            if !silent.is_empty() {
                return Err(silent);
            }
        }
        let mut outcomes = outcomes.into_values();
        let of_decider = outcomes.next().expect("the decider was asked");
        self.judge(&self.plan.decider, of_decider)
            .map_err(|it| vec![it])?;
        self.gather(
            &self.plan.participants,
            Vec::from_iter(outcomes.map(std::future::ready)),
        )
        .await
    }

    pub(super) fn silence_limit(&self) -> Duration {
        let is_far = |group| self.groups.distance(group) == Distance::Far;
        match self.plan.assignments().any(|it| is_far(it.group)) {
            true => Duration::from_millis(self.head.patience_ms),
            false => NEAR_SILENCE,
        }
    }

    /// Ends the locks. If another attempt follows, the keys are reserved for it.
    fn abort(&self, setbacks: &[Setback], is_firm: bool) {
        // A new census may have to wait for a move, which others need not do.
        let is_last = |it: &Setback| {
            matches!(
                it,
                Setback::Changed
                    | Setback::Outdated
                    | Setback::Excluded(_)
                    | Setback::FunctionsHeld
                    | Setback::Silent(_)
                    | Setback::Failed(..)
                    | Setback::Uncertain(_)
            )
        };
        let verdict = match setbacks.iter().any(is_last) {
            true => Verdict::Abort(self.head.priority),
            false => Verdict::Retry {
                is_firm: is_firm
                    || matches!(setbacks, [Setback::Missing(_) | Setback::Mismatch { .. }]),
            },
        };
        let words = release(self.head.id, &verdict.encode());
        for participant in &self.plan.participants {
            drop(self.groups.send(participant.group, &words));
        }
    }
}

/// The errors of steps are inside a decider's reply, so these codes can only be refusals of its part.
fn may_have_committed(error: &CommandError) -> bool {
    let is_refusal = error.code().effect() == ErrorEffect::None
        || matches!(error.code(), ErrorCode::TryAgain | ErrorCode::Io)
        || error.is(KnownError::MalformedInternal)
        || error.is(KnownError::LeaderTooOld)
        || error.is(KnownError::TooLargeToCommit)
        || *error == WITHDRAWN;
    !is_refusal
}

/// Whatever a participant has done, the transaction has not happened if the decider was not asked.
pub(super) fn undecided(setback: Setback) -> Setback {
    match setback {
        Setback::Failed(group, error) if error.code() == ErrorCode::ReplyDropped => {
            Setback::Failed(group, CommandError::REPLY_TOO_LONG)
        }
        Setback::Failed(group, error) if error.code() == ErrorCode::Uncertain => {
            Setback::Failed(group, UNPREPARED)
        }
        other => other,
    }
}
