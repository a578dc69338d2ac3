//! [`LocalReplicas`]: this node's replicas of several groups, read by the thread of a connection.
//!
//! *Invariant: a held state has every entry that was decided before [`LocalReplicas::catch_up`].*

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use bailiwick_group::group::Group;
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::ReadContext;

use super::{Reads, View, barrier};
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
