//! [`ItemNames`]: what feeds call the items of a batch.
//!
//! *Invariant: an item has a name only if it uses several groups,* as it would outside a batch.

use bailiwick_authority::transactions::{CallingItem, PartItems, TransactionId};
use bailiwick_replication::{Feature, GroupId};

use super::key_table::KeyTable;
use super::plan::{Assignment, TransactionPlan};
use super::predicting::Predictor;
use crate::access::GroupAccess;
use crate::request::TransactionRequest;

/// The names of one attempt.
#[derive(Default)]
pub(super) struct ItemNames {
    /// By serial: those of the items that are known to use several groups.
    known: Vec<Option<TransactionId>>,
    /// Also those of the items that may turn out to, which only the decider can tell.
    possible: Vec<Option<TransactionId>>,
    /// The serials of the latter, with the groups of their known keys.
    homes: Vec<(usize, GroupId)>,
}

impl ItemNames {
    /// `None` unless the request is a batch, and there are feeds or awaited keys.
    pub(super) fn of(
        groups: &impl GroupAccess,
        request: &TransactionRequest<'_>,
        table: &KeyTable<'_>,
        predictor: &Predictor,
    ) -> Option<Self> {
        let is_itemized = request.is_batch
            && groups.level().has(Feature::ITEMIZED_BATCHES)
            && (groups.policies().is_some_and(|it| it.has_feeds())
                || table.keys.iter().any(|it| it.is_awaited));
        let mut names = is_itemized.then(Self::default)?;
        let found = Vec::from_iter(
            predictor
                .forecast
                .iter()
                .flat_map(|it| it.found_by_step(request)),
        );
        for (serial, span) in request.items.iter().enumerate() {
            let steps = request.steps_in(span);
            let found = found.iter().filter(|it| span.steps.contains(&it.0));
            let keys = (steps.iter().flat_map(|it| it.keys()))
                .chain(found.flat_map(|it| it.1.iter().copied()));
            let mut places = keys.filter_map(|key| table.group_of(key));
            let home = places.next();
            let is_across = places.any(|it| Some(it) != home);
            let may_leave = !is_across && steps.iter().any(|it| it.finds_keys());
            let name = (is_across || may_leave).then(|| groups.next_id());
            names.known.push(name.filter(|_| is_across));
            names.possible.push(name);
            names
                .homes
                .extend(home.filter(|_| may_leave).map(|it| (serial, it)));
        }
        Some(names)
    }

    /// Tells a group the items of its steps and calls.
    pub(super) fn for_part(
        &self,
        plan: &TransactionPlan<'_>,
        predictor: &Predictor,
        to: &Assignment<'_>,
    ) -> PartItems {
        let serials = to.steps.iter().map(|it| it.item);
        if to.group == plan.decider.group {
            let others = &plan.participants;
            let index_of = |group| others.iter().take_while(|it| it.group != group).count();
            return PartItems {
                of_steps: CallingItem::list(serials, &self.possible),
                of_calls: Vec::new(),
                homes: self.homes.iter().map(|it| (it.0, index_of(it.1))).collect(),
            };
        }
        let forecast = predictor.forecast.as_ref();
        let callers = forecast.and_then(|it| it.prediction.calling_steps.get(&to.group));
        let callers = callers
            .into_iter()
            .flatten()
            .map(|at| plan.decider.steps[*at].item);
        PartItems {
            of_steps: CallingItem::list(serials, &self.known),
            of_calls: CallingItem::list(callers, &self.known),
            homes: Vec::new(),
        }
    }
}
