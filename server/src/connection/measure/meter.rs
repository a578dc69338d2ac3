//! Counts a connection's requests and their bytes by prefix.
//!
//! A request counts for the prefix of its first key, when it has been answered. Requests without
//! keys, and those that are refused before they reach a group, count nowhere. Consecutive requests
//! for one prefix are summed here, so a pipeline locks its thread's table once.

use std::sync::Arc;

use bailiwick_cluster::routing::Routes;
use bailiwick_frame::{Args, reply};
use bailiwick_group::proposal::{Item, Proposal};
use bailiwick_state_machine::commands::CommandRef;

use super::Observers;
use crate::node::prefix_stats::PrefixTraffic;
use crate::node::stats::WorkerStats;
use crate::worker::Worker;

/// Traffic that is not in the thread's table yet.
pub(crate) struct Meter {
    stats: Arc<WorkerStats>,
    prefix: Vec<u8>,
    traffic: PrefixTraffic,
}

impl Meter {
    /// Creates a meter, if the node counts by prefix.
    pub(crate) fn of(worker: &Worker) -> Option<Box<Self>> {
        worker.node.counts_prefixes().then(|| {
            Box::new(Self {
                stats: worker.stats.clone(),
                prefix: Vec::new(),
                traffic: PrefixTraffic::default(),
            })
        })
    }

    /// Counts a request; false if it has no key.
    // Out of line, so that the loop over reads stays small on nodes that do not count.
    #[inline(never)]
    pub(crate) fn count(
        &mut self,
        routes: Option<&Routes>,
        command: CommandRef,
        args: Args<'_>,
        reply_bytes: usize,
    ) -> bool {
        let first = command.keys.indexes(args).next();
        let Some(key) = first.and_then(|at| args.get(at)) else {
            return false;
        };
        let prefix = routes.map_or(&key[..0], |routes| routes.view().owner(key).0);
        if !self.prefix.iter().eq(prefix) {
            self.flush();
            prefix.clone_into(&mut self.prefix);
        }
        self.traffic += PrefixTraffic {
            requests: 1,
            bytes_in: args.iter().map(|arg| arg.len() as u64).sum(),
            bytes_out: reply_bytes as u64,
        };
        true
    }

    /// Counts the items of an answered proposal, whose replies begin at `start`.
    pub(crate) fn count_items(&mut self, worker: &Worker, proposal: &Proposal, start: usize) {
        let routes = worker.node.core.routes();
        for (item, replies) in item_replies(proposal, start) {
            let mut bytes = replies.len();
            // The whole reply of a transaction counts for its first key.
            for (command, args) in proposal.request.commands_of(item) {
                if self.count(routes.as_ref(), command, args, bytes) {
                    bytes = 0;
                }
            }
        }
        self.flush();
    }

    /// Moves the counts into the thread's table.
    pub(crate) fn flush(&mut self) {
        if self.traffic.requests > 0 {
            let traffic = std::mem::take(&mut self.traffic);
            self.stats.prefixes.add(&self.prefix, traffic);
        }
    }
}

/// Returns the items of an answered proposal, each with its reply. The replies begin at `start`.
pub(crate) fn item_replies(
    proposal: &Proposal,
    start: usize,
) -> impl Iterator<Item = (&Item, &[u8])> {
    let (asked, mut rest) = (&proposal.request, &proposal.outcome.replies[start..]);
    asked.items.iter().enumerate().map(move |(at, item)| {
        let replies = rest.get(item.confirmation_bytes()..).unwrap_or_default();
        let extent = match at + 1 < asked.items.len() {
            true => reply::extent_at_any_depth(replies, asked.protocol),
            false => None,
        };
        let reply;
        (reply, rest) = replies.split_at(extent.unwrap_or(replies.len()));
        (item, reply)
    })
}

impl Observers {
    /// Counts a request that ran apart from its pipeline. Its reply is the only one not yet sent.
    pub(crate) fn count_separate(
        &mut self,
        worker: &Worker,
        proposal: &Proposal,
        command: CommandRef,
        at: usize,
    ) {
        if let Some(meter) = &mut self.meter {
            let (routes, args) = (worker.node.core.routes(), proposal.request.args(at));
            meter.count(
                routes.as_ref(),
                command,
                args,
                proposal.outcome.replies.len(),
            );
            meter.flush();
        }
    }
}
