//! Reads cold values before they are needed, many at once, and without a lock of the state.

use std::collections::VecDeque;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, mpsc};

use bailiwick_keyspace::{Entry, Unreadable};
use bailiwick_state_machine::commands::CommandError;
use bailiwick_state_machine::state::tier::NeededValues;
use bytes::Bytes;

use super::NodeTier;
use crate::group::{Group, Shared};
use crate::proposal::Proposal;

/// Maximum number of reads that the disk has at a time.
const READERS_MAX: usize = 32;

/// The values that wait for a thread. Each client and group has one [`NeededValues`] at a time here.
#[derive(Default)]
pub(super) struct ReadQueue {
    waiting: VecDeque<(Entry, Arc<dyn Send + Sync>)>,
    readers: usize,
}

impl NodeTier {
    /// Has the values of stubs read, and drops `token` after the last.
    pub fn fetch<'a>(
        self: &Arc<Self>,
        stubs: impl Iterator<Item = &'a Entry>,
        token: impl Send + Sync + 'static,
    ) {
        let token: Arc<dyn Send + Sync> = Arc::new(token);
        let mut queue = self.reads.lock();
        let before = queue.waiting.len();
        queue
            .waiting
            .extend(stubs.map(|it| (it.clone(), token.clone())));
        let new = (queue.waiting.len() - before).min(READERS_MAX - queue.readers);
        queue.readers += new;
        drop(queue);
        for _ in 0..new {
            let this = self.clone();
            self.threads.run(move || this.read_waiting());
        }
    }

    /// Like [`NodeTier::fetch`], and blocks until then.
    pub fn fetch_now<'a>(self: &Arc<Self>, mut stubs: impl Iterator<Item = &'a Entry>) {
        if let Some(first) = stubs.next() {
            let (token, dropped) = mpsc::channel::<()>();
            self.fetch(stubs, token);
            // Each stub keeps its outcome.
            let _ = (first.load(), dropped.recv());
        }
    }

    /// Counts what clients' requests have found in memory.
    pub fn count_request(&self, needed: &NeededValues) {
        let misses = needed.unread().count() as u64;
        self.counters.hits.fetch_add(needed.hits, Relaxed);
        self.counters.misses.fetch_add(misses, Relaxed);
    }

    /// The reply to a request that needs a value which cannot be read.
    #[must_use]
    pub fn refusal(error: &Unreadable) -> CommandError {
        CommandError::composed(format!(
            "IOERR On this node, {error}. Nothing was done. Another member may have it; otherwise delete, \
             overwrite or restore the key"
        ))
    }

    fn read_waiting(&self) {
        loop {
            let mut queue = self.reads.lock();
            let Some((stub, _token)) = queue.waiting.pop_front() else {
                queue.readers -= 1;
                return;
            };
            drop(queue);
            let _kept_in_the_stub = stub.load();
        }
    }
}

impl Shared {
    #[inline]
    pub(in crate::group) fn has_cold_values(&self) -> bool {
        self.tier.as_ref().is_some_and(|it| it.values.is_used())
    }

    /// Reads what some log entries need. It stays in memory while the result is held.
    #[inline]
    pub(in crate::group) fn fetch_for_entries(&self, entries: &[Bytes]) -> NeededValues {
        let mut needed = NeededValues::default();
        if self.has_cold_values() {
            let state = self.state.read();
            entries
                .iter()
                .for_each(|it| needed.add_entry(&state.keyspace, it));
            drop(state);
            self.hooks.tier.fetch_now(needed.unread());
        }
        needed
    }
}

impl Group {
    /// The same for requests of another node.
    pub(crate) fn fetch_for(&self, proposals: &[Box<Proposal>]) -> NeededValues {
        let mut needed = NeededValues::default();
        if let Some(state) = self
            .has_cold_values()
            .then(|| self.state_unless_held())
            .flatten()
        {
            for request in proposals.iter().map(|it| &it.request) {
                for item in &request.items {
                    if let crate::proposal::Item::Command {
                        request: at,
                        database,
                        command,
                    } = item
                    {
                        needed.add(&state.keyspace, *database, command, request.args(*at));
                    }
                }
            }
            drop(state);
            self.node_tier().count_request(&needed);
            self.node_tier().fetch_now(needed.unread());
        }
        needed
    }
}
