//! Sorted sets: the commands that begin with Z.
//!
//! Rows and handlers are in the modules: members and scores (`member`), adding (`add`), ranges
//! (`range`, with the ends in `bounds`), removing (`remove`), combining whole sets (`combine`),
//! random selection (`sample`), blocking commands (`block`). This module has the shared functions
//! for looking up a set and writing its members.
//!
//! Commands check their arguments in Redis's order before they look up a key, because the first
//! mistake determines the error.

pub(crate) mod add;
pub(crate) mod block;
pub(crate) mod bounds;
pub(crate) mod combine;
mod combine_options;
pub(crate) mod member;
pub(crate) mod range;
pub(crate) mod range_query;
pub(crate) mod remove;
pub(crate) mod sample;
#[cfg(test)]
mod tests;

use std::ops::Range;

use bailiwick_frame::{Encoder, Protocol};
use bailiwick_keyspace::{Scored, SortedSetRef};

use crate::commands::{Category, DEFAULT, Family, Group, Keys};

/// Common fields of most rows.
const ROW: Family = Family {
    categories: Category::Sortedset as u32,
    keys: Keys::FIRST,
    group: Group::SortedSet,
    ..DEFAULT
};

/// Writes the header of a list of `len` members with or without scores.
fn write_head(len: usize, with_scores: bool, out: &mut Encoder<'_>) {
    let is_flat = with_scores && out.protocol() == Protocol::Resp2;
    out.array(if is_flat { 2 * len } else { len });
}

/// Writes a member of such a list. In RESP3 member and score are a pair, in RESP2 they follow each
/// other.
fn write_member((member, score): Scored<'_>, with_score: bool, out: &mut Encoder<'_>) {
    if with_score && out.protocol() == Protocol::Resp3 {
        out.array(2);
    }
    out.bulk(member);
    if with_score {
        out.double(score);
    }
}

/// Writes the members with these ranks, without a header.
fn write_ranks(
    set: SortedSetRef<'_>,
    ranks: Range<usize>,
    reverse: bool,
    with_scores: bool,
    out: &mut Encoder<'_>,
) {
    set.visit_ranks(ranks, reverse, |member| {
        write_member(member, with_scores, out);
        true
    });
}

/// Writes a score, or null if there is none.
fn write_score(score: Option<f64>, out: &mut Encoder<'_>) {
    match score {
        Some(score) => out.double(score),
        None => out.null(),
    }
}
