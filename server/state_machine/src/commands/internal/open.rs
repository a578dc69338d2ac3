//! A group's part in open prefixes: the internal commands by which a prefix changes its kind, and
//! the row of VERSIONS, which only open prefixes answer.

use bailiwick_authority::authority::{Effect, OpenRecord, Refusal};
use bailiwick_authority::record::{ImportRules, import_chunk};
use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::Layout;

use super::authority::{MALFORMED, carry_out, drain_locks, number};
use crate::commands::flags::{INTERNAL, KEEPS_KEYS, LEVEL_6, READONLY, WRITE};
use crate::commands::redis::cluster::SINCE;
use crate::commands::{
    Category, Change, Command, CommandError, DEFAULT, Family, Flag, Group, Keys, Outcome, Pages,
    ReadContext, Returns, WriteContext, key_uses,
};

const NOT_OPEN: CommandError = CommandError::text(
    "ERR this key is not in an open prefix, so it has only one version; see PREFIX OWNER",
);

const STEP: Family = Family {
    flags: WRITE | INTERNAL | LEVEL_6,
    group: Group::Cluster,
    ..DEFAULT
};

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "versions",
        arity: 2,
        flags: READONLY | LEVEL_6,
        categories: Category::Keyspace as u32,
        keys: Keys::FIRST,
        since: SINCE,
        complexity: "O(N) where N is the number of versions",
        summary: "Lists the values that were written apart to a key of an open prefix, with a context.",
        syntax: "key",
        key_uses: &[key_uses::READ],
        ..DEFAULT.read(Returns::Part, Pages::None, |_, _, _| Err(NOT_OPEN))
    },
    // prefix record: replaces the previous version of the record.
    STEP.with(Flag::Surrenders as u64)
        .step("_open", 3, Change::Any, change),
    // prefix version chunk: stores keys that will be served when the prefix is closed.
    STEP.with(KEEPS_KEYS | Flag::BringsKeys as u64)
        .step("_drain", 4, Change::Any, drain),
    // prefix -> its record; null if the group does not own the prefix.
    Command {
        name: "_opened",
        arity: 2,
        flags: READONLY | INTERNAL | LEVEL_6,
        ..STEP.read(Returns::Part, Pages::None, opened)
    },
];

fn change(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let next = OpenRecord::decode(args.arg(2)).ok();
    let next = next
        .filter(|next| next.prefix == args.arg(1))
        .ok_or(MALFORMED)?;
    drain_locks(ctx, &next.prefix)?;
    ctx.keyspace.finish_sorting_of(&next.prefix);
    let has_keys = ctx.keyspace.partition_len(&next.prefix) > 0;
    let effect = ctx.authority.change_open(next, has_keys)?;
    // Redis replicas do not get open keys.
    if matches!(effect, Effect::Vacate | Effect::Admit) {
        ctx.counters.effects.lose();
    }
    carry_out(ctx, args, effect, out)
}

fn drain(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (prefix, version): (_, u64) = (args.arg(1), number(args, 2)?);
    let record = ctx.authority.open_record(prefix);
    if !record.is_some_and(|record| record.version == version && record.stage.is_open()) {
        return Err(Refusal::Changed(prefix.to_vec()).into());
    }
    let rules = ImportRules {
        layout: Layout::of_anything(ctx.keyspace.seed()),
        patches: None,
        clock: ctx.clock,
    };
    let imported = import_chunk(ctx.keyspace, prefix, args.arg(3), &rules);
    let imported = imported.map_err(|_| MALFORMED)?;
    ctx.note_changes(imported.added + imported.removed);
    out.ok();
    Ok(())
}

fn opened(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    match ctx.authority.open_record(args.arg(1)) {
        Some(record) => out.bulk(&record.encode()),
        None => out.null(),
    }
    Ok(())
}
