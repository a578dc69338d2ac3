//! Lets a node's transactions across groups that share a key run one after the other.
//!
//! This only saves work: the groups' locks keep transactions apart. But without it, all clients of a
//! hot key would fill the logs with attempts that fail.
//!
//! Invariant: a transaction waits only for those that have lined up before it, so there is no cycle.

use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot};
use xxhash_rust::xxh3::xxh3_64;

use super::NodeAccess;
use super::linger::EndedBatch;
use crate::optimization::Optimization;
use crate::waits::unless;

/// Time after which a transaction no longer keeps the next ones waiting. It probably needs a group
/// that is lost, and they may not.
const LONGEST_TURN: Duration = Duration::from_secs(1);
/// Room that is kept after a transaction with many keys.
const SPARE_KEYS: usize = 1024;

/// For the hash of each key in use, the last transaction in its line.
#[derive(Default)]
pub(super) struct KeyTurns(Mutex<HashMap<u64, Arc<TurnState>>>);

struct TurnState {
    began: OnceLock<Duration>,
    /// Has no permits, and is closed when the turn ends.
    end: Semaphore,
    /// Shared by the turns of a line: true while the first one waits for a lock.
    is_stuck: Arc<AtomicBool>,
}

/// A place in the lines of some keys, which is given up when this is dropped.
pub(super) struct KeyTurn {
    turns: Arc<KeyTurns>,
    keys: Vec<u64>,
    own: Arc<TurnState>,
    before: Vec<Arc<TurnState>>,
}

/// What one transaction keeps others waiting with.
#[derive(Default)]
pub struct Turn {
    keys: RefCell<Option<KeyTurn>>,
    /// The lane of a lone transaction waits until this is dropped, but not for a lock.
    lane: RefCell<Option<oneshot::Sender<EndedBatch>>>,
}

impl Turn {
    /// Waits for the earlier transactions of the node with any of these keys, unless its lane has done so.
    pub async fn line_up(&self, node: &impl NodeAccess, keys: &[&[u8]]) {
        if keys.is_empty() || self.keys.borrow().is_some() || !node.uses(Optimization::KeyTurns) {
            return;
        }
        let mut turn = node.lanes().key_turns.line_up(keys);
        if turn.is_stuck() {
            self.leave_lane();
        }
        turn.wait(node).await;
        self.hold_keys(turn);
    }

    /// Tells the transactions behind this one that it waits for a lock.
    pub fn note_delay(&self) {
        self.keys.borrow().iter().for_each(KeyTurn::note_stuck);
        self.leave_lane();
    }

    /// Whether the next batch of a lane waits for it.
    #[must_use]
    pub fn holds_lane(&self) -> bool {
        self.lane.borrow().is_some()
    }

    /// Lets the next batch of its lane begin.
    pub fn leave_lane(&self) {
        self.lane.take();
    }

    /// Also lets the next transactions with its keys begin.
    pub fn end(&self) {
        self.keys.take();
        self.leave_lane();
    }

    pub(super) fn hold_keys(&self, turn: KeyTurn) {
        self.keys.replace(Some(turn));
    }

    pub(super) fn hold_lane(&self, turn: oneshot::Sender<EndedBatch>) {
        self.lane.replace(Some(turn));
    }
}

impl KeyTurns {
    /// Whether the line of this key waits for a lock.
    pub(super) fn is_stuck(&self, key: &[u8]) -> bool {
        let last = self.0.lock();
        (last.get(&xxh3_64(key))).is_some_and(|it| it.is_stuck.load(Ordering::Relaxed))
    }

    /// Lines up for all these keys at once.
    pub(super) fn line_up(self: &Arc<Self>, keys: &[&[u8]]) -> KeyTurn {
        let keys: Vec<_> = keys.iter().map(|key| xxh3_64(key)).collect();
        let mut last = self.0.lock();
        let ahead = keys.iter().find_map(|key| last.get(key));
        let own = Arc::new(TurnState {
            began: OnceLock::new(),
            end: Semaphore::new(0),
            is_stuck: ahead.map(|it| it.is_stuck.clone()).unwrap_or_default(),
        });
        let before = keys.iter().filter_map(|key| last.insert(*key, own.clone()));
        let before = before.filter(|other| !Arc::ptr_eq(other, &own)).collect();
        KeyTurn {
            turns: self.clone(),
            keys,
            own,
            before,
        }
    }
}

impl KeyTurn {
    /// Tells the turns behind this one that it waits for a lock.
    pub(super) fn note_stuck(&self) {
        self.own.is_stuck.store(true, Ordering::Relaxed);
    }

    /// Whether its line waits for a lock.
    pub(super) fn is_stuck(&self) -> bool {
        self.own.is_stuck.load(Ordering::Relaxed)
    }

    /// Waits until the turns before this one have ended, or taken too long.
    pub(super) async fn wait(&mut self, node: &impl NodeAccess) {
        self.wait_by(|| node.now(), async |time| node.sleep(time).await)
            .await;
    }

    async fn wait_by(&mut self, now: impl Fn() -> Duration, sleep: impl AsyncFn(Duration)) {
        while let Some(other) = self.before.last() {
            let began = other.began.get().copied();
            let left = began.map_or(LONGEST_TURN, |it| (it + LONGEST_TURN).saturating_sub(now()));
            if unless(sleep(left), other.end.acquire()).await.is_some() || began.is_some() {
                self.before.pop();
            }
        }
        self.own.began.get_or_init(now);
    }
}

impl Drop for KeyTurn {
    fn drop(&mut self) {
        self.own.is_stuck.store(false, Ordering::Relaxed);
        self.own.end.close();
        let mut last = self.turns.0.lock();
        for key in &self.keys {
            if last.get(key).is_some_and(|it| Arc::ptr_eq(it, &self.own)) {
                last.remove(key);
            }
        }
        if last.is_empty() {
            last.shrink_to(SPARE_KEYS);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    /// How long a turn waits, by a clock that only advances when nothing else can happen.
    fn waited(turn: &mut KeyTurn) -> Duration {
        let now = Cell::new(Duration::ZERO);
        let sleep = async |time| now.update(|it| it + time);
        let waiting = pin!(turn.wait_by(|| now.get(), sleep));
        assert!(
            waiting
                .poll(&mut Context::from_waker(Waker::noop()))
                .is_ready()
        );
        now.get()
    }

    #[test]
    fn transactions_wait_for_earlier_ones_with_a_common_key_and_leave_nothing() {
        let turns = Arc::<KeyTurns>::default();
        let mut first = turns.line_up(&[b"a", b"b", b"a"]);
        let mut second = turns.line_up(&[b"c", b"b"]);
        let (mut third, mut apart) = (turns.line_up(&[b"c"]), turns.line_up(&[b"d"]));
        assert_eq!(waited(&mut first), Duration::ZERO);
        assert_eq!(waited(&mut apart), Duration::ZERO);
        assert_eq!(waited(&mut second), LONGEST_TURN);
        drop(second);
        assert_eq!(waited(&mut third), Duration::ZERO);
        drop((first, third, apart));
        assert!(turns.0.lock().is_empty());
    }
}
