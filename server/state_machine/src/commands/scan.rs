//! Cursors and options shared by SCAN and the commands that scan one value (HSCAN, SSCAN, ZSCAN).
//!
//! Errors are those of Redis. The scanned data and their order are defined by their owner.

use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::Entry;

use super::glob::Glob;
use super::{CommandError, is_option, parse};

/// Default number of elements to visit.
const DEFAULT_COUNT: usize = 10;
/// Positions in hash order end here.
pub(super) const POSITIONS: u64 = 1 << 46;

/// Kind of data that is scanned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Walk {
    /// Keys of a database, which can be filtered by type.
    Keys,
    /// The elements of a value.
    Elements,
    /// The fields of a hash, whose values can be left out.
    Fields,
    /// The members of a sorted set, whose scores can be left out.
    Members,
}

/// The options after a cursor.
pub struct ScanOptions<'a> {
    /// Approximate number of elements to visit; at least 1.
    pub(super) count: usize,
    /// False with NOVALUES or NOSCORES.
    pub with_values: bool,
    pattern: Option<Glob<'a>>,
    type_name: Option<&'a [u8]>,
}

impl<'a> ScanOptions<'a> {
    /// Parses the options from argument `first` on.
    pub fn parse(args: Args<'a>, first: usize, walk: Walk) -> Result<Self, CommandError> {
        let mut options = Self {
            count: DEFAULT_COUNT,
            with_values: true,
            pattern: None,
            type_name: None,
        };
        let mut indexes = first..args.len();
        while let Some(index) = indexes.next() {
            if walk == Walk::Fields && is_option(args, index, "novalues")
                || walk == Walk::Members && is_option(args, index, "noscores")
            {
                options.with_values = false;
                continue;
            }
            let value = args.arg(indexes.next().ok_or(CommandError::Syntax)?);
            if is_option(args, index, "count") {
                options.count = usize::try_from(parse::integer(value)?)
                    .ok()
                    .filter(|&count| count > 0)
                    .ok_or(CommandError::Syntax)?;
            } else if is_option(args, index, "match") {
                options.pattern = Some(Glob::new(value));
            } else if walk == Walk::Keys && is_option(args, index, "type") {
                options.type_name = Some(value);
            } else {
                return Err(CommandError::Syntax);
            }
        }
        Ok(options)
    }

    /// Returns the common beginning of all matching names; empty if unknown.
    pub(super) fn head(&self) -> &'a [u8] {
        self.pattern.map_or(b"", |glob| glob.head())
    }

    /// Whether a key is to be returned.
    pub(super) fn wants(&self, entry: &Entry) -> bool {
        let type_name = || entry.type_name().as_bytes();
        self.matches(entry.key())
            && self
                .type_name
                .is_none_or(|wanted| type_name().eq_ignore_ascii_case(wanted))
    }

    /// Whether keys of this type are to be returned.
    pub(super) fn wants_type(&self, name: &[u8]) -> bool {
        self.type_name
            .is_none_or(|it| name.eq_ignore_ascii_case(it))
    }

    /// Whether the pattern, if there is one, matches.
    pub fn matches(&self, name: &[u8]) -> bool {
        self.pattern.as_ref().is_none_or(|glob| glob.matches(name))
    }
}

/// Writes the cursor of a reply and the header of its list of `len` strings.
pub(super) fn write_head(cursor: u64, len: usize, out: &mut Encoder<'_>) {
    out.array(2);
    out.bulk_display(cursor);
    out.array(len);
}

/// Writes a reply whose strings cannot be held until they are counted. `write` returns their number.
#[cold]
pub(super) fn write_uncounted(
    cursor: u64,
    out: &mut Encoder<'_>,
    write: impl FnOnce(&mut Encoder<'_>) -> usize,
) {
    out.array(2);
    out.bulk_display(cursor);
    let started = out.deferred_array();
    let len = write(out);
    out.finish_array(started, len);
}

/// Parses a cursor like C's `strtoul`, which Redis uses: signs are accepted, an empty text is zero,
/// and everything after a zero byte is ignored.
pub(super) fn parse_cursor(arg: &[u8]) -> Result<u64, CommandError> {
    const INVALID: CommandError = CommandError::text("ERR invalid cursor");
    let arg = arg.split(|&byte| byte == 0).next().unwrap_or_default();
    if arg.is_empty() {
        return Ok(0);
    }
    let (negative, digits) = match arg {
        [b'-', digits @ ..] => (true, digits),
        [b'+', digits @ ..] => (false, digits),
        digits => (false, digits),
    };
    if digits.is_empty() || !digits.iter().all(u8::is_ascii_digit) {
        return Err(INVALID);
    }
    let number = digits
        .iter()
        .try_fold(0u64, |sum, digit| {
            sum.checked_mul(10)?.checked_add(u64::from(digit - b'0'))
        })
        .ok_or(INVALID)?;
    Ok(if negative {
        number.wrapping_neg()
    } else {
        number
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_is_read_as_loosely_as_redis_does() {
        for (arg, cursor) in [
            ("", 0),
            ("+5", 5),
            ("-1", u64::MAX),
            ("007", 7),
            ("5\0x", 5),
        ] {
            assert_eq!(parse_cursor(arg.as_bytes()), Ok(cursor), "{arg:?}");
        }
        for arg in [" 0", "0 ", "-", "x", "0x1", "18446744073709551616"] {
            assert!(parse_cursor(arg.as_bytes()).is_err(), "{arg:?}");
        }
    }
}
