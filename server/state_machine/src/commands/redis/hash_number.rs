//! Commands on numbers in hash fields: HINCRBY and HINCRBYFLOAT.
//!
//! A field's value is text, which is parsed as a number and written back as text. Fractions are
//! added in `decimal`.

use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::{Hash, HashField, parse_canonical_int};

use super::hash::ROW;
use crate::commands::decimal::Decimal;
use crate::commands::flags::{DENYOOM, FAST, REPEATABLE, WRITE};
use crate::commands::parse::integer;
use crate::commands::{
    Change, Command, CommandError, EffectRule, Outcome, Pages, Returns, WriteContext,
};

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "hincrby",
        arity: 4,
        flags: WRITE | DENYOOM | FAST | REPEATABLE,
        summary: "Adds an integer to the one in a field, which is zero if the field is absent.",
        syntax: "key field increment",
        ..ROW.write(Change::Any, Returns::Short, Pages::FIELD, hincrby)
    },
    Command {
        name: "hincrbyfloat",
        arity: 4,
        flags: WRITE | DENYOOM | FAST,
        since: "2.6.0",
        summary: "Adds a number to the one in a field, which is zero if the field is absent.",
        syntax: "key field increment",
        effects: EffectRule::FIELD,
        ..ROW.write(Change::Any, Returns::Short, Pages::FIELD, hincrbyfloat)
    },
];

fn hincrby(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    const NOT_INTEGER: CommandError = CommandError::text("ERR hash value is not an integer");
    let increment = integer(args.arg(3))?;
    let sum = replace_number(ctx, args, |value| {
        let number = match value {
            None => 0,
            Some(value) => parse_canonical_int(value).ok_or(NOT_INTEGER)?,
        };
        let sum = number.checked_add(increment);
        let sum = sum.ok_or(CommandError::Overflow)?;
        Ok((sum, sum.to_string()))
    })?;
    out.integer(sum);
    Ok(())
}

fn hincrbyfloat(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    const NOT_FLOAT: CommandError = CommandError::text("ERR hash value is not a float");
    const INFINITE: CommandError = CommandError::text("ERR value is NaN or Infinity");
    const INFINITE_SUM: CommandError =
        CommandError::text("ERR increment would produce NaN or Infinity");
    let increment = Decimal::parse(args.arg(3)).ok_or(CommandError::NotFloat)?;
    if increment.is_infinite() {
        return Err(INFINITE);
    }
    let sum = replace_number(ctx, args, |value| {
        let number = match value {
            None => Decimal::ZERO,
            Some(value) => Decimal::parse(value).ok_or(NOT_FLOAT)?,
        };
        let sum = number.checked_add(increment).ok_or(INFINITE_SUM)?;
        let text = sum.to_string();
        Ok((text.clone(), text))
    })?;
    out.bulk(sum.as_bytes());
    Ok(())
}

/// Replaces the value of the field in the arguments by the output of `change`, which returns a
/// result and the new text. The field keeps its expiry.
fn replace_number<R>(
    ctx: &mut WriteContext<'_>,
    args: Args<'_>,
    change: impl FnOnce(Option<&[u8]>) -> Result<(R, String), CommandError>,
) -> Result<R, CommandError> {
    let (field, layout) = (args.arg(2), ctx.layout());
    ctx.drop_expired_fields(args.arg(1), std::iter::once(field));
    ctx.edit_or_create(args.arg(1), |hash: &mut Hash| {
        let old = hash.view().field(field);
        let expires_at_ms = old.and_then(|old| old.expires_at_ms);
        match change(old.map(|old| old.value)) {
            Ok((result, text)) => {
                hash.put(
                    HashField::new(field, text.as_bytes(), expires_at_ms),
                    &layout,
                );
                (Ok(result), 1)
            }
            Err(error) => (Err(error), 0),
        }
    })?
}

#[cfg(test)]
mod tests {
    use crate::commands::testing::{Fixture, check};

    #[test]
    fn integers_in_fields_are_counted_up() {
        check(
            &mut Fixture::default(),
            &[
                ("HINCRBY h a 5", "5"),
                ("HINCRBY h a -7", "-2"),
                ("HGET h a", "\"-2\""),
                ("HSET h t text f 1.5 s \" 1\"", "3"),
                ("HINCRBY h t 1", "-ERR hash value is not an integer"),
                ("HINCRBY h f 1", "-ERR hash value is not an integer"),
                ("HINCRBY h s 1", "-ERR hash value is not an integer"),
                (
                    "HINCRBY h a x",
                    "-ERR value is not an integer or out of range",
                ),
                ("HSET h m 9223372036854775807", "1"),
                (
                    "HINCRBY h m 1",
                    "-ERR increment or decrement would overflow",
                ),
                (
                    "HINCRBY absent a x",
                    "-ERR value is not an integer or out of range",
                ),
                ("EXISTS absent", "0"),
            ],
        );
    }

    #[test]
    fn fractions_in_fields_are_added_up() {
        check(
            &mut Fixture::default(),
            &[
                ("HINCRBYFLOAT h a 10.5", "\"10.5\""),
                ("HINCRBYFLOAT h a -0.5", "\"10\""),
                ("HINCRBY h a 1", "11"),
                ("HINCRBYFLOAT h a nan", "-ERR value is not a valid float"),
                ("HINCRBYFLOAT h a inf", "-ERR value is NaN or Infinity"),
                ("HSET h t text i inf", "2"),
                ("HINCRBYFLOAT h t 1", "-ERR hash value is not a float"),
                (
                    "HINCRBYFLOAT h i 1",
                    "-ERR increment would produce NaN or Infinity",
                ),
                ("HINCRBYFLOAT absent a inf", "-ERR value is NaN or Infinity"),
                ("EXISTS absent", "0"),
            ],
        );
    }
}
