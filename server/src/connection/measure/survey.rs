//! Counts a batch of requests for the surveys by which prefixes follow their users.

use bailiwick_authority::authority::child_of;
use bailiwick_group::group::clock::boot_ns;
use bailiwick_state_machine::commands::lookup;

use crate::connection::Connection;

impl Connection {
    /// Counts each request once, for the child or prefix of its first key.
    #[cold]
    pub(crate) fn survey_requests(&mut self) {
        let node = self.guard.worker.node.clone();
        let Some(view) = node.core.cluster_node().map(|it| it.directory.view()) else {
            return;
        };
        let (policies, request) = (node.core.policies(), &self.proposal().request);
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
}
