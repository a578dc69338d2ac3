//! Finds values that can be restored here, but not completely.
//!
//! Valkey stores the text of a JSON number. Documents here have 64-bit integers and doubles, as in Redis.

use bailiwick_keyspace::rdb;

/// A double preserves any number with this many significant digits.
const EXACT_DIGITS: usize = 15;
/// Programs print a double with at most this many significant digits.
const PRINTED_DIGITS: usize = 17;

const ROUNDED: &str = "has a number with more digits than a double, which is rounded";
/// Describes a stream that could get a message twice if its producer retries.
pub(crate) const LOSES_PRODUCERS: &str =
    "has records of idempotent producers (IDMP), which are left out below level 8";

/// Describes what a serialized value of this type loses when it is restored, if anything.
pub fn loss_of(kind: u8, value: &[u8], skips_producers: bool) -> Option<&'static str> {
    if rdb::document_text(kind, value).is_some_and(|json| has_long_number(&json)) {
        return Some(ROUNDED);
    }
    (skips_producers && rdb::has_producers(kind, value)).then_some(LOSES_PRODUCERS)
}

/// Whether a JSON text has a number that loses digits.
pub(crate) fn has_long_number(json: &[u8]) -> bool {
    let (mut at, mut is_in_string) = (0, false);
    while let Some(byte) = json.get(at) {
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' => at += 1,
            b'-' | b'0'..=b'9' if !is_in_string => {
                let is_numeric = |it: &&u8| it.is_ascii_digit() || b"+-.eE".contains(it);
                let len = json[at..].iter().take_while(is_numeric).count();
                if !is_preserved(&String::from_utf8_lossy(&json[at..at + len])) {
                    return true;
                }
                at += len - 1;
            }
            _ => {}
        }
        at += 1;
    }
    false
}

fn is_preserved(number: &str) -> bool {
    let is_short = number.len() <= EXACT_DIGITS && !number.contains(['e', 'E']);
    if is_short || number.parse::<i64>().is_ok() || number.parse::<u64>().is_ok() {
        return true;
    }
    let Ok(double) = number.parse::<f64>() else {
        return false;
    };
    let digits = significant_digits(number);
    // 0.10000000000000001 is how C prints the double 0.1, so it loses nothing.
    let decimals = digits.len().clamp(1, PRINTED_DIGITS) - 1;
    digits == significant_digits(&format!("{double:e}"))
        || digits == significant_digits(&format!("{double:.decimals$e}"))
}

fn significant_digits(number: &str) -> String {
    let mantissa = number.split(['e', 'E']).next().unwrap_or_default();
    mantissa
        .replace(['-', '.'], "")
        .trim_matches('0')
        .to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_numbers_that_change_their_value_are_reported() {
        for (json, expected) in [
            ("[1,-2.50,0e0,1E+30,18446744073709551615,true]", false),
            ("[0.10000000000000001,0.30000000000000004]", false),
            ("1000000000000000000000000", false),
            (r#"{"a\"123456789012345678901234567890":1}"#, false),
            (r#"{"a\\":123456789012345678901234567890}"#, true),
            ("18446744073709551616", true),
            ("9007199254740993.0", true),
            ("[3.14159265358979323846]", true),
            ("1e-400", true),
            ("1e400", true),
        ] {
            assert_eq!(has_long_number(json.as_bytes()), expected, "{json}");
        }
    }
}
