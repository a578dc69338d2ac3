//! The times at which periodic work runs.
//!
//! Waking up with cold caches is most of what an idle node costs. So all ticks of a process count
//! from one origin, which makes them coincide, and they are rarer while the node is *idle*. The
//! first [activity](note_activity) ends these longer waits immediately.

use std::future::poll_fn;
use std::sync::LazyLock;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::{Duration, Instant};

use crate::NodeScope;

/// The factor by which intervals are longer on an idle node.
pub const IDLE_FACTOR: u32 = 5;
/// Milliseconds without activity after which a node is idle.
const IDLE_AFTER_MS: u32 = 2000;

static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Notes that periodic work may have something to do.
pub fn note_activity() {
    NodeScope::with_current(|scope| {
        let inactive_ms = &scope.activity.inactive_ms;
        if inactive_ms.load(Ordering::SeqCst) > 0
            && inactive_ms.swap(0, Ordering::SeqCst) >= IDLE_AFTER_MS
        {
            scope.activity.resumed.notify();
        }
    });
}

/// Notes that this much time has passed. A node on which nothing calls this is never idle.
pub fn note_elapsed(time: Duration) {
    if !is_idle() {
        let ms = time.as_millis().min(IDLE_AFTER_MS.into()) as u32;
        NodeScope::with_current(|scope| scope.activity.inactive_ms.fetch_add(ms, Ordering::SeqCst));
    }
}

/// Whether the node has had no activity for a while.
#[must_use]
pub fn is_idle() -> bool {
    NodeScope::with_current(|scope| scope.activity.inactive_ms.load(Ordering::SeqCst))
        >= IDLE_AFTER_MS
}

/// The interval, or a longer one if the node is idle.
#[must_use]
pub fn paced(interval: Duration) -> Duration {
    if is_idle() {
        IDLE_FACTOR * interval
    } else {
        interval
    }
}

/// The time until the next tick of an interval.
#[must_use]
pub fn until_next(interval: Duration) -> Duration {
    until_next_at(ORIGIN.elapsed(), interval)
}

fn until_next_at(now: Duration, interval: Duration) -> Duration {
    let past = now.as_nanos().checked_rem(interval.as_nanos()).unwrap_or(0);
    let left = interval - Duration::from_nanos(past as u64);
    // Failure detectors count ticks, so a late tick must not be followed by another immediately.
    if left < interval / 4 {
        left + interval
    } else {
        left
    }
}

/// [`Wait::next_tick`](crate::Wait::next_tick) for asynchronous code.
pub async fn next(interval: Duration) {
    let waker = poll_fn(|context| Poll::Ready(context.waker().clone())).await;
    let _activity = NodeScope::current().activity.resumed.listen(waker);
    let paced = paced(interval);
    let mut timer = std::pin::pin!(tokio::time::sleep(until_next(paced)));
    poll_fn(|context| match paced != interval && !is_idle() {
        true => Poll::Ready(()),
        false => timer.as_mut().poll(context),
    })
    .await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Wait, threads};

    const DAY: Duration = Duration::from_secs(24 * 3600);

    #[test]
    fn ticks_fall_on_multiples_of_their_interval() {
        let ms = Duration::from_millis;
        assert_eq!(
            [0, 101, 270, 399].map(|now| until_next_at(ms(now), ms(100))),
            [100, 99, 30, 101].map(ms)
        );
    }

    #[test]
    fn activity_ends_the_long_waits_of_an_idle_node() {
        NodeScope::separate(|| {
            let thread =
                threads::spawn_early("ticks", || assert!(Wait::unlimited().next_tick(DAY)));
            while !thread.is_finished() {
                note_elapsed(DAY);
                assert_eq!(paced(DAY), IDLE_FACTOR * DAY);
                note_activity();
                assert_eq!(paced(DAY), DAY);
            }
            thread.join().unwrap();
            note_elapsed(DAY);
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_time()
                .build()
                .unwrap();
            runtime.spawn(async { note_activity() });
            runtime.block_on(next(DAY));
        });
    }
}
