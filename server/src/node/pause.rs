//! `CLIENT PAUSE`: requests wait until a set time, or until `CLIENT UNPAUSE`.

use parking_lot::Mutex;
use tokio::sync::Notify;

/// Commands that a pause holds up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PauseMode {
    /// Commands that may change the keyspace.
    Writes,
    /// All commands.
    All,
}

/// The pause in force, if any. Its times are those of `clock::monotonic_ms`.
#[derive(Default)]
pub struct Pause {
    until: Mutex<Option<(PauseMode, i64)>>,
    /// Notified when the pause ends early.
    pub ended: Notify,
}

impl Pause {
    /// Pauses until `until_ms`. A current pause can only be made longer and stronger; one that is
    /// over has no effect, even if nobody has noticed its end.
    pub fn start(&self, mode: PauseMode, until_ms: i64, now_ms: i64) {
        let mut until = self.until.lock();
        let in_force = until.filter(|(_, at_ms)| *at_ms > now_ms);
        *until = Some(match in_force {
            Some((other, at)) => (other.max(mode), at.max(until_ms)),
            None => (mode, until_ms),
        });
    }

    /// Ends the pause.
    pub fn stop(&self) {
        *self.until.lock() = None;
        self.ended.notify_waiters();
    }

    /// Returns the time until which requests wait; `None` if they need not, or no longer.
    #[must_use]
    pub fn until_ms(&self, is_write: bool, now_ms: i64) -> Option<i64> {
        let mut until = self.until.lock();
        let (mode, at_ms) = (*until)?;
        if at_ms <= now_ms {
            *until = None;
            return None;
        }
        (mode == PauseMode::All || is_write).then_some(at_ms)
    }

    /// Whether there is no current pause.
    #[must_use]
    pub fn is_over(&self, now_ms: i64) -> bool {
        self.until.lock().is_none_or(|(_, at_ms)| at_ms <= now_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_in_force_makes_the_next_one_stronger_and_one_that_is_over_does_not() {
        let pause = Pause::default();
        pause.start(PauseMode::All, 100, 0);
        pause.start(PauseMode::Writes, 50, 10);
        assert_eq!(pause.until_ms(false, 60), Some(100));
        pause.start(PauseMode::Writes, 300, 100);
        assert_eq!(pause.until_ms(false, 101), None);
        assert_eq!(pause.until_ms(true, 101), Some(300));
    }
}
