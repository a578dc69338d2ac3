//! Random operations on a few strings and counters, as commands, for a [`history`](crate::history).

use anyhow::{Result, bail};
use bailiwick_harness::client::Value;
use fastrand::Rng;

use crate::history::{Operation, Reply};

const TEXTS: [&str; 3] = ["text:0", "text:1", "text:2"];
const COUNTS: [&str; 3] = ["count:0", "count:1", "count:2"];
/// The counter that is only ever incremented.
pub const STEADY: &str = "steady";

/// The names of all keys, without their prefix.
pub fn names() -> impl Iterator<Item = &'static str> {
    TEXTS.into_iter().chain(COUNTS).chain([STEADY])
}

/// A key with this prefix, and an operation on it.
pub fn draw(prefix: &str, rng: &mut Rng) -> (String, Operation) {
    let value = format!("{}{:x};", padded(0, rng), rng.u64(..)).into_bytes();
    let (text, count) = (
        TEXTS[rng.usize(..TEXTS.len())],
        COUNTS[rng.usize(..COUNTS.len())],
    );
    let (name, operation) = match rng.u8(..44) {
        0..9 => (count, Operation::Get),
        9..19 => (count, Operation::Increment),
        19 => (count, Operation::Delete),
        20..30 => (text, Operation::Get),
        30..34 => (text, Operation::Set(value)),
        34..36 => (text, Operation::Swap(value)),
        36..39 => (text, Operation::Append(value)),
        39 => (text, Operation::Delete),
        _ => (STEADY, Operation::Increment),
    };
    (format!("{prefix}{name}"), operation)
}

/// A number, at times with so many dots behind it that it is worth moving to the disk tier.
pub fn padded(number: u64, rng: &mut Rng) -> String {
    let width = if rng.u8(..6) == 0 { 600 } else { 0 };
    format!("{number:.<width$}")
}

/// The number in a reply, which may be [`padded`]. An absent key counts as 0.
pub fn number_in(value: &Value) -> Result<u64> {
    match (value, value.text().trim_end_matches('.').parse()) {
        (Value::Null, _) => Ok(0),
        (Value::Integer(number @ 0..), _) => Ok(number.unsigned_abs()),
        (_, Ok(number)) => Ok(number),
        _ => bail!("{value:?} is no number"),
    }
}

/// The command for an operation.
pub fn words<'a>(key: &'a str, operation: &'a Operation) -> Vec<&'a [u8]> {
    let key = key.as_bytes();
    match operation {
        Operation::Get => vec![b"GET", key],
        Operation::Set(value) => vec![b"SET", key, value],
        Operation::Swap(value) => vec![b"SET", key, value, b"GET"],
        Operation::Append(tail) => vec![b"APPEND", key, tail],
        Operation::Increment => vec![b"INCR", key],
        Operation::Delete => vec![b"DEL", key],
    }
}

/// Fails if the reply has the wrong shape.
pub fn reply(operation: &Operation, value: &Value) -> Result<Reply> {
    let reply = match (operation, value) {
        (Operation::Get | Operation::Swap(_), Value::Null) => Reply::Value(None),
        (Operation::Get | Operation::Swap(_), Value::Bytes(bytes)) => {
            Reply::Value(Some(bytes.clone()))
        }
        (Operation::Set(_), Value::Status(_)) => Reply::Done,
        (
            Operation::Append(_) | Operation::Increment | Operation::Delete,
            Value::Integer(number),
        ) => Reply::Number(*number),
        _ => bail!("{operation:?} was answered {value:?}"),
    };
    Ok(reply)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_of_the_wrong_shape_is_an_error() {
        assert!(reply(&Operation::Increment, &Value::ok()).is_err());
        assert!(number_in(&Value::ok()).is_err());
    }
}
