//! Lets a node's transactions across groups that share a key run one after the other.
//!
//! This only saves work: the groups' locks keep transactions apart. But without it, all clients of a
//! hot key would fill the logs with attempts that fail.
//!
//! Invariant: a transaction waits only for those that have lined up before it, so there is no cycle.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};
use xxhash_rust::xxh3::xxh3_64;

/// Time after which a transaction no longer keeps the next ones waiting. It probably needs a group
/// that is lost, and they may not.
const LONGEST_TURN: Duration = Duration::from_secs(1);
/// Room that is kept after a transaction with many keys.
const SPARE_KEYS: usize = 1024;

/// For the hash of each key in use, the last transaction in its line.
#[derive(Default)]
pub struct KeyTurns(Mutex<HashMap<u64, Arc<TurnState>>>);

struct TurnState {
    began: OnceLock<Instant>,
    /// Has no permits, and is closed when the turn ends.
    end: Semaphore,
    /// Shared by the turns of a line: true while the first one waits for a lock.
    is_stuck: Arc<AtomicBool>,
}

/// A place in the lines of some keys, which is given up when this is dropped.
pub struct KeyTurn {
    turns: Arc<KeyTurns>,
    keys: Vec<u64>,
    own: Arc<TurnState>,
    before: Vec<Arc<TurnState>>,
}

impl KeyTurns {
    /// Whether the line of this key waits for a lock.
    pub fn is_stuck(&self, key: &[u8]) -> bool {
        let last = self.0.lock();
        (last.get(&xxh3_64(key))).is_some_and(|it| it.is_stuck.load(Ordering::Relaxed))
    }

    /// Lines up for all these keys at once.
    pub fn line_up(self: &Arc<Self>, keys: &[&[u8]]) -> KeyTurn {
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
    pub fn note_stuck(&self) {
        self.own.is_stuck.store(true, Ordering::Relaxed);
    }

    /// Whether its line waits for a lock.
    pub fn is_stuck(&self) -> bool {
        self.own.is_stuck.load(Ordering::Relaxed)
    }

    /// Waits until the turns before this one have ended, or taken too long.
    pub async fn wait(&mut self) {
        while let Some(other) = self.before.last() {
            let began = other.began.get().copied();
            let until = began.unwrap_or_else(Instant::now) + LONGEST_TURN;
            if timeout_at(until, other.end.acquire()).await.is_ok() || began.is_some() {
                self.before.pop();
            }
        }
        self.own.began.get_or_init(Instant::now);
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
    use super::*;

    /// How long a turn waits, by a clock that only advances when nothing else can happen.
    async fn waited(turn: &mut KeyTurn) -> Duration {
        let since = Instant::now();
        turn.wait().await;
        since.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn transactions_wait_for_earlier_ones_with_a_common_key_and_leave_nothing() {
        let turns = Arc::<KeyTurns>::default();
        let mut first = turns.line_up(&[b"a", b"b", b"a"]);
        let mut second = turns.line_up(&[b"c", b"b"]);
        let (mut third, mut apart) = (turns.line_up(&[b"c"]), turns.line_up(&[b"d"]));
        assert_eq!(waited(&mut first).await, Duration::ZERO);
        assert_eq!(waited(&mut apart).await, Duration::ZERO);
        assert_eq!(waited(&mut second).await, LONGEST_TURN);
        drop(second);
        assert_eq!(waited(&mut third).await, Duration::ZERO);
        drop((first, third, apart));
        assert!(turns.0.lock().is_empty());
    }
}
