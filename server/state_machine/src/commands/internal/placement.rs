//! The internal commands with which the root group notes what operators want of the planner.

use bailiwick_frame::{Args, Encoder};
use bailiwick_ids::NodeId;
use bailiwick_keyspace::SlotRange;

use super::authority::{group_at, number, parse_members};
use crate::commands::flags::{KEEPS_KEYS, LEVEL_7, OWNERSHIP};
use crate::commands::{Change, Command, DEFAULT, Family, Outcome, WriteContext};

/// The steps by which prefixes, ranges and children are placed.
pub(super) const PLACING: Family = DEFAULT.with(LEVEL_7);
/// Those that change no key.
pub(super) const RULING: Family = PLACING.with(KEEPS_KEYS);
/// Those that may change who owns keys.
pub(super) const HANDING: Family = PLACING.with(OWNERSHIP);

pub(crate) static COMMANDS: &[Command] = &[
    // name rule node:disk... -> the number of the group.
    RULING.step("_ruledgroup", -4, Change::Any, ruled_group),
    // group rule [NX] -> OK. An empty rule is none; with NX, an existing one stays.
    RULING.step("_rule", -3, Change::Any, rule),
    // prefix rule -> OK. An empty rule is none.
    RULING.step("_spreadrule", 3, Change::Removes, spread_rule),
    // prefix first last -> OK. The ranges with these numbers stay where they are put.
    RULING.step("_steer", 4, Change::Removes, steer),
    // node 0|1 -> OK.
    RULING.step("_nodedrain", 3, Change::Any, drain),
    // 0|1 -> OK.
    RULING.step("_planpause", 2, Change::Any, pause),
];

fn ruled_group(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (rule, members) = (
        String::from_utf8_lossy(args.arg(2)),
        parse_members(args.from(3))?,
    );
    let id = ctx
        .authority
        .create_ruled_group(args.arg(1), &rule, &members)?;
    ctx.authority.note_change();
    out.integer(id.0.into());
    Ok(())
}

fn rule(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let rule = String::from_utf8_lossy(args.arg(2));
    let group = group_at(args, 1)?;
    if args.len() == 3 || !ctx.authority.placement().rules.contains_key(&group) {
        ctx.authority.set_rule(group, &rule)?;
    }
    out.ok();
    Ok(())
}

fn spread_rule(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let rule = String::from_utf8_lossy(args.arg(2));
    ctx.authority.set_spread_rule(args.arg(1), &rule);
    out.ok();
    Ok(())
}

fn steer(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let ranges = number::<u8>(args, 2)?..=number(args, 3)?;
    ctx.authority.steer(args.arg(1), ranges.map(SlotRange));
    out.ok();
    Ok(())
}

fn drain(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let node = NodeId(number(args, 1)?);
    let is_on = args.arg(2) != b"0" && !ctx.nodes.forgotten().contains(&node.0);
    ctx.authority.set_draining(node, is_on);
    out.ok();
    Ok(())
}

fn pause(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    ctx.authority.set_paused(args.arg(1) != b"0");
    out.ok();
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::commands::testing::{Fixture, run};

    #[test]
    fn a_group_with_a_rule_is_made_once_whatever_members_are_named() {
        let mut fixture = Fixture::default();
        assert_eq!(run(&mut fixture, "_RULEDGROUP g eu:1 1:7"), "1");
        assert_eq!(run(&mut fixture, "_RULEDGROUP g eu:1 2:8"), "1");
        assert!(run(&mut fixture, "_RULEDGROUP g eu:2 1:7").starts_with("-EXISTS"));
        assert_eq!(run(&mut fixture, "_RULE 1 eu:2"), "+OK");
        assert_eq!(run(&mut fixture, "_RULE 1 eu:3 NX"), "+OK");
        assert_eq!(run(&mut fixture, "_RULEDGROUP g eu:2 1:7"), "1");
        assert_eq!(
            run(&mut fixture, "_RULE 2 eu:2"),
            "-ERR there is no such group"
        );
    }
}
