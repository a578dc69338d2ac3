//! BITOP: bitwise operations on strings.

use bailiwick_frame::{Args, Encoder};
use bailiwick_ids::Feature;
use bailiwick_keyspace::{Expiry, NewValue, Object};

use crate::commands::flags::{CLAIMS, DENYOOM, WRITE};
use crate::commands::{
    Category, Change, Command, CommandError, DEFAULT, EffectRule, Event, Group, Keys, Outcome,
    Pages, Returns, Split, StringRef, WriteContext, is_option, key_uses,
};

/// The rows of this module.
pub(crate) static COMMANDS: &[Command] = &[Command {
    name: "bitop",
    arity: -4,
    flags: WRITE | DENYOOM | CLAIMS,
    categories: Category::Bitmap as u32,
    keys: Keys::Range {
        first: 2,
        last: -1,
        step: 1,
    },
    group: Group::Bitmap,
    since: "2.6.0",
    complexity: "O(N), N being the total length of the strings.",
    summary: "Stores what a bitwise operation makes of one or more strings.",
    syntax: "<AND | OR | XOR | NOT | DIFF | DIFF1 | ANDOR | ONE> destkey key [key ...]",
    key_uses: &[key_uses::OVERWRITE, key_uses::READ],
    effects: EffectRule::SECOND_VALUE,
    event: Event::As("set"),
    split: Split::Never,
    ..DEFAULT.write(Change::Any, Returns::Short, Pages::None, bitop)
}];

#[derive(Clone, Copy, PartialEq, Eq)]
enum BitOperation {
    And,
    Or,
    Xor,
    Not,
    /// Bits of the first string that no other has.
    Diff,
    /// Bits of the other strings that the first lacks.
    Diff1,
    /// Bits of the first string that another has too.
    AndOr,
    /// Bits that exactly one string has.
    One,
}

impl BitOperation {
    /// Whether the first string is combined with the union of the others.
    fn sets_first_apart(self) -> bool {
        matches!(self, Self::Diff | Self::Diff1 | Self::AndOr)
    }
}

fn bitop(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let operation = operation(args)?;
    let is_new = operation.sets_first_apart() || operation == BitOperation::One;
    if is_new && ctx.level.lacks(Feature::REDIS_8_OPTIONS) {
        return Err(CommandError::Syntax);
    }
    if operation.sets_first_apart() && args.len() < 5 {
        let name = String::from_utf8_lossy(args.arg(1)).to_ascii_uppercase();
        let text = format!("ERR BITOP {name} must be called with at least two source keys.");
        return Err(CommandError::composed(text));
    }
    if operation == BitOperation::Not && args.len() != 4 {
        const TEXT: &str = "ERR BITOP NOT must be called with a single source key.";
        return Err(CommandError::text(TEXT));
    }
    let result = combine(ctx, operation, args.from(3))?;
    let len = result.len();
    if len == 0 {
        ctx.remove(args.arg(2));
    } else {
        // Never stored as a number, as in Redis: the result is a sequence of bits.
        ctx.set(
            args.arg(2),
            NewValue::Object(Object::String(result)),
            Expiry::None,
        );
    }
    out.integer(len as i64);
    Ok(())
}

fn operation(args: Args<'_>) -> Result<BitOperation, CommandError> {
    let operations = [
        ("and", BitOperation::And),
        ("or", BitOperation::Or),
        ("xor", BitOperation::Xor),
        ("not", BitOperation::Not),
        ("diff", BitOperation::Diff),
        ("diff1", BitOperation::Diff1),
        ("andor", BitOperation::AndOr),
        ("one", BitOperation::One),
    ];
    let named = operations
        .into_iter()
        .find(|(name, _)| is_option(args, 1, name));
    named
        .map(|(_, operation)| operation)
        .ok_or(CommandError::Syntax)
}

/// Combines the strings. The result is as long as the longest; shorter and absent ones are padded
/// with zeros.
fn combine(
    ctx: &mut WriteContext<'_>,
    operation: BitOperation,
    keys: Args<'_>,
) -> Result<Vec<u8>, CommandError> {
    // All strings are looked up before the first is used, so that the result is allocated once.
    let mut longest = 0;
    for key in keys.iter() {
        longest = longest.max(ctx.read_string(key)?.map_or(0, StringRef::len));
    }
    // The union of the other strings; for ONE, the bits that were seen more than once.
    let needs_others = operation.sets_first_apart() || operation == BitOperation::One;
    ctx.claim(longest * (1 + usize::from(needs_others)))?;
    let mut result = Vec::with_capacity(longest);
    let mut others = vec![0; if needs_others { longest } else { 0 }];
    for (index, key) in keys.iter().enumerate() {
        let found = ctx.peek_string(key)?.unwrap_or(StringRef::Bytes(&[]));
        found.with_raw(|string| {
            if index == 0 {
                string.append_to(&mut result);
                result.resize(longest, 0);
                return;
            }
            let mut at = 0;
            for bytes in string.slices(0..string.len()) {
                let others = others.get_mut(at..).unwrap_or_default();
                merge(&mut result[at..], others, bytes, operation);
                at += bytes.len();
            }
            if operation == BitOperation::And {
                result[at..].fill(0);
            }
        });
    }
    let pairs = result.iter_mut().zip(&others);
    match operation {
        BitOperation::Not => result.iter_mut().for_each(|byte| *byte = !*byte),
        BitOperation::Diff | BitOperation::One => pairs.for_each(|(to, other)| *to &= !other),
        BitOperation::Diff1 => pairs.for_each(|(to, other)| *to = !*to & other),
        BitOperation::AndOr => pairs.for_each(|(to, other)| *to &= other),
        BitOperation::And | BitOperation::Or | BitOperation::Xor => {}
    }
    Ok(result)
}

fn merge(result: &mut [u8], others: &mut [u8], bytes: &[u8], operation: BitOperation) {
    let pairs = result.iter_mut().zip(bytes);
    match operation {
        BitOperation::And => pairs.for_each(|(to, from)| *to &= from),
        BitOperation::Or => pairs.for_each(|(to, from)| *to |= from),
        BitOperation::Xor => pairs.for_each(|(to, from)| *to ^= from),
        BitOperation::Diff | BitOperation::Diff1 | BitOperation::AndOr => others
            .iter_mut()
            .zip(bytes)
            .for_each(|(to, from)| *to |= from),
        BitOperation::One => pairs.zip(others).for_each(|((seen, from), repeated)| {
            *repeated |= *seen & from;
            *seen |= from;
        }),
        BitOperation::Not => unreachable!("NOT has one operand"),
    }
}

#[cfg(test)]
mod tests {
    use crate::commands::testing::{Fixture, check};

    #[test]
    fn shorter_strings_are_filled_up_with_zeros() {
        check(
            &mut Fixture::default(),
            &[
                ("MSET a abc b ab", "+OK"),
                ("BITOP AND d a b", "3"),
                ("GET d", r#""ab\x00""#),
                ("BITOP or d b a absent", "3"),
                ("GET d", r#""abc""#),
                ("BITOP XOR d a b", "3"),
                ("GET d", r#""\x00\x00c""#),
                ("BITOP AND d a absent", "3"),
                ("GET d", r#""\x00\x00\x00""#),
                ("BITOP NOT a a", "3"),
                ("GET a", r#""\x9e\x9d\x9c""#),
            ],
        );
    }

    #[test]
    fn an_empty_result_removes_the_destination() {
        check(
            &mut Fixture::default(),
            &[
                ("SET d x", "+OK"),
                ("BITOP OR d absent", "0"),
                ("GET d", "nil"),
                ("BITOP NAND d a", "-ERR syntax error"),
                (
                    "BITOP NOT d a b",
                    "-ERR BITOP NOT must be called with a single source key.",
                ),
            ],
        );
    }
}
