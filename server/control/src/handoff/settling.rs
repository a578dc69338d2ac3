//! A leader's part in transactions across groups whose coordinator has gone silent.
//!
//! | the group has | it asks | and then logs |
//! |---|---|---|
//! | locks that are overdue | their decider for the verdict, which aborts if there is none | the verdict |
//! | a verdict that is overdue | the participant to apply it | that it is forgotten |
//! | a firm reservation that is over | itself to end it | |
//!
//! Each step may be repeated, by any node and at any time.

use std::sync::Arc;

use bailiwick_authority::transactions::{CommitRecord, Priority, TransactionId, Verdict};
use bailiwick_cluster::node_core::NodeCore;
use bailiwick_cluster::routing::internal_request::Reply;
use bailiwick_replication::{GroupId, NodeId};
use bailiwick_runtime::rare;
use bailiwick_state_machine::state::State;

use super::step::{Answer, Order};

/// A request that a group's leader has to make, and what follows from it.
#[derive(Clone, Debug)]
pub struct Settlement {
    /// The group that is asked.
    pub other: GroupId,
    own: GroupId,
    what: Overdue,
}

#[derive(Clone, Debug)]
enum Overdue {
    Locks(TransactionId),
    Verdict(TransactionId, Arc<CommitRecord>),
    Reservation,
}

/// What the leader of the group with this state has to settle, at this time of the group. A coordinator
/// that `has_restarted` is not waited for, however much patience it has asked for.
pub fn settlements(
    state: &State,
    now_ms: i64,
    has_restarted: impl Fn(TransactionId) -> bool + Copy,
) -> impl Iterator<Item = Settlement> {
    let (own, transactions) = (state.authority.group(), &state.authority.transactions);
    let locks = transactions
        .prepared()
        .filter(move |it| it.1.due_ms <= now_ms || has_restarted(it.0));
    let locks = locks.map(|(id, part)| (part.decider, Overdue::Locks(id)));
    let records = transactions
        .committed()
        .filter(move |it| it.1.due_ms <= now_ms || has_restarted(it.0));
    let verdicts = records.flat_map(|(id, record)| {
        let (groups, shared) = (record.verdicts.keys(), Arc::new(record.clone()));
        groups.map(move |group| (*group, Overdue::Verdict(id, shared.clone())))
    });
    let lapsed = transactions
        .has_lapsed(now_ms)
        .then_some((own, Overdue::Reservation));
    (locks.chain(verdicts).chain(lapsed)).map(move |(other, what)| Settlement { other, own, what })
}

/// Whether the node that has made an attempt is known to have started again since.
pub(super) fn has_restarted(node: &NodeCore, id: TransactionId) -> bool {
    let incarnation = node.host().and_then(|host| match NodeId(id.node) {
        coordinator if coordinator == host.me().node => Some(host.incarnation()),
        coordinator => Some(host.linked(coordinator)?.incarnation),
    });
    incarnation.is_some_and(|it| it > id.incarnation)
}

impl Settlement {
    /// The command for the other group.
    #[must_use]
    pub fn request(&self) -> Vec<Vec<u8>> {
        match &self.what {
            Overdue::Locks(id) => order("_RESOLVE", *id).group(self.own).into_command(),
            Overdue::Verdict(id, record) => order("_RELEASE", *id)
                .bytes(
                    record
                        .delivery(self.other)
                        .expect("it is one of its groups"),
                )
                .into_command(),
            Overdue::Reservation => vec![b"_FORGET".to_vec()],
        }
    }

    /// Stands in for the answer of a group that was dropped. It had no prefix by then, so it held no
    /// locks; and it had no verdict left that was waited for.
    #[must_use]
    pub fn answer_of_dropped() -> Reply {
        Reply::Bulk(Some(Verdict::Abort(Priority::default()).encode()))
    }

    /// The command for the own group, if one follows from this answer.
    #[must_use]
    pub fn conclusion(&self, answer: &Answer) -> Option<Vec<Vec<u8>>> {
        let order = match (&self.what, answer) {
            (Overdue::Locks(id), Ok(Reply::Bulk(Some(verdict)))) => {
                rare::mark("overdue-locks-settled");
                order("_RELEASE", *id).bytes(verdict.clone())
            }
            (Overdue::Verdict(id, _), Ok(_)) => {
                rare::mark("overdue-verdict-delivered");
                order("_FORGET", *id).group(self.other)
            }
            _ => return None,
        };
        Some(order.into_command())
    }
}

fn order(name: &str, id: TransactionId) -> Order {
    Order::new(name, id.to_string().as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restarted_coordinator_is_not_waited_for() {
        let (mut state, id) = (State::empty(), TransactionId::default());
        let record = CommitRecord {
            decider: GroupId(0),
            since_ms: 0,
            due_ms: 20_000,
            verdicts: [(GroupId(7), Vec::new().into())].into(),
        };
        state.authority.transactions.commit(id, record);
        let count = |now_ms, gone| settlements(&state, now_ms, |it| Some(it) == gone).count();
        assert_eq!(
            [count(1, None), count(1, Some(id)), count(20_000, None)],
            [0, 1, 1]
        );
    }
}
