//! Lets a node's transactions across groups that share a key run one after the other.
//!
//! This only saves work: the groups' locks keep transactions apart. But without it, all clients of a
//! hot key would fill the logs with attempts that fail.
//!
//! Invariant: a transaction waits only for those that have lined up before it, so there is no cycle.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use xxhash_rust::xxh3::xxh3_64;

/// For the hash of each key in use, the last transaction in its line. That closes its semaphore when
/// its turn ends.
#[derive(Default)]
pub struct KeyTurns(Mutex<HashMap<u64, Arc<Semaphore>>>);

/// A place in the lines of some keys, which is given up when this is dropped.
pub struct KeyTurn<'a> {
    turns: &'a KeyTurns,
    keys: Vec<u64>,
    end: Arc<Semaphore>,
    before: Vec<Arc<Semaphore>>,
}

impl KeyTurns {
    /// Lines up for all these keys at once.
    pub fn line_up(&self, keys: &[&[u8]]) -> KeyTurn<'_> {
        let keys: Vec<_> = keys.iter().map(|key| xxh3_64(key)).collect();
        let end = Arc::new(Semaphore::new(0));
        let mut last = self.0.lock();
        let before = keys.iter().filter_map(|key| last.insert(*key, end.clone()));
        let before = before.filter(|other| !Arc::ptr_eq(other, &end)).collect();
        KeyTurn {
            turns: self,
            keys,
            end,
            before,
        }
    }
}

impl KeyTurn<'_> {
    /// Waits until the turns before this one have ended.
    pub async fn wait(&mut self) {
        for other in self.before.drain(..) {
            // It has no permits, so this ends when it is closed.
            drop(other.acquire().await);
        }
    }
}

impl Drop for KeyTurn<'_> {
    fn drop(&mut self) {
        self.end.close();
        let mut last = self.turns.0.lock();
        for key in &self.keys {
            if last.get(key).is_some_and(|it| Arc::ptr_eq(it, &self.end)) {
                last.remove(key);
            }
        }
        if last.is_empty() {
            last.shrink_to(SPARE_KEYS);
        }
    }
}

/// Room that is kept after a transaction with many keys.
const SPARE_KEYS: usize = 1024;

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    fn may_run(turn: &KeyTurn<'_>) -> bool {
        let is_over = |other: &Arc<Semaphore>| {
            pin!(other.acquire())
                .poll(&mut Context::from_waker(Waker::noop()))
                .is_ready()
        };
        turn.before.iter().all(is_over)
    }

    #[test]
    fn transactions_wait_for_earlier_ones_with_a_common_key_and_leave_nothing() {
        let turns = KeyTurns::default();
        let first = turns.line_up(&[b"a", b"b", b"a"]);
        let second = turns.line_up(&[b"c", b"b"]);
        let (third, apart) = (turns.line_up(&[b"c"]), turns.line_up(&[b"d"]));
        assert_eq!(
            [&first, &second, &third, &apart].map(may_run),
            [true, false, false, true]
        );
        drop(first);
        assert_eq!([&second, &third].map(may_run), [true, false]);
        drop(second);
        assert!(may_run(&third));
        drop((third, apart));
        assert!(turns.0.lock().is_empty());
    }
}
