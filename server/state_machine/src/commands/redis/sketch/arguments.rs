//! Parsers of arguments, for which each command has error texts of its own.

use std::ops::RangeBounds;

use bailiwick_frame::Args;

use crate::commands::{CommandError, Outcome, double, is_option, parse};

/// The highest capacity that a new filter may be asked for.
pub(super) const MAX_CAPACITY: u32 = 1 << 30;
/// The highest factor by which a filter may grow.
pub(super) const MAX_EXPANSION: u16 = 1 << 15;

pub(super) fn integer(arg: &[u8], error: &'static str) -> Result<i64, CommandError> {
    parse::integer(arg).map_err(|_| CommandError::text(error))
}

/// Converts a number that must be in a range.
pub(super) fn within<T: TryFrom<i64> + PartialOrd>(
    number: i64,
    range: impl RangeBounds<T>,
    error: &'static str,
) -> Result<T, CommandError> {
    let number = T::try_from(number).ok().filter(|it| range.contains(it));
    number.ok_or(CommandError::text(error))
}

/// [`integer`] and [`within`] with the same error.
pub(super) fn integer_within<T: TryFrom<i64> + PartialOrd>(
    arg: &[u8],
    range: impl RangeBounds<T>,
    error: &'static str,
) -> Result<T, CommandError> {
    within(integer(arg, error)?, range, error)
}

pub(super) fn float(arg: &[u8], error: &'static str) -> Result<f64, CommandError> {
    double::double(arg).map_err(|_| CommandError::text(error))
}

/// Parses a number between 0 and 1, which are both excluded.
pub(super) fn probability(arg: &[u8], error: &'static str) -> Result<f64, CommandError> {
    let number = float(arg, error)?;
    ensure(number > 0.0 && number < 1.0, error)?;
    Ok(number)
}

/// Parses all arguments behind the key.
pub(super) fn each<T>(
    args: Args<'_>,
    parse: impl FnMut(&[u8]) -> Result<T, CommandError>,
) -> Result<Vec<T>, CommandError> {
    args.iter().skip(2).map(parse).collect()
}

/// Returns the index of an option's name. As in Redis, unknown words around it are passed over.
pub(super) fn find_option(args: Args<'_>, from: usize, name: &str) -> Option<usize> {
    (from..args.len()).find(|&at| is_option(args, at, name))
}

pub(super) fn ensure(condition: bool, error: &'static str) -> Outcome {
    condition.then_some(()).ok_or(CommandError::text(error))
}

/// Checks a rule about the number of arguments that the table cannot express.
pub(super) fn ensure_arity(args: Args<'_>, condition: bool) -> Outcome {
    condition.then_some(()).ok_or_else(|| wrong_arity(args))
}

pub(super) fn wrong_arity(args: Args<'_>) -> CommandError {
    CommandError::arity(&String::from_utf8_lossy(args.arg(0)).to_ascii_lowercase())
}
