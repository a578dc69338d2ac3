//! Liveness: without faults and clients, a cluster becomes healthy and finishes all its work.

use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bailiwick_harness::client::Value;
use bailiwick_harness::regions::in_map;
use serde_json::Value as Json;

use super::{caller_of, number_in, on_each_node};
use crate::chaos::caller::Caller;
use crate::chaos::context::Context;

/// The fields of `INFO` that count unfinished work.
const UNFINISHED: [&str; 5] = [
    "handoffs_running",
    "locked_keys",
    "transactions_prepared",
    "transactions_in_doubt",
    "transactions_unconfirmed",
];

/// The probes may commit in two phases, and their verdicts are forgotten 20 ms later. A look before that
/// would always find them unfinished.
const AFTER_PROBES: Duration = Duration::from_millis(100);

/// Waits until all nodes are healthy and serve all homes, and no lock, move or planned step remains.
pub(crate) fn await_rest(context: &Context) -> Result<()> {
    // A key stays in each home, since the removal of an empty child would be new work.
    let probes = context.keys("probe");
    context.eventually("the cluster to come to rest", || {
        on_each_node(context, |node| {
            probe(&mut caller_of(context, node), &probes)
        })?;
        thread::sleep(AFTER_PROBES);
        on_each_node(context, |node| inspect(&mut caller_of(context, node))).map(drop)
    })
}

fn probe(caller: &mut Caller<'_>, keys: &[String]) -> Result<()> {
    let writes = keys.iter().map(|key| vec!["SET", key, "served"]);
    let lines = Vec::from_iter(writes.chain(keys.iter().map(|key| vec!["GET", key])));
    for (line, answer) in lines.iter().zip(caller.pipeline(&lines)) {
        let reply = answer.with_context(|| line.join(" "))?;
        ensure!(
            reply == Value::ok() || reply == Value::bytes("served"),
            "{line:?} gives {reply:?}"
        );
    }
    Ok(())
}

fn inspect(caller: &mut Caller<'_>) -> Result<()> {
    let status: Json = serde_json::from_str(&caller.run("CLUSTER STATUS")?.text())?;
    judge_status(&status)?;
    judge_info(&caller.run("INFO cluster transactions")?.text())?;
    // INFO misses a move that no node drives. The owner answers, so the nodes share the prefixes.
    let prefixes = caller.run("PREFIX LIST")?;
    let share = prefixes
        .list()
        .iter()
        .skip(caller.node as usize - 1)
        .step_by(caller.context.addresses.len());
    for entry in share {
        let prefix = in_map(entry, "prefix")
            .context("a prefix has no name")?
            .text();
        judge_prefix(&caller.call(&["PREFIX", "INFO", &prefix])?)
            .with_context(|| format!("prefix '{prefix}'"))?;
    }
    Ok(())
}

fn judge_status(status: &Json) -> Result<()> {
    let (health, plan) = (&status["health"], &status["plan"]);
    ensure!(
        health == "healthy",
        "the status is {health}: {}",
        status["problems"]
    );
    ensure!(
        plan["state"] == "idle" && plan["steps"][0].is_null(),
        "the planner does not rest: {plan}"
    );
    for node in status["nodes"]
        .as_array()
        .context("the status has no nodes")?
    {
        let tasks = &node["report"]["failing_tasks"];
        ensure!(
            tasks[0].is_null(),
            "tasks of node {} keep failing: {tasks}",
            node["id"]
        );
    }
    Ok(())
}

fn judge_info(info: &str) -> Result<()> {
    for name in UNFINISHED {
        let count = number_in(info, name)?;
        ensure!(count == 0, "{name} is {count}");
    }
    Ok(())
}

fn judge_prefix(info: &Value) -> Result<()> {
    let is_nil = |reply, name| in_map(reply, name).is_none_or(|it| *it == Value::Null);
    ensure!(is_nil(info, "handoff"), "it is moving");
    let ranges = in_map(info, "ranges").map(Value::list).unwrap_or_default();
    ensure!(
        ranges.iter().all(|it| is_nil(it, "moving-to")),
        "a range is moving"
    );
    if let Some(state) = in_map(info, "state").map(Value::text) {
        ensure!(state == "spread" || state == "balanced", "it is {state}");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::chaos::testing::{Mock, assert_fails};

    #[test]
    fn a_warning_a_busy_planner_and_a_failing_task_are_found() {
        let resting =
            json!({"health": "healthy", "plan": {"state": "idle", "steps": []}, "nodes": []});
        judge_status(&resting).unwrap();
        for (path, value) in [
            ("/health", json!("degraded")),
            ("/plan", Json::Null),
            ("/plan/state", json!("paused")),
            ("/plan/steps", json!([{}])),
            ("/nodes", json!([{"report": {"failing_tasks": [{}]}}])),
        ] {
            let mut status = resting.clone();
            *status.pointer_mut(path).unwrap() = value;
            assert!(judge_status(&status).is_err(), "{status}");
        }
    }

    #[test]
    fn a_lock_and_a_missing_counter_are_found() {
        let resting = UNFINISHED.map(|it| format!("{it}:0\r\n")).concat();
        judge_info(&resting).unwrap();
        assert!(judge_info(&resting.replace("locked_keys:0", "locked_keys:1")).is_err());
        assert!(judge_info("").is_err());
    }

    #[test]
    fn each_kind_of_move_is_found() {
        let reply = |name: &str, value| Value::List(vec![Value::bytes(name), value]);
        judge_prefix(&reply("handoff", Value::Null)).unwrap();
        for moving in [
            reply("handoff", reply("to", Value::bytes("b"))),
            reply(
                "ranges",
                Value::List(vec![reply("moving-to", Value::bytes("b"))]),
            ),
            reply("state", Value::bytes("closing")),
        ] {
            assert!(judge_prefix(&moving).is_err(), "{moving:?}");
        }
    }

    #[test]
    fn a_home_that_refuses_or_loses_a_write_is_found() {
        let serving = Mock::always(Value::bytes("served"));
        probe(&mut serving.caller(), &serving.keys("probe")).unwrap();
        let [losing, refusing] =
            [Value::Null, Value::Error("CLUSTERDOWN".into())].map(Mock::always);
        assert_fails(await_rest(&losing), "gives Null");
        assert_fails(await_rest(&refusing), "probe served: CLUSTERDOWN");
    }
}
