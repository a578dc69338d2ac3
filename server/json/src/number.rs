//! Numbers: their spelling, order and arithmetic.

use std::cmp::Ordering;

use crate::error::{JsonError, Result};

/// A number of a document.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Number {
    Integer(i64),
    /// Finite. An integer from 2^63 to 2^64 keeps its digits in the text, but is read as this.
    Float(f64),
}

/// An operation on two numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arithmetic {
    Add,
    Multiply,
    Power,
}

impl Number {
    /// `None` if the token is of another kind.
    pub(crate) fn of_token(token: &[u8]) -> Option<Self> {
        token
            .first()
            .filter(|it| matches!(it, b'-' | b'0'..=b'9'))?;
        let text = str::from_utf8(token).ok()?;
        let integer = text.parse().map(Self::Integer);
        integer.or_else(|_| text.parse().map(Self::Float)).ok()
    }

    /// Appends the shortest text that gives the number back. That of a float has a point or an
    /// exponent.
    pub fn put(self, out: &mut Vec<u8>) {
        match self {
            Self::Integer(it) => out.extend_from_slice(itoa::Buffer::new().format(it).as_bytes()),
            Self::Float(it) => out.extend_from_slice(ryu::Buffer::new().format(it).as_bytes()),
        }
    }

    pub(crate) fn to_float(self) -> f64 {
        match self {
            Self::Integer(integer) => integer as f64,
            Self::Float(float) => float,
        }
    }

    pub(crate) fn order(self, other: Self) -> Option<Ordering> {
        match (self, other) {
            (Self::Integer(one), Self::Integer(other)) => Some(one.cmp(&other)),
            _ => self.to_float().partial_cmp(&other.to_float()),
        }
    }
}

impl Arithmetic {
    /// Two integers give an integer.
    pub(crate) fn apply(self, left: Number, right: Number) -> Result<Number> {
        if let (Number::Integer(left), Number::Integer(right)) = (left, right) {
            let result = match self {
                Self::Add => left.checked_add(right),
                Self::Multiply => left.checked_mul(right),
                Self::Power => right.try_into().ok().and_then(|it| left.checked_pow(it)),
            };
            return result.map(Number::Integer).ok_or(JsonError::Overflow);
        }
        let (left, right) = (left.to_float(), right.to_float());
        let result = match self {
            Self::Add => left + right,
            Self::Multiply => left * right,
            // The system's function may round differently on another replica.
            Self::Power => libm::pow(left, right),
        };
        let finite = result.is_finite().then_some(Number::Float(result));
        finite.ok_or(JsonError::NotFinite)
    }
}
