//! Sizes and durations as operators type them, in rules and in settings.

use std::time::Duration;

/// Parses a size such as `1048576`, `64mb`, `2Gi` or `1.5 GB`, in any case.
///
/// As in Redis, `k`, `m` and `g` are powers of 1000, and `kb`, `mb` and `gb` powers of 1024.
#[must_use]
pub fn parse_bytes(text: &str) -> Option<u64> {
    let number = text.trim_end_matches(|it: char| it.is_ascii_alphabetic());
    let factor = bytes_in(&text[number.len()..].to_ascii_lowercase())?;
    let number = if factor > 1 {
        number.trim_end()
    } else {
        number
    };
    let (whole, fraction) = match number.split_once('.') {
        Some(_) if factor == 1 => return None,
        Some(parts) => parts,
        None => (number, "0"),
    };
    let digits = |part: &str| {
        let is_number = part.bytes().all(|it| it.is_ascii_digit());
        part.parse::<u64>().ok().filter(|_| is_number)
    };
    let scale = 10u64.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    let rest = u128::from(digits(fraction)?) * u128::from(factor) / u128::from(scale);
    (digits(whole)?.checked_mul(factor)?).checked_add(u64::try_from(rest).ok()?)
}

/// Converts a duration such as `10m` or `1h 30m` to a number of `unit`s. Returns `None` if the text
/// is no duration with a unit, and `Some(None)` if it is not a whole number of `unit`s.
#[must_use]
pub fn parse_duration_in(text: &str, unit: Duration) -> Option<Option<u128>> {
    let text = text.trim().to_lowercase();
    let has_unit = text.ends_with(|it: char| it.is_ascii_alphabetic());
    let duration = humantime::parse_duration(&text).ok().filter(|_| has_unit)?;
    let (nanos, unit) = (duration.as_nanos(), unit.as_nanos());
    Some((nanos % unit == 0).then_some(nanos / unit))
}

fn bytes_in(unit: &str) -> Option<u64> {
    if matches!(unit, "" | "b") {
        return Some(1);
    }
    let (letter, ending) = unit.split_at(1);
    let power = 1 + u32::try_from("kmgt".find(letter)?).ok()?;
    match ending {
        "" => Some(1000u64.pow(power)),
        "b" | "i" | "ib" => Some(1024u64.pow(power)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_the_units_of_redis_and_of_kubernetes() {
        for (text, bytes) in [
            ("100b", 100),
            ("2M", 2_000_000),
            ("2mB", 2 << 20),
            ("2Gi", 2 << 30),
            ("512MiB", 512 << 20),
            ("1.5 GB", 3 << 29),
            ("0.05k", 50),
            ("1tb", 1 << 40),
            ("18446744073709551615", u64::MAX),
        ] {
            assert_eq!(parse_bytes(text), Some(bytes), "{text}");
        }
        for text in [
            "",
            "kb",
            "-1",
            "+1",
            "1.5",
            "1.gb",
            "1.+5gb",
            "1 ",
            "1,5gb",
            "2gig",
            "1é",
            "99999999999gb",
        ] {
            assert_eq!(parse_bytes(text), None, "{text}");
        }
    }

    #[test]
    fn a_duration_is_never_rounded() {
        let seconds = |text| parse_duration_in(text, Duration::from_secs(1));
        assert_eq!(seconds("10m"), Some(Some(600)));
        assert_eq!(seconds("1H 30min"), Some(Some(5400)));
        assert_eq!(seconds("1500ms"), Some(None));
        for text in ["0", "10", "-1s", "m", "10 parsecs"] {
            assert_eq!(seconds(text), None, "{text}");
        }
    }
}
