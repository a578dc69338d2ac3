//! The internal commands with which the root group numbers and forgets nodes.

use bailiwick_authority::authority::GroupRecord;
use bailiwick_frame::{Args, Encoder};
use bailiwick_ids::NodeId;

use crate::commands::flags::{KEEPS_KEYS, LEVEL_6, LEVEL_7, OWNERSHIP};
use crate::commands::{
    Change, Command, CommandError, DEFAULT, Family, Outcome, ReadContext, WriteContext, parse,
};

/// The steps that change the roster.
const ROSTER: Family = DEFAULT.with(LEVEL_6 | KEEPS_KEYS | OWNERSHIP);

pub(crate) static COMMANDS: &[Command] = &[
    // key highest-known-number -> the number of the node with this key.
    ROSTER.step("_nodejoin", 3, Change::Any, join),
    // number -> OK, or the number of a group of which the node is a member.
    ROSTER.step("_nodeforget", 2, Change::Any, forget),
    // number -> 1 if the node is a member of this group, which may be any; otherwise 0.
    DEFAULT.with(LEVEL_7).query("_ismember", 2, is_member),
];

fn join(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let key = args.arg(1).try_into().map_err(|_| CommandError::Syntax)?;
    let known = parse::integer(args.arg(2))?.unsigned_abs();
    let members = ctx.authority.groups().flat_map(|(_, group)| &group.members);
    let above = members.map(|member| member.node.0).fold(known, u64::max);
    let number = ctx.nodes.assign(key, above).ok_or(CommandError::text(
        "ERR the cluster has no number left for another node",
    ))?;
    if ctx.nodes.forgotten().contains(&number) {
        return Err(CommandError::composed(format!(
            "ERR the cluster has forgotten node {number}, which had this key; join with an empty \
             data directory"
        )));
    }
    out.integer(number as i64);
    Ok(())
}

fn forget(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let number = parse::integer(args.arg(1))?.unsigned_abs();
    let has_it = |group: &GroupRecord| group.members.iter().any(|it| it.node.0 == number);
    let holder = ctx
        .authority
        .groups()
        .find_map(|(id, group)| has_it(group).then_some(id));
    match holder {
        Some(group) => out.integer(group.0.into()),
        None => {
            ctx.nodes.forget(number);
            ctx.authority.set_draining(NodeId(number), false);
            out.ok();
        }
    }
    Ok(())
}

fn is_member(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let number = parse::integer(args.arg(1))?.unsigned_abs();
    let in_log = CommandError::text("ERR this command does not run in the log");
    let (_, copies) = ctx.copies.ok_or(in_log)?;
    out.integer(copies.has_member(NodeId(number)).into());
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::commands::testing::{Fixture, run};

    #[test]
    fn a_forgotten_key_does_not_come_back() {
        let mut fixture = Fixture::default();
        let join = format!("_NODEJOIN {} 3", "k".repeat(32));
        assert_eq!(run(&mut fixture, &join), "4");
        assert_eq!(run(&mut fixture, "_NODEFORGET 4"), "+OK");
        assert!(run(&mut fixture, &join).contains("has forgotten node 4"));
        assert_eq!(run(&mut fixture, "_NODEJOIN k 3"), "-ERR syntax error");
    }
}
