//! The commands that read a t-digest. Without observations, values are `nan`.

use bailiwick_frame::{Args, Encoder};
use bailiwick_sketch::{Distribution, TDigest};

use super::arguments::{each, ensure, float, integer, within};
use super::t_digest::existing;
use super::work;
use crate::commands::{CommandError, Outcome, ReadContext};

/// The rank of any value if there are no observations.
const NO_RANK: i64 = -2;

pub(super) fn min(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    out.double(existing(ctx.get(args.arg(1)))?.min().unwrap_or(f64::NAN));
    Ok(())
}

pub(super) fn max(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    out.double(existing(ctx.get(args.arg(1)))?.max().unwrap_or(f64::NAN));
    Ok(())
}

pub(super) fn quantile(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let digest = to_estimate_from(ctx, args)?;
    let fractions = each(args, |arg| {
        let fraction = float(arg, "ERR T-Digest: error parsing quantile")?;
        ensure(
            is_fraction(fraction),
            "ERR T-Digest: quantile should be in [0,1]",
        )?;
        Ok(fraction)
    })?;
    write_estimates(digest, fractions, Distribution::quantile, out);
    Ok(())
}

pub(super) fn cdf(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let digest = to_estimate_from(ctx, args)?;
    let values = each(args, |arg| float(arg, "ERR T-Digest: error parsing cdf"))?;
    write_estimates(digest, values, Distribution::fraction_below, out);
    Ok(())
}

pub(super) fn rank<const IS_REVERSE: bool>(
    ctx: &ReadContext<'_>,
    args: Args<'_>,
    out: &mut Encoder<'_>,
) -> Outcome {
    let digest = to_estimate_from(ctx, args)?;
    let values = each(args, |arg| float(arg, "ERR T-Digest: error parsing value"))?;
    let distribution = digest.distribution();
    out.array(values.len());
    for value in values {
        out.integer(match &distribution {
            Some(distribution) if IS_REVERSE => distribution.reverse_rank(value),
            Some(distribution) => distribution.rank(value),
            None => NO_RANK,
        });
    }
    Ok(())
}

pub(super) fn by_rank<const IS_REVERSE: bool>(
    ctx: &ReadContext<'_>,
    args: Args<'_>,
    out: &mut Encoder<'_>,
) -> Outcome {
    let digest = to_estimate_from(ctx, args)?;
    let ranks = each(args, |arg| {
        let rank = integer(arg, "ERR T-Digest: error parsing rank")?;
        within(rank, .., "ERR T-Digest: rank needs to be non negative")
    })?;
    match IS_REVERSE {
        true => write_estimates(digest, ranks, Distribution::by_reverse_rank, out),
        false => write_estimates(digest, ranks, Distribution::by_rank, out),
    }
    Ok(())
}

pub(super) fn trimmed_mean(
    ctx: &ReadContext<'_>,
    args: Args<'_>,
    out: &mut Encoder<'_>,
) -> Outcome {
    let digest = to_estimate_from(ctx, args)?;
    let low = float(
        args.arg(2),
        "ERR T-Digest: error parsing low_cut_percentile",
    )?;
    let high = float(
        args.arg(3),
        "ERR T-Digest: error parsing high_cut_percentile",
    )?;
    ensure(
        is_fraction(low) && is_fraction(high),
        "ERR T-Digest: low_cut_percentile and high_cut_percentile should be in [0,1]",
    )?;
    ensure(
        low < high,
        "ERR T-Digest: low_cut_percentile should be lower than high_cut_percentile",
    )?;
    let distribution = digest.distribution();
    out.double(distribution.map_or(f64::NAN, |it| it.trimmed_mean(low, high)));
    Ok(())
}

fn to_estimate_from<'a>(
    ctx: &ReadContext<'a>,
    args: Args<'_>,
) -> Result<&'a TDigest, CommandError> {
    existing(ctx.get(args.arg(1))).inspect(|it| ctx.counters.work.set(work::of_t_digest(it)))
}

fn write_estimates<T>(
    digest: &TDigest,
    inputs: Vec<T>,
    estimate: fn(&Distribution, T) -> f64,
    out: &mut Encoder<'_>,
) {
    let distribution = digest.distribution();
    out.array(inputs.len());
    for input in inputs {
        let value = distribution.as_ref().map(|it| estimate(it, input));
        out.double(value.unwrap_or(f64::NAN));
    }
}

fn is_fraction(number: f64) -> bool {
    (0.0..=1.0).contains(&number)
}
