//! HyperLogLog: PFADD, PFCOUNT, PFMERGE and commands that inspect sketches.
//!
//! A sketch is a string, identical to Redis's (`sketch`), so GET and SET can copy it from one
//! server to the other. As in Redis, PFCOUNT of one key caches its result in the value. So it
//! changes the value and goes through the log, although it is listed among the commands that read.

mod estimate;
mod hash;
mod registers;
mod sketch;

use std::borrow::Cow;

use bailiwick_frame::{Args, Encoder};
use bailiwick_ids::Feature;
use bailiwick_keyspace::{RawString, Threshold};
use registers::Corrupted;
use sketch::Values;

use crate::commands::flags::{CLAIMS, DENYOOM, FAST, ONLY_TIMES, READONLY, REPEATABLE, WRITE};
use crate::commands::key_change::ChangeKind;
use crate::commands::{
    Category, Change, Command, CommandError, DEFAULT, EffectRule, Event, Family, Flag, Group, Keys,
    NodeCommand, Outcome, Pages, Returns, Split, StringRef, WriteContext, key_uses,
};

/// Number of registers of a sketch.
const REGISTERS: usize = 1 << 14;

/// Number of elements that PFSELFTEST adds.
const SELFTEST_ELEMENTS: u32 = 10_000;

/// Maximum length up to which PFSELFTEST keeps registers sparse.
const SELFTEST_SPARSE_BYTES: usize = 3000;

/// Maximum relative error of an estimate in PFSELFTEST: six standard errors of 0.81 percent.
const SELFTEST_TOLERANCE: f64 = 0.05;

const NOT_A_SKETCH: CommandError =
    CommandError::text("WRONGTYPE Key is not a valid HyperLogLog string value.");
const CORRUPTED: CommandError = CommandError::text("INVALIDOBJ Corrupted HLL object detected");

const ROW: Family = Family {
    categories: Category::Hyperloglog as u32,
    group: Group::HyperLogLog,
    since: "2.8.9",
    ..DEFAULT
};

/// The rows of this module.
pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "pfadd",
        arity: -2,
        flags: WRITE | DENYOOM | FAST | REPEATABLE,
        keys: Keys::FIRST,
        complexity: "O(1) for each element.",
        summary: "Adds elements to a sketch.",
        syntax: "key [element [element ...]]",
        key_uses: &[key_uses::EXTEND],
        ..ROW.write(Change::Any, Returns::Short, Pages::None, pfadd)
    },
    Command {
        name: "pfcount",
        arity: -2,
        flags: READONLY | REPEATABLE | ONLY_TIMES,
        keys: Keys::ALL,
        complexity: "O(1) for one key whose count is kept, else O(N), N being the number of keys, \
                     with a large constant.",
        summary: "Estimates how many different elements sketches have seen together.",
        syntax: "key [key ...]",
        key_uses: &[key_uses::CHANGE_CACHE],
        split: Split::Never,
        ..ROW.write(Change::Any, Returns::Short, Pages::None, pfcount)
    },
    Command {
        name: "pfmerge",
        arity: -2,
        flags: WRITE | DENYOOM | CLAIMS,
        keys: Keys::ALL,
        complexity: "O(N), N being the number of sketches, with a large constant.",
        summary: "Adds what sketches have seen to another one.",
        syntax: "destkey [sourcekey [sourcekey ...]]",
        key_uses: &[key_uses::COMBINE, key_uses::READ],
        effects: EffectRule::FIRST_VALUE,
        event: Event::As("pfadd"),
        split: Split::Never,
        ..ROW.write(Change::Any, Returns::Short, Pages::None, pfmerge)
    },
    Command {
        name: "pfdebug",
        arity: 3,
        flags: WRITE | DENYOOM | Flag::Admin as u64,
        keys: Keys::Range {
            first: 2,
            last: 2,
            step: 1,
        },
        complexity: "Depends on subcommand.",
        summary: "Looks into a sketch, or makes its registers dense.",
        syntax: "subcommand key",
        key_uses: &[key_uses::CHANGE_CACHE],
        ..ROW.write(Change::Any, Returns::Part, Pages::None, pfdebug)
    },
    Command {
        name: "pfselftest",
        arity: 1,
        flags: Flag::Admin as u64,
        summary: "Tries sketches out.",
        ..ROW.node(NodeCommand::Pfselftest)
    },
];

impl From<Corrupted> for CommandError {
    fn from(Corrupted: Corrupted) -> Self {
        CORRUPTED
    }
}

/// Returns the sketch at a key.
fn find<'c>(ctx: &'c WriteContext<'_>, key: &[u8]) -> Result<Option<Cow<'c, [u8]>>, CommandError> {
    match ctx.string(key)? {
        None => Ok(None),
        Some(StringRef::Bytes(bytes)) if sketch::is_sketch(bytes) => Ok(Some(bytes.into())),
        // Only a sparse sketch can be this long, and its header is enough to tell.
        Some(StringRef::Chunked(string)) => {
            let string = RawString::Chunked(string);
            if !sketch::is_sketch(&string.window(0..sketch::HEADER_BYTES)) {
                return Err(NOT_A_SKETCH);
            }
            Ok(Some(string.window(0..string.len())))
        }
        Some(_) => Err(NOT_A_SKETCH),
    }
}

/// Like [`find`], but publishes an event if the key is absent.
fn read<'c>(ctx: &'c WriteContext<'_>, key: &[u8]) -> Result<Option<Cow<'c, [u8]>>, CommandError> {
    let found = find(ctx, key)?;
    if found.is_none() && ctx.level.has(Feature::REDIS_8_EVENTS) {
        ctx.note(ctx.database, key, ChangeKind::Missed);
    }
    Ok(found)
}

/// Changes the sketch at a key.
fn edit<R>(
    ctx: &mut WriteContext<'_>,
    key: &[u8],
    change: impl FnOnce(&mut Vec<u8>) -> R,
) -> Result<R, CommandError> {
    ctx.edit_string(key, |string| (string.edit_flat(change), true))
}

/// Publishes no event for the change just made, which has left the registers as they were. As in
/// Redis, WATCH and client tracking still notice it.
fn suppress_event(ctx: &WriteContext<'_>, key: &[u8]) {
    if ctx.level.has(Feature::REDIS_8_EVENTS) {
        ctx.counters.key_changes.name_last(key, (0, ""));
    }
}

fn pfadd(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let key = args.arg(1);
    let elements = args.from(2);
    let is_new = match find(ctx, key)? {
        None => true,
        Some(bytes) => {
            let mut changes = false;
            for element in elements.iter() {
                changes = changes || sketch::is_news(&bytes, element)?;
            }
            if !changes {
                out.integer(0);
                return Ok(());
            }
            false
        }
    };
    let sparse_max = ctx.layout().most(Threshold::SketchBytes);
    edit(ctx, key, |bytes| {
        if is_new {
            *bytes = sketch::empty();
            sketch::invalidate(bytes);
        }
        for element in elements.iter() {
            sketch::add(bytes, element, sparse_max)?;
        }
        Ok::<_, Corrupted>(())
    })??;
    out.integer(1);
    Ok(())
}

fn pfcount(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    if args.len() > 2 {
        let (values, _) = merge(ctx, args.from(1))?;
        out.integer(sketch::count_values(&values) as i64);
        return Ok(());
    }
    let key = args.arg(1);
    let (cached, count) = match read(ctx, key)? {
        None => (true, 0),
        Some(bytes) => match sketch::cached(&bytes) {
            Some(count) => (true, count),
            None => (false, sketch::count(&bytes)?),
        },
    };
    if !cached {
        edit(ctx, key, |bytes| sketch::set_cached(bytes, count))?;
        suppress_event(ctx, key);
    }
    out.integer(count as i64);
    Ok(())
}

/// Returns the merged registers of all sketches, and whether any sketch is dense.
fn merge(ctx: &WriteContext<'_>, keys: Args<'_>) -> Result<(Box<Values>, bool), CommandError> {
    let (mut values, mut is_dense) = (Box::new([0; REGISTERS]), false);
    for key in keys.iter() {
        if let Some(bytes) = read(ctx, key)? {
            is_dense |= sketch::is_dense(&bytes);
            sketch::merge_into(&mut values, &bytes)?;
        }
    }
    Ok((values, is_dense))
}

fn pfmerge(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let key = args.arg(1);
    let (values, is_dense) = merge(ctx, args.from(1))?;
    let is_new = find(ctx, key)?.is_none();
    let sparse_max = ctx.layout().most(Threshold::SketchBytes);
    if is_new {
        // About the size of a dense sketch, or at most that of a sparse one.
        ctx.claim(if is_dense {
            REGISTERS
        } else {
            sparse_max.min(REGISTERS)
        })?;
    }
    let merged = |bytes: &mut Vec<u8>| {
        if is_new {
            *bytes = sketch::empty();
        }
        if is_dense {
            sketch::make_dense(bytes)?;
        }
        for (index, &value) in values.iter().enumerate().filter(|(_, value)| **value > 0) {
            sketch::raise(bytes, index, value, sparse_max)?;
        }
        sketch::invalidate(bytes);
        Ok::<_, Corrupted>(())
    };
    edit(ctx, key, merged)??;
    out.ok();
    Ok(())
}

fn pfdebug(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    const ABSENT: CommandError = CommandError::text("ERR The specified key does not exist");
    let (name, key) = (args.arg(1), args.arg(2));
    let bytes = find(ctx, key)?.ok_or(ABSENT)?;
    let is_dense = sketch::is_dense(&bytes);
    match &name.to_ascii_lowercase()[..] {
        b"getreg" => {
            let mut values = Box::new([0; REGISTERS]);
            sketch::merge_into(&mut values, &bytes)?;
            if !is_dense {
                make_dense(ctx, key)?;
            }
            out.array(REGISTERS);
            values.iter().for_each(|&value| out.integer(value.into()));
        }
        b"decode" if is_dense => {
            return Err(CommandError::text("ERR HLL encoding is not sparse"));
        }
        b"decode" => out.bulk(sketch::describe(&bytes).as_bytes()),
        b"encoding" => out.simple(if is_dense { "dense" } else { "sparse" }),
        b"todense" => {
            if !is_dense {
                make_dense(ctx, key)?;
            }
            out.integer(i64::from(!is_dense));
        }
        _ => {
            let name = String::from_utf8_lossy(name);
            return Err(CommandError::composed(format!(
                "ERR Unknown PFDEBUG subcommand '{name}'"
            )));
        }
    }
    Ok(())
}

fn make_dense(ctx: &mut WriteContext<'_>, key: &[u8]) -> Outcome {
    edit(ctx, key, sketch::make_dense)??;
    suppress_event(ctx, key);
    Ok(())
}

/// Adds the same elements to both representations, which must then have the same registers and a
/// good estimate.
///
/// # Errors
/// Fails if they do not.
pub fn self_test(out: &mut Encoder<'_>) -> Outcome {
    let (mut sparse, mut dense) = (sketch::empty(), sketch::empty());
    sketch::make_dense(&mut dense)?;
    for number in 0..SELFTEST_ELEMENTS {
        let element = number.to_le_bytes();
        let added = sketch::add(&mut sparse, &element, SELFTEST_SPARSE_BYTES)?;
        if added != sketch::add(&mut dense, &element, 0)? {
            return Err(CommandError::text("ERR TESTFAILED dense/sparse disagree"));
        }
    }
    let (count, expected) = (sketch::count(&dense)?, f64::from(SELFTEST_ELEMENTS));
    let error = (count as f64 - expected).abs();
    if sketch::count(&sparse)? != count || error > expected * SELFTEST_TOLERANCE {
        return Err(CommandError::composed(format!(
            "ERR TESTFAILED Too big error. card:{SELFTEST_ELEMENTS} abserr:{error}"
        )));
    }
    out.ok();
    Ok(())
}

#[cfg(test)]
mod tests {
    use bailiwick_frame::{Encoder, Protocol};

    use crate::commands::testing::*;

    #[test]
    fn a_sketch_is_that_of_redis() {
        let mut fixture = Fixture::default();
        check(
            &mut fixture,
            &[
                ("PFCOUNT h", "0"),
                ("PFADD h", "1"),
                ("PFADD h", "0"),
                (
                    "GET h",
                    "\"HYLL\\x01\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x80\\x7f\\xff\"",
                ),
                ("PFADD h a b c", "1"),
                ("PFADD h a", "0"),
                ("PFCOUNT h", "3"),
                (
                    "GET h",
                    "\"HYLL\\x01\\x00\\x00\\x00\\x03\\x00\\x00\\x00\\x00\\x00\\x00\\x00`\\xf3\\x80P\\xb1\\x84K\\xfb\\x80BZ\"",
                ),
                ("PFADD i c d", "1"),
                ("PFCOUNT h i none", "4"),
                ("PFMERGE j h i", "+OK"),
                ("PFCOUNT j", "4"),
                ("PFDEBUG ENCODING j", "+sparse"),
                ("PFDEBUG TODENSE j", "1"),
                ("PFDEBUG TODENSE j", "0"),
                ("PFDEBUG DECODE j", "-ERR HLL encoding is not sparse"),
                ("PFCOUNT j", "4"),
                ("STRLEN j", "12304"),
                ("OBJECT ENCODING h", "\"raw\""),
            ],
        );
    }

    #[test]
    fn what_is_no_sketch_is_refused() {
        let mut fixture = Fixture::default();
        let wrong = "-WRONGTYPE Key is not a valid HyperLogLog string value.";
        let corrupted = "-INVALIDOBJ Corrupted HLL object detected";
        check(
            &mut fixture,
            &[
                ("SET s hello", "+OK"),
                ("PFADD s a", wrong),
                ("SET s 12345", "+OK"),
                ("PFCOUNT s", wrong),
                ("RPUSH l a", "1"),
                (
                    "PFCOUNT l",
                    "-WRONGTYPE Operation against a key holding the wrong kind of value",
                ),
                ("PFADD h a", "1"),
                ("SETRANGE h 16 \"\\x00\"", "21"),
                ("PFCOUNT h", corrupted),
                ("PFMERGE i h", corrupted),
                ("PFDEBUG GETREG h", corrupted),
                (
                    "PFDEBUG GETREG none",
                    "-ERR The specified key does not exist",
                ),
                ("PFDEBUG NOPE s", wrong),
            ],
        );
    }

    #[test]
    fn the_self_test_passes() {
        let mut reply = Vec::new();
        let mut out = Encoder::new(&mut reply, Protocol::Resp2);
        assert_eq!(super::self_test(&mut out), Ok(()));
        assert_eq!(reply, b"+OK\r\n");
    }
}
