//! The pages that the commands of sketches read.

use bailiwick_frame::Args;
use bailiwick_keyspace::{PageNeeds, Paged, Sketch};

use super::PageRequest;
use crate::commands::is_option;
use crate::commands::sketch::chunks::need_chunk;
use crate::commands::sketch::work::can_look_up;

pub(super) fn need(sketch: &Sketch, request: PageRequest<'_>, needs: &mut PageNeeds) {
    let args = request.args;
    let (family, verb) = request.name.split_once('.').unwrap_or_default();
    match (sketch, family, verb) {
        (.., "info" | "debug" | "card" | "min" | "max" | "reset") => {}
        (.., "reserve" | "create" | "initbydim" | "initbyprob") => {}
        (Sketch::Bloom(filter), "bf", "scandump" | "loadchunk") => {
            need_chunk(&**filter, args, needs)
        }
        (Sketch::Cuckoo(filter), "cf", "scandump" | "loadchunk") => {
            need_chunk(&**filter, args, needs)
        }
        // The destination is replaced unread.
        (_, "cms", "merge") if request.key_at == 1 => {}
        (Sketch::CountMin(_), "cms", "merge") | (Sketch::Cuckoo(_), "cf", "compact") => {
            sketch.need_all(needs)
        }
        (Sketch::Bloom(_), "bf", _)
        | (Sketch::Cuckoo(_), "cf", _)
        | (Sketch::CountMin(_), "cms", _) => {
            need_items(sketch, verb, args, needs);
        }
        (Sketch::TopK(top), "topk", "list" | "query") => top.need_list(needs),
        (Sketch::TopK(top), "topk", _) => {
            need_items(sketch, verb, args, needs);
            top.need_list(needs);
        }
        (Sketch::TDigest(digest), "tdigest", "add") => digest.need_additions(args.len() - 2, needs),
        (Sketch::TDigest(digest), "tdigest", _) => digest.need_nodes(needs),
        _ => {}
    }
}

fn need_items(sketch: &Sketch, verb: &str, args: Args<'_>, needs: &mut PageNeeds) {
    let before = match verb {
        "insert" | "insertnx" => (2..args.len()).find(|at| is_option(args, *at, "items")),
        _ => Some(1),
    };
    let Some(words) = before
        .map(|at| args.from(at + 1))
        .filter(|it| can_look_up(sketch, *it))
    else {
        return;
    };
    for item in words.iter().step_by(if verb == "incrby" { 2 } else { 1 }) {
        match sketch {
            _ if needs.has_ended() => break,
            Sketch::Bloom(filter) => filter.need_item(item, !verb.ends_with("exists"), needs),
            Sketch::Cuckoo(filter) => filter.need_item(item, needs),
            Sketch::CountMin(counts) => counts.need_item(item, needs),
            Sketch::TopK(top) => top.need_item(item, needs),
            Sketch::TDigest(_) | Sketch::Empty => {}
        }
    }
}
