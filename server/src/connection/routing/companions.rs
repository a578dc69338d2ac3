//! The children that a pipeline will need, so that it waits for the owner of their parent only once.

use std::collections::BTreeSet;

use bailiwick_authority::authority::{NotServed, is_child_epoch};
use bailiwick_cluster::routing::locator::LOCATED_MAX;
use bailiwick_cluster::routing::retry_policy::{keys_of, needs_homes};
use bailiwick_group::proposal::{Item, Proposal};
use bailiwick_state_machine::commands::lookup;

use crate::connection::caller::Caller;

/// Maximum number of later requests that are looked at.
const LOOK_AHEAD: usize = 8 * LOCATED_MAX;

/// Returns the children to be looked for together with those of the first unserved item, and lets
/// the node remember the homes that the group has named.
pub(super) fn companions(caller: &Caller, proposal: &Proposal) -> BTreeSet<Vec<u8>> {
    let routes = caller.node.core.routes();
    let children = routes.as_ref().map(|it| it.view().children());
    let (Some(children), Some(first)) = (
        children.filter(|it| it.has_rules()),
        proposal.outcome.unserved.first(),
    ) else {
        return BTreeSet::new();
    };
    let (request, first_item) = (&proposal.request, &proposal.request.items[first.item]);
    let mut keys = Vec::new();
    for lost in &proposal.outcome.unserved {
        let item = &request.items[lost.item];
        let is_unknown = match &lost.not_served {
            NotServed::Gone { prefix, group, .. } if names_home(&lost.not_served) => {
                children.learn(prefix, *group);
                false
            }
            NotServed::Gone { prefix, group, .. } => {
                !prefix.is_empty() || *group != request.target.group()
            }
            reason => *reason == NotServed::Postponed,
        };
        if is_unknown && needs_homes(item) == needs_homes(first_item) {
            keys.extend(keys_of(request, item));
        }
    }
    // The parent's owner has to log a claim anyway. The writes behind this proposal were not sent
    // yet if requests for other groups are between.
    if needs_homes(first_item) && !names_home(&first.not_served) {
        let from = match first_item {
            Item::Command { request, .. } => *request,
            _ => 0,
        };
        for args in (from..request.requests.len())
            .take(LOOK_AHEAD)
            .map(|at| request.args(at))
        {
            let allowed = lookup(args)
                .ok()
                .filter(|it| it.is_write() && caller.session.login.denies(*it, args).is_none());
            keys.extend(
                allowed
                    .iter()
                    .flat_map(|it| it.keys.indexes(args))
                    .map(|at| args.arg(at)),
            );
        }
    }
    let mut found = BTreeSet::new();
    for child in keys.into_iter().filter_map(|key| children.child_of(key)) {
        if found.len() == LOCATED_MAX {
            break;
        }
        found.insert(child.to_vec());
    }
    found
}

fn names_home(reason: &NotServed) -> bool {
    matches!(reason, NotServed::Gone { group: Some(_), epoch, .. } if is_child_epoch(*epoch))
}
