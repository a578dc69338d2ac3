//! The internal commands that store the users, settings and policies of a cluster in the root group;
//! clients use ACL, CONFIG CLUSTER and PREFIX SET.

use bailiwick_authority::cluster_table::ClusterTable;
use bailiwick_authority::policy::Policies;
use bailiwick_frame::{Args, Encoder};
use bailiwick_ids::Feature;
use bytes::Bytes;

use super::placement::HANDING;
use crate::commands::flags::{INTERNAL, KEEPS_KEYS, LEVEL_6, LEVEL_7, WRITE};
use crate::commands::{
    Change, Command, CommandError, DEFAULT, Outcome, Pages, Returns, WriteContext, parse,
};

pub(crate) static COMMANDS: &[Command] = &[
    // base users -> the new version, or the present table if it is newer than the base.
    Command {
        name: "_setusers",
        arity: 3,
        flags: INTERNAL | WRITE | LEVEL_6 | KEEPS_KEYS,
        ..DEFAULT.write(
            Change::Any,
            Returns::Short,
            Pages::None,
            |ctx, args, out| compare_and_set(ctx.users, ctx.now_ms, args, out),
        )
    },
    // The same for settings.
    Command {
        name: "_setconfig",
        arity: 3,
        flags: INTERNAL | WRITE | LEVEL_7 | KEEPS_KEYS,
        ..DEFAULT.write(
            Change::Any,
            Returns::Short,
            Pages::None,
            |ctx, args, out| compare_and_set(ctx.settings, ctx.now_ms, args, out),
        )
    },
    // The same for policies.
    HANDING.step("_setpolicies", 3, Change::Any, set_policies),
    // version policies -> OK. Any group takes them, unless it has newer ones.
    HANDING.step("_copypolicies", 3, Change::Removes, copy_policies),
];

fn set_policies(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let mut table = ctx.authority.policies().table().clone();
    compare_and_set(&mut table, ctx.now_ms, args, out)?;
    adopt_policies(ctx, table)
}

fn copy_policies(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let table = ClusterTable {
        version: parse::integer(args.arg(1))?.unsigned_abs(),
        content: Bytes::copy_from_slice(args.arg(2)),
    };
    adopt_policies(ctx, table).map(|()| out.ok())
}

fn adopt_policies(ctx: &mut WriteContext<'_>, table: ClusterTable) -> Outcome {
    if table.version > ctx.authority.policies().version() {
        let policies = Policies::decode(table).map_err(|_| CommandError::Syntax)?;
        if ctx.level.has(Feature::GUARDED_HANDOFFS) {
            ctx.authority.keep_frozen_policies(&policies);
        }
        let before = ctx.authority.policies().clone();
        ctx.authority.set_policies(policies);
        super::feeds::adopt_rules(ctx, &before);
        ctx.authority.note_change();
    }
    Ok(())
}

fn compare_and_set(
    table: &mut ClusterTable,
    now_ms: i64,
    args: Args<'_>,
    out: &mut Encoder<'_>,
) -> Outcome {
    let base = parse::integer(args.arg(1))?;
    let next = base.checked_add(1).filter(|next| *next > 0);
    let next = next.ok_or(CommandError::Syntax)?;
    if table.version > base.unsigned_abs() {
        let mut encoded = Vec::new();
        table.put(&mut encoded);
        out.bulk(&encoded);
        return Ok(());
    }
    // A group can lose the end of its log (GROUP RECOVER) while nodes remember the table. So the base
    // may be ahead, and versions follow the time in order not to be used twice.
    let version = next.max(now_ms);
    *table = ClusterTable {
        version: version.unsigned_abs(),
        content: Bytes::copy_from_slice(args.arg(2)),
    };
    out.integer(version);
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::commands::testing::{Fixture, run};

    #[test]
    fn users_are_only_replaced_by_a_node_that_has_seen_them() {
        let mut fixture = Fixture::default();
        let first: u64 = run(&mut fixture, "_SETUSERS 0 ann").parse().unwrap();
        assert!(run(&mut fixture, "_SETUSERS 0 bob").contains("ann"));
        assert_eq!(fixture.users.content, "ann");
        for base in [first, first + 10] {
            let version = run(&mut fixture, &format!("_SETUSERS {base} bob"));
            assert_eq!(version, (base + 1).to_string());
            assert_eq!(fixture.users.content, "bob");
        }
        assert_eq!(run(&mut fixture, "_SETUSERS -1 x"), "-ERR syntax error");
    }

    #[test]
    fn settings_have_a_table_of_their_own() {
        let mut fixture = Fixture::default();
        run(&mut fixture, "_SETUSERS 0 ann");
        run(&mut fixture, "_SETCONFIG 0 first");
        assert!(run(&mut fixture, "_SETCONFIG 0 second").contains("first"));
        assert_eq!(fixture.settings.content, "first");
        assert_eq!(fixture.users.content, "ann");
    }
}
