//! Fast reads that alternate between groups which this node leads, such as its shards.
//!
//! They run under the read locks of all these groups, so that a change of group costs nothing and each
//! group's keys are prefetched together. Slow commands stay out, since they would hold up the writes of
//! groups that they do not use.

use bailiwick_frame::{Args, Encoder};
use bailiwick_group::group::clock::boot_ns;
use bailiwick_group::proposal::ProposalRequest;
use bailiwick_keyspace::LOOK_AHEAD;
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::{CommandError, CommandRef};

use super::replicas::{FastRead, HeldStates, LocalReplicas};
use super::{Reads, Timer};
use crate::connection::FLUSH_BYTES;

/// Maximum number of reads that are routed before the first of them runs.
const PLANNED_READS: usize = 4 * LOOK_AHEAD;

impl Reads<'_> {
    /// Continues where [`Reads::run_fast`] has ended, in the same way. `locate` returns the command and the
    /// group of a read that may run.
    #[inline(never)]
    pub(crate) fn run_alternating(
        &mut self,
        (database, request, mut next): (usize, &ProposalRequest, usize),
        encoder: &mut Encoder<'_>,
        locate: impl Fn(Args<'_>) -> Option<(CommandRef, GroupId)>,
        fail: impl Fn(CommandRef, &CommandError, &mut Vec<u8>),
        mut count: impl FnMut(CommandRef, Args<'_>, usize),
    ) -> (usize, Option<CommandRef>) {
        // Misses are reported group by group, and a subscriber must see them in the order of the requests.
        let is_observed = self.watches_fast || self.worker.node.notifications.wants_misses();
        let Some(view) = self.view.as_ref().filter(|_| !is_observed) else {
            return (next, None);
        };
        let first_group = view.group.id();
        let mut last = None;
        while encoder.position() < FLUSH_BYTES {
            let mut replicas = LocalReplicas::among(self.group_replicas);
            let plan = |at| {
                let (command, id) = locate(request.args(at))?;
                let group = self.group_replicas.get(&id)?;
                let replica = group.standing().leads().then(|| replicas.add(id))??;
                let mut read = FastRead::new(at, command, replica)?;
                read.is_prefetched = id == first_group && at < self.prefetched;
                Some(read)
            };
            let end = request.requests.len().min(next + PLANNED_READS);
            let mut reads = Vec::with_capacity(end - next);
            reads.extend((next..end).map_while(plan));
            if replicas.groups().nth(1).is_none() {
                break;
            }
            self.finish();
            let Some(mut held) = replicas.lock(self.worker) else {
                break;
            };
            let Some(states) = HeldStates::of(&held, database, self.touch) else {
                break;
            };
            let mut timer = Timer::since(boot_ns());
            let answered = states.answer(&reads, request, encoder, |read, outcome, start, out| {
                timer.time(read.command, self.worker);
                if let Err(error) = outcome {
                    out.buffer().truncate(start);
                    fail(read.command, &error, out.buffer());
                }
                let args = request.args(read.request);
                count(read.command, args, out.position() - start);
                last = Some(read.command);
            });
            timer.stop(self.worker);
            drop(states);
            held.iter_mut().for_each(Reads::finish);
            next += answered;
            if answered < PLANNED_READS {
                break;
            }
        }
        (next, last)
    }
}
