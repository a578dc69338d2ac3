//! The status never says "healthy" during a fault that the node has had time to notice.

use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::Value as Json;

use super::{caller_of, on_each_node};
use crate::chaos::context::Context;
use crate::chaos::excuses::{Episode, Impact};

/// The manual promises a warning about a node that has not reported within this time.
const DETECTION_US: u64 = 1_500_000;
/// A disk is stalled after four election periods, of up to a second between regions. The next write
/// and its sync have to begin first.
const STALL_DETECTION_US: u64 = 8_000_000;
const ASK_EVERY: Duration = Duration::from_millis(300);

/// A request for the status. Times are in microseconds.
#[derive(Clone, Copy)]
struct Inquiry {
    node: u32,
    asked: u64,
    answered: u64,
    /// Only a node that writes can notice a stalled disk.
    all_nodes_write: bool,
}

/// Asks each node for the status whenever it has to show a fault, until the run is over.
pub(crate) fn watch_signals(context: &Context) -> Result<()> {
    on_each_node(context, |node| {
        watch_node(context, node).inspect_err(|_| context.end())
    })
    .map(drop)
}

fn watch_node(context: &Context, node: u32) -> Result<()> {
    let all_nodes_write =
        context.scenario.has("isolation") && !context.scenario.has("member-change");
    while !context.is_over() {
        thread::sleep(ASK_EVERY);
        let asked = context.now();
        let mut inquiry = Inquiry {
            node,
            asked,
            answered: asked,
            all_nodes_write,
        };
        let is_due = context
            .episodes
            .lock()
            .iter()
            .any(|it| inquiry.must_show(it));
        if is_due && let Ok(reply) = caller_of(context, node).run("CLUSTER STATUS") {
            inquiry.answered = context.now();
            inquiry.judge(
                &serde_json::from_str(&reply.text())?,
                &context.episodes.lock(),
            )?;
        }
    }
    Ok(())
}

impl Inquiry {
    fn judge(self, status: &Json, episodes: &[Episode]) -> Result<()> {
        if let Some(episode) = episodes.iter().find(|it| self.must_show(it)) {
            let (health, asked, answered) = (&status["health"], self.asked, self.answered);
            ensure!(
                health == "degraded" || health == "outage",
                "the status is {health} from {asked} to {answered}, during {episode:?}: {status}"
            );
        }
        Ok(())
    }

    fn must_show(self, episode: &Episode) -> bool {
        let due = episode.effective.zip(self.detection_us(&episode.impact));
        due.is_some_and(|(since, delay)| since + delay <= self.asked)
            && episode
                .repairing
                .or(episode.ended)
                .is_none_or(|it| self.answered < it)
    }

    /// `None` if the node need not notice. The status is its own view, without the links of others.
    fn detection_us(self, impact: &Impact) -> Option<u64> {
        let concerns_all = [&impact.killed, &impact.cut_off, &impact.full_disks]
            .iter()
            .any(|it| !it.is_empty());
        // A node that is hindered alone is merely slow.
        let lacks_link = impact.hindered.len() > 1 && impact.hindered.contains(&self.node);
        match concerns_all || lacks_link {
            true => Some(DETECTION_US),
            false => (self.all_nodes_write && !impact.failed_disks.is_empty())
                .then_some(STALL_DETECTION_US),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The fault is in effect from second 10 to 30, and node 1 takes a second to answer.
    fn passes(impact: &Impact, health: &str, second: u64) -> bool {
        let episode = Episode {
            name: "fault",
            impact: impact.clone(),
            began: 0,
            effective: Some(10_000_000),
            repairing: Some(30_000_000),
            ended: None,
        };
        let asked = second * 1_000_000;
        let inquiry = Inquiry {
            node: 1,
            asked,
            answered: asked + 1_000_000,
            all_nodes_write: true,
        };
        inquiry
            .judge(&json!({"health": health}), &[episode])
            .is_ok()
    }

    #[test]
    fn healthy_is_wrong_from_the_detection_time_until_the_repair() {
        for (impact, first_wrong) in [
            (
                Impact {
                    killed: vec![2],
                    ..Impact::default()
                },
                12,
            ),
            (
                Impact {
                    cut_off: vec![2],
                    ..Impact::default()
                },
                12,
            ),
            (
                Impact {
                    full_disks: vec![2],
                    ..Impact::default()
                },
                12,
            ),
            (
                Impact {
                    hindered: vec![1, 2],
                    ..Impact::default()
                },
                12,
            ),
            (
                Impact {
                    failed_disks: vec![2],
                    ..Impact::default()
                },
                18,
            ),
        ] {
            assert!(
                (0..40)
                    .filter(|it| !passes(&impact, "healthy", *it))
                    .eq(first_wrong..29),
                "{impact:?}"
            );
            assert!(passes(&impact, "degraded", 20));
        }
    }

    #[test]
    fn orders_slowness_and_the_links_of_others_need_not_show() {
        for hindered in [vec![], vec![1], vec![2, 3]] {
            assert!(passes(
                &Impact {
                    hindered,
                    ..Impact::default()
                },
                "healthy",
                20
            ));
        }
    }
}
