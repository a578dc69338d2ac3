//! Commands on a group's thresholds for encodings. They are internal; clients use CONFIG.
//!
//! The thresholds are part of the group's state, so that all replicas store a value in the same
//! way; nodes ensure that all groups have the same ones.

use bailiwick_frame::{Args, Encoder};
use bailiwick_ids::Feature;
use bailiwick_keyspace::Thresholds;

use crate::commands::flags::{KEEPS_KEYS, LEVEL_6};
use crate::commands::{
    Change, Command, CommandError, DEFAULT, Outcome, ReadContext, WriteContext, parse,
};

pub(crate) static COMMANDS: &[Command] = &[
    // -> the current thresholds: names, each followed by its value, separated by spaces.
    DEFAULT.with(LEVEL_6).query("_thresholds", 1, get),
    // (name value)...
    DEFAULT
        .with(LEVEL_6 | KEEPS_KEYS)
        .step("_setthresholds", -3, Change::Any, set),
];

fn get(ctx: &ReadContext<'_>, _: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let thresholds = ctx.keyspace.thresholds.in_use();
    let words: Vec<String> = thresholds
        .map(|(name, value)| format!("{name} {value}"))
        .collect();
    out.bulk(words.join(" ").as_bytes());
    Ok(())
}

fn set(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let mut thresholds = ctx.keyspace.thresholds;
    for at in (1..args.len()).step_by(2) {
        let value = args.get(at + 1).ok_or(CommandError::Syntax)?;
        let name = std::str::from_utf8(args.arg(at)).unwrap_or_default();
        let is_known =
            ctx.level.has(Feature::EXTENDED_THRESHOLDS) || !Thresholds::is_extended(name);
        if !(thresholds.set(name, parse::integer(value)?) && is_known) {
            return Err(CommandError::Syntax);
        }
    }
    ctx.keyspace.thresholds = thresholds;
    out.ok();
    Ok(())
}

/// Parses the reply to `_THRESHOLDS`.
#[must_use]
pub fn parse_thresholds(text: &[u8]) -> Option<Thresholds> {
    let mut thresholds = Thresholds::default();
    let mut words = std::str::from_utf8(text).ok()?.split(' ');
    while let Some(name) = words.next() {
        let value = words.next()?.parse().ok()?;
        // A newer node may know more thresholds.
        let _ = thresholds.set(name, value);
    }
    Some(thresholds)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::testing::{Fixture, check, run};

    #[test]
    fn what_is_set_is_in_force_from_the_next_write_on() {
        let mut fixture = Fixture::default();
        check(
            &mut fixture,
            &[
                ("HSET h a 1 b 2 c 3", "3"),
                ("ZADD z 1 a 2 b 3 c", "3"),
                ("SADD s 1 2 3", "3"),
                ("SADD w a b c", "3"),
                ("RPUSH l a b c", "3"),
                (
                    "_SETTHRESHOLDS hash-max-listpack-entries 2 zset-max-listpack-entries 2 \
                     set-max-intset-entries 2 set-max-listpack-entries 2 list-max-listpack-size 2",
                    "+OK",
                ),
                ("OBJECT ENCODING h", "\"listpack\""),
                ("HSET h a 2", "0"),
                ("OBJECT ENCODING h", "\"hashtable\""),
                ("ZADD z 4 d", "1"),
                ("OBJECT ENCODING z", "\"skiplist\""),
                ("SADD s 4", "1"),
                ("OBJECT ENCODING s", "\"hashtable\""),
                ("SADD w d", "1"),
                ("OBJECT ENCODING w", "\"hashtable\""),
                ("RPUSH l d", "4"),
                ("OBJECT ENCODING l", "\"quicklist\""),
                ("LTRIM l 0 0", "+OK"),
                ("OBJECT ENCODING l", "\"listpack\""),
                ("_SETTHRESHOLDS set-max-intset-entries 0", "+OK"),
                ("SADD n 1", "1"),
                ("OBJECT ENCODING n", "\"listpack\""),
            ],
        );
    }

    #[test]
    fn more_may_stay_small_than_by_default() {
        let mut fixture = Fixture::default();
        let names = [
            "hash-max-listpack-entries",
            "set-max-listpack-entries",
            "zset-max-listpack-entries",
        ];
        for name in names {
            assert_eq!(
                run(&mut fixture, &format!("_SETTHRESHOLDS {name} 1000")),
                "+OK"
            );
        }
        for number in 0..1000 {
            run(&mut fixture, &format!("HSET h f{number} v"));
            run(&mut fixture, &format!("SADD s m{number}"));
            run(&mut fixture, &format!("ZADD z {number} m{number}"));
        }
        for key in ["h", "s", "z"] {
            let encoding = run(&mut fixture, &format!("OBJECT ENCODING {key}"));
            assert_eq!(encoding, "\"listpack\"", "{key}");
        }
        assert_eq!(run(&mut fixture, "ZSCORE z m999"), "\"999\"");
    }

    #[test]
    fn what_a_group_says_is_understood() {
        let mut fixture = Fixture::default();
        run(&mut fixture, "_SETTHRESHOLDS list-max-listpack-size -5");
        let said = run(&mut fixture, "_THRESHOLDS");
        let thresholds =
            parse_thresholds(said.trim_matches('"').as_bytes()).expect("names and values");
        assert!(
            thresholds
                .iter()
                .any(|pair| pair == ("list-max-listpack-size", -5))
        );
        assert_eq!(
            run(&mut fixture, "_SETTHRESHOLDS hz 10"),
            "-ERR syntax error"
        );
    }
}
