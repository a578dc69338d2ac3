//! Types of parameter values: how their text is checked, read and shown.
//!
//! [`Kind`] is the vocabulary: one description checks a value, words the refusal for `CONFIG SET`
//! and for the start, and names the value in `--help`. [`Value`] connects it to the Rust type of a
//! field of [`Settings`](super::Settings). An invalid value gives an [`Invalid`], never a panic and
//! never a silent clamp.

use std::borrow::{Borrow, Cow};

/// Type and bounds of a parameter's value.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    /// `yes` or `no`.
    Switch,
    /// An integer within bounds, both included.
    Integer {
        /// The minimum.
        min: i64,
        /// The maximum.
        max: i64,
    },
    /// A number of bytes, optionally with a unit.
    Memory {
        /// The minimum, in bytes.
        min: u64,
    },
    /// One of these words, in any case.
    Choice(&'static [&'static str]),
    /// Text that the parameter itself parses.
    Text {
        /// Placeholder for the value in `--help`.
        placeholder: &'static str,
        /// Description that completes "expected ...".
        expected: &'static str,
    },
    /// Nothing, or text that passes a test.
    Optional {
        /// Placeholder for the value in `--help`.
        placeholder: &'static str,
        /// Description that completes "expected ...".
        expected: &'static str,
        /// The test.
        fits: fn(&str) -> bool,
    },
    /// Text that is checked, and kept in a canonical form.
    Checked {
        /// Placeholder for the value in `--help`.
        placeholder: &'static str,
        /// Description that completes "expected ...".
        expected: &'static str,
        /// Returns the text in the form in which it is shown, or refuses it.
        check: fn(&str) -> Result<String, Invalid>,
    },
}

/// Reason why a value was refused. Displays as the reason that `CONFIG SET` gives.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Invalid {
    /// Neither `yes` nor `no`.
    #[error("argument must be 'yes' or 'no'")]
    Switch,
    /// Not an integer.
    #[error("argument couldn't be parsed into an integer")]
    Integer,
    /// A number out of bounds.
    #[error("argument must be between {min} and {max} inclusive")]
    Range {
        /// The minimum.
        min: i128,
        /// The maximum.
        max: i128,
    },
    /// Not a number of bytes.
    #[error("argument must be a memory value")]
    Memory,
    /// Not one of the words.
    #[error("argument(s) must be one of the following: {}", .0.join(", "))]
    Choice(&'static [&'static str]),
    /// Not the only value that is allowed.
    #[error("only '{0}' is supported")]
    Only(&'static str),
    /// A reason specific to the parameter, in fixed words.
    #[error("{0}")]
    Fixed(&'static str),
    /// A reason specific to the parameter.
    #[error("{0}")]
    Other(Cow<'static, str>),
}

/// A field's type: read from text by the rules of a [`Kind`], and shown as `CONFIG GET` shows it.
pub(super) trait Value: Sized {
    fn parse(text: &str, kind: &Kind) -> Result<Self, Invalid>;
    fn show(&self) -> String;
}

/// A period that follows the round trips between nodes, unless the operator has set it.
#[derive(Clone, Copy, Debug, Default, Eq)]
pub struct AdaptivePeriod {
    pub ms: u64,
    /// False if `ms` is the default, which is only a minimum.
    pub is_given: bool,
}

/// Settings are compared by the values that they show.
impl PartialEq for AdaptivePeriod {
    fn eq(&self, other: &Self) -> bool {
        self.ms == other.ms
    }
}

impl Value for AdaptivePeriod {
    fn parse(text: &str, kind: &Kind) -> Result<Self, Invalid> {
        Ok(Self {
            ms: u64::parse(text, kind)?,
            is_given: true,
        })
    }

    fn show(&self) -> String {
        self.ms.show()
    }
}

pub(super) const INT_MAX: i64 = i32::MAX as i64;

// The kinds that many parameters have.
pub(super) const SWITCH: Kind = Kind::Switch;
pub(super) const PORT: Kind = range(0, 65535);
pub(super) const INT: Kind = range(0, INT_MAX);
pub(super) const COUNT: Kind = range(0, i64::MAX);
pub(super) const SIZE: Kind = Kind::Memory { min: 0 };
pub(super) const TEXT: Kind = Kind::Text {
    placeholder: "TEXT",
    expected: "any text",
};

/// Returns the kind of the integers from `min` to `max`.
pub(super) const fn range(min: i64, max: i64) -> Kind {
    Kind::Integer { min, max }
}

impl Kind {
    /// Returns a description that completes "expected ...".
    #[must_use]
    pub fn expected(&self) -> String {
        match self {
            Self::Switch => "yes or no".to_owned(),
            Self::Integer { min, max: i64::MAX } => format!("a whole number of at least {min}"),
            Self::Integer { min, max } => format!("a whole number from {min} to {max}"),
            Self::Memory { min: 0 } => "a size such as 64mb, 1gb or 1048576 (bytes)".to_owned(),
            Self::Memory { min } => {
                format!("a size of at least {min} bytes, such as 64mb, 1gb or 1048576 (bytes)")
            }
            Self::Choice(words) => enumerate(words),
            Self::Text { expected, .. }
            | Self::Optional { expected, .. }
            | Self::Checked { expected, .. } => (*expected).to_owned(),
        }
    }

    /// Returns the placeholder for the value in `--help`.
    #[must_use]
    pub fn placeholder(&self) -> &'static str {
        match self {
            Self::Switch => "yes|no",
            Self::Integer { .. } => "N",
            Self::Memory { .. } => "SIZE",
            Self::Choice(_) => "WORD",
            Self::Text { placeholder, .. }
            | Self::Optional { placeholder, .. }
            | Self::Checked { placeholder, .. } => placeholder,
        }
    }

    /// Returns the text as it would be shown after it was set; for values that are kept as text.
    ///
    /// # Errors
    /// The value is invalid.
    pub(super) fn canonical(&self, text: &str) -> Result<String, Invalid> {
        Ok(match self {
            Self::Switch => bool::parse(text, self)?.show(),
            Self::Integer { .. } => i64::parse(text, self)?.show(),
            Self::Memory { .. } => u64::parse(text, self)?.show(),
            Self::Choice(words) => words[choose(text, words)?].to_owned(),
            Self::Optional { expected, fits, .. } if !text.is_empty() && !fits(text) => {
                return Err(Invalid::Other(
                    format!("argument must be {expected}").into(),
                ));
            }
            Self::Text { .. } | Self::Optional { .. } => text.to_owned(),
            Self::Checked { check, .. } => check(text)?,
        })
    }
}

/// Returns the position of `text` among `words`, in any case.
pub(super) fn choose(text: &str, words: &'static [&'static str]) -> Result<usize, Invalid> {
    let found = words
        .iter()
        .position(|word| word.eq_ignore_ascii_case(text));
    found.ok_or(Invalid::Choice(words))
}

/// Parses a number of bytes, with or without a unit.
pub(super) fn parse_memory(text: &str) -> Result<u64, Invalid> {
    bailiwick_authority::policy::parse_bytes(text).ok_or(Invalid::Memory)
}

/// Joins words as `a, b or c`.
pub(super) fn enumerate(words: &[impl Borrow<str>]) -> String {
    match words {
        [first @ .., last] if !first.is_empty() => {
            format!("{} or {}", first.join(", "), last.borrow())
        }
        _ => words.concat(),
    }
}

/// Parses a decimal integer. It is as strict as Redis: no `+` sign, spaces or leading zeros.
fn parse_decimal(text: &str) -> Result<i64, Invalid> {
    let number: i64 = text.parse().map_err(|_| Invalid::Integer)?;
    let is_canonical = itoa::Buffer::new().format(number) == text;
    if is_canonical {
        Ok(number)
    } else {
        Err(Invalid::Integer)
    }
}

impl Value for bool {
    fn parse(text: &str, _: &Kind) -> Result<Self, Invalid> {
        choose(text, &["yes", "no"])
            .map(|place| place == 0)
            .map_err(|_| Invalid::Switch)
    }

    fn show(&self) -> String {
        if *self { "yes" } else { "no" }.to_owned()
    }
}

impl Value for i64 {
    fn parse(text: &str, kind: &Kind) -> Result<Self, Invalid> {
        let number = parse_decimal(text)?;
        match *kind {
            Kind::Integer { min, max } if !(min..=max).contains(&number) => Err(Invalid::Range {
                min: min.into(),
                max: max.into(),
            }),
            _ => Ok(number),
        }
    }

    fn show(&self) -> String {
        self.to_string()
    }
}

impl Value for u64 {
    fn parse(text: &str, kind: &Kind) -> Result<Self, Invalid> {
        let Kind::Memory { min } = *kind else {
            return narrow(text, kind);
        };
        let bytes = parse_memory(text)?;
        // Sums and signed differences of sizes must not overflow anywhere.
        let max = i64::MAX as u64;
        let range = Invalid::Range {
            min: min.into(),
            max: max.into(),
        };
        if (min..=max).contains(&bytes) {
            Ok(bytes)
        } else {
            Err(range)
        }
    }

    fn show(&self) -> String {
        self.to_string()
    }
}

/// Parses an integer of a type narrower than `i64`, whose own bounds apply last.
fn narrow<T: TryFrom<i64>>(text: &str, kind: &Kind) -> Result<T, Invalid> {
    T::try_from(i64::parse(text, kind)?).map_err(|_| Invalid::Integer)
}

macro_rules! narrow_values {
    ($($type:ty),*) => {$(
        impl Value for $type {
            fn parse(text: &str, kind: &Kind) -> Result<Self, Invalid> {
                narrow(text, kind)
            }

            fn show(&self) -> String {
                self.to_string()
            }
        }
    )*};
}

narrow_values!(u16, u32, usize);

impl Value for String {
    fn parse(text: &str, kind: &Kind) -> Result<Self, Invalid> {
        kind.canonical(text)
    }

    fn show(&self) -> String {
        self.clone()
    }
}

/// Any bytes. Invalid UTF-8 is shown with replacement characters.
impl Value for Vec<u8> {
    fn parse(text: &str, _: &Kind) -> Result<Self, Invalid> {
        Ok(text.as_bytes().to_vec())
    }

    fn show(&self) -> String {
        String::from_utf8_lossy(self).into_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_bounded() {
        let kind = Kind::Memory { min: 1024 };
        assert_eq!(u64::parse("1kb", &kind), Ok(1024));
        for text in ["1023", "18446744073709551615"] {
            assert!(
                matches!(u64::parse(text, &kind), Err(Invalid::Range { .. })),
                "{text}"
            );
        }
    }

    #[test]
    fn integers_are_strict_and_bounded() {
        let kind = Kind::Integer { min: -1, max: 10 };
        assert_eq!(i64::parse("-1", &kind), Ok(-1));
        assert_eq!(i64::parse("10", &kind), Ok(10));
        for text in [
            "",
            " 1",
            "1 ",
            "+1",
            "01",
            "1.5",
            "abc",
            "-0",
            "99999999999999999999",
        ] {
            assert_eq!(i64::parse(text, &kind), Err(Invalid::Integer), "{text}");
        }
        let refused = i64::parse("11", &kind).expect_err("11 is out of bounds");
        assert_eq!(
            refused.to_string(),
            "argument must be between -1 and 10 inclusive"
        );
    }

    #[test]
    fn switches_and_words_are_read_in_any_case() {
        assert_eq!(bool::parse("YES", &Kind::Switch), Ok(true));
        assert_eq!(bool::parse("no", &Kind::Switch), Ok(false));
        assert_eq!(bool::parse("1", &Kind::Switch), Err(Invalid::Switch));
        assert_eq!(choose("EverySec", &["always", "everysec"]), Ok(1));
        let refused = choose("x", &["always", "never"]).expect_err("no such word");
        assert_eq!(
            refused.to_string(),
            "argument(s) must be one of the following: always, never"
        );
    }

    #[test]
    fn what_is_expected_reads_as_a_sentence() {
        assert_eq!(
            Kind::Choice(&["always", "interval", "never"]).expected(),
            "always, interval or never"
        );
        let port = Kind::Integer { min: 0, max: 65535 };
        assert_eq!(port.expected(), "a whole number from 0 to 65535");
    }
}
