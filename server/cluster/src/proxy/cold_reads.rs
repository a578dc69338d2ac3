//! [`ColdReads`]: request batches of other nodes that wait for values on disk, while the threads serve
//! others.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::Wake;

use bailiwick_group::group::proxy_message::RequestBatch;
use bailiwick_group::group::{DiskWait, Group, NodeTier};
use bailiwick_group::proposal::{Item, Proposal};
use bailiwick_replication::NodeId;
use bailiwick_state_machine::state::ProxiedReply;
use bailiwick_state_machine::state::tier::NeededValues;
use bytes::Bytes;
use parking_lot::Mutex;

use super::work_queue::WorkQueue;

/// Maximum number of batches that wait, and the size of their values beyond which no other is added.
const MAX_BATCHES: usize = 256;
const MAX_BYTES: usize = 32 << 20;

#[derive(Default)]
pub(super) struct ColdReads(Mutex<BTreeMap<(NodeId, RequestBatch), (BatchValues, DiskWait)>>);

/// The values of the first requests of a batch.
#[derive(Default)]
pub(super) struct BatchValues {
    values: NeededValues,
    /// For each of these requests, the number of reads up to its last.
    ends: Vec<usize>,
}

/// Has a batch served again.
struct BatchWaker(Arc<WorkQueue>, (NodeId, RequestBatch), Bytes);

impl Wake for BatchWaker {
    fn wake(self: Arc<Self>) {
        let Self(queue, (from, request_batch), body) = &*self;
        queue.push_reads(*from, *request_batch, body.clone());
    }
}

impl ColdReads {
    /// Takes the values of a batch, if they have been read.
    pub(super) fn take(&self, name: (NodeId, RequestBatch)) -> Option<BatchValues> {
        let mut waiting = self.0.lock();
        waiting.get(&name).filter(|it| it.1.is_over())?;
        waiting.remove(&name).map(|it| it.0)
    }

    /// Has them read, after which the batch is in the queue again. If too many wait, its node
    /// has to repeat it.
    pub(super) fn start(
        &self,
        (name, body): ((NodeId, RequestBatch), &Bytes),
        needed: BatchValues,
        (tier, queue): (&Arc<NodeTier>, &Arc<WorkQueue>),
    ) {
        let mut waiting = self.0.lock();
        let bytes: usize = waiting.values().map(|it| it.0.values.bytes()).sum();
        if waiting.len() < MAX_BATCHES && bytes < MAX_BYTES && !waiting.contains_key(&name) {
            let waker = Arc::new(BatchWaker(queue.clone(), name, body.clone())).into();
            // All of them, so that there is a job to wake it even if another request has just read them.
            let wait = tier.fetch(needed.values.reads.iter().cloned(), &waker);
            waiting.insert(name, (needed, wait));
        }
    }
}

impl BatchValues {
    /// Finds as many as are read at once; `None` if the batch needs none.
    pub(super) fn find(group: &Group, proposals: &[Box<Proposal>]) -> Option<Self> {
        let state = Some(group)
            .filter(|it| it.has_cold_values())?
            .state_unless_held()?;
        let (mut this, asked) = (Self::default(), proposals.iter().map(|it| &it.request));
        for (asked, item) in asked.flat_map(|it| it.items.iter().map(move |item| (it, item))) {
            if let Item::Command {
                request,
                database,
                command,
            } = item
            {
                this.values
                    .add(&state.keyspace, *database, command, asked.args(*request));
            }
            this.ends.push(this.values.reads.len());
            if this.values.is_full() {
                break;
            }
        }
        group.node_tier().count_request(&this.values);
        group.node_tier().load_ahead(&this.values);
        Some(this).filter(|it| !it.values.is_empty())
    }

    pub(super) fn has_unread(&self) -> bool {
        self.values.unread().next().is_some()
    }

    /// Leaves only the requests before the first that lacks a value; the other node asks again for the
    /// rest. If that is the very first, returns its outcome instead.
    pub(super) fn cut(&self, proposals: &mut Vec<Box<Proposal>>) -> Option<Vec<u8>> {
        let mut left = self.ends.len();
        if let Some((read, error)) = self.values.first_missing() {
            left = self.ends.partition_point(|end| *end <= read);
            if left == 0 {
                let (reply, mut outcome) =
                    (format!("-{}\r\n", NodeTier::refusal(error)), Vec::new());
                ProxiedReply::of_reply(reply.as_bytes()).put(&mut outcome);
                return Some(outcome);
            }
        }
        proposals.retain_mut(|it| {
            it.request.items.truncate(left);
            left -= it.request.items.len();
            !it.request.items.is_empty()
        });
        None
    }
}
