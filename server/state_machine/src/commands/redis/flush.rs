//! Commands on whole databases: clearing, swapping and adding them.
//!
//! Clearing a database takes the same time whatever it contains: the keyspace sets the old table
//! aside, to be dropped on another thread. So ASYNC and SYNC have the same effect.

use bailiwick_authority::transactions::DatabaseChange;
use bailiwick_frame::{Args, Encoder};
use bailiwick_ids::Feature;
use bailiwick_keyspace::Keyspace;

use crate::commands::flags::{CROSSES_DATABASES, FAST, LEVEL_8, WRITE};
use crate::commands::key_change::ChangeKind;
use crate::commands::{
    Category, Change, Command, CommandError, DEFAULT, EffectRule, FanOut, Group, Outcome, Pages,
    ReadContext, Returns, WriteContext, is_option, parse,
};

const CATEGORIES: u32 = Category::Keyspace as u32 | Category::Dangerous as u32;

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "flushdb",
        arity: -1,
        flags: WRITE,
        categories: CATEGORIES,
        group: Group::Server,
        summary: "Removes all keys of the database.",
        syntax: "[ASYNC | SYNC]",
        fan_out: FanOut::Flush,
        tips: &["request_policy:all_shards", "response_policy:all_succeeded"],
        ..DEFAULT.write(Change::Removes, Returns::Short, Pages::None, flushdb)
    },
    Command {
        name: "flushall",
        arity: -1,
        flags: WRITE | CROSSES_DATABASES,
        categories: CATEGORIES,
        group: Group::Server,
        summary: "Removes all keys of all databases.",
        syntax: "[ASYNC | SYNC]",
        fan_out: FanOut::Flush,
        tips: &["request_policy:all_shards", "response_policy:all_succeeded"],
        ..DEFAULT.write(Change::Removes, Returns::Short, Pages::None, flushall)
    },
    Command {
        name: "swapdb",
        arity: 3,
        flags: WRITE | FAST | CROSSES_DATABASES,
        categories: CATEGORIES,
        group: Group::Server,
        since: "4.0.0",
        summary: "Exchanges two databases for all clients.",
        syntax: "index1 index2",
        effects: EffectRule::SWAP,
        ..DEFAULT.write(Change::Any, Returns::Short, Pages::None, swapdb)
    },
    // -> the number of databases.
    DEFAULT.with(LEVEL_8).query("_databases", 1, count),
    // number -> OK. The group then has at least so many.
    DEFAULT
        .with(LEVEL_8)
        .step("_raisedatabases", 2, Change::Any, raise),
];

fn count(ctx: &ReadContext<'_>, _: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    out.integer(ctx.keyspace.databases() as i64);
    Ok(())
}

fn raise(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let databases = parse::database(args.arg(1), Keyspace::MAX_DATABASES + 1)?;
    ctx.keyspace.raise_databases(databases);
    // The root group publishes the number in the directory.
    ctx.authority.note_change();
    out.ok();
    Ok(())
}

fn run(ctx: &mut WriteContext<'_>, change: DatabaseChange, out: &mut Encoder<'_>) {
    apply(ctx, change);
    out.ok();
}

fn flushdb(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    change_of("flushdb", ctx, args).map(|change| run(ctx, change, out))
}

fn flushall(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    change_of("flushall", ctx, args).map(|change| run(ctx, change, out))
}

fn swapdb(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    change_of("swapdb", ctx, args).map(|change| run(ctx, change, out))
}

/// Parses a request of the command with this name.
pub(crate) fn change_of(
    name: &str,
    ctx: &WriteContext<'_>,
    args: Args<'_>,
) -> Result<DatabaseChange, CommandError> {
    match name {
        "flushall" => check_flush_options(args).map(|()| DatabaseChange::ClearAll),
        "flushdb" => check_flush_options(args).map(|()| DatabaseChange::Clear(ctx.database)),
        _ => parse_swap(args, ctx.keyspace.databases()),
    }
}

fn parse_swap(args: Args<'_>, databases: usize) -> Result<DatabaseChange, CommandError> {
    let number = |index, error| parse::int32(args.arg(index)).map_err(|_| error);
    let first = number(1, CommandError::text("ERR invalid first DB index"))?;
    let second = number(2, CommandError::text("ERR invalid second DB index"))?;
    let in_range = |number| {
        usize::try_from(number)
            .ok()
            .filter(|&number| number < databases)
            .ok_or(CommandError::DatabaseOutOfRange)
    };
    Ok(DatabaseChange::Swap(in_range(first)?, in_range(second)?))
}

/// Clears or swaps databases.
pub(crate) fn apply(ctx: &mut WriteContext<'_>, change: DatabaseChange) {
    crate::commands::internal::feeds::around_flush(ctx, &change, |ctx| match change {
        DatabaseChange::ClearAll => (0..ctx.keyspace.databases()).for_each(|it| clear(ctx, it)),
        DatabaseChange::Clear(database) => clear(ctx, database),
        DatabaseChange::Swap(first, second) => swap(ctx, first, second),
        DatabaseChange::Stage(ref change) => super::staging::apply(ctx, change),
    });
}

fn swap(ctx: &mut WriteContext<'_>, first: usize, second: usize) {
    if first != second {
        ctx.note(first, b"", ChangeKind::Cleared);
        match ctx.level {
            level if level.lacks(Feature::EXACT_SWAPDB_WATCH) => ctx.keyspace.forget_absences(),
            _ => ctx.keyspace.note_exchange(first, second, ctx.now_ms),
        }
        if ctx.level.has(Feature::TRANSACTIONS_ACROSS_GROUPS) {
            ctx.keyspace.count_swap(first, second);
        }
        ctx.keyspace.swap(first, second);
    }
    ctx.note_changes(1);
}

/// Checks the arguments of FLUSHALL or FLUSHDB.
///
/// # Errors
/// They are anything but one ASYNC or SYNC.
pub fn check_flush_options(args: Args<'_>) -> Outcome {
    match args.len() {
        1 => Ok(()),
        2 if is_option(args, 1, "async") || is_option(args, 1, "sync") => Ok(()),
        _ => Err(CommandError::Syntax),
    }
}

fn clear(ctx: &mut WriteContext<'_>, database: usize) {
    ctx.note(database, b"", ChangeKind::Cleared);
    let keys = ctx.keyspace.len_of(database);
    if keys > 0 {
        crate::commands::effects::clear(ctx, database);
        ctx.keyspace.clear(database);
        ctx.note_changes(keys as u64);
    }
}

#[cfg(test)]
mod tests {
    use crate::commands::testing::{Fixture, check};

    #[test]
    fn flushing_empties_one_database_or_all() {
        let mut fixture = Fixture::default();
        for database in [0, 1] {
            fixture.database = database;
            check(&mut fixture, &[("MSET a 1 b 2", "+OK")]);
        }
        check(
            &mut fixture,
            &[
                ("FLUSHDB ASYNC SYNC", "-ERR syntax error"),
                ("FLUSHALL now", "-ERR syntax error"),
                ("DBSIZE", "2"),
                ("FLUSHDB async", "+OK"),
                ("DBSIZE", "0"),
            ],
        );
        assert_eq!(fixture.keyspace.len(), 2);
        check(
            &mut fixture,
            &[("FLUSHALL", "+OK"), ("FLUSHALL SYNC", "+OK")],
        );
        assert!(fixture.keyspace.is_empty());
        assert_eq!(fixture.counters.changes.get(), 8);
    }

    #[test]
    fn swapped_databases_keep_their_keys_and_are_seen_by_watch() {
        let mut fixture = Fixture::default();
        let watched = |fixture: &Fixture| {
            [(0, b"a"), (0, b"b"), (1, b"a")]
                .map(|(database, key)| fixture.keyspace.watch_state(database, key, fixture.now_ms))
        };
        check(&mut fixture, &[("SET a 1", "+OK")]);
        let before = watched(&fixture);
        check(&mut fixture, &[("SWAPDB 0 1", "+OK"), ("GET a", "nil")]);
        let after = watched(&fixture);
        let has_changed = |at: usize| before[at] != after[at];
        assert_eq!([0, 1, 2].map(has_changed), [true, false, true]);
        fixture.database = 1;
        check(&mut fixture, &[("GET a", "\"1\"")]);
    }

    #[test]
    fn watch_sees_two_swaps_that_undo_each_other() {
        let mut fixture = Fixture::default();
        for database in [0, 2] {
            fixture.database = database;
            check(&mut fixture, &[("SET a 1", "+OK")]);
        }
        let watched = |it: &Fixture| [0, 2].map(|at| it.keyspace.watch_state(at, b"a", it.now_ms));
        let before = watched(&fixture);
        check(
            &mut fixture,
            &[("SWAPDB 0 1", "+OK"), ("SWAPDB 1 0", "+OK")],
        );
        let after = watched(&fixture);
        assert_ne!(before[0], after[0]);
        assert_eq!(before[1], after[1], "database 2 was not swapped");
    }

    #[test]
    fn bad_database_numbers_are_refused_in_order() {
        check(
            &mut Fixture::default(),
            &[
                ("SWAPDB x y", "-ERR invalid first DB index"),
                ("SWAPDB 99 y", "-ERR invalid second DB index"),
                ("SWAPDB 0 99999999999", "-ERR invalid second DB index"),
                ("SWAPDB 0 99", "-ERR DB index is out of range"),
                ("SWAPDB -1 0", "-ERR DB index is out of range"),
                ("SWAPDB 1 1", "+OK"),
            ],
        );
    }
}
