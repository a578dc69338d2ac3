//! The time that clients see returns to that of the corrected clocks.

use anyhow::{Result, ensure};

use super::{caller_of, on_each_node};
use crate::chaos::clock_errors::now_ms;
use crate::chaos::context::Context;

/// A smaller difference from the clocks is not a step, and is corrected slowly.
const SLACK_MS: i64 = 500;
const SCRIPT: &str = "local now = redis.call('TIME') return now[1] * 1000 + now[2] / 1000";

/// Fails unless scripts get the right time in all homes, through all nodes.
pub(crate) fn check_time(context: &Context) -> Result<()> {
    let check_node = |node| {
        let mut caller = caller_of(context, node);
        for key in context.keys("probe") {
            let earliest = now_ms() - SLACK_MS;
            let reply = caller.call(&["EVAL", SCRIPT, "1", &key])?;
            let right = earliest..=now_ms() + SLACK_MS;
            ensure!(
                reply.as_integer().is_some_and(|it| right.contains(&it)),
                "the time at {key} is {reply:?}, and not in {right:?}"
            );
        }
        Ok(())
    };
    on_each_node(context, check_node).map(drop)
}

#[cfg(test)]
mod tests {
    use bailiwick_harness::client::Value;

    use super::*;
    use crate::chaos::testing::{Mock, assert_fails};

    #[test]
    fn a_wrong_time_in_one_home_fails() {
        let check = |ahead_ms: i64| {
            check_time(&Mock::new("one-node", move |_, words| {
                Value::Integer(now_ms() + if words[3] == "b:probe" { ahead_ms } else { 0 })
            }))
        };
        check(0).unwrap();
        assert_fails(check(3_600_000), "the time at b:probe");
        assert_fails(check(-3_600_000), "the time at b:probe");
    }
}
