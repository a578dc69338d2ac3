//! MEMORY USAGE: the memory used by a key.
//!
//! The result is exact, not an estimate from samples, so SAMPLES is validated but has no effect.
//! However, the spare capacity of a value depends on its history, which differs between replicas
//! that have loaded checkpoints. So scripts in the log get a result that depends only on the
//! content, estimated from samples as in Redis.

use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::{Elements, Entry, ObjectRef, ValueRef, parse_canonical_int};

use crate::commands::{CommandError, Outcome, ReadContext, is_option};

/// Default number of sampled elements.
const SAMPLES: usize = 5;
/// Estimated memory of a key, excluding its bytes and its value's, for scripts.
const KEY_BYTES: usize = 32;
/// Estimated memory of a value with several elements, excluding these, and of each element,
/// excluding its parts.
const VALUE_BYTES: usize = 64;
const ELEMENT_BYTES: usize = 8;

pub(crate) fn memory_usage(
    ctx: &ReadContext<'_>,
    args: Args<'_>,
    out: &mut Encoder<'_>,
) -> Outcome {
    samples(args)?;
    match ctx.peek(args.arg(2)) {
        Some(entry) => out.integer(entry.loaded_bytes() as i64),
        None => out.null(),
    }
    Ok(())
}

/// Returns the estimate for a script in the log.
pub(crate) fn estimated_usage(
    ctx: &ReadContext<'_>,
    args: Args<'_>,
    out: &mut Encoder<'_>,
) -> Outcome {
    let samples = samples(args)?;
    match ctx.peek(args.arg(2)) {
        Some(entry) => out.integer(estimate(entry, samples) as i64),
        None => out.null(),
    }
    Ok(())
}

/// The size of a key by its content, from this many of its elements.
pub(crate) fn estimate(entry: &Entry, samples: usize) -> usize {
    let value = match entry.value() {
        ValueRef::Int(_) => size_of::<i64>(),
        ValueRef::String(bytes) => bytes.len(),
        ValueRef::Object(ObjectRef::String(bytes)) => bytes.len(),
        ValueRef::Object(ObjectRef::Fenced(fenced)) => fenced.value.len() + size_of::<u64>(),
        ValueRef::Object(ObjectRef::List(list)) => elements(list, samples),
        ValueRef::Object(ObjectRef::Set(set)) => elements(set, samples),
        ValueRef::Object(ObjectRef::Hash(hash)) => elements(&hash, samples),
        ValueRef::Object(ObjectRef::SortedSet(set)) => elements(&set, samples),
        ValueRef::Object(ObjectRef::Stream(stream)) => elements(stream, samples),
        ValueRef::Object(ObjectRef::Sketch(sketch)) => VALUE_BYTES + sketch.array_bytes(),
        ValueRef::Object(ObjectRef::Json(document)) => VALUE_BYTES + document.memory_bytes(),
    };
    KEY_BYTES + entry.key().len() + value
}

/// Estimates the size of all elements from the mean size of the first ones.
fn elements(value: &dyn Elements, samples: usize) -> usize {
    let len = value.len();
    let looked_at = samples.min(len);
    let mut bytes = 0;
    value.visit(0, looked_at, &mut |part| bytes += part.len());
    let all = bytes as u128 * len as u128 / looked_at.max(1) as u128;
    VALUE_BYTES + len * ELEMENT_BYTES + all as usize
}

/// Returns the number of elements to sample; all of them for 0, as in Redis.
fn samples(args: Args<'_>) -> Result<usize, CommandError> {
    let mut wanted = SAMPLES;
    for option in (3..args.len()).step_by(2) {
        if !is_option(args, option, "samples") || args.len() == option + 1 {
            return Err(CommandError::Syntax);
        }
        let samples = parse_canonical_int(args.arg(option + 1)).ok_or(CommandError::NotInteger)?;
        wanted = match usize::try_from(samples).map_err(|_| CommandError::Syntax)? {
            0 => usize::MAX,
            samples => samples,
        };
    }
    Ok(wanted)
}

#[cfg(test)]
mod tests {
    use crate::commands::testing::*;

    #[test]
    fn a_key_takes_at_least_the_bytes_of_its_value() {
        let mut fixture = Fixture::default();
        let value = "x".repeat(1000);
        run(&mut fixture, &format!("SET k {value}"));
        let reply = run(&mut fixture, "MEMORY USAGE k SAMPLES 5");
        let bytes: i64 = reply.parse().unwrap();
        assert!((1000..1200).contains(&bytes), "{bytes}");
    }

    #[test]
    fn options_are_checked_before_the_key() {
        let mut fixture = Fixture::default();
        assert_eq!(run(&mut fixture, "MEMORY USAGE k"), "nil");
        for line in [
            "MEMORY USAGE k SAMPLES",
            "MEMORY USAGE k SAMPLES -1",
            "MEMORY USAGE k x 1",
        ] {
            assert_eq!(run(&mut fixture, line), "-ERR syntax error", "{line}");
        }
    }
}
