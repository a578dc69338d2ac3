//! The timer of a connection's waits.
//!
//! On a busy queue, waits end long before their timeouts. So the timer is left running for the
//! next wait, and is only set again when it has fired, or would fire too late.

use std::pin::Pin;
use std::time::Duration;

use bailiwick_cluster::routing::blocked_request::WaitEvent;
use tokio::time::{Instant, Sleep, sleep_until};

use super::deadline::WaitDeadline;

/// Empty until the first wait.
#[derive(Default)]
pub(in crate::connection) struct WaitTimer(Option<Pin<Box<Sleep>>>);

impl WaitTimer {
    /// Waits for the deadline or the next look, whichever is earlier. A look is never due at the
    /// first poll, so frequent looks hide no other event.
    pub(super) async fn next_event(
        &mut self,
        deadline: Option<&WaitDeadline>,
        look_after: Duration,
    ) -> WaitEvent {
        let mut now = Instant::now();
        let look_at = now + look_after;
        loop {
            let remaining = deadline.map_or(Duration::MAX, |it| it.remaining_at_least(now));
            if remaining.is_zero() {
                return WaitEvent::TimeOut;
            }
            let pause = look_at.duration_since(now);
            let due = now + pause.min(remaining);
            let sleep = self.0.get_or_insert_with(|| Box::pin(sleep_until(due)));
            if sleep.deadline() <= now || sleep.deadline() > due {
                sleep.as_mut().reset(due);
            }
            sleep.as_mut().await;
            now = Instant::now();
            if pause < remaining && now >= look_at {
                return WaitEvent::Look;
            }
        }
    }
}
