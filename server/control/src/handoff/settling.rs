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
use bailiwick_cluster::routing::internal_request::Reply;
use bailiwick_replication::GroupId;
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

/// What the leader of the group with this state has to settle, at this time of the group.
pub fn settlements(state: &State, now_ms: i64) -> impl Iterator<Item = Settlement> {
    let (own, transactions) = (state.authority.group(), &state.authority.transactions);
    let locks = transactions
        .prepared()
        .filter(move |it| it.1.due_ms <= now_ms);
    let locks = locks.map(|(id, part)| (part.decider, Overdue::Locks(id)));
    let records = transactions
        .committed()
        .filter(move |it| it.1.due_ms <= now_ms);
    let verdicts = records.flat_map(|(id, record)| {
        let (groups, shared) = (record.verdicts.keys(), Arc::new(record.clone()));
        groups.map(move |group| (*group, Overdue::Verdict(id, shared.clone())))
    });
    let lapsed = transactions
        .has_lapsed(now_ms)
        .then_some((own, Overdue::Reservation));
    (locks.chain(verdicts).chain(lapsed)).map(move |(other, what)| Settlement { other, own, what })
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
