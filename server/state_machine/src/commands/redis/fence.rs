//! Locks: removing a key only if the caller still owns it, and fencing tokens.
//!
//! A lock that expires can be lost without its holder noticing. The solution is a number that
//! increases with every holder, and a resource that refuses requests with a lower number than it
//! has seen. `SET key value NX PX ms FENCE` returns such a *token*; `FENCE key` returns that of the
//! current holder.
//!
//! The tokens of a key always increase, even after it has expired or been removed, and after
//! failures and elections, because their counter is part of the replicated state. When the prefix
//! moves to another group, the counter's value moves with it (`Keyspace::next_fence`). DUMP does
//! not include tokens, since another cluster has its own counter.

use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::{Entry, ObjectRef, ValueRef};

use crate::commands::flags::{FAST, READONLY, WRITE};
use crate::commands::{
    Category, Change, Command, CommandError, DEFAULT, Family, Group, Keys, Outcome, Pages,
    ReadContext, Returns, StringRef, WriteContext,
};

const ROW: Family = Family {
    categories: Category::String as u32,
    keys: Keys::FIRST,
    group: Group::String,
    since: "0.1.0",
    ..DEFAULT
};

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "delifeq",
        arity: 3,
        flags: WRITE | FAST,
        summary: "Removes a key if it holds this string.",
        syntax: "key value",
        ..ROW.write(Change::Removes, Returns::Short, Pages::None, delifeq)
    },
    Command {
        name: "fence",
        arity: 2,
        flags: READONLY | FAST,
        summary: "Replies with the fencing token of a key that was set with FENCE.",
        syntax: "key",
        ..ROW.read(Returns::Short, Pages::None, fence)
    },
];

fn delifeq(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let is_equal = holds(ctx, args.arg(1), args.arg(2))?;
    if is_equal {
        ctx.remove(args.arg(1));
    }
    out.integer(is_equal.into());
    Ok(())
}

fn fence(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let entry = ctx.get(args.arg(1));
    // A value that is not a string is refused when it is read as one.
    entry.map(StringRef::of).transpose()?;
    match entry.and_then(token_of) {
        Some(token) => out.integer(token as i64),
        None => out.null(),
    }
    Ok(())
}

/// Whether a key holds this string; `WRONGTYPE` if it holds another type.
pub(crate) fn holds(
    ctx: &WriteContext<'_>,
    key: &[u8],
    wanted: &[u8],
) -> Result<bool, CommandError> {
    let held = ctx.peek_string(key)?;
    Ok(held.is_some_and(|held| held.equals(wanted)))
}

/// Returns the token stored with an entry.
pub(crate) fn token_of(entry: &Entry) -> Option<u64> {
    match entry.value() {
        ValueRef::Object(ObjectRef::Fenced(fenced)) => Some(fenced.token),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use crate::commands::testing::{Fixture, check, run};

    #[test]
    fn a_key_is_set_or_removed_only_if_it_holds_what_is_expected() {
        check(
            &mut Fixture::default(),
            &[
                ("SET k new IFEQ old", "nil"),
                ("SET k 7", "+OK"),
                ("SET k new IFEQ old", "nil"),
                ("SET k new IFEQ 7", "+OK"),
                ("SET k newer IFEQ old GET", "\"new\""),
                ("SET k newer IFEQ new GET", "\"new\""),
                ("GET k", "\"newer\""),
                ("SET k x IFEQ", "-ERR syntax error"),
                ("SET k x IFEQ a NX", "-ERR syntax error"),
                ("SET k x IFEQ a IFEQ b", "-ERR syntax error"),
                ("DELIFEQ k new", "0"),
                ("DELIFEQ k newer", "1"),
                ("DELIFEQ k newer", "0"),
                ("RPUSH l a", "1"),
                (
                    "DELIFEQ l a",
                    "-WRONGTYPE Operation against a key holding the wrong kind of value",
                ),
                (
                    "SET l a IFEQ a",
                    "-WRONGTYPE Operation against a key holding the wrong kind of value",
                ),
                (
                    "FENCE l",
                    "-WRONGTYPE Operation against a key holding the wrong kind of value",
                ),
            ],
        );
    }

    #[test]
    fn every_holder_gets_a_higher_token() {
        let mut fixture = Fixture::default();
        check(
            &mut fixture,
            &[
                ("SET lock a NX PX 100 FENCE", "1"),
                ("SET lock b NX PX 100 FENCE", "nil"),
                ("FENCE lock", "1"),
                ("GET lock", "\"a\""),
                ("OBJECT ENCODING lock", "\"embstr\""),
                ("TYPE lock", "+string"),
                ("PEXPIRE lock 200", "1"),
                ("FENCE lock", "1"),
                ("SET lock a IFEQ a PX 300", "+OK"),
                ("FENCE lock", "1"),
                ("PTTL lock", "300"),
                ("SET lock b IFEQ a PX 100 FENCE", "2"),
                ("DELIFEQ lock a", "0"),
                ("DELIFEQ lock b", "1"),
                ("FENCE lock", "nil"),
                ("SET other 12 FENCE", "3"),
                ("INCR other", "13"),
                ("FENCE other", "nil"),
                ("SET other x FENCE GET", "-ERR syntax error"),
                ("SET lock c NX PX 100 FENCE", "4"),
            ],
        );
        fixture.now_ms += 101;
        check(
            &mut fixture,
            &[
                ("FENCE lock", "nil"),
                ("SET lock d NX PX 100 FENCE", "5"),
                ("SET lock e", "+OK"),
                ("FENCE lock", "nil"),
                ("FLUSHALL", "+OK"),
                ("SET lock f FENCE", "6"),
                ("APPEND lock g", "2"),
                ("GET lock", "\"fg\""),
                ("FENCE lock", "nil"),
            ],
        );
        let dump = run(&mut fixture, "SET lock h FENCE");
        assert_eq!(dump, "7");
    }
}
