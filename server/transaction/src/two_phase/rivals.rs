//! Delays an attempt that would meet a conflict.
//!
//! Such an attempt costs entries in all its groups, and its locks often make the rival fail, too.
//!
//! *Invariant: a wait only saves attempts.* It holds no locks and is limited, so replicas may lag.

use std::collections::BTreeSet;
use std::time::Duration;

use bailiwick_authority::transactions::{Priority, Rival, RivalAnswer, RivalQuestion};
use bailiwick_frame::{ReplyRef, RequestBuf};
use bailiwick_replication::GroupId;

use super::attempt::reservation;
use super::key_table::PlannedKey;
use super::plan::TransactionPlan;
use crate::access::{Distance, GroupAccess};
use crate::optimization::Optimization;
use crate::waits::finish_before;

/// Maximum wait before one attempt.
const LONGEST_WAIT: Duration = Duration::from_millis(50);
/// Time between two checks of a group, unless a local replica announces a change of its locks.
const CHECK_PAUSE: Duration = Duration::from_millis(1);
/// Maximum number of keys that are checked in each group.
const MAX_CHECKED_KEYS: usize = 64;

/// The wait before an attempt.
pub(super) struct RivalWait<'a, G> {
    pub(super) groups: &'a G,
    pub(super) plan: &'a TransactionPlan<'a>,
    pub(super) priority: Priority,
    /// True if it has several items.
    pub(super) is_shared: bool,
    /// Until then, locks of this node are ignored: their releases usually precede the attempt.
    pub(super) has_met_rival: bool,
}

impl<G: GroupAccess> RivalWait<'_, G> {
    /// Waits until there is no rival, and returns whether there was one. Adds the groups in which it
    /// has `reserved` keys.
    pub(super) async fn run(mut self, reserved: &mut BTreeSet<GroupId>) -> bool {
        let (groups, plan) = (self.groups, self.plan);
        let waiting = async {
            let mut reserved_behind = None;
            // The fixed order lets all nodes line up in the same group.
            let mut parts = Vec::from_iter(plan.assignments().filter(|it| self.is_near(it.group)));
            parts.sort_by_key(|it| it.group);
            for part in parts {
                while let Some(rival) = self.find_rival(part.group).await {
                    self.has_met_rival = true;
                    if rival.is_unreserved && reserved_behind != Some(rival.priority) {
                        drop(groups.send(part.group, &reservation(self.priority, part.keys())));
                        reserved.insert(part.group);
                        reserved_behind = Some(rival.priority);
                    }
                    groups.await_lock_change(part.group, CHECK_PAUSE).await;
                }
            }
        };
        finish_before(groups.sleep(LONGEST_WAIT), [waiting]).await;
        self.has_met_rival
    }

    /// Whether a group takes part, and is in this node's region.
    fn is_near(&self, group: GroupId) -> bool {
        self.plan.assignments().any(|it| it.group == group)
            && self.groups.distance(group) != Distance::Far
    }

    async fn find_rival(&self, group: GroupId) -> Option<Rival> {
        let is_hot = |key: &PlannedKey<'_>| !self.is_shared || key.users > 1;
        let keys = (self.plan.table.keys.iter())
            .filter(|key| key.group == group && (is_hot(key) || key.is_central))
            .take(MAX_CHECKED_KEYS);
        let question = RivalQuestion {
            priority: self.priority,
            keys: keys.clone().map(|key| key.name.into()).collect(),
        };
        let is_awaited = |key: &PlannedKey<'_>, rival: &Rival| {
            let is_own_lock =
                rival.has_lock && rival.priority.first.node == self.priority.first.node;
            // In a batch, the key of one item must not make the others wait for another region.
            let is_brief = rival.decider.is_some_and(|it| self.is_near(it));
            (self.has_met_rival || !is_own_lock) && (is_hot(key) || is_brief)
        };
        let answers = keys.zip(self.ask(group, &question).await?.0);
        let mut first = None;
        for (key, rival) in answers.filter_map(|(key, rival)| Some((key, rival?))) {
            if rival.priority.first.node != self.priority.first.node
                && is_hot(key)
                && self.groups.uses(Optimization::SharedTurns)
            {
                self.groups.note_busy(key.name);
            }
            first = first.or(Some(rival).filter(|it| is_awaited(key, it)));
        }
        first
    }

    async fn ask(&self, group: GroupId, question: &RivalQuestion) -> Option<RivalAnswer> {
        question.keys.first()?;
        let mut local = None;
        self.groups.visit_replica(group, &mut |view| {
            local = Some(view.authority.transactions.rivals(question, view.now_ms));
        });
        if local.is_some() || self.groups.seems_lost(group) {
            return local;
        }
        let words = RequestBuf::of([&b"_RIVALS"[..], &question.encode()]);
        let outcome = self.groups.send(group, &words).await;
        RivalAnswer::decode(ReplyRef::bulk(&outcome.replies)?)
    }
}
