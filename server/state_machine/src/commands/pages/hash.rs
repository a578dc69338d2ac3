//! The pages that commands on hashes read. Sets have the same tree, and share the helpers.

use bailiwick_frame::Args;
use bailiwick_keyspace::{Hash, HashTree, PageNeeds, Paged};

use super::PageRequest;
use crate::commands::random::SampleSize;
use crate::commands::scan::{self, ScanOptions, Walk};
use crate::commands::{is_option, parse};

pub(super) fn need(hash: &Hash, request: PageRequest<'_>, needs: &mut PageNeeds) {
    let Some(tree) = hash.view().paged_tree() else {
        return;
    };
    let args = request.args;
    let names = args.iter().skip(2);
    match request.name {
        "hget" | "hsetnx" | "hincrby" | "hincrbyfloat" => need_keys(tree, names.take(1), needs),
        "hmget" => need_keys(tree, names, needs),
        "hexists" | "hstrlen" | "hdel" => need_heads(tree, names, needs),
        "hset" | "hmset" => need_heads(tree, names.step_by(2), needs),
        "hexpire" | "hpexpire" | "hexpireat" | "hpexpireat" | "httl" | "hpttl" | "hexpiretime"
        | "hpexpiretime" | "hpersist" => need_heads(tree, fields(args, 1), needs),
        "hgetex" | "hgetdel" => need_keys(tree, fields(args, 1), needs),
        "hsetex" => need_keys(tree, fields(args, 2), needs),
        "hgetall" | "hkeys" | "hvals" => hash.need_all(needs),
        "hscan" => need_scan(tree, args, Walk::Fields, needs),
        "hrandfield" => need_sample(hash, args, needs),
        _ => {}
    }
}

/// For `FIELDS count`, followed by `step` arguments for each field.
fn fields(args: Args<'_>, step: usize) -> impl Iterator<Item = &[u8]> {
    let at = (2..args.len()).find(|&at| is_option(args, at, "fields"));
    let count = at.and_then(|at| usize::try_from(parse::integer(args.get(at + 1)?).ok()?).ok());
    let names = args.iter().skip(at.unwrap_or(0) + 2).step_by(step);
    names.take(count.unwrap_or(0))
}

/// For commands that do not read the values.
fn need_heads<'k>(tree: &HashTree, keys: impl Iterator<Item = &'k [u8]>, needs: &mut PageNeeds) {
    need_keys(tree, keys.filter(|key| !tree.has_summary(key)), needs);
}

pub(super) fn need_keys<'k>(
    tree: &HashTree,
    keys: impl Iterator<Item = &'k [u8]>,
    needs: &mut PageNeeds,
) {
    for key in keys {
        if !tree.need_key(key, needs) && needs.has_ended() {
            return;
        }
    }
}

pub(super) fn need_scan(tree: &HashTree, args: Args<'_>, walk: Walk, needs: &mut PageNeeds) {
    if let Ok(cursor) = scan::parse_cursor(args.arg(2))
        && let Ok(options) = ScanOptions::parse(args, 3, walk)
    {
        tree.need_scan(cursor, options.count, needs);
    }
}

/// Random elements are not known beforehand, but enough of them are in most pages.
pub(super) fn need_sample(value: &dyn Paged, args: Args<'_>, needs: &mut PageNeeds) {
    if let Some(Ok(SampleSize::Different(count) | SampleSize::Repeated(count))) =
        args.get(2).map(SampleSize::parse)
        && count >= value.page_usage().pages
    {
        value.need_all(needs);
    }
}

#[cfg(test)]
mod tests;
