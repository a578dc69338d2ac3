//! What both kinds of attempts share: the commands for the groups, and what their answers mean.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use bailiwick_authority::authority::NotServed;
use bailiwick_authority::transactions::{
    BatchMarks, CallList, Key, Loan, MANY_KEYS, PartCalls, PartReport, Priority, TimePin,
    TransactionId, TransactionPart, Verdict, VerdictRoom,
};
use bailiwick_frame::RequestBuf;
use bailiwick_group::proposal::ProposalOutcome;
use bailiwick_replication::{Feature, GroupId};
use bailiwick_state_machine::commands::{CommandError, PartCommand, reply_extent};

use super::answer::PartAnswer;
use super::plan::{Assignment, TransactionPlan};
use super::predicting::Predictor;
use crate::access::GroupAccess;
use crate::request::TransactionRequest;
use bailiwick_cluster::routing::fan_out::{UNEXPECTED_REPLY, error_of};

pub(super) const SLOW: CommandError = CommandError::text(
    "TRYAGAIN The groups of the keys answer too slowly for a transaction. Nothing was done",
);

/// One attempt of a transaction.
pub(super) struct TransactionAttempt<'a, G> {
    pub(super) groups: &'a G,
    pub(super) request: &'a TransactionRequest<'a>,
    pub(super) plan: &'a TransactionPlan<'a>,
    /// What the parts of all groups have in common.
    pub(super) head: TransactionPart<'a>,
    /// A decider, and a time of it that precedes the loans; see [`Setback::UnknownDelay`].
    pub(super) decider_time: Option<(GroupId, i64)>,
    pub(super) predictor: &'a Predictor,
    /// Those of the census, if there is one.
    pub(super) open_prefixes: &'a [Key],
    /// The longest loan or verdict.
    pub(super) max_loan_bytes: usize,
    /// The disk space that participants are to keep for their verdicts.
    pub(super) promises: &'a BTreeMap<GroupId, usize>,
    /// The limit for all values and replies that the decider borrows.
    pub(super) max_borrowed_bytes: usize,
    /// Their size, once the participants have answered.
    pub(super) borrowed_bytes: &'a Cell<usize>,
    /// See [`Conclusion::run_nanos`](super::Conclusion::run_nanos).
    pub(super) run_nanos: &'a Cell<u64>,
}

/// The reason why an attempt has had no effect, unless that is uncertain.
#[derive(Debug)]
pub(super) enum Setback {
    /// This key is locked, or reserved for an older transaction.
    Conflict(Box<[u8]>),
    /// A key was written between the rounds of a snapshot, or after a pinned `TIME`; or a participant
    /// has given up waiting.
    Overtaken,
    /// Keys are moving or elsewhere; these are the ones that may be meant.
    NotServed(NotServed, BTreeSet<Box<[u8]>>),
    /// The steps use these keys, too.
    Missing(Vec<Box<[u8]>>),
    /// This group's keys are too large to be lent, or the decider's changes to be sent back.
    TooLarge(GroupId),
    /// The verdicts for these participants need so much room on their disks.
    NeedsRoom(Vec<(GroupId, usize)>),
    /// These keys are better called than lent.
    Large(Vec<Box<[u8]>>),
    /// The calls were predicted wrongly, or could not be predicted.
    Mismatch { lacks_memory: bool },
    /// A script lists the keys of all groups.
    NeedsAllKeys,
    /// The script of this item was undone with this error, after calls that write.
    Undone { item: usize, error: CommandError },
    /// A watched key has changed.
    Changed,
    /// Prefixes have changed hands since the census.
    Outdated,
    /// This decider, at this steady time, could not tell a late loan from a difference of clocks.
    UnknownDelay(GroupId, i64),
    /// A batch may not use these keys.
    Excluded(BTreeSet<Box<[u8]>>),
    /// A pipeline can use these keys only as calls, because waiters use them too.
    Awaited(BTreeSet<Box<[u8]>>),
    /// A lone transaction calls a function while the libraries change.
    FunctionsHeld,
    /// A lone transaction needs this group, which seems lost and has not answered it yet. The key
    /// is one of those that it needs there.
    SeemsLost { group: GroupId, key: Option<Key> },
    /// This group has kept a batch waiting before the decision.
    Silent(GroupId),
    /// The client's error, and the group that has reported it.
    Failed(GroupId, CommandError),
    /// The client's error if the decider may have committed.
    Uncertain(CommandError),
}

/// The answers of the decider and of the participants, in that order.
pub(super) type AttemptResult = Result<Vec<PartAnswer>, Vec<Setback>>;

impl<'a, G: GroupAccess> TransactionAttempt<'a, G> {
    /// Sends a group its part. `answers` are those of the participants, for the decider.
    pub(super) fn send(
        &self,
        command: PartCommand,
        to: &Assignment<'a>,
        answers: &[PartAnswer],
    ) -> G::Sent {
        let mut part = self.head_for(to);
        let runs_script = command == PartCommand::DecideScript;
        part.calls = self.predictor.part_for(to, runs_script);
        if let Some(calls) = &mut part.calls {
            calls.open_prefixes = self.open_prefixes.to_vec();
        }
        for (participant, answer) in self.plan.participants.iter().zip(answers) {
            if let PartReport::Ready {
                values,
                lacks_memory,
                replies,
                ..
            } = answer.report()
            {
                // Only central keys can grow by the steps of the decider.
                part.lacks_memory |= lacks_memory && participant.has_central_keys();
                if let Some(calls) = &mut part.calls {
                    let predicted = self.predictor.calls_of(participant.group).cloned();
                    calls.borrowed.push(CallList {
                        replies,
                        ..predicted.unwrap_or_default()
                    });
                }
                let (group, keys) = (participant.group, participant.lent.clone());
                part.loans.push(Loan {
                    group,
                    keys,
                    values,
                });
            }
        }
        let (mut words, popped) = (Vec::new(), answers.first().and_then(PartAnswer::element));
        for planned in &to.steps {
            let before = words.len();
            let step = self.request.steps[planned.step];
            planned.put_words(self.request, &self.plan.table, popped, &mut words);
            if words.len() > before {
                part.steps.push((step.database, words.len() - before));
            }
        }
        part.lent = to.lent.len();
        part.room = self.room_for(to);
        part.items =
            (self.plan.item_names.as_ref()).map(|it| it.for_part(self.plan, self.predictor, to));
        let own_time = self.decider_time.filter(|it| it.0 == to.group);
        part.before_loans_ms = own_time.map(|it| it.1);
        part.is_one_command = self.plan.is_one_command;
        part.batch = self.request.is_batch.then_some(BatchMarks {
            steps: &to.step_marks,
            keys: &to.key_marks,
        });
        self.groups
            .send(to.group, &part_command(command, &part, to.keys(), &words))
    }

    fn room_for(&self, to: &Assignment<'_>) -> Option<VerdictRoom> {
        let (participants, max_bytes) = (&self.plan.participants, self.max_loan_bytes);
        let promise = |it: &Assignment<'_>| self.promises.get(&it.group).copied();
        if to.group != self.plan.decider.group {
            return promise(to).map(|bytes| VerdictRoom {
                max_bytes,
                promised: vec![bytes],
            });
        }
        let borrows = participants.iter().any(|it| !it.lent.is_empty());
        (borrows && self.groups.level().has(Feature::VERDICT_ROOM)).then(|| VerdictRoom {
            max_bytes,
            promised: participants
                .iter()
                .map(|it| promise(it).unwrap_or(0))
                .collect(),
        })
    }

    /// Whether it is so large that the decider would probably answer with [`Setback::UnknownDelay`].
    pub(super) fn expects_late_loans(&self) -> bool {
        self.plan.table.keys.len() >= MANY_KEYS
            && !self.request.is_batch
            && !self.predictor.only_lends()
            && self.plan.participants.iter().any(|it| !it.lent.is_empty())
    }

    /// Learns the decider's time from a hold without keys.
    pub(super) async fn ask_decider_time(&self) -> Result<i64, Setback> {
        let decider = &self.plan.decider;
        let words = part_command(PartCommand::Hold, &self.head, std::iter::empty(), &[]);
        let answer = self.judge(decider, self.groups.send(decider.group, &words).await)?;
        match answer.report() {
            PartReport::Held(pin, _) => Ok(pin.steady_ms),
            _ => Err(Setback::Failed(decider.group, UNEXPECTED_REPLY)),
        }
    }

    /// Asks a group only for the versions of its keys.
    pub(super) fn send_probe(&self, to: &Assignment<'a>) -> G::Sent {
        let words = part_command(PartCommand::Peek, &self.head_for(to), to.keys(), &[]);
        self.groups.send(to.group, &words)
    }

    /// Holds a group's keys for the attempt's patience, and so much longer. A renewal has the pin, so
    /// that it cannot hide a write during a gap in the hold.
    pub(super) fn send_hold(
        &self,
        to: &Assignment<'a>,
        pin: Option<TimePin>,
        further_ms: u64,
    ) -> G::Sent {
        let mut part = self.head_for(to);
        part.calls = (pin.is_some() && self.predictor.reads_time).then(|| PartCalls {
            pin,
            reads_time: true,
            ..PartCalls::default()
        });
        part.patience_ms += further_ms;
        let words = part_command(PartCommand::Hold, &part, to.keys(), &[]);
        self.groups.send(to.group, &words)
    }

    /// Asks the decider whether it answers, knows batches, and expects replies of moderate size.
    pub(super) fn send_batch_probe(&self) -> G::Sent {
        let steps = self.plan.decider.steps.chunk_by(|a, b| a.step == b.step);
        let reads = Vec::from_iter(steps.filter_map(|pieces| {
            let step = self.request.steps[pieces[0].step];
            let extent = reply_extent(&step.command, step.args)?;
            Some((step, step.database.to_string(), extent))
        }));
        let mut words: Vec<&[u8]> = Vec::new();
        for (step, database, extent) in &reads {
            for key in step.keys() {
                words.extend([key, database.as_bytes(), *extent]);
            }
        }
        let part = TransactionPart {
            batch: Some(BatchMarks::default()),
            ..self.head.clone()
        };
        let words = part_command(PartCommand::Peek, &part, std::iter::empty(), &words);
        self.groups.send(self.plan.decider.group, &words)
    }

    fn head_for(&self, to: &Assignment<'a>) -> TransactionPart<'a> {
        let watched = self.request.watched.iter().filter(|it| it.0 == to.group);
        TransactionPart {
            watched: watched
                .map(|(_, it)| (it.database, &*it.key, it.state))
                .collect(),
            whole_group: to.share,
            ..self.head.clone()
        }
    }

    /// Returns a group's answer if the attempt may go on.
    pub(super) fn judge(
        &self,
        from: &Assignment<'_>,
        mut outcome: ProposalOutcome,
    ) -> Result<PartAnswer, Setback> {
        self.run_nanos.update(|it| it + outcome.run_nanos());
        match outcome.unserved.pop().map(|it| it.not_served) {
            Some(NotServed::Locked { key }) => return Err(Setback::Conflict(key.into())),
            Some(not_served) => {
                let keys = from.keys_gone(&not_served);
                return Err(Setback::NotServed(not_served, keys));
            }
            None => {}
        }
        if let Some(error) = error_of(&outcome.replies) {
            return Err(Setback::Failed(from.group, error));
        }
        let answer = PartAnswer::parse(outcome, self.request.protocol);
        let answer = answer.ok_or(Setback::Failed(from.group, UNEXPECTED_REPLY))?;
        Err(match answer.report() {
            // Alone, each item has the quota of its own client.
            PartReport::Ready { .. } if self.request.is_batch && answer.is_too_long_for_batch() => {
                Setback::Failed(from.group, CommandError::REPLY_TOO_LONG)
            }
            PartReport::Ready { .. } | PartReport::Committed(_) | PartReport::Held(..) => {
                return Ok(answer);
            }
            PartReport::Large(keys) => Setback::Large(keys.into_iter().map(Box::from).collect()),
            PartReport::Mismatch { lacks_memory } => Setback::Mismatch { lacks_memory },
            PartReport::NeedsAllKeys => Setback::NeedsAllKeys,
            PartReport::Undone { step, error } => Setback::Undone {
                item: from.steps.get(step).map_or(0, |it| it.item),
                error: CommandError::composed(String::from_utf8_lossy(error).into_owned()),
            },
            PartReport::Conflict(key) => Setback::Conflict(key.into()),
            PartReport::Changed => Setback::Changed,
            PartReport::Missing(keys) => {
                Setback::Missing(keys.into_iter().map(Box::from).collect())
            }
            PartReport::Excluded(_) if !self.request.is_batch => Setback::FunctionsHeld,
            PartReport::Excluded(keys) => {
                Setback::Excluded(keys.into_iter().map(Box::from).collect())
            }
            PartReport::Awaited(keys) => {
                Setback::Awaited(keys.into_iter().map(Box::from).collect())
            }
            PartReport::TooLarge => Setback::TooLarge(from.group),
            PartReport::NeedsRoom(sizes) => {
                let groups = self.plan.participants.iter().map(|it| it.group);
                Setback::NeedsRoom(groups.zip(sizes).filter(|it| it.1 > 0).collect())
            }
            PartReport::Aborted => Setback::Overtaken,
            PartReport::Outdated => Setback::Outdated,
            PartReport::UnknownDelay(time_ms) => Setback::UnknownDelay(from.group, time_ms),
        })
    }

    /// Waits for the answers of these groups.
    pub(super) async fn gather(
        &self,
        from: &[Assignment<'_>],
        sent: Vec<impl Future<Output = ProposalOutcome>>,
    ) -> AttemptResult {
        let (mut answers, mut setbacks) = (Vec::with_capacity(sent.len()), Vec::new());
        for (from, sent) in from.iter().zip(sent) {
            match self.judge(from, sent.await) {
                Ok(answer) => answers.push(answer),
                Err(setback) => setbacks.push(self.name_shortage(setback, &[])),
            }
        }
        let loans = from
            .iter()
            .zip(&answers)
            .map(|(from, it)| (it.loan_bytes(), from.group));
        self.borrowed_bytes.set(loans.clone().map(|it| it.0).sum());
        if setbacks.is_empty() && self.borrowed_bytes.get() > self.max_borrowed_bytes {
            setbacks.extend(loans.max().map(|(_, group)| Setback::TooLarge(group)));
        }
        if setbacks.is_empty() {
            Ok(answers)
        } else {
            Err(setbacks)
        }
    }
}

pub(super) fn part_command<'k>(
    command: PartCommand,
    part: &TransactionPart<'_>,
    keys: impl Iterator<Item = &'k [u8]>,
    words: &[&[u8]],
) -> RequestBuf {
    let keys: Vec<&[u8]> = keys.collect();
    let (part, count) = (part.encode(), keys.len().to_string());
    let head = [command.name(), &part, count.as_bytes()];
    RequestBuf::of(head.iter().chain(&keys).chain(words).copied())
}

/// The command that ends an attempt in a participant.
pub(super) fn release(id: TransactionId, verdict: &[u8]) -> RequestBuf {
    RequestBuf::of([&b"_RELEASE"[..], id.to_string().as_bytes(), verdict])
}

/// The command that keeps younger transactions away from keys of one group for a moment, so that a
/// request that has found them locked gets its turn.
#[must_use]
pub fn reservation<'k>(priority: Priority, keys: impl Iterator<Item = &'k [u8]>) -> RequestBuf {
    let part = TransactionPart {
        priority,
        ..TransactionPart::default()
    };
    part_command(PartCommand::Reserve, &part, keys, &[])
}

/// The command that ends the reservations with this priority. It releases no locks, since no attempt
/// has the default id.
#[must_use]
pub fn withdrawal(priority: Priority) -> RequestBuf {
    release(TransactionId::default(), &Verdict::Abort(priority).encode())
}
