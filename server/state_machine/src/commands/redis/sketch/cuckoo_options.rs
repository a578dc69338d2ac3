//! The options of CF.RESERVE, CF.INSERT and CF.INSERTNX.

use bailiwick_frame::Args;
use bailiwick_sketch::CuckooOptions;

use super::UNKNOWN_OPTION;
use super::arguments::{
    MAX_CAPACITY, MAX_EXPANSION, ensure_arity, find_option, integer, within, wrong_arity,
};
use super::defaults::CuckooDefaults;
use crate::commands::CommandError;

const ITERATIONS_RANGE: &str = "MAXITERATIONS: value must be in the range [1, 65535]";
const BUCKET_RANGE: &str = "BUCKETSIZE: value must be in the range [1, 255]";
const EXPANSION_RANGE: &str = "EXPANSION: value must be in the range [0, 32768]";
const RESERVED_RANGE: &str = "Capacity must be in the range [2 * BUCKETSIZE, 1073741824]";
const INSERTED_RANGE: &str = "Capacity must be in the range [cf-bucket-size * 2, 1073741824]";

/// Returns the capacity and the other options.
pub(super) fn of_reserve(
    args: Args<'_>,
    defaults: CuckooDefaults,
) -> Result<(u32, CuckooOptions), CommandError> {
    ensure_arity(args, !args.len().is_multiple_of(2))?;
    let capacity = integer(args.arg(2), "Bad capacity")?;
    let number = |name, error| {
        let value = find_option(args, 3, name).map(|at| args.get(at + 1).unwrap_or_default());
        value.map(|it| integer(it, error)).transpose()
    };
    let mut options = defaults.options;
    if let Some(number) = number("maxiterations", "Couldn't parse MAXITERATIONS")? {
        options.max_iterations = within(number, 1.., ITERATIONS_RANGE)?;
    }
    if let Some(number) = number("bucketsize", "Couldn't parse BUCKETSIZE")? {
        options.bucket_slots = within(number, 1.., BUCKET_RANGE)?;
    }
    if let Some(number) = number("expansion", "Couldn't parse EXPANSION")? {
        options.expansion = within(number, ..=MAX_EXPANSION, EXPANSION_RANGE)?;
    }
    Ok((
        checked_capacity(capacity, options, RESERVED_RANGE)?,
        options,
    ))
}

/// Returns the capacity of a new filter, unless none may be created, and the items.
pub(super) fn of_insert(
    args: Args<'_>,
    defaults: CuckooDefaults,
) -> Result<(Option<u32>, Args<'_>), CommandError> {
    let (mut capacity, mut creates) = (defaults.capacity, true);
    let mut words = args.iter().skip(2);
    let mut next = || words.next().ok_or_else(|| wrong_arity(args));
    loop {
        // Redis reads only the first letter.
        match next()?.first().map(u8::to_ascii_lowercase) {
            Some(b'i') => break,
            Some(b'c') => {
                let number = integer(next()?, "Bad capacity")?;
                capacity = checked_capacity(number, defaults.options, INSERTED_RANGE)?;
            }
            Some(b'n') => creates = false,
            _ => return Err(UNKNOWN_OPTION),
        }
    }
    ensure_arity(args, words.len() > 0)?;
    Ok((
        creates.then_some(capacity),
        args.from(args.len() - words.len()),
    ))
}

fn checked_capacity(
    number: i64,
    options: CuckooOptions,
    error: &'static str,
) -> Result<u32, CommandError> {
    within(
        number,
        2 * u32::from(options.bucket_slots)..=MAX_CAPACITY,
        error,
    )
}
