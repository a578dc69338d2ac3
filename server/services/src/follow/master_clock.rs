//! [`MasterClock`]: the time of a master, from which its absolute expiries count.

use std::time::{Duration, Instant};

use bailiwick_frame::reply::Resp2Frame;
use bailiwick_settings::clock;
use bailiwick_state_machine::upstream::MasterTime;

use super::Result;
use super::link::MasterLink;

/// Two correct clocks and the delay of a reply account for less than this.
const AGREEMENT_MS: u64 = 1000;

/// Shortest pause between two requests for the time.
const ASK_INTERVAL: Duration = Duration::from_secs(1);

/// The stream waits for these requests, so slow ones are followed by a pause this many times as long.
const PAUSE_FACTOR: u32 = 10;

/// A reading of the master's clock. The monotonic clock advances it, so no step here affects it.
#[derive(Clone, Copy)]
pub(super) struct MasterClock {
    read_ms: i64,
    read_at: Instant,
    may_ask_at: Instant,
}

impl MasterClock {
    /// Takes the time from a reply to INFO that has just arrived. Old masters do not include it.
    pub(super) fn from_info(info: &str) -> Option<Self> {
        let mut lines = info.lines();
        let micros = lines.find_map(|line| line.strip_prefix("server_time_usec:"))?;
        let read_at = Instant::now();
        Some(Self {
            read_ms: micros.parse::<i64>().ok()? / 1000,
            read_at,
            may_ask_at: read_at,
        })
    }

    pub(super) fn time(self) -> MasterTime {
        let unix_ms = self.read_ms + self.read_at.elapsed().as_millis() as i64;
        MasterTime {
            unix_ms,
            differs: unix_ms.abs_diff(clock::now_ms()) > AGREEMENT_MS,
        }
    }

    /// Whether to ask again: if the clocks differ, the master's may have been stepped, too.
    pub(super) fn is_due(self) -> bool {
        self.time().differs && Instant::now() >= self.may_ask_at
    }

    /// Asks on a new connection. Without an answer, the old reading stays.
    pub(super) fn ask_again<'a>(self, open: impl FnOnce() -> Result<MasterLink<'a>>) -> Self {
        let asked_at = Instant::now();
        let answer = match open().and_then(|mut link| link.call(&[b"INFO", b"server"])) {
            Ok(Resp2Frame::BulkString(info)) => Self::from_info(&String::from_utf8_lossy(&info)),
            _ => None,
        };
        Self {
            may_ask_at: asked_at + ASK_INTERVAL.max(asked_at.elapsed() * PAUSE_FACTOR),
            ..answer.unwrap_or(self)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::follow::fail;

    #[test]
    fn a_differing_time_is_asked_for_again_and_kept_without_an_answer() {
        assert!(MasterClock::from_info("redis_version:5.0.0\r\n").is_none());
        let clock = MasterClock::from_info("# Server\r\nserver_time_usec:7000999\r\n").unwrap();
        assert!(clock.is_due());
        let kept = clock.ask_again(|| fail("refused"));
        assert_eq!((kept.read_ms, kept.read_at), (7000, clock.read_at));
        assert!(kept.may_ask_at >= clock.read_at + ASK_INTERVAL);
    }
}
