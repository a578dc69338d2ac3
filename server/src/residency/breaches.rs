//! Finds where a rule `WITHIN` does not hold, or holds up a move, for the status and the metrics.

use bailiwick_authority::authority::Phase;
use bailiwick_authority::policy::Within;
use bailiwick_cluster::residency::{excluding, outsider_of};

use super::holding;
use crate::node::Node;

/// Maximum number that a node reports.
const BREACHES_MAX: usize = 32;

/// Returns a sentence for each breach in the groups that this node leads, and in its open prefixes.
pub(crate) fn of(node: &Node) -> Vec<String> {
    let (core, policies) = (&node.core, node.core.policies().clone());
    let mut found = Vec::new();
    if Within::all(&policies).next().is_none() {
        return found;
    }
    for group in core
        .group_replicas
        .all()
        .values()
        .filter(|it| it.standing().leads())
    {
        let Some(state) = group.state_unless_held() else {
            continue;
        };
        let (authority, name) = (&state.authority, core.group_name(group.id()));
        for rule in Within::all(&policies).filter(|it| authority.has_keys_under(it.prefix)) {
            found.extend(outsider_of(core, rule, group.id()).map(|outsider| {
                format!(
                    "The rule {rule} is broken: group {name} has {outsider}, and refuses writes of \
                     those keys; see PREFIX MOVE and GROUP REMOVE."
                )
            }));
        }
        let stuck = authority.unsettled().find_map(|(prefix, domain)| {
            let Phase::Leaving { to } = domain.owned?.phase else {
                return None;
            };
            let rule = Within::of(&policies, prefix)?;
            let outsider = outsider_of(core, rule, to)?;
            Some(format!(
                "The rule {rule} holds up a move to group {}, which has {outsider}; see GROUP REMOVE.",
                core.group_name(to)
            ))
        });
        found.extend(stuck);
    }
    for (prefix, _) in holding::open_copies(node, b"") {
        found.extend(excluding(core, &policies, &prefix).map(|rule| {
            format!(
                "The rule {rule} is broken: open prefix {} has a node in '{}'; see PREFIX SET with \
                 NODES and FORGET.",
                prefix.escape_ascii(),
                core.region()
            )
        }));
    }
    found.truncate(BREACHES_MAX);
    found
}
