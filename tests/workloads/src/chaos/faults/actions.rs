//! Routine orders about leaders, checkpoints, members and rules.

use anyhow::{Context as _, Result, bail};

use super::groups::{View, ask, list, text_of};
use super::{Operator, Target, pause, persist};
use crate::chaos::features::MOVING;

/// Part of the refusal while the planner changes the same group.
const BUSY: &str = "under way";

pub(crate) fn transfer(operator: &mut Operator<'_>) -> Result<()> {
    let (
        context,
        Target {
            group,
            leader,
            follower,
            ..
        },
    ) = (operator.context, operator.target);
    let line = format!("GROUP TRANSFER {group} {follower}");
    if operator.fault.is_some() {
        return operator.order(&line).map(drop);
    }
    let ballot = View::of(context, follower, group)?.number("ballot")?;
    match ask(context, leader, &line) {
        Ok(_) => {}
        Err(it) if it.text.contains(BUSY) || context.scenario.has("impatient") => {
            _ = operator.order(&line)?
        }
        Err(failure) => bail!("{line} was answered {failure}"),
    }
    operator.confirm(&line, || {
        // On a busy machine, another election may have followed.
        let view = View::of(context, follower, group)?;
        Ok(view.leader()? == follower || view.number("ballot")? != ballot)
    })
}

/// Members write checkpoints, so that one that is away may find the log trimmed.
pub(crate) fn checkpoint(operator: &mut Operator<'_>) -> Result<()> {
    let (
        context,
        Target {
            group,
            members,
            follower,
            ..
        },
    ) = (operator.context, operator.target);
    let index = |name| View::of(context, follower, group)?.number(name);
    // The log is trimmed to the checkpoint before the last.
    for _ in 0..2 {
        for node in members.iter().filter(|it| **it != follower) {
            // The node may be down, or be writing one already.
            let _ = ask(context, *node, "BGSAVE");
        }
        pause(&mut operator.rng, 0..=500);
    }
    let applied = persist(context, "SAVE", || {
        let applied = index("applied")?;
        ask(context, follower, "SAVE")?;
        Ok(applied)
    })?;
    // A fault may take the file away again. Version 0.2.0 saves only the root group.
    if operator.fault.is_none() && !operator.is_upgrading {
        operator.confirm("SAVE", || Ok(index("checkpoint")? >= applied))?;
    }
    Ok(())
}

/// A member leaves, in favour of a spare node of its region if there is one, and returns.
pub(crate) fn change_members(operator: &mut Operator<'_>) -> Result<()> {
    let (shape, Target { group, members, .. }) = (operator.context.scenario.shape, operator.target);
    // Excuses count the members of the shape. They remain right if only the node that is hit leaves.
    let leaver = match Vec::from_iter(operator.fault.iter().flat_map(|it| it.nodes()))[..] {
        [] => members[operator.rng.usize(..members.len())],
        [hit] if members.contains(&hit) => hit,
        _ => return Ok(()),
    };
    let spare = shape
        .nodes()
        .find(|it| !members.contains(it) && shape.region_of(*it) == shape.region_of(leaver));
    let mut expected = Vec::from_iter(
        members
            .iter()
            .copied()
            .filter(|it| *it != leaver)
            .chain(spare),
    );
    let leave = match spare {
        Some(spare) => format!("GROUP REPLACE {group} {leaver} WITH {spare}"),
        None => format!("GROUP REMOVE {group} {leaver}"),
    };
    change_to(operator, &leave, &expected)?;
    // A removed node deletes its data after about a second.
    pause(&mut operator.rng, 0..=2000);
    expected.push(leaver);
    change_to(operator, &format!("GROUP ADD {group} {leaver}"), &expected)?;
    spare.map_or(Ok(()), |it| {
        change_to(operator, &format!("GROUP REMOVE {group} {it}"), members)
    })
}

fn change_to(operator: &mut Operator<'_>, line: &str, members: &[u32]) -> Result<()> {
    let (context, group) = (operator.context, operator.target.group);
    operator.order(line)?;
    operator.confirm(line, || {
        // Only the leader has to know of the change by now, whichever member that was.
        for node in members {
            let view = View::of(context, *node, group)?;
            if context
                .scenario
                .shape
                .nodes()
                .all(|it| view.member(it).is_some() == members.contains(&it))
            {
                return Ok(true);
            }
        }
        Ok(false)
    })
}

/// Changes a rule in a way that clients must not notice.
pub(crate) fn change_rule(operator: &mut Operator<'_>) -> Result<()> {
    let (scenario, rng) = (&operator.context.scenario, &mut operator.rng);
    // No run comes near such a limit.
    let limit = if rng.u8(..3) == 0 {
        "NO".to_owned()
    } else {
        (rng.u32(900_000_000..1_000_000_000) | 1).to_string()
    };
    let region = scenario.shape.regions[rng.usize(..scenario.shape.regions.len())];
    let readers = ["us FRESH", "ap FRESH", "ap us FRESH"][rng.usize(..3)];
    match rng.u8(..5) {
        0 if scenario.has("planned") => set_leader_region(operator, region),
        1 if scenario.has("fresh-readers") => set_rule(operator, "fresh:", "READERS", readers),
        0 | 2 => set_rule(operator, MOVING, "MAXOPS", &limit),
        _ => set_rule(operator, MOVING, "MAXMEMORY", &limit),
    }
}

fn set_rule(operator: &mut Operator<'_>, prefix: &str, rule: &str, value: &str) -> Result<()> {
    let line = format!("PREFIX SET {prefix} {rule} {value}");
    let node = operator.order(&line)?;
    operator.confirm(&line, || {
        let all = ask(operator.context, node, &format!("PREFIX POLICIES {prefix}"))?;
        let own = all.list().iter().find(|it| text_of(it, "prefix") == prefix);
        let policy = own.map(|it| text_of(it, "policy")).unwrap_or_default();
        Ok(match value {
            "NO" => !policy.contains(&format!("{rule} ")),
            _ => policy.contains(&format!("{rule} {value}")),
        })
    })
}

fn set_leader_region(operator: &mut Operator<'_>, region: &str) -> Result<()> {
    let line = format!(
        "GROUP SET planned REGIONS {} LEADER {region}",
        operator.context.scenario.shape.rule()
    );
    operator.order(&line)?;
    operator.confirm(&line, || {
        let group = list(operator.context)?
            .into_iter()
            .find(|it| it.name == "planned");
        Ok(group
            .context("the group is not listed")?
            .rule
            .ends_with(&format!("LEADER {region}")))
    })
}

#[cfg(test)]
mod tests {
    use bailiwick_harness::client::Value;

    use super::*;
    use crate::chaos::testing::{Mock, assert_fails, group_list, strings};

    /// Lets an operator act on nodes that accept all orders, and always show the same.
    fn assert_judged(action: fn(&mut Operator<'_>) -> Result<()>, replies: [Value; 2]) {
        let [done, not_done] = replies.map(|it| Mock::new("three-nodes", move |_, _| it.clone()));
        action(&mut done.operator()).unwrap();
        assert_fails(action(&mut not_done.operator()), "is not done");
    }

    #[test]
    fn a_transfer_that_is_ignored_or_refused_fails() {
        let view = |leader: u32| Value::bytes(format!("ballot:1\nleader:{leader}"));
        assert_judged(transfer, [3, 1].map(view));
        let refusing = Mock::new("three-nodes", move |_, words| match words[1] {
            "TRANSFER" => Value::Error("ERR".into()),
            _ => view(1),
        });
        assert_fails(transfer(&mut refusing.operator()), "was answered ERR");
    }

    #[test]
    fn an_old_checkpoint_after_save_fails() {
        let views = ["applied:7\ncheckpoint:7", "applied:7\ncheckpoint:6"];
        assert_judged(checkpoint, views.map(Value::bytes));
    }

    #[test]
    fn a_member_that_stays_or_does_not_arrive_fails() {
        for wrong in ["member1:", "member1:\nmember2:\nmember3:"] {
            assert_judged(
                |it| change_to(it, "GROUP REPLACE a 2 WITH 3", &[1, 3]),
                ["member1:\nmember3:", wrong].map(Value::bytes),
            );
        }
    }

    #[test]
    fn a_rule_that_does_not_change_fails() {
        let policies =
            |policy: &str| Value::List(vec![strings(&["prefix", MOVING, "policy", policy])]);
        assert_judged(
            |it| set_rule(it, MOVING, "MAXOPS", "7"),
            ["MAXOPS 7", "MAXOPS 5"].map(policies),
        );
        assert_judged(
            |it| set_rule(it, MOVING, "MAXOPS", "NO"),
            ["", "MAXOPS 5"].map(policies),
        );
        assert_judged(
            |it| set_leader_region(it, "eu"),
            ["LEADER eu", "LEADER us"].map(|it| group_list("planned", &[1], it)),
        );
    }
}
