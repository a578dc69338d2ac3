//! The pages that commands on sets read.
//!
//! What is read of a set that is intersected or subtracted depends on the other sets. It may be a
//! single page, so none is loaded beforehand; `operands` verifies those of a write.

use bailiwick_keyspace::{PageNeeds, Paged, Set};

use super::PageRequest;
use super::hash::{need_keys, need_sample, need_scan};
use crate::commands::scan::Walk;

pub(super) fn need(set: &Set, request: PageRequest<'_>, needs: &mut PageNeeds) {
    let Some(tree) = set.paged_tree() else {
        return;
    };
    let args = request.args;
    match (request.name, request.key_at) {
        ("sadd" | "srem" | "sismember" | "smismember", _) => {
            need_keys(tree, args.iter().skip(2), needs)
        }
        ("smove", _) => need_keys(tree, args.iter().skip(3), needs),
        ("sscan", _) => need_scan(tree, args, Walk::Elements, needs),
        ("spop" | "srandmember", _) => need_sample(set, args, needs),
        ("smembers" | "sunion" | "zunion", _)
        | ("sunionstore" | "zunionstore", 2..)
        | ("sdiff", 1)
        | ("sdiffstore" | "zdiff", 2)
        | ("zdiffstore", 3) => set.need_all(needs),
        _ => {}
    }
}
