//! Moves of prefixes, children and slots between the groups `a` and `b`. Each that was accepted
//! has to end at its destination. A prefix is also opened, and closed again.

use anyhow::{Context as _, Result, ensure};
use bailiwick_harness::regions::in_map;

use super::groups::{ask, text_of};
use super::{Action, Operator, persist};
use crate::chaos::features::MOVING;
use crate::chaos::stage::ensure_settled;

const NESTED: &str = "moving:inner:";
const CONVERTED: &str = "converted:";
const SLOTS: u32 = 16_384;
/// Enough to have some keys of the workloads.
const MOVED_SLOTS: u32 = 1024;

pub(crate) fn move_keys(operator: &mut Operator<'_>) -> Result<()> {
    let of_homes: [(&str, Action); 5] = [
        ("open-prefixes", open_and_close),
        ("spread", move_slots),
        ("children", move_child),
        ("nested", change_nested),
        ("fresh-readers", |it| move_prefix(it, "fresh:")),
    ];
    let drawn = of_homes
        .into_iter()
        .filter(|(home, _)| operator.context.scenario.has(home));
    if let Some((_, action)) = operator.rng.choice(Vec::from_iter(drawn))
        && operator.rng.bool()
    {
        return action(operator);
    }
    let movable = operator.context.movable.lock().clone();
    let prefix = operator
        .rng
        .choice(movable)
        .context("no prefix is movable")?;
    move_prefix(operator, &prefix)
}

fn move_prefix(operator: &mut Operator<'_>, prefix: &str) -> Result<()> {
    let context = operator.context;
    let info = persist(context, "the owner", || {
        Ok(ask(
            context,
            operator.any_node(),
            &format!("PREFIX INFO {prefix}"),
        )?)
    })?;
    let group = other_than(&text_of(&info, "group"));
    let line = format!("PREFIX MOVE {prefix} GROUP {group}");
    operator.order(&line)?;
    persist(context, &format!("the effect of {line}"), || {
        ensure_settled(context, prefix, group)
    })
}

fn move_child(operator: &mut Operator<'_>) -> Result<()> {
    let child = format!("each:{}:", operator.rng.u8(1..=2));
    // A child without keys would be removed.
    operator.order(&format!("SET {child}operator 1"))?;
    move_prefix(operator, &child)?;
    operator.order(&format!("DEL {child}operator")).map(drop)
}

fn change_nested(operator: &mut Operator<'_>) -> Result<()> {
    // The manual warns against dropping nested prefixes during an upgrade.
    if operator.is_upgrading || operator.rng.u8(..3) == 0 {
        return move_prefix(operator, NESTED);
    }
    recreate_nested(operator)
}

fn recreate_nested(operator: &mut Operator<'_>) -> Result<()> {
    let context = operator.context;
    let is_gone =
        |error: &str| error.starts_with("NOPREFIX") || error.contains("there is no prefix");
    let node = operator.order_unless(&format!("PREFIX DROP {NESTED}"), is_gone)?;
    let group = persist(context, "the effect of PREFIX DROP", || {
        let owner = ask(context, node, &format!("PREFIX OWNER {NESTED}"))?;
        ensure!(text_of(&owner, "prefix") == MOVING, "{NESTED} still exists");
        Ok(other_than(&text_of(&owner, "group")))
    })?;
    operator.order(&format!("PREFIX CREATE {NESTED} GROUP {group}"))?;
    persist(context, "the effect of PREFIX CREATE", || {
        ensure_settled(context, NESTED, group)
    })
}

fn open_and_close(operator: &mut Operator<'_>) -> Result<()> {
    let context = operator.context;
    let (key, mut value) = (format!("{CONVERTED}key"), operator.rng.u32(..).to_string());
    // A fault that takes a node's files leaves another copy.
    let quorum = context.addresses.len().min(2);
    let opening = format!("OPEN READ {quorum} WRITE {quorum}");
    operator.order(&format!("PREFIX CREATE {CONVERTED} GROUP a"))?;
    for (destination, state) in [(&*opening, "balanced"), ("GROUP a CONFLICTS newest", "")] {
        value.push('+');
        operator.order(&format!("SET {key} {value}"))?;
        let line = format!("PREFIX MOVE {CONVERTED} {destination}");
        // A conversion is given up if a node is away for too long.
        persist(context, &format!("the effect of {line}"), || {
            let node = operator.any_node();
            let answer = ask(context, node, &line);
            for node in context.scenario.shape.nodes() {
                let shown = text_of(
                    &ask(context, node, &format!("PREFIX INFO {CONVERTED}"))?,
                    "state",
                );
                ensure!(
                    shown == state,
                    "node {node} shows {shown:?} after {answer:?}"
                );
            }
            Ok(())
        })?;
        let found = context.order(&format!("GET {key}"))?.text();
        ensure!(
            found == value,
            "{key} is {found:?} instead of {value} after {line}"
        );
    }
    Ok(())
}

fn move_slots(operator: &mut Operator<'_>) -> Result<()> {
    let context = operator.context;
    let first = operator.rng.u32(..SLOTS / MOVED_SLOTS) * MOVED_SLOTS;
    let last = first + MOVED_SLOTS - 1;
    let owners = persist(context, "the owners", || {
        owners_of_slots(operator, first, last)
    })?;
    let group = other_than(&owners[0]);
    let line = format!("PREFIX MOVE spread: SLOTS {first}-{last} GROUP {group}");
    operator.order(&line)?;
    // Until the planner has begun the move, it is an ordinary write.
    if operator.fault.is_some() && context.scenario.may_lose_writes() {
        return Ok(());
    }
    persist(context, &format!("the effect of {line}"), || {
        let owners = owners_of_slots(operator, first, last)?;
        ensure!(
            owners.iter().all(|it| it == group),
            "the slots belong to {owners:?}"
        );
        Ok(())
    })
}

fn owners_of_slots(operator: &mut Operator<'_>, first: u32, last: u32) -> Result<Vec<String>> {
    let info = ask(operator.context, operator.any_node(), "PREFIX INFO spread:")?;
    let mut owners = Vec::new();
    for range in in_map(&info, "ranges")
        .context("the prefix is not spread")?
        .list()
    {
        let slots = text_of(range, "slots");
        let (from, to) = slots.split_once('-').context("malformed slots")?;
        if from.parse::<u32>()? <= last && to.parse::<u32>()? >= first {
            owners.push(text_of(range, "group"));
        }
    }
    ensure!(!owners.is_empty(), "slot {first} has no owner");
    Ok(owners)
}

fn other_than(group: &str) -> &'static str {
    if group == "a" { "b" } else { "a" }
}

#[cfg(test)]
mod tests {
    use bailiwick_harness::client::Value;
    use parking_lot::Mutex;

    use super::*;
    use crate::chaos::testing::{Mock, assert_fails, map_of, owned_by, strings};

    /// A node whose reply is one before `PREFIX MOVE`, and another from then on.
    fn moving(before: Value, after: Value) -> Mock {
        let shown = Mutex::new(before);
        Mock::new("one-node", move |_, words| {
            if words[1] == "MOVE" {
                shown.lock().clone_from(&after);
            }
            shown.lock().clone()
        })
    }

    #[test]
    fn a_prefix_that_stays_or_keeps_moving_fails() {
        let check = |after| move_prefix(&mut moving(owned_by("a"), after).operator(), MOVING);
        check(owned_by("b")).unwrap();
        assert_fails(check(owned_by("a")), "not to b");
        assert_fails(check(strings(&["group", "b", "handoff", "a"])), "is moving");
    }

    #[test]
    fn slots_that_stay_or_have_no_owner_fail() {
        let info = |owners: &[&str]| {
            let ranges = owners
                .iter()
                .map(|&it| strings(&["slots", "0-16383", "group", it]));
            map_of([("ranges", Value::List(ranges.collect()))])
        };
        let check = |after| move_slots(&mut moving(info(&["a"]), after).operator());
        check(info(&["b"])).unwrap();
        assert_fails(check(info(&["b", "a"])), "the slots belong to");
        assert_fails(check(info(&[])), "has no owner");
    }

    #[test]
    fn a_nested_prefix_that_is_not_dropped_or_not_created_fails() {
        let check = |after_drop: &'static str, owner: &'static str| {
            let mock = Mock::new("one-node", move |_, words| match words[1] {
                "OWNER" => strings(&["prefix", after_drop, "group", "a"]),
                _ => owned_by(owner),
            });
            recreate_nested(&mut mock.operator())
        };
        check(MOVING, "b").unwrap();
        assert_fails(check(NESTED, "b"), "still exists");
        assert_fails(check(MOVING, "a"), "the effect of PREFIX CREATE");
    }

    #[test]
    fn a_conversion_that_hangs_or_loses_a_write_fails() {
        let check = |opened: &'static str, loses_open_writes: bool| {
            let node = Mutex::new(("", Value::Null));
            let mock = Mock::new("one-node", move |_, words| {
                let (state, value) = &mut *node.lock();
                match words {
                    ["GET", _] => return value.clone(),
                    ["SET", _, new] if state.is_empty() || !loses_open_writes => {
                        *value = Value::bytes(new)
                    }
                    ["PREFIX", "MOVE", _, "OPEN", ..] => *state = opened,
                    ["PREFIX", "MOVE", ..] => *state = "",
                    _ => {}
                }
                map_of([("state", Value::bytes(state.as_bytes()))])
            });
            open_and_close(&mut mock.operator())
        };
        check("balanced", false).unwrap();
        assert_fails(check("opening", false), r#"shows "opening""#);
        assert_fails(check("balanced", true), "instead of");
    }
}
