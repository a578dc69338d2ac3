//! Those who watch requests: monitors, statistics, the slow log, hot keys, traffic by prefix and spans.
//!
//! *Invariant: they change neither the way of a request nor its reply.*

pub(super) mod across;
pub(super) mod audit;
pub(super) mod hot_keys;
pub(super) mod meter;
pub(super) mod monitors;
mod survey;
pub(super) mod timing;
pub(super) mod trace;

use bailiwick_group::proposal::Proposal;

use super::caller::Caller;
use crate::clients::bump;
use crate::worker::Worker;
use crate::worker::linger::LastBatch;
use hot_keys::count_item_keys;
use meter::Meter;
use trace::PipelineTrace;

/// What a connection keeps for them.
pub(super) struct Observers {
    /// `None` if the node does not count traffic by prefix.
    pub(super) meter: Option<Box<Meter>>,
    /// The span of the running requests, if they are traced.
    pub(super) trace: Option<Box<PipelineTrace>>,
    pub(super) last_batch: LastBatch,
    /// Monitors have been shown the requests of the pipeline before this index.
    shown_until: usize,
}

impl Observers {
    pub(super) fn new(worker: &Worker) -> Self {
        Self {
            meter: Meter::of(worker),
            trace: None,
            last_batch: LastBatch::default(),
            shown_until: 0,
        }
    }

    /// Counts the requests of a new pipeline, and traces this share of all pipelines.
    #[inline]
    pub(super) fn begin_pipeline(&mut self, caller: &Caller, proposal: &Proposal, ratio: f64) {
        let (worker, count) = (&caller.worker, proposal.request.requests.len() as u64);
        self.shown_until = 0;
        self.sample(caller, proposal, 0, ratio);
        bump(&worker.stats.processed, count);
        bump(&caller.client.commands, count);
        if worker.node.core.surveys.is_on() && caller.session.login.is_authenticated {
            survey::count(&worker.node, &proposal.request);
        }
    }

    /// Records an answered proposal, whose replies begin at `start`.
    #[inline]
    pub(super) fn note_proposal(
        &mut self,
        caller: &Caller,
        proposal: &mut Proposal,
        start: usize,
        elapsed_ns: u64,
        is_across: bool,
    ) {
        self.count_traffic(&caller.worker, proposal, start);
        if proposal.request.times_each {
            count_item_keys(caller, proposal, start);
        }
        audit::end_proposal(caller, proposal, start);
        self.note_answered(caller, proposal, elapsed_ns, is_across);
    }

    /// Counts the traffic of an answered proposal, whose replies begin at `start`.
    #[inline]
    pub(super) fn count_traffic(&mut self, worker: &Worker, proposal: &Proposal, start: usize) {
        if let Some(meter) = &mut self.meter {
            meter.count_items(worker, proposal, start);
        }
    }
}
