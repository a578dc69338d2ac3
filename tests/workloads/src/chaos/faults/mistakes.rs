//! Mistakes of an operator, which have to be refused without any effect.

use std::fs;

use anyhow::{Context as _, Result, bail, ensure};

use super::files::expect_refusal;
use super::groups::{ask, list, text_of};
use super::{Operator, Strike, persist};
use crate::chaos::caller::Failure;
use crate::chaos::context::Context;
use crate::chaos::features::FIXED_GROUPS;
use crate::chaos::stage::ensure_settled;

const ALWAYS_WRONG: &[&str] = &[
    "GROUP DROP root",
    "GROUP ADD a 99",
    "GROUP TRANSFER b 99",
    "GROUP CREATE mistake NODES 1 99",
    "GROUP CREATE mistake REGIONS nowhere:3",
    "GROUP SET a REGIONS nowhere:3",
    "PREFIX CREATE a: GROUP b",
    "PREFIX CREATE mistake:* GROUP a",
    "PREFIX MOVE a: GROUP mistake",
    "PREFIX MOVE b: SLOTS 0-63 GROUP a",
];

/// During a fault, these may be accepted, or be unable to undo their first steps.
const WRONG_WHILE_HEALTHY: &[&str] = &[
    "GROUP DROP a",
    "GROUP RECOVER a FORCE",
    "PREFIX RECLAIM b: FORCE",
    "CLUSTER FORGET 1",
    "PREFIX CREATE mistake: NODES 1 AS mistake WITHIN nowhere",
    "PREFIX SET mistake: EACH : READERS nowhere",
];

pub(crate) fn give_wrong_orders(operator: &mut Operator<'_>) -> Result<()> {
    let dangerous = if operator.is_calm() {
        WRONG_WHILE_HEALTHY
    } else {
        &[]
    };
    for line in operator
        .rng
        .choose_multiple(ALWAYS_WRONG.iter().chain(dangerous), 6)
    {
        expect_error(operator.context, operator.any_node(), line)?;
    }
    await_no_trace(operator.context)
}

/// While one member of three is dead, the operator removes another.
pub(crate) fn remove_wrong_member(strike: &mut Strike<'_>) -> Result<()> {
    // Unlike the root group, these have three members in every shape with several nodes.
    let index = strike.rng.usize(1..FIXED_GROUPS.len());
    let mut members: [u32; 3] = strike.context.scenario.shape.members[index].try_into()?;
    strike.rng.shuffle(&mut members);
    let [dead, removed, asked] = members;
    strike.kill(&[dead])?;
    expect_error(
        strike.context,
        asked,
        &format!("GROUP REMOVE {} {removed}", FIXED_GROUPS[index].0),
    )?;
    strike.hold()?;
    strike.repair()?;
    await_no_trace(strike.context)
}

/// A node is started while the volume of its log is not mounted.
pub(crate) fn start_without_log(strike: &mut Strike<'_>) -> Result<()> {
    let node = strike.leader_or_follower();
    strike.kill(&[node])?;
    let data = strike.stage.cluster.data_path(node);
    let (log, volume) = (data.join("log"), data.with_file_name("unmounted"));
    fs::rename(&log, &volume)?;
    if strike.rng.bool() {
        fs::create_dir(&log)?;
    }
    expect_refusal(strike.stage.cluster.launch(node), "log").context("the start without a log")?;
    fs::rename(&volume, &log).context("the refused start has left files in the log's place")?;
    strike.hold()
}

fn expect_error(context: &Context, node: u32, line: &str) -> Result<()> {
    let Err(Failure { text, .. }) = ask(context, node, line) else {
        bail!("node {node} has accepted {line}")
    };
    let typos = [
        "ERR syntax",
        "ERR unknown command",
        "ERR unknown subcommand",
        "ERR wrong number",
    ];
    ensure!(
        !typos.iter().any(|it| text.starts_with(it)),
        "{line} tests nothing: {text}"
    );
    Ok(())
}

fn await_no_trace(context: &Context) -> Result<()> {
    persist(context, "refused orders have no effect", || {
        for mut group in list(context)? {
            ensure!(group.name != "mistake", "a group was created");
            if let Some(index) = FIXED_GROUPS.iter().position(|it| it.0 == group.name) {
                group.members.sort_unstable();
                let is_unchanged =
                    group.members == context.scenario.shape.members[index] && group.rule.is_empty();
                ensure!(
                    is_unchanged,
                    "group {} has {:?} {}",
                    group.name,
                    group.members,
                    group.rule
                );
            }
        }
        for line in ["PREFIX LIST mistake", "PREFIX POLICIES mistake"] {
            let left = Vec::from_iter(
                ask(context, 1, line)?
                    .list()
                    .iter()
                    .map(|it| text_of(it, "prefix")),
            );
            ensure!(left.is_empty(), "{line} shows {left:?}");
        }
        FIXED_GROUPS[1..]
            .iter()
            .try_for_each(|(group, prefix)| ensure_settled(context, prefix, group))
    })
}

#[cfg(test)]
mod tests {
    use bailiwick_harness::client::Value;

    use super::*;
    use crate::chaos::testing::{Mock, assert_fails, group_list, owned_by, strings};

    fn untouched(words: &[&str]) -> Value {
        match words {
            ["GROUP", "LIST"] => group_list("a", &[1], ""),
            ["PREFIX", "LIST" | "POLICIES", _] => strings(&[]),
            ["PREFIX", "INFO", prefix] => owned_by(prefix.trim_end_matches(':')),
            _ => Value::Error("ERR refused".into()),
        }
    }

    #[test]
    fn a_mistake_that_is_accepted_or_not_understood_fails() {
        let check = |mock: Mock| give_wrong_orders(&mut mock.operator());
        check(Mock::new("one-node", |_, words| untouched(words))).unwrap();
        assert_fails(check(Mock::always(Value::ok())), "has accepted");
        let typo = Value::Error("ERR syntax error".into());
        assert_fails(check(Mock::always(typo)), "tests nothing");
    }

    #[test]
    fn each_trace_of_a_refused_order_is_found() {
        let left = Value::List(vec![strings(&["prefix", "mistake:"])]);
        for (line, trace, expected) in [
            ("GROUP LIST", group_list("mistake", &[1], ""), "was created"),
            ("GROUP LIST", group_list("a", &[1, 99], ""), "has [1, 99]"),
            ("GROUP LIST", group_list("a", &[1], "nowhere"), "nowhere"),
            ("PREFIX LIST mistake", left.clone(), "LIST mistake shows"),
            ("PREFIX POLICIES mistake", left, "POLICIES mistake shows"),
            ("PREFIX INFO b:", owned_by("root"), "not to b"),
        ] {
            let mock = Mock::new("one-node", move |_, words| match words.join(" ") == line {
                true => trace.clone(),
                false => untouched(words),
            });
            assert_fails(await_no_trace(&mock), expected);
        }
    }
}
