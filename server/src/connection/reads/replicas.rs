//! [`LocalReplicas`]: this node's replicas of several groups, read by the thread of a connection.
//!
//! *Invariant: a held state has every entry that was decided before [`LocalReplicas::catch_up`].*

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use bailiwick_frame::Encoder;
use bailiwick_group::group::Group;
use bailiwick_group::proposal::ProposalRequest;
use bailiwick_keyspace::LOOK_AHEAD;
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::{
    CommandRef, Flag, Handler, Outcome, ReadContext, ReadHandler, answer_read,
};

use super::{Reads, View, barrier};
use crate::connection::FLUSH_BYTES;
use crate::worker::Worker;

pub(super) struct LocalReplicas<'a> {
    all: &'a BTreeMap<GroupId, Arc<Group>>,
    used: Vec<LocalReplica<'a>>,
}

struct LocalReplica<'a> {
    group: &'a Group,
    /// The entry that it must have applied; `None` if it is read under its lease.
    read_index: Option<u64>,
}

/// A read of one of the replicas.
pub(super) struct FastRead {
    pub(super) request: usize,
    pub(super) command: CommandRef,
    pub(super) is_prefetched: bool,
    handler: ReadHandler,
    /// The position of its replica.
    replica: usize,
}

/// The locked states of the replicas, by position.
pub(super) struct HeldStates<'v>(Vec<(&'v View<'v>, ReadContext<'v>)>);

impl<'a> LocalReplicas<'a> {
    pub(super) fn among(all: &'a BTreeMap<GroupId, Arc<Group>>) -> Self {
        let used = Vec::new();
        Self { all, used }
    }

    /// Adds a group if it is new, and returns its position. `None` if this node has no replica of it,
    /// or one with values on disk.
    pub(super) fn add(&mut self, id: GroupId) -> Option<usize> {
        if let Some(known) = self.groups().position(|it| it.id() == id) {
            return Some(known);
        }
        let group = self.all.get(&id).filter(|it| !it.has_cold_values())?;
        let read_index = None;
        self.used.push(LocalReplica { group, read_index });
        Some(self.used.len() - 1)
    }

    /// The groups that were added, in that order.
    pub(super) fn groups(&self) -> impl Iterator<Item = &'a Group> {
        self.used.iter().map(|it| it.group)
    }

    /// Passes a barrier in each group that has no lease here.
    pub(super) async fn catch_up(&mut self, worker: &Rc<Worker>) -> Option<()> {
        let mut barriers = Vec::new();
        for replica in &mut self.used {
            if replica.group.readable(false).is_none() {
                barriers.push((barrier::join(worker, replica.group.id())?, replica));
            }
        }
        for (mut passed, replica) in barriers {
            passed.changed().await.ok()?;
            replica.read_index = Some(*passed.borrow());
        }
        Some(())
    }

    /// Takes the read locks of all. Reads are counted only if the caller finishes the results.
    pub(super) fn lock(&self, worker: &'a Worker) -> Option<Vec<Reads<'a>>> {
        // Once this thread holds a state it overtakes waiting writers, and could starve them.
        for group in self.groups().skip(1) {
            drop(group.state_unless_held()?);
        }
        let mut held = Vec::with_capacity(self.used.len());
        for &LocalReplica { group, read_index } in &self.used {
            let state = group.readable(read_index.is_some())?;
            if read_index.is_some_and(|it| state.applied.0 < it) {
                return None;
            }
            let mut reads = Reads::new(worker, self.all, None);
            reads.lock(group, state);
            held.push(reads);
        }
        Some(held)
    }
}

impl FastRead {
    /// `None` for any other command.
    #[inline]
    pub(super) fn new(request: usize, command: CommandRef, replica: usize) -> Option<Self> {
        match command.handler {
            Handler::Read(handler) if command.has(Flag::Fast) => Some(Self {
                request,
                command,
                is_prefetched: false,
                handler,
                replica,
            }),
            _ => None,
        }
    }
}

impl<'v> HeldStates<'v> {
    /// `None` if one of them cannot be read beside the others.
    pub(super) fn of(held: &'v [Reads<'_>], database: usize, touch: bool) -> Option<Self> {
        let states = held.iter().map(|it| {
            let view = it.view.as_ref()?;
            Some((view, view.joint_context(database, touch)?))
        });
        states.collect::<Option<_>>().map(Self)
    }

    /// Runs reads until their replies have to be sent, or one needs its group or more room. Returns how many
    /// have run. `finish` gets each with its outcome and the position of its reply.
    #[inline]
    pub(super) fn answer(
        &self,
        reads: &[FastRead],
        request: &ProposalRequest,
        out: &mut Encoder<'_>,
        mut finish: impl FnMut(&FastRead, Outcome, usize, &mut Encoder<'_>),
    ) -> usize {
        for (answered, read) in reads.iter().enumerate() {
            if answered % LOOK_AHEAD == 0 {
                self.prefetch(
                    &reads[answered..reads.len().min(answered + LOOK_AHEAD)],
                    request,
                );
            }
            let ((view, context), args) = (&self.0[read.replica], request.args(read.request));
            if !view.may_answer(&read.command, context.database, args) {
                return answered;
            }
            let start = out.position();
            let outcome = answer_read(context, &read.command, read.handler, args, out);
            if out.is_cut() {
                out.rewind(start);
                return answered;
            }
            finish(read, outcome, start, out);
            if out.position() >= FLUSH_BYTES {
                return answered + 1;
            }
        }
        reads.len()
    }

    fn prefetch(&self, reads: &[FastRead], request: &ProposalRequest) {
        for (replica, (_, context)) in self.0.iter().enumerate() {
            let own = reads
                .iter()
                .filter(|it| it.replica == replica && !it.is_prefetched);
            let keys =
                own.filter_map(|it| request.args(it.request).get(it.command.likely_key_index()));
            (context.keyspace).prefetch(keys.map(|key| (context.database, key)));
        }
    }
}

impl View<'_> {
    /// The context for a thread that holds several states; `None` if this one cannot be read so.
    pub(super) fn joint_context(&self, database: usize, touch: bool) -> Option<ReadContext<'_>> {
        let is_ready = !self.group.lacks_round(&self.state)
            && !self.group.has_cold_values()
            && database < self.state.keyspace.databases();
        is_ready.then(|| ReadContext {
            touch,
            ..(self.state).read_context(database, self.now_ms, &self.clock, &self.counters)
        })
    }
}
