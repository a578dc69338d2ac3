//! Arrays of floats with reduced precision, which Redis keeps in binary form.
//!
//! A document here is text, so each number is stored with the digits that Redis prints for it.

use crate::error::{JsonError, Result};
use crate::limits::DOCUMENT_MAX_BYTES;
use crate::number::Number;
use crate::parse::Text;
use crate::token;

/// Significant digits that identify any float of 16 bits.
const HALF_DIGITS: i32 = 5;

/// The layout of a float of 16 bits.
#[derive(Clone, Copy)]
pub(crate) struct HalfFormat {
    fraction_bits: i32,
    /// Also the highest exponent.
    bias: i32,
}

pub(crate) const FLOAT_16: HalfFormat = HalfFormat {
    fraction_bits: 10,
    bias: 15,
};
pub(crate) const BRAIN_FLOAT_16: HalfFormat = HalfFormat {
    fraction_bits: 7,
    bias: 127,
};

impl HalfFormat {
    /// Returns the value of these bits; an infinite one for all that are not finite.
    pub(crate) fn value(self, bits: u16) -> f64 {
        let one: u16 = 1 << self.fraction_bits;
        let (exponent, fraction) = (i32::from((bits & 0x7fff) / one), bits % one);
        let significand = if exponent == 0 {
            fraction
        } else {
            one + fraction
        };
        let size = libm::scalbn(
            significand.into(),
            exponent.max(1) - self.bias - self.fraction_bits,
        );
        self.limited(if bits & 0x8000 == 0 { size } else { -size })
    }

    fn round(self, number: f32) -> f64 {
        let exponent = libm::ilogbf(number).clamp(1 - self.bias, self.bias);
        let step = libm::scalbn(1.0, exponent - self.fraction_bits);
        self.limited((f64::from(number) / step).round_ties_even() * step)
    }

    fn limited(self, number: f64) -> f64 {
        match number.abs() < libm::scalbn(2.0, self.bias) {
            true => number,
            false => f64::INFINITY,
        }
    }
}

/// The type of the floats in an array.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Precision {
    F16,
    BF16,
    F32,
    F64,
}

impl Precision {
    /// Parses the argument of the option FPHA.
    #[must_use]
    pub fn named(name: &[u8]) -> Option<Self> {
        match &name.to_ascii_lowercase()[..] {
            b"fp16" => Some(Self::F16),
            b"bf16" => Some(Self::BF16),
            b"fp32" => Some(Self::F32),
            b"fp64" => Some(Self::F64),
            _ => None,
        }
    }

    /// The name of the type in error messages.
    fn name(self) -> &'static str {
        match self {
            Self::F16 => "F16",
            Self::BF16 => "BF16",
            Self::F32 => "F32",
            Self::F64 => "F64",
        }
    }

    /// Returns the number with the fewest digits that rounds to `exact`, a value of this type.
    pub(crate) fn shortest(self, exact: f64) -> f64 {
        match self {
            Self::F32 => ryu::Buffer::new()
                .format(exact as f32)
                .parse()
                .unwrap_or(exact),
            Self::F16 | Self::BF16 if exact.is_finite() && exact.fract() != 0.0 => {
                let exponent = libm::log10(exact.abs()).floor();
                let mut candidates = (0..HALF_DIGITS).map(|decimals| {
                    let factor = libm::pow(10.0, f64::from(decimals) - exponent);
                    (exact * factor).round() / factor
                });
                candidates
                    .find(|&it| self.round(it) == exact)
                    .unwrap_or(exact)
            }
            _ => exact,
        }
    }

    /// Goes through `f32` as Redis does.
    fn round(self, number: f64) -> f64 {
        match self {
            Self::F16 => FLOAT_16.round(number as f32),
            Self::BF16 => BRAIN_FLOAT_16.round(number as f32),
            Self::F32 => (number as f32).into(),
            Self::F64 => number,
        }
    }
}

impl Text {
    /// Converts the numbers of each array to floats of this type. As in Redis, the first element of
    /// another type ends the conversion, and those before it then show all their digits.
    ///
    /// # Errors
    /// A number is too large for the type, or the text becomes too long.
    pub fn with_precision(self, precision: Precision) -> Result<Self> {
        let (mut rest, mut out) = (&self.bytes[..], Vec::with_capacity(self.bytes.len()));
        let (mut converts, mut has_only_numbers) = (false, false);
        while !rest.is_empty() {
            let token;
            (token, rest) = rest.split_at(token::first_len(rest));
            if let Some(number) = Number::of_token(token).filter(|_| converts) {
                let rounded = precision.round(number.to_float());
                if !rounded.is_finite() {
                    return Err(JsonError::OutOfRange(precision.name()));
                }
                let shown = if has_only_numbers {
                    precision.shortest(rounded)
                } else {
                    rounded
                };
                Number::Float(shown).put(&mut out);
            } else {
                out.extend_from_slice(token);
                converts = token == b"[" || (converts && token == b",");
                if token == b"[" {
                    let other = rest.iter().find(|it| !b"0123456789,.e+-".contains(it));
                    has_only_numbers = other == Some(&b']');
                }
            }
            if out.len() > DOCUMENT_MAX_BYTES {
                return Err(JsonError::TooLarge);
            }
        }
        Ok(Self {
            bytes: out,
            depth: self.depth,
        })
    }
}
