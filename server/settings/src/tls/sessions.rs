//! Sessions that clients may resume, which saves both sides most of the work of a handshake.

use std::collections::{HashMap, VecDeque};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustls::server::StoresServerSessions;

/// The sessions of the last while.
#[derive(Debug)]
pub(super) struct Sessions {
    /// Maximum number of sessions.
    most: usize,
    lifetime: Duration,
    kept: Mutex<Kept>,
}

/// Invariant: each key in `by_key` is also in `in_order`, with the time of its session.
#[derive(Debug, Default)]
struct Kept {
    by_key: HashMap<Vec<u8>, (Instant, Vec<u8>)>,
    /// Keys by age, the oldest first. Some of their sessions may be gone.
    in_order: VecDeque<(Instant, Vec<u8>)>,
}

impl Sessions {
    pub(super) fn new(most: usize, lifetime: Duration) -> Self {
        Self {
            most,
            lifetime,
            kept: Mutex::default(),
        }
    }

    fn put_at(&self, now: Instant, key: Vec<u8>, value: Vec<u8>) {
        let mut kept = self.kept.lock();
        while let Some((since, _)) = kept.in_order.front()
            && (now - *since >= self.lifetime || kept.in_order.len() >= self.most)
        {
            let (since, oldest) = kept.in_order.pop_front().expect("there is one");
            if kept.by_key.get(&oldest).is_some_and(|it| it.0 == since) {
                kept.by_key.remove(&oldest);
            }
        }
        kept.in_order.push_back((now, key.clone()));
        kept.by_key.insert(key, (now, value));
    }

    fn take_at(&self, now: Instant, key: &[u8]) -> Option<Vec<u8>> {
        let (since, value) = self.kept.lock().by_key.remove(key)?;
        (now - since < self.lifetime).then_some(value)
    }
}

impl StoresServerSessions for Sessions {
    fn put(&self, key: Vec<u8>, value: Vec<u8>) -> bool {
        self.put_at(Instant::now(), key, value);
        true
    }

    fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        let kept = self.kept.lock();
        let (since, value) = kept.by_key.get(key)?;
        (since.elapsed() < self.lifetime).then(|| value.clone())
    }

    fn take(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.take_at(Instant::now(), key)
    }

    fn can_cache(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_go_first_and_none_outlives_its_time() {
        let sessions = Sessions::new(2, Duration::from_secs(10));
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        for key in 1..=3 {
            sessions.put_at(at(key), vec![key as u8], vec![7]);
        }
        assert_eq!(sessions.take_at(at(3), &[1]), None);
        assert_eq!(sessions.take_at(at(3), &[2]), Some(vec![7]));
        assert_eq!(sessions.take_at(at(3), &[2]), None);
        assert_eq!(sessions.take_at(at(13), &[3]), None);
        sessions.put_at(at(20), vec![4], vec![8]);
        assert_eq!(sessions.kept.lock().in_order.len(), 1);
    }
}
