//! The internal commands with which a group is dropped.

use bailiwick_frame::{Args, Encoder};
use bailiwick_ids::GroupId;
use bailiwick_keyspace::codec::put_varint;

use super::authority::number;
use crate::commands::flags::{INTERNAL, KEEPS_KEYS, OWNERSHIP, READONLY, WRITE};
use crate::commands::{
    Change, Command, DEFAULT, Flag, Outcome, Pages, ReadContext, Returns, WriteContext,
};

const READS: u64 = INTERNAL | READONLY | Flag::Level7 as u64;
const WRITES: u64 = INTERNAL | WRITE | Flag::Level7 as u64;

pub(crate) static COMMANDS: &[Command] = &[
    // name -> from the root group, as LEB128: the last group that had this name, the stamp of its
    // cordon, and all groups that exist. Null if no group ever had the name.
    Command {
        name: "_groupstate",
        arity: 2,
        flags: READS,
        ..DEFAULT.read(Returns::Part, Pages::None, group_state)
    },
    // group... -> a `GroupUse` of one of them, or null. The first is the one to be dropped.
    Command {
        name: "_uses",
        arity: -2,
        flags: READS,
        ..DEFAULT.read(Returns::Part, Pages::None, uses)
    },
    // group stamp -> 1 if this is the root group and has dropped that one; otherwise 0.
    Command {
        name: "_cordon",
        arity: 3,
        flags: WRITES | KEEPS_KEYS | OWNERSHIP,
        ..DEFAULT.write(Change::Any, Returns::Short, Pages::None, cordon)
    },
    // group stamp last-group -> OK, from the root group.
    Command {
        name: "_dropgroup",
        arity: 4,
        flags: WRITES | KEEPS_KEYS | OWNERSHIP,
        ..DEFAULT.write(Change::Any, Returns::Short, Pages::None, drop_group)
    },
];

fn group_state(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let groups = ctx.authority.groups_ever();
    let Some((id, _)) = groups.filter(|(_, it)| *it.name == *args.arg(1)).last() else {
        out.null();
        return Ok(());
    };
    let mut reply = Vec::new();
    put_varint(&mut reply, id.0.into());
    put_varint(&mut reply, ctx.authority.cordon_stamp(id));
    for (group, _) in ctx.authority.groups() {
        put_varint(&mut reply, group.0.into());
    }
    out.bulk(&reply);
    Ok(())
}

fn uses(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let groups = (1..args.len()).map(|at| number(args, at).map(GroupId));
    let groups: Vec<GroupId> = groups.collect::<Result<_, _>>()?;
    let found = ctx.authority.use_of(&groups);
    match found.or_else(|| ctx.authority.use_as_decider(groups[0])) {
        Some(found) => out.bulk(&found.encode()),
        None => out.null(),
    }
    Ok(())
}

fn cordon(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let group = GroupId(number(args, 1)?);
    ctx.authority.cordon(group, number(args, 2)?);
    out.integer(ctx.authority.has_dropped(group).into());
    Ok(())
}

fn drop_group(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (group, last) = (GroupId(number(args, 1)?), GroupId(number(args, 3)?));
    ctx.authority.drop_group(group, number(args, 2)?, last)?;
    ctx.authority.note_change();
    out.ok();
    Ok(())
}
