//! Commands on the bits of strings: SETBIT, GETBIT, BITCOUNT, BITPOS.
//!
//! Bit 0 is the most significant bit of the first byte; all bits after the end of a string are 0.
//! BITOP and BITFIELD are in modules of their own and share [`offset`].

use bailiwick_frame::{Args, Encoder};
use bailiwick_ids::Feature;

use super::bit_scan::{count_ones, first_bit};
use super::range::clip;
use crate::commands::flags::{CLAIMS, DENYOOM, FAST, READONLY, REPEATABLE, WRITE};
use crate::commands::parse::integer;
use crate::commands::{
    Category, Change, Command, CommandError, DEFAULT, Family, Group, Keys, Outcome, Pages,
    ReadContext, Returns, StringRef, WriteContext, check_string_len, is_option,
};

const BAD_OFFSET: CommandError =
    CommandError::text("ERR bit offset is not an integer or out of range");
const BAD_BIT: CommandError = CommandError::text("ERR bit is not an integer or out of range");

const ROW: Family = Family {
    categories: Category::Bitmap as u32,
    keys: Keys::FIRST,
    group: Group::Bitmap,
    ..DEFAULT
};

/// The rows of this module.
pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "setbit",
        arity: 4,
        flags: WRITE | DENYOOM | REPEATABLE | CLAIMS,
        since: "2.2.0",
        summary: "Sets or clears one bit of a string and replies with what it was.",
        syntax: "key offset value",
        ..ROW.write(Change::Any, Returns::Short, Pages::None, setbit)
    },
    Command {
        name: "getbit",
        arity: 3,
        flags: READONLY | FAST,
        since: "2.2.0",
        summary: "Replies with one bit of a string.",
        syntax: "key offset",
        ..ROW.read(Returns::Short, Pages::None, getbit)
    },
    Command {
        name: "bitcount",
        arity: -2,
        flags: READONLY,
        since: "2.6.0",
        complexity: "O(N), N being the number of bytes looked at.",
        summary: "Counts the bits that are set in a string or a part of it.",
        syntax: "key [start end [BYTE | BIT]]",
        ..ROW.read(Returns::Short, Pages::None, bitcount)
    },
    Command {
        name: "bitpos",
        arity: -3,
        flags: READONLY,
        since: "2.8.7",
        complexity: "O(N), N being the number of bytes looked at.",
        summary: "Finds the first bit that is set, or clear, in a string or a part of it.",
        syntax: "key bit [start [end [BYTE | BIT]]]",
        ..ROW.read(Returns::Short, Pages::None, bitpos)
    },
];

/// Parses a bit offset, which must be within the longest allowed string. `#n` means field `n`, if
/// `field_bits` gives the width of a field.
pub(crate) fn offset(arg: &[u8], field_bits: Option<u32>) -> Result<usize, CommandError> {
    let (number, bits) = match (arg, field_bits) {
        ([b'#', number @ ..], Some(bits)) => (number, i64::from(bits)),
        _ => (arg, 1),
    };
    match integer(number)
        .map_err(|_| BAD_OFFSET)?
        .checked_mul(bits)
        .map(usize::try_from)
    {
        Some(Ok(offset)) => check_string_len(offset / 8 + 1)
            .map(|()| offset)
            .map_err(|_| BAD_OFFSET),
        _ => Err(BAD_OFFSET),
    }
}

fn setbit(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let offset = offset(args.arg(2), None)?;
    let bit = match args.arg(3) {
        b"0" => 0,
        b"1" => 1,
        _ => return Err(BAD_BIT),
    };
    let (index, shift) = (offset / 8, 7 - offset % 8);
    ctx.claim_string(args.arg(1), index + 1)?;
    let before = ctx.edit_bytes(args.arg(1), index..index + 1, |string| {
        let grows = string.grow(index + 1);
        let byte = string.view().byte(index);
        let before = byte >> shift & 1;
        if before != bit {
            string.write(index, &[byte ^ (1 << shift)]);
        }
        (before, grows || before != bit)
    })?;
    out.integer(before.into());
    Ok(())
}

fn getbit(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let offset = offset(args.arg(2), None)?;
    let byte = ctx
        .string(args.arg(1))?
        .map_or(0, |found| found.with_raw(|bytes| bytes.byte(offset / 8)));
    out.integer((byte >> (7 - offset % 8) & 1).into());
    Ok(())
}

fn bitcount(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let range = match args.len() {
        2 => BitRange::parse(args, 2),
        4 | 5 => BitRange::parse(args, 2).or_else(|error| {
            // Earlier levels find such a range empty before they check the unit.
            let range = BitRange::parse(args.before(4), 2).ok();
            range
                .filter(|it| it.is_reversed() && ctx.level.lacks(Feature::REDIS_8_REPLIES))
                .ok_or(error)
        }),
        _ => Err(CommandError::Syntax),
    };
    let count = string_and_range(ctx, args.arg(1), range)?
        .filter(|(_, range)| !range.is_reversed())
        .and_then(|(found, range)| {
            let bits = range.bits(found.len())?;
            Some(found.with_raw(|bytes| count_ones(bytes, bits)))
        });
    out.integer(count.unwrap_or(0) as i64);
    Ok(())
}

fn bitpos(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let wanted = match integer(args.arg(2))? {
        0 => false,
        1 => true,
        _ => return Err(CommandError::text("ERR The bit argument must be 1 or 0.")),
    };
    let range = match args.len() {
        // Unlike BITCOUNT, it checks the unit before the end.
        ..=6 => (args.get(3).map_or(Ok(0), integer))
            .and(unit(args, 5))
            .and(BitRange::parse(args, 3)),
        _ => Err(CommandError::Syntax),
    };
    let Some((found, range)) = string_and_range(ctx, args.arg(1), range)? else {
        out.integer(if wanted { -1 } else { 0 });
        return Ok(());
    };
    let position = range.bits(found.len()).and_then(|bits| {
        let position = found.with_raw(|bytes| first_bit(bytes, bits, wanted));
        // If the range has no end, the zeros after the string count as well.
        let behind = (!wanted && args.len() <= 4).then_some(8 * found.len() as i64);
        position.map(|position| position as i64).or(behind)
    });
    out.integer(position.unwrap_or(-1));
    Ok(())
}

/// Looks the string up. Below level 7, an absent key or a wrong type hides a bad range.
fn string_and_range<'c>(
    ctx: &ReadContext<'c>,
    key: &[u8],
    range: Result<BitRange, CommandError>,
) -> Result<Option<(StringRef<'c>, BitRange)>, CommandError> {
    if ctx.level.has(Feature::REDIS_8_REPLIES) {
        range.clone()?;
    }
    ctx.string(key)?
        .map(|found| Ok((found, range?)))
        .transpose()
}

/// The range of a request; the whole string by default.
#[derive(Clone, Copy)]
struct BitRange {
    start: i64,
    end: i64,
    unit: RangeUnit,
}

impl BitRange {
    fn parse(args: Args<'_>, at: usize) -> Result<Self, CommandError> {
        Ok(Self {
            start: args.get(at).map_or(Ok(0), integer)?,
            end: args.get(at + 1).map_or(Ok(-1), integer)?,
            unit: unit(args, at + 2)?,
        })
    }

    /// Whether it ends before it starts, counted from the end of the string.
    fn is_reversed(self) -> bool {
        self.start < 0 && self.end < 0 && self.start > self.end
    }

    fn bits(self, len: usize) -> Option<(usize, usize)> {
        bit_range(self.start, self.end, self.unit, len)
    }
}

/// Unit of the ends of a range.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RangeUnit {
    Byte,
    Bit,
}

/// Returns the unit given by argument `index`; bytes if there is no such argument.
fn unit(args: Args<'_>, index: usize) -> Result<RangeUnit, CommandError> {
    if args.len() <= index || is_option(args, index, "byte") {
        Ok(RangeUnit::Byte)
    } else if is_option(args, index, "bit") {
        Ok(RangeUnit::Bit)
    } else {
        Err(CommandError::Syntax)
    }
}

/// Returns the first and the last bit of a range in a string of `len` bytes; `None` if it is empty.
fn bit_range(start: i64, end: i64, unit: RangeUnit, len: usize) -> Option<(usize, usize)> {
    match unit {
        RangeUnit::Byte => clip(start, end, len).map(|(first, last)| (8 * first, 8 * last + 7)),
        RangeUnit::Bit => clip(start, end, 8 * len),
    }
}

#[cfg(test)]
mod tests {
    use bailiwick_ids::Level;

    use crate::commands::testing::{Fixture, check, run};

    #[test]
    fn a_string_grows_to_hold_the_bit() {
        check(
            &mut Fixture::default(),
            &[
                ("SETBIT k 7 1", "0"),
                ("SETBIT k 7 1", "1"),
                ("SETBIT k 16 0", "0"),
                ("GET k", "\"\\x01\\x00\\x00\""),
                ("GETBIT k 7", "1"),
                ("GETBIT k 99999", "0"),
                ("GETBIT absent 0", "0"),
                ("SET n 1", "+OK"),
                ("SETBIT n 6 1", "0"),
                ("GET n", "\"3\""),
            ],
        );
    }

    #[test]
    fn a_bit_that_stays_is_no_change_to_watch() {
        let mut fixture = Fixture::default();
        run(&mut fixture, "SETBIT k 9 1");
        let watched = fixture.keyspace.watch_state(0, b"k", fixture.now_ms);
        check(
            &mut fixture,
            &[("SETBIT k 9 1", "1"), ("SETBIT k 8 0", "0")],
        );
        assert_eq!(
            fixture.keyspace.watch_state(0, b"k", fixture.now_ms),
            watched
        );
        run(&mut fixture, "SETBIT k 9 0");
        assert_ne!(
            fixture.keyspace.watch_state(0, b"k", fixture.now_ms),
            watched
        );
    }

    #[test]
    fn offsets_end_with_the_longest_string() {
        let mut fixture = Fixture::default();
        for offset in ["-1", "4294967296", "x", "#1", "9223372036854775807"] {
            let refusal = "-ERR bit offset is not an integer or out of range";
            assert_eq!(run(&mut fixture, &format!("SETBIT k {offset} x")), refusal);
            assert_eq!(run(&mut fixture, &format!("GETBIT k {offset}")), refusal);
        }
        let refusal = "-ERR bit is not an integer or out of range";
        assert_eq!(run(&mut fixture, "SETBIT k 4294967295 2"), refusal);
        assert!(fixture.keyspace.is_empty());
    }

    #[test]
    fn ranges_count_bytes_or_bits() {
        check(
            &mut Fixture::default(),
            &[
                ("SET k foobar", "+OK"),
                ("BITCOUNT k", "26"),
                ("BITCOUNT k 0 0", "4"),
                ("BITCOUNT k 1 1 byte", "6"),
                ("BITCOUNT k 5 30 BIT", "17"),
                ("BITCOUNT k -1 -2", "0"),
                ("BITCOUNT k -100 -99", "4"),
                ("BITCOUNT k 0 -1 nonsense", "-ERR syntax error"),
                ("BITCOUNT k 0", "-ERR syntax error"),
                ("BITPOS k 1 2", "17"),
                ("BITPOS k 0 -99 -100", "0"),
                ("BITPOS k 1 11 -1 BIT", "12"),
                ("BITPOS k 1 0 x nonsense", "-ERR syntax error"),
                ("BITPOS k 2", "-ERR The bit argument must be 1 or 0."),
            ],
        );
    }

    #[test]
    fn a_bad_range_is_refused_whatever_the_key_holds() {
        let mut fixture = Fixture::default();
        run(&mut fixture, "SET k v");
        let not_integer = "-ERR value is not an integer or out of range";
        for (line, earlier, expected) in [
            ("BITCOUNT absent x y", "0", not_integer),
            ("BITCOUNT absent 0", "0", "-ERR syntax error"),
            ("BITCOUNT k -1 -2 nonsense", "0", "-ERR syntax error"),
            ("BITPOS absent 1 x", "-1", not_integer),
        ] {
            for (level, expected) in [(Level::V6, earlier), (Level::V7, expected)] {
                fixture.level = level;
                check(&mut fixture, &[(line, expected)]);
            }
        }
    }

    #[test]
    fn zeros_behind_the_string_count_when_the_range_has_no_end() {
        check(
            &mut Fixture::default(),
            &[
                ("SET k \"\\xff\\xff\"", "+OK"),
                ("BITPOS k 0", "16"),
                ("BITPOS k 0 1", "16"),
                ("BITPOS k 0 2", "-1"),
                ("BITPOS k 0 0 -1", "-1"),
                ("BITPOS absent 0", "0"),
                ("SET empty \"\"", "+OK"),
                ("BITPOS empty 0", "-1"),
            ],
        );
    }
}
