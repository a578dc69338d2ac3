//! Counts the requests of a pipeline for the surveys by which prefixes follow their users.

use bailiwick_authority::authority::child_of;
use bailiwick_group::group::clock::boot_ns;
use bailiwick_group::proposal::ProposalRequest;
use bailiwick_state_machine::commands::lookup;

use crate::node::Node;

/// Counts each request once, for the child or prefix of its first key.
#[cold]
pub(super) fn count(node: &Node, request: &ProposalRequest) {
    let Some(view) = node.core.cluster_node().map(|it| it.directory.view()) else {
        return;
    };
    let policies = node.core.policies();
    let names = (0..request.requests.len()).filter_map(|at| {
        let args = request.args(at);
        let key = args.arg(lookup(args).ok()?.keys.indexes(args).next()?);
        let child = policies.each(key).and_then(|(parent, each)| {
            Some((child_of(parent, &[each.delimiter], key)?, Some(parent)))
        });
        Some(child.unwrap_or_else(|| (view.home(key).0, None)))
    });
    node.core
        .surveys
        .count(&Vec::from_iter(names), boot_ns() / 1_000_000);
}
