//! The pages that the commands of sketches read.

use bailiwick_frame::Args;
use bailiwick_keyspace::{PageNeeds, Paged, Sketch};

use super::{PageRequest, Pages};
use crate::commands::is_option;
use crate::commands::redis::sketch::chunks::need_chunk;
use crate::commands::redis::sketch::work::can_look_up;

impl Pages {
    pub(crate) const ITEMS: Self =
        Self::Sketch(|it, request, needs| need_items(it, request.args.from(2), 1, true, needs));
    pub(crate) const TESTED_ITEMS: Self =
        Self::Sketch(|it, request, needs| need_items(it, request.args.from(2), 1, false, needs));
    pub(crate) const COUNTED_ITEMS: Self =
        Self::Sketch(|it, request, needs| need_items(it, request.args.from(2), 2, true, needs));
    pub(crate) const INSERTED_ITEMS: Self = Self::Sketch(|it, PageRequest { args, .. }, needs| {
        if let Some(at) = (2..args.len()).find(|at| is_option(args, *at, "items")) {
            need_items(it, args.from(at + 1), 1, true, needs);
        }
    });
    pub(crate) const FILTER_CHUNK: Self = Self::Sketch(|it, request, needs| match it {
        Sketch::Bloom(filter) => need_chunk(&**filter, request.args, needs),
        Sketch::Cuckoo(filter) => need_chunk(&**filter, request.args, needs),
        _ => {}
    });
    /// The destination is replaced unread.
    pub(crate) const MERGED_COUNTS: Self = Self::Sketch(|it, request, needs| {
        if matches!(it, Sketch::CountMin(_)) && request.key_at > 1 {
            it.need_all(needs);
        }
    });
    pub(crate) const CUCKOO_ALL: Self = Self::Sketch(|it, _, needs| {
        if matches!(it, Sketch::Cuckoo(_)) {
            it.need_all(needs);
        }
    });
    pub(crate) const TOP_LIST: Self = Self::Sketch(|it, _, needs| need_list(it, needs));
    pub(crate) const DIGEST_ADDITIONS: Self = Self::Sketch(|it, request, needs| {
        if let Sketch::TDigest(digest) = it {
            digest.need_additions(request.args.len() - 2, needs);
        }
    });
    pub(crate) const DIGEST_NODES: Self = Self::Sketch(|it, _, needs| {
        if let Sketch::TDigest(digest) = it {
            digest.need_nodes(needs);
        }
    });
}

pub(super) fn need(sketch: &Sketch, request: PageRequest<'_>, needs: &mut PageNeeds) {
    if let Pages::Sketch(run) = request.pages {
        run(sketch, request, needs);
    }
}

/// Each `step`-th word is an item.
fn need_items(sketch: &Sketch, words: Args<'_>, step: usize, adds: bool, needs: &mut PageNeeds) {
    let count = if can_look_up(sketch, words) {
        words.len()
    } else {
        0
    };
    for item in words.iter().take(count).step_by(step) {
        match sketch {
            _ if needs.has_ended() => break,
            Sketch::Bloom(filter) => filter.need_item(item, adds, needs),
            Sketch::Cuckoo(filter) => filter.need_item(item, needs),
            Sketch::CountMin(counts) => counts.need_item(item, needs),
            Sketch::TopK(top) => top.need_item(item, needs),
            Sketch::TDigest(_) | Sketch::Empty => {}
        }
    }
    need_list(sketch, needs);
}

fn need_list(sketch: &Sketch, needs: &mut PageNeeds) {
    if let Sketch::TopK(top) = sketch {
        top.need_list(needs);
    }
}
