//! Table rows of the commands for transactions.
//!
//! Commands are queued by the connection, which submits those of EXEC to the log as one proposal
//! together with the states of the watched keys. `_WATCH` returns these states from a group, as
//! consecutive 64-bit numbers.
//!
//! `_COPIES [entry]` returns an entry and the number of other members that have it on disk, encoded
//! in the same way; without an argument, the entry is the last applied one. It is used by `WAIT`.

use bailiwick_frame::{Args, Encoder};
use bailiwick_ids::LogIndex;
use bailiwick_keyspace::parse_canonical_int;

use crate::commands::flags::{ALLOW_BUSY, FAST, INTERNAL, READONLY, UNSCRIPTED};
use crate::commands::{
    Category, Command, CommandError, DEFAULT, Family, Flag, Group, Keys, NodeCommand, Outcome,
    Pages, ReadContext, Returns, key_uses,
};

const ROW: Family = Family {
    flags: FAST | ALLOW_BUSY | UNSCRIPTED,
    group: Group::Transactions,
    ..DEFAULT
};

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "_watch",
        arity: -2,
        flags: READONLY | INTERNAL | Flag::NeedsHome as u64,
        keys: Keys::ALL,
        ..ROW.read(Returns::Part, Pages::None, watch_states)
    },
    Command {
        name: "_copies",
        arity: -1,
        flags: READONLY | INTERNAL,
        ..ROW.read(Returns::Part, Pages::None, copies)
    },
    Command {
        name: "multi",
        categories: Category::Transaction as u32,
        since: "1.2.0",
        summary: "Begins a transaction: what follows is queued.",
        ..ROW.node(NodeCommand::Multi)
    },
    Command {
        name: "exec",
        flags: Flag::SkipSlowlog as u64 | UNSCRIPTED,
        categories: Category::Transaction as u32,
        since: "1.2.0",
        complexity: "That of the queued commands",
        summary: "Runs the queued commands as one.",
        ..ROW.node(NodeCommand::Exec)
    },
    Command {
        name: "discard",
        categories: Category::Transaction as u32,
        since: "2.0.0",
        complexity: "O(N) where N is the number of queued commands",
        summary: "Drops the queued commands.",
        ..ROW.node(NodeCommand::Discard)
    },
    Command {
        name: "watch",
        arity: -2,
        categories: Category::Transaction as u32,
        keys: Keys::ALL,
        since: "2.2.0",
        complexity: "O(1) for each key",
        summary: "Lets the next EXEC fail if one of the keys changes.",
        syntax: "key [key ...]",
        key_uses: &[key_uses::INSPECT],
        ..ROW.node(NodeCommand::Watch)
    },
    Command {
        name: "unwatch",
        categories: Category::Transaction as u32,
        since: "2.2.0",
        summary: "Forgets all watched keys.",
        ..ROW.node(NodeCommand::Unwatch)
    },
];

fn watch_states(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (keyspace, now_ms) = (ctx.keyspace, ctx.now_ms);
    let state = |key| keyspace.watch_state(ctx.database, key, now_ms).0;
    let keys = args.from(1);
    let states: Vec<u8> = keys
        .iter()
        .flat_map(|key| state(key).to_le_bytes())
        .collect();
    out.bulk(&states);
    Ok(())
}

fn copies(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    // A reply that replicas keep must be the same on all of them.
    let (applied, copies) = ctx.copies.ok_or(CommandError::Syntax)?;
    let asked = args.get(1).and_then(parse_canonical_int);
    let entry = asked.map_or(applied.0, |entry| entry as u64);
    let others = copies.others_with(LogIndex(entry)) as u64;
    out.bulk(&[entry.to_le_bytes(), others.to_le_bytes()].concat());
    Ok(())
}
