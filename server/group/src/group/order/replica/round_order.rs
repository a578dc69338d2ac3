//! [`RoundOrder`]: gives subscribers and Redis replicas the output of a joint commit in the order of its
//! items, although its shards apply their entries at the same time.
//!
//! Invariant: each shard holds its state until the output of all is reported, as it does for its own
//! output otherwise. So no reply shows a write before that.
//!
//! Invariant: a shard waits with its state only for shards that have theirs. A reader of several states
//! may hold one and wait for another, so the shards take all their locks or none.

use std::mem;
use std::sync::Arc;

use bailiwick_replication::GroupId;
use bailiwick_runtime::rare;
use bailiwick_state_machine::commands::ItemOutput;
use bailiwick_state_machine::state::EffectSink;
use parking_lot::{Condvar, Mutex};

use crate::group::{GroupEvents, Observer};

/// Where the shards of a round meet before and after they apply their entries.
pub(crate) struct RoundOrder {
    shards: usize,
    progress: Mutex<OrderProgress>,
    changed: Condvar,
}

#[derive(Default)]
struct OrderProgress {
    /// Counts the arrivals at all meetings.
    arrivals: usize,
    /// Whether a shard has come to this meeting without its lock, and whether one came to the last.
    lacks_lock: bool,
    lacked_lock: bool,
    outputs: Vec<ShardOutput>,
}

/// What the entry of one shard has to tell.
pub(crate) struct ShardOutput {
    pub(crate) group: GroupId,
    pub(crate) items: Vec<ItemOutput>,
    pub(crate) observer: Option<Arc<dyn Observer>>,
    pub(crate) sink: Option<Arc<dyn EffectSink>>,
}

impl RoundOrder {
    pub(super) fn new(shards: usize) -> Self {
        Self {
            shards,
            progress: Mutex::default(),
            changed: Condvar::new(),
        }
    }

    /// Repeats `try_lock` until it has succeeded in all shards at once.
    pub(crate) fn lock_together<G>(&self, try_lock: impl Fn() -> Option<G>) -> G {
        loop {
            let guard = try_lock();
            let lacked_lock = self.meet(
                |it| it.lacks_lock |= guard.is_none(),
                |it| it.lacked_lock = mem::take(&mut it.lacks_lock),
            );
            if let Some(guard) = guard.filter(|_| !lacked_lock) {
                return guard;
            }
        }
    }

    /// Adds a shard's output, and waits until that of all shards is reported.
    pub(crate) fn report(&self, own: Option<ShardOutput>) {
        self.meet(
            |it| it.outputs.extend(own),
            |it| report_sorted(mem::take(&mut it.outputs)),
        );
    }

    /// Calls `arrive`, and waits until the last shard has called `conclude`. Returns `lacked_lock`.
    fn meet(
        &self,
        arrive: impl FnOnce(&mut OrderProgress),
        conclude: impl FnOnce(&mut OrderProgress),
    ) -> bool {
        let mut progress = self.progress.lock();
        arrive(&mut progress);
        progress.arrivals += 1;
        let complete = progress.arrivals.next_multiple_of(self.shards);
        if progress.arrivals == complete {
            conclude(&mut progress);
            self.changed.notify_all();
        }
        self.changed
            .wait_while(&mut progress, |it| it.arrivals < complete);
        progress.lacked_lock
    }
}

fn report_sorted(mut shards: Vec<ShardOutput>) {
    rare::mark("round-reported-in-order");
    let mut items = Vec::new();
    for (at, shard) in shards.iter_mut().enumerate() {
        items.extend(shard.items.drain(..).map(|it| (at, it)));
    }
    items.sort_by_key(|(at, item)| (item.serial, shards[*at].group));
    for (at, item) in items {
        let ShardOutput {
            group,
            observer,
            sink,
            ..
        } = &shards[at];
        if let Some(sink) = sink.as_ref().filter(|_| !item.effects.is_empty()) {
            sink.append(*group, &item.effects);
        }
        if let Some(observer) = observer.as_ref().filter(|_| !item.key_changes.is_empty()) {
            observer.touched(&GroupEvents {
                group: *group,
                leads: true,
                entry: None,
                early_entry: None,
                key_changes: item.key_changes,
                published: Vec::new(),
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::thread;
    use std::time::Duration;

    use parking_lot::RwLock;

    use super::*;

    #[test]
    fn a_reader_of_two_states_gets_the_second_while_the_shards_wait_for_the_first() {
        let (order, states) = (RoundOrder::new(2), [RwLock::new(0), RwLock::new(0)]);
        let first = states[0].read();
        thread::scope(|scope| {
            for state in &states {
                scope.spawn(|| {
                    let mut guard =
                        order.lock_together(|| state.try_write_for(Duration::from_millis(1)));
                    *guard = 1;
                    order.report(None);
                });
            }
            while order.progress.lock().arrivals < 4 {
                thread::yield_now();
            }
            assert_eq!((*first, *states[1].read()), (0, 0));
            drop(first);
        });
        assert_eq!(states.map(RwLock::into_inner), [1, 1]);
    }
}
