//! The options of BF.RESERVE and BF.INSERT.

use bailiwick_frame::Args;
use bailiwick_ids::Feature;
use bailiwick_sketch::BloomOptions;

use super::arguments::{
    MAX_CAPACITY, MAX_EXPANSION, ensure, ensure_arity, find_option, float, integer, integer_within,
    probability, within, wrong_arity,
};
use super::{UNKNOWN_OPTION, defaults};
use crate::commands::{CommandError, WriteContext};

/// Higher rates are lowered to this one.
const MAX_ERROR_RATE: f64 = 0.25;

const RATE_RANGE: &str = "ERR error rate must be in the range (0.000000, 1.000000)";
const CAPACITY_RANGE: &str = "ERR capacity must be in the range [1, 1073741824]";
const EXPANSION_RANGE: &str = "ERR expansion must be in the range [0, 32768]";

pub(super) fn of_reserve(
    ctx: &WriteContext<'_>,
    args: Args<'_>,
) -> Result<BloomOptions, CommandError> {
    ensure_arity(args, args.len() <= 7)?;
    let error_rate = float(args.arg(2), "ERR bad error rate")?;
    ensure(error_rate > 0.0 && error_rate < 1.0, RATE_RANGE)?;
    let capacity = integer(args.arg(3), "ERR bad capacity")?;
    let mut options = BloomOptions {
        capacity: within(capacity, 1..=MAX_CAPACITY, CAPACITY_RANGE)?.into(),
        error_rate: error_rate.min(MAX_ERROR_RATE),
        scales: find_option(args, 4, "nonscaling").is_none(),
        ..defaults::bloom(&ctx.keyspace.thresholds)
    };
    if let Some(at) = find_option(args, 4, "expansion") {
        ensure(at + 1 < args.len(), "ERR no expansion")?;
        let expansion = integer(args.arg(at + 1), "ERR bad expansion")?;
        ensure(
            options.scales || expansion == 0,
            "Nonscaling filters cannot expand",
        )?;
        options.expansion = within(expansion, ..=MAX_EXPANSION, EXPANSION_RANGE)?.into();
    }
    Ok(options)
}

/// Returns the options of a new filter, unless none may be created, and the items.
///
/// TIGHTENING and SEED select Valkey's kind of filter and its rules. Valkey replicates every creation
/// of a filter in this way.
pub(super) fn of_insert<'a>(
    ctx: &WriteContext<'_>,
    args: Args<'a>,
) -> Result<(Option<BloomOptions>, Args<'a>), CommandError> {
    let (mut options, mut creates) = (defaults::bloom(&ctx.keyspace.thresholds), true);
    let mut words = args.iter().skip(2);
    while let Some(word) = words.next() {
        let mut next = || words.next().ok_or_else(|| wrong_arity(args));
        // Redis reads only as many letters as tell the options apart.
        match &word.to_ascii_lowercase()[..] {
            [b'i', ..] => break,
            [b'e', b'r', ..] => options.error_rate = probability(next()?, "Bad error rate")?,
            [b'e', ..] => {
                let most = if options.valkey.is_some() {
                    u32::MAX
                } else {
                    MAX_EXPANSION.into()
                };
                options.expansion = integer_within(next()?, ..=most, "Bad expansion")?;
            }
            [b'c', ..] => {
                options.capacity = integer_within(next()?, 1..=MAX_CAPACITY, "Bad capacity")?.into()
            }
            [b'n', _, b'c', ..] => creates = false,
            [b'n', ..] => options.scales = false,
            b"tightening" if ctx.level.has(Feature::VALKEY_9_VALUES) => {
                options.valkey.get_or_insert_default().tightening =
                    probability(next()?, "ERR bad tightening ratio")?;
            }
            b"seed" if ctx.level.has(Feature::VALKEY_9_VALUES) => {
                let seed = next()?
                    .try_into()
                    .map_err(|_| CommandError::text("ERR invalid seed"))?;
                options.valkey.get_or_insert_default().seed = seed;
            }
            // It only concerns a new filter, but Valkey replicates it with additions to an old one.
            b"validatescaleto"
                if ctx.level.has(Feature::VALKEY_9_VALUES) && ctx.peek(args.arg(1)).is_some() =>
            {
                integer(next()?, "Bad capacity")?;
            }
            _ => return Err(UNKNOWN_OPTION),
        }
    }
    if options.valkey.is_none() {
        ensure_arity(args, words.len() > 0)?;
        options.error_rate = options.error_rate.min(MAX_ERROR_RATE);
    }
    Ok((
        creates.then_some(options),
        args.from(args.len() - words.len()),
    ))
}
