//! The work that waits for the threads of the proxy server.
//!
//! Any thread takes the next request batch of reads: a connection has one proposal at a time with a
//! group, so batches need no order. *Invariant: writes are taken by one thread at a time*, so they
//! reach their groups in the order of their arrival.

use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;
use std::task::Wake;
use std::time::Instant;

use bailiwick_group::group::proxy_message::RequestBatch;
use bailiwick_replication::{GroupId, NodeId};
use bytes::Bytes;
use parking_lot::{Condvar, Mutex};

/// What a thread does next.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ProxyWork {
    /// Passes these writes on, and then calls [`WorkQueue::end_writes`].
    Writes(Vec<(NodeId, GroupId, Bytes)>),
    /// Collects the proposals that groups have answered.
    Answers,
    /// Serves a request batch of reads.
    Reads(NodeId, RequestBatch, Bytes),
    /// Looks at the reads that were put off.
    PutOff,
}

#[derive(Default)]
pub(super) struct WorkQueue {
    waiting: Mutex<QueuedWork>,
    filled: Condvar,
}

#[derive(Default)]
struct QueuedWork {
    reads: VecDeque<(NodeId, RequestBatch, Bytes)>,
    writes: Vec<(NodeId, GroupId, Bytes)>,
    /// True while a thread passes writes on.
    is_writing: bool,
    /// True if a proposal was put into the mailbox.
    has_answers: bool,
    /// Time of the next look at reads that were put off.
    look_at: Option<Instant>,
    is_closed: bool,
}

impl Wake for WorkQueue {
    fn wake(self: Arc<Self>) {
        self.add(|waiting| waiting.has_answers = true);
    }
}

impl WorkQueue {
    pub(super) fn push_reads(&self, from: NodeId, request_batch: RequestBatch, body: Bytes) {
        self.add(|waiting| waiting.reads.push_back((from, request_batch, body)));
    }

    pub(super) fn push_writes(&self, from: NodeId, group: GroupId, body: Bytes) {
        self.add(|waiting| waiting.writes.push((from, group, body)));
    }

    /// Lets the next writes be taken. The caller asks for work again, so nobody is woken.
    pub(super) fn end_writes(&self) {
        self.waiting.lock().is_writing = false;
    }

    /// Has a thread look at the reads that were put off, at this time or before.
    pub(super) fn look_at(&self, at: Instant) {
        self.add(|waiting| _ = waiting.look_at.get_or_insert(at));
    }

    pub(super) fn close(&self) {
        self.waiting.lock().is_closed = true;
        self.filled.notify_all();
    }

    /// Waits for work; `None` when the queue is closed.
    pub(super) fn take(&self) -> Option<ProxyWork> {
        let mut waiting = self.waiting.lock();
        while !waiting.is_closed {
            if let Some(work) = waiting.pop() {
                return Some(work);
            }
            match waiting.look_at {
                Some(at) => _ = self.filled.wait_until(&mut waiting, at),
                None => self.filled.wait(&mut waiting),
            }
        }
        None
    }

    fn add(&self, change: impl FnOnce(&mut QueuedWork)) {
        change(&mut self.waiting.lock());
        self.filled.notify_one();
    }
}

impl QueuedWork {
    fn pop(&mut self) -> Option<ProxyWork> {
        // Reads come last: the rest is quick, and must not wait behind many of them.
        if !self.is_writing && !self.writes.is_empty() {
            self.is_writing = true;
            return Some(ProxyWork::Writes(mem::take(&mut self.writes)));
        }
        if mem::take(&mut self.has_answers) {
            return Some(ProxyWork::Answers);
        }
        if self.look_at.take_if(|at| *at <= Instant::now()).is_some() {
            return Some(ProxyWork::PutOff);
        }
        let (from, request_batch, body) = self.reads.pop_front()?;
        Some(ProxyWork::Reads(from, request_batch, body))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FROM: NodeId = NodeId(2);
    const GROUP: GroupId = GroupId(3);

    #[test]
    fn reads_are_shared_out_while_writes_wait_for_the_thread_that_has_earlier_ones() {
        let queue = WorkQueue::default();
        let batch = |id| RequestBatch {
            group: GROUP,
            reads: true,
            id,
        };
        let writes = |body| Some(ProxyWork::Writes(vec![(FROM, GROUP, Bytes::from(body))]));
        queue.push_writes(FROM, GROUP, "first".into());
        assert_eq!(queue.take(), writes("first"));
        queue.push_writes(FROM, GROUP, "second".into());
        (1..=2).for_each(|id| queue.push_reads(FROM, batch(id), Bytes::new()));
        for id in 1..=2 {
            assert_eq!(
                queue.take(),
                Some(ProxyWork::Reads(FROM, batch(id), Bytes::new()))
            );
        }
        assert_eq!(queue.waiting.lock().pop(), None);
        queue.end_writes();
        assert_eq!(queue.take(), writes("second"));
        queue.close();
        assert_eq!(queue.take(), None);
    }
}
