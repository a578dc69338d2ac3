//! INFO and DEBUG of all five types.
//!
//! Sizes are those that the value has in Redis: they follow from its content, so that scripts see
//! the same on all replicas.

use bailiwick_frame::{Args, Encoder, Protocol};
use bailiwick_sketch::{Bloom, Cuckoo, Stored};

use super::access::found;
use super::arguments::ensure_arity;
use super::{NO_FILTER, count_min, t_digest, top_k};
use crate::commands::{CommandError, Outcome, ReadContext, is_option};

/// What Redis counts for a value, and for each of its arrays, beside their bytes.
const BLOOM_OVERHEAD: (usize, usize) = (32, 64);
const CUCKOO_OVERHEAD: (usize, usize) = (40, 16);
const T_DIGEST_OVERHEAD: (usize, usize) = (8, 0);

pub(super) fn bloom(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    ensure_arity(args, args.len() <= 3)?;
    let filter = found::<Bloom>(ctx.get(args.arg(1)))?.ok_or(NO_FILTER)?;
    let all = [
        ("capacity", "Capacity", Some(filter.capacity())),
        ("size", "Size", Some(size(filter, BLOOM_OVERHEAD))),
        (
            "filters",
            "Number of filters",
            Some(filter.layers().len() as u64),
        ),
        ("items", "Number of items inserted", Some(filter.items())),
        (
            "expansion",
            "Expansion rate",
            filter.expansion().map(u64::from),
        ),
    ];
    let fields = match all.iter().find(|(option, ..)| is_option(args, 2, option)) {
        Some(field) => std::slice::from_ref(field),
        None if args.len() == 2 => &all,
        None => return Err(CommandError::text("Invalid information value")),
    };
    let has_names = fields.len() > 1 || out.protocol() == Protocol::Resp3;
    match has_names {
        true => out.map(fields.len()),
        false => out.array(1),
    }
    for &(_, name, number) in fields {
        if has_names {
            out.simple(name);
        }
        match number {
            Some(number) => out.integer(number as i64),
            None => out.null(),
        }
    }
    Ok(())
}

pub(super) fn bloom_debug(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let filter = found::<Bloom>(ctx.get(args.arg(1)))?.ok_or(NO_FILTER)?;
    out.array(1 + filter.layers().len());
    out.bulk_display(format_args!("size:{}", filter.items()));
    for layer in filter.layers() {
        out.bulk_display(format_args!(
            "bytes:{} bits:{} hashes:{} hashwidth:{} capacity:{} size:{} ratio:{}",
            layer.bits / 8,
            layer.bits,
            layer.hashes,
            filter.hash_bits(),
            layer.capacity,
            layer.items,
            six_digits(layer.error_rate)
        ));
    }
    Ok(())
}

pub(super) fn cuckoo(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let filter = found::<Cuckoo>(ctx.get(args.arg(1)))?.ok_or(NO_FILTER)?;
    let fields = [
        ("Size", size(filter, CUCKOO_OVERHEAD)),
        ("Number of buckets", filter.buckets()),
        ("Number of filters", filter.array_count() as u64),
        ("Number of items inserted", filter.items()),
        ("Number of items deleted", filter.removals()),
        ("Bucket size", filter.options().bucket_slots.into()),
        ("Expansion rate", filter.options().expansion.into()),
        ("Max iterations", filter.options().max_iterations.into()),
    ];
    out.map(fields.len());
    write_fields(&fields, out);
    Ok(())
}

pub(super) fn cuckoo_debug(
    ctx: &ReadContext<'_>,
    args: Args<'_>,
    out: &mut Encoder<'_>,
) -> Outcome {
    let filter = found::<Cuckoo>(ctx.get(args.arg(1)))?.ok_or(NO_FILTER)?;
    let options = filter.options();
    out.bulk_display(format_args!(
        "bktsize:{} buckets:{} items:{} deletes:{} filters:{} max_iterations:{} expansion:{}",
        options.bucket_slots,
        filter.buckets(),
        filter.items(),
        filter.removals(),
        filter.array_count(),
        options.max_iterations,
        options.expansion
    ));
    Ok(())
}

pub(super) fn count_min(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let sketch = count_min::existing(ctx.get(args.arg(1)))?;
    let fields = [
        ("width", sketch.grid().width),
        ("depth", sketch.grid().depth),
        ("count", sketch.total()),
    ];
    out.map(fields.len());
    write_fields(&fields, out);
    Ok(())
}

pub(super) fn top_k(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let top = top_k::existing(ctx.get(args.arg(1)))?;
    let fields = [
        ("k", top.k() as u64),
        ("width", top.grid().width),
        ("depth", top.grid().depth),
    ];
    out.map(fields.len() + 1);
    write_fields(&fields, out);
    out.simple("decay");
    out.double(top.decay());
    Ok(())
}

pub(super) fn t_digest(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let digest = t_digest::existing(ctx.get(args.arg(1)))?;
    let fields = [
        ("Compression", digest.compression()),
        ("Capacity", digest.capacity() as u64),
        ("Merged nodes", digest.merged().count as u64),
        ("Unmerged nodes", digest.unmerged().count as u64),
        ("Merged weight", digest.merged().weight),
        ("Unmerged weight", digest.unmerged().weight),
        ("Observations", digest.observations()),
        ("Total compressions", digest.compressions()),
        ("Memory usage", size(digest, T_DIGEST_OVERHEAD)),
    ];
    out.map(fields.len());
    write_fields(&fields, out);
    Ok(())
}

fn write_fields(fields: &[(&str, u64)], out: &mut Encoder<'_>) {
    for &(name, number) in fields {
        out.simple(name);
        out.integer(number as i64);
    }
}

fn size(value: &impl Stored, (once, each): (usize, usize)) -> u64 {
    (once + each * value.array_count() + value.array_bytes()) as u64
}

/// Formats a number between 0 and 1 like C's `%g`.
fn six_digits(rate: f64) -> String {
    let rounded: f64 = format!("{rate:.5e}").parse().unwrap_or(rate);
    match format!("{rounded:e}").split_once("e-") {
        Some((digits, exponent)) if rounded < 1e-4 => format!("{digits}e-{exponent:0>2}"),
        _ => rounded.to_string(),
    }
}
