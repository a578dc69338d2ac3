//! The internal commands with which a group is dropped.

use bailiwick_frame::{Args, Encoder};
use bailiwick_ids::GroupId;
use bailiwick_keyspace::codec::put_varint;

use super::authority::number;
use crate::commands::flags::{KEEPS_KEYS, LEVEL_7, OWNERSHIP};
use crate::commands::{Change, Command, DEFAULT, Family, Outcome, ReadContext, WriteContext};

/// The steps of dropping a group.
const DROPPING: Family = DEFAULT.with(LEVEL_7 | KEEPS_KEYS | OWNERSHIP);

pub(crate) static COMMANDS: &[Command] = &[
    // name -> from the root group, as LEB128: the last group that had this name, the stamp of its
    // cordon, and all groups that exist. Null if no group ever had the name.
    DEFAULT.with(LEVEL_7).query("_groupstate", 2, group_state),
    // group... -> a `GroupUse` of one of them, or null. The first is the one to be dropped.
    DEFAULT.with(LEVEL_7).query("_uses", -2, uses),
    // group stamp -> 1 if this is the root group and has dropped that one; otherwise 0.
    DROPPING.step("_cordon", 3, Change::Any, cordon),
    // group stamp last-group -> OK, from the root group.
    DROPPING.step("_dropgroup", 4, Change::Any, drop_group),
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
