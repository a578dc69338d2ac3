//! Ends the transactions that a lost group had to decide, the same way in all remaining groups.
//!
//! 1. The remaining groups name the attempts that have locks and wait for the lost group.
//! 2. All of them *disown* these. From then on none commits one by a late verdict, or prepares it.
//! 3. A participant that has committed one has the verdicts of those that have not, and these are
//!    logged. Without such a participant, the attempt is aborted.
//!
//! *Invariant: an order that is repeated, or runs twice at once, comes to the same verdict.* No group
//! gains verdicts after step 2 unless another has them, and none drops one before it is applied.

use std::collections::{BTreeMap, BTreeSet};

use bailiwick_authority::transactions::{
    AttemptList, MAX_LISTED_ATTEMPTS, Priority, Remnant, TransactionId, Verdict,
};
use bailiwick_cluster::routing::internal_request::{Failure, Reply};
use bailiwick_replication::GroupId;

use super::dropping::AskGroups;
use super::step::{Answer, Order};

/// The groups that go on without lost ones.
pub struct Survivors<'a> {
    pub ask: &'a mut AskGroups<'a>,
    /// Each of them has to answer.
    pub groups: Vec<GroupId>,
}

/// Reads a group's answer to `_ATTEMPTS`.
///
/// # Errors
/// It is no list.
pub fn attempt_list(answer: Answer) -> Result<AttemptList, Failure> {
    AttemptList::decode(&bulk(answer)?).ok_or_else(unexpected)
}

impl Survivors<'_> {
    /// The attempts that wait for these deciders, or that an interrupted order has left, in the groups
    /// that have any.
    ///
    /// # Errors
    /// A group does not answer.
    pub fn in_doubt(
        &mut self,
        lost: &BTreeSet<GroupId>,
    ) -> Result<BTreeMap<GroupId, AttemptList>, Failure> {
        let order = (lost.iter()).fold(Order::new("_ATTEMPTS", b"OF"), |it, of| it.group(*of));
        let answers = (self.ask)(&self.groups, &order.into_command());
        let mut lists = BTreeMap::new();
        for (group, answer) in self.groups.iter().zip(answers) {
            let list = attempt_list(answer)?;
            lists.extend((list.total > 0).then_some((*group, list)));
        }
        Ok(lists)
    }

    /// Ends those attempts. `report` learns of each whether it is committed.
    ///
    /// # Errors
    /// A group does not answer. The order has to be repeated.
    pub fn settle(
        &mut self,
        lost: &BTreeSet<GroupId>,
        mut report: impl FnMut(TransactionId, bool),
    ) -> Result<(), Failure> {
        loop {
            let lists = self.in_doubt(lost)?;
            let listed = lists.values().flat_map(|list| &list.attempts);
            let ids = Vec::from_iter(listed.map(|it| it.id).collect::<BTreeSet<_>>());
            for ids in ids.chunks(MAX_LISTED_ATTEMPTS) {
                let remnants = self.disown(ids)?;
                for (at, id) in ids.iter().enumerate() {
                    let with = |remnant: Remnant| -> Vec<GroupId> {
                        let all = self.groups.iter().zip(&remnants);
                        let meant = all.filter(|it| it.1[at] == remnant as u8);
                        meant.map(|it| *it.0).collect()
                    };
                    let (locked, knowing) = (with(Remnant::Locks), with(Remnant::Verdicts));
                    self.conclude(*id, &locked, knowing.first().copied())?;
                    if !locked.is_empty() {
                        report(*id, !knowing.is_empty());
                    }
                }
            }
            if lists.values().all(|it| it.total == it.attempts.len()) {
                return Ok(());
            }
        }
    }

    /// Drops the verdicts for a lost group, which must have no prefix left: it might come back, and
    /// take their absence for an abort.
    ///
    /// # Errors
    /// A group does not answer.
    pub fn write_off(&mut self, lost: GroupId) -> Result<(), Failure> {
        let order = Order::new("_WRITEOFF", lost.0.to_string().as_bytes());
        all_done((self.ask)(&self.groups, &order.into_command()))
    }

    /// Returns for each group its [`Remnant`] of each attempt.
    fn disown(&mut self, ids: &[TransactionId]) -> Result<Vec<Vec<u8>>, Failure> {
        let mut command = vec![b"_DISOWN".to_vec()];
        command.extend(ids.iter().map(|id| id.to_string().into_bytes()));
        let read = |answer| {
            let remnants = Some(bulk(answer)?).filter(|it| it.len() == ids.len());
            remnants.ok_or_else(unexpected)
        };
        let answers = (self.ask)(&self.groups, &command);
        answers.into_iter().map(read).collect()
    }

    fn conclude(
        &mut self,
        id: TransactionId,
        locked: &[GroupId],
        knowing: Option<GroupId>,
    ) -> Result<(), Failure> {
        let order = |name| Order::new(name, id.to_string().as_bytes());
        let conclusion = |verdict| order("_CONCLUDE").bytes(verdict).into_command();
        let Some(knowing) = knowing else {
            let abort = Verdict::Abort(Priority::default()).encode();
            return all_done((self.ask)(locked, &conclusion(abort)));
        };
        for &group in locked {
            let mut answers =
                (self.ask)(&[knowing], &order("_RESOLVE").group(group).into_command());
            let verdict = bulk(answers.pop().ok_or_else(unexpected)?)?;
            all_done((self.ask)(&[group], &conclusion(verdict)))?;
        }
        Ok(())
    }
}

fn all_done(answers: Vec<Answer>) -> Result<(), Failure> {
    answers.into_iter().try_for_each(|it| it.map(drop))
}

fn bulk(answer: Answer) -> Result<Vec<u8>, Failure> {
    match answer? {
        Reply::Bulk(Some(bytes)) => Ok(bytes),
        _ => Err(unexpected()),
    }
}

fn unexpected() -> Failure {
    Failure::Refused("ERR unexpected reply from a group".to_owned())
}
