//! [`Trends`]: a node's load during the last hour, for the charts of the console. A restart clears it.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bailiwick_settings::clock;
use bailiwick_state_machine::commands::{self, Flag};
use serde::{Deserialize, Serialize};

use super::Node;
use super::stats::CommandTotals;

/// A little less than ten seconds, so that the tenth tick of a second is never too early.
const INTERVAL: Duration = Duration::from_millis(9500);
const KEPT_MS: i64 = 3_600_000;
const POINTS_MAX: usize = 400;

/// The figures of one interval.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct TrendPoint {
    /// Its end.
    time_ms: i64,
    commands_per_s: u64,
    p99_us: u64,
    memory_bytes: u64,
    clients: usize,
}

/// The latest points, oldest first.
#[derive(Default)]
pub(crate) struct Trends {
    pub(crate) points: VecDeque<TrendPoint>,
    /// The end of the last interval, and the totals at that time.
    last: Option<(Instant, CommandTotals)>,
}

impl Trends {
    /// Adds a point if one is due.
    pub(super) fn sample(&mut self, node: &Node) {
        if self
            .last
            .as_ref()
            .is_some_and(|it| it.0.elapsed() < INTERVAL)
        {
            return;
        }
        let totals = load_of(&CommandTotals::of_all(&node.workers()));
        let Some((began, before)) = self.last.replace((Instant::now(), totals.clone())) else {
            return;
        };
        let (calls, time_ms) = (totals.since(&before), clock::now_ms());
        self.points
            .retain(|it| (time_ms - KEPT_MS..time_ms).contains(&it.time_ms));
        if self.points.len() == POINTS_MAX {
            self.points.pop_front();
        }
        self.points.push_back(TrendPoint {
            time_ms,
            commands_per_s: (calls.calls as f64 / began.elapsed().as_secs_f64()).round() as u64,
            p99_us: calls.percentile_us(99.0),
            memory_bytes: node.used_memory_bytes(),
            clients: node.clients.len(),
        });
    }
}

/// Whether a command counts as load. Those of operators may wait for a second, and would be all of the
/// latency of a quiet node.
pub(crate) fn is_load(command: usize) -> bool {
    let command = commands::by_id(command);
    !(command.has(Flag::SkipSlowlog) && command.has(Flag::NoMulti) || command.has(Flag::Admin))
}

/// Adds up the totals of the commands, which are given by their numbers, that count as load.
pub(crate) fn load_of(all: &[CommandTotals]) -> CommandTotals {
    let counted = all
        .iter()
        .enumerate()
        .filter(|(command, _)| is_load(*command));
    counted.fold(CommandTotals::default(), |sum, (_, totals)| {
        sum.plus(totals)
    })
}
