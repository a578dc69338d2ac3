//! Parsing of arguments as numbers, as strictly as in Redis, and as options.
//!
//! This module parses integers, expiry times and database numbers; decimal fractions are in
//! `decimal`. An integer has only one valid form: no plus sign, no leading zeros, no blanks. Errors
//! are those that the client gets, so commands return them with `?`.

use bailiwick_frame::Args;
use bailiwick_keyspace::parse_canonical_int;

use super::CommandError;

const OUT_OF_I32: &str = "ERR value is out of range, value must between -2147483648 and 2147483647";

const NEGATIVE: &str = "ERR value is out of range, must be positive";

/// Unit of a time given by a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeUnit {
    Seconds,
    Milliseconds,
}

/// Starting point of a time given by a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Base {
    /// The current time of the command.
    Now(i64),
    /// The Unix epoch.
    Epoch,
}

impl Base {
    fn ms(self) -> i64 {
        match self {
            Self::Now(now_ms) => now_ms,
            Self::Epoch => 0,
        }
    }
}

/// Parses a signed 64-bit integer.
pub fn integer(arg: &[u8]) -> Result<i64, CommandError> {
    parse_canonical_int(arg).ok_or(CommandError::NotInteger)
}

/// Parses a signed integer from `min` to `max`; the error for others contains the range.
pub(super) fn integer_within(arg: &[u8], min: i64, max: i64) -> Result<i64, CommandError> {
    let number = integer(arg)?;
    if (min..=max).contains(&number) {
        return Ok(number);
    }
    Err(CommandError::composed(format!(
        "ERR value is out of range, value must between {min} and {max}"
    )))
}

/// Parses an integer that is not negative; all errors say that it must not be.
pub(super) fn non_negative(arg: &[u8]) -> Result<u64, CommandError> {
    let number = integer(arg).ok();
    let number = number.and_then(|number| u64::try_from(number).ok());
    number.ok_or(CommandError::text(NEGATIVE))
}

/// Parses `arg` as a time and returns it in Unix milliseconds; it may be in the past.
/// `command` is the full name for the error about times that exceed 64 bits.
pub fn expiry_ms(
    arg: &[u8],
    unit: TimeUnit,
    base: Base,
    command: &str,
) -> Result<i64, CommandError> {
    let time = integer(arg)?;
    scale(time, unit)
        .and_then(|time_ms| time_ms.checked_add(base.ms()))
        .ok_or_else(|| CommandError::invalid_expire(command))
}

/// Like [`expiry_ms`], but refuses zero and negative times too, as SET and GETEX do.
pub fn positive_expiry_ms(
    arg: &[u8],
    unit: TimeUnit,
    base: Base,
    command: &str,
) -> Result<i64, CommandError> {
    let time = integer(arg)?;
    scale(time, unit)
        .filter(|&time_ms| time_ms > 0)
        .and_then(|time_ms| time_ms.checked_add(base.ms()))
        .ok_or_else(|| CommandError::invalid_expire(command))
}

/// Returns what the time after EX, PX, EXAT or PXAT means; `None` for any other option.
pub fn time_option(option: &[u8], now_ms: i64) -> Option<(TimeUnit, Base)> {
    let all = [
        ("ex", TimeUnit::Seconds, Base::Now(now_ms)),
        ("px", TimeUnit::Milliseconds, Base::Now(now_ms)),
        ("exat", TimeUnit::Seconds, Base::Epoch),
        ("pxat", TimeUnit::Milliseconds, Base::Epoch),
    ];
    let found = all
        .into_iter()
        .find(|(name, ..)| option.eq_ignore_ascii_case(name.as_bytes()));
    found.map(|(_, unit, base)| (unit, base))
}

/// Parses a database number, which must be below `databases`.
pub(super) fn database(arg: &[u8], databases: usize) -> Result<usize, CommandError> {
    let number = int32(arg)?;
    usize::try_from(number)
        .ok()
        .filter(|&number| number < databases)
        .ok_or(CommandError::DatabaseOutOfRange)
}

/// Parses a signed 32-bit integer; the error for others contains the range.
pub fn int32(arg: &[u8]) -> Result<i32, CommandError> {
    i32::try_from(integer(arg)?).map_err(|_| CommandError::text(OUT_OF_I32))
}

fn scale(time: i64, unit: TimeUnit) -> Option<i64> {
    match unit {
        TimeUnit::Seconds => time.checked_mul(1000),
        TimeUnit::Milliseconds => Some(time),
    }
}

/// Whether argument `index` is this option, ignoring case.
#[must_use]
#[inline]
pub fn is_option(args: Args<'_>, index: usize, option: &str) -> bool {
    args.get(index)
        .is_some_and(|arg| arg.eq_ignore_ascii_case(option.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_integer_has_one_spelling() {
        assert_eq!(integer(b"-12"), Ok(-12));
        for arg in [
            "",
            "+1",
            " 1",
            "1 ",
            "01",
            "-0",
            "1.0",
            "9223372036854775808",
        ] {
            assert_eq!(
                integer(arg.as_bytes()),
                Err(CommandError::NotInteger),
                "{arg:?}"
            );
        }
    }

    #[test]
    fn a_range_is_told_to_who_leaves_it() {
        assert_eq!(integer_within(b"-3", -3, 3), Ok(-3));
        assert_eq!(integer_within(b"x", -3, 3), Err(CommandError::NotInteger));
        let refusal = "ERR value is out of range, value must between -3 and 3";
        assert_eq!(
            integer_within(b"4", -3, 3),
            Err(CommandError::text(refusal))
        );
        assert_eq!(non_negative(b"0"), Ok(0));
        for arg in ["-1", "x", "9223372036854775808"] {
            assert_eq!(
                non_negative(arg.as_bytes()),
                Err(CommandError::text(NEGATIVE))
            );
        }
    }

    #[test]
    fn a_time_that_leaves_64_bits_is_refused() {
        let refused = Err(CommandError::invalid_expire("set"));
        let of = |arg: &str, unit, base| expiry_ms(arg.as_bytes(), unit, base, "set");
        assert_eq!(of("5", TimeUnit::Seconds, Base::Now(7)), Ok(5007));
        assert_eq!(of("-5", TimeUnit::Seconds, Base::Epoch), Ok(-5000));
        assert_eq!(
            of("9223372036854775807", TimeUnit::Milliseconds, Base::Epoch),
            Ok(i64::MAX)
        );
        assert_eq!(
            of("9223372036854775807", TimeUnit::Milliseconds, Base::Now(1)),
            refused
        );
        assert_eq!(
            of("9223372036854776", TimeUnit::Seconds, Base::Epoch),
            refused
        );
        assert_eq!(
            of("-9223372036854776", TimeUnit::Seconds, Base::Epoch),
            refused
        );
        assert_eq!(
            of("x", TimeUnit::Seconds, Base::Epoch),
            Err(CommandError::NotInteger)
        );
    }

    #[test]
    fn a_positive_time_is_demanded_before_it_is_added_to_now() {
        let refused = Err(CommandError::invalid_expire("set"));
        for arg in ["0", "-1"] {
            let at =
                positive_expiry_ms(arg.as_bytes(), TimeUnit::Seconds, Base::Now(99_999), "set");
            assert_eq!(at, refused);
        }
        assert_eq!(
            positive_expiry_ms(b"1", TimeUnit::Milliseconds, Base::Now(9), "set"),
            Ok(10)
        );
    }

    #[test]
    fn a_database_is_told_from_a_number_that_is_none() {
        assert_eq!(database(b"15", 16), Ok(15));
        assert_eq!(database(b"16", 16), Err(CommandError::DatabaseOutOfRange));
        assert_eq!(database(b"-1", 16), Err(CommandError::DatabaseOutOfRange));
        assert_eq!(
            database(b"2147483648", 16),
            Err(CommandError::text(OUT_OF_I32))
        );
        assert_eq!(database(b"a", 16), Err(CommandError::NotInteger));
    }
}
