//! Restoring a large sorted set.
//!
//! Members arrive in score order, so each would change another page of the tree of members. They
//! wait in *buckets* instead, which are ranges of hashes with temporary pages. That tree is filled
//! at the end, one bucket at a time.

use std::io;
use std::sync::Arc;

use bailiwick_tree::{PageStore, PagedTree};

use super::conversion::convert;
use super::large::Large;
use super::paged::{ScoreTree, put_scored};
use super::{REPRESENTATION_LARGE, SortedSet, take_member};
use crate::layout::Layout;
use crate::packed::Parts;
use crate::paging::Loader;

/// A bucket then takes less memory than the directory of the set.
const BUCKET_BITS: u32 = 7;

/// This much is worth writing a page for.
const PAGE_MIN_BYTES: usize = 12 << 10;

/// Restores a large sorted set, in the hot form unless it has to spill.
pub struct SortedSetLoader {
    set: Large,
    /// Both exist from the first spill on.
    store: Option<Arc<dyn PageStore>>,
    buckets: Vec<MemberBucket>,
}

/// Members in the order of their arrival.
#[derive(Clone, Default)]
struct MemberBucket {
    earlier: ScoreTree,
    latest: Vec<u8>,
}

impl Loader for SortedSetLoader {
    type Value = SortedSet;

    fn new(representation: u8, layout: &Layout) -> Option<Self> {
        (representation == REPRESENTATION_LARGE).then(|| Self {
            set: Large::new(layout.seed),
            store: None,
            buckets: Vec::new(),
        })
    }

    fn add(&mut self, parts: &mut Parts<'_>) -> Option<()> {
        let mut batch = Vec::new();
        while let Some(element @ (member, score)) = take_member(parts) {
            match &mut self.set {
                _ if score.is_nan() => return None,
                Large::Hot(hot) if hot.score(member).is_some() => return None,
                Large::Hot(hot) => hot.insert(member, score),
                Large::Paged(paged) => {
                    put_scored(&mut batch, element);
                    if member.len() >= PAGE_MIN_BYTES {
                        paged.index(element);
                    } else {
                        let bucket = paged.members.hash(member) >> (u64::BITS - BUCKET_BITS);
                        put_scored(&mut self.buckets[bucket as usize].latest, element);
                    }
                }
            }
        }
        if let Large::Paged(paged) = &mut self.set {
            paged.scores.insert_all(&batch);
        }
        parts.is_done().then_some(())
    }

    fn heap_bytes(&self) -> usize {
        let bytes = |it: &MemberBucket| it.earlier.leaves.heap_bytes() + it.latest.capacity();
        self.set.heap_bytes() + self.buckets.iter().map(bytes).sum::<usize>()
    }

    fn spill(&mut self, store: &Arc<dyn PageStore>) -> io::Result<()> {
        match &mut self.set {
            Large::Hot(hot) => {
                self.set = Large::Paged(Box::new(convert(hot, store)?));
                self.buckets = vec![MemberBucket::default(); 1 << BUCKET_BITS];
                self.store = Some(store.clone());
            }
            Large::Paged(paged) => {
                paged.scores.leaves.spill(usize::MAX, store)?;
                paged.members.tree_mut().spill(usize::MAX, store)?;
            }
        }
        for MemberBucket { earlier, latest } in &mut self.buckets {
            if latest.len() >= PAGE_MIN_BYTES.min(store.page_bytes_max()) {
                earlier.append(&std::mem::take(latest));
                earlier.leaves.spill(usize::MAX, store)?;
            }
        }
        Ok(())
    }

    fn finish(mut self) -> Option<SortedSet> {
        if let (Large::Paged(paged), Some(store)) = (&mut self.set, &self.store) {
            for MemberBucket {
                mut earlier,
                latest,
            } in self.buckets
            {
                earlier.append(&latest);
                earlier.visit(0..earlier.leaves.count(), false, &mut |it| paged.index(it));
                if paged.members.tree().usage().hot_bytes >= 4 * PAGE_MIN_BYTES {
                    // The store reports its failures, and the members stay in memory.
                    _ = paged.members.tree_mut().spill(usize::MAX, store);
                }
            }
            let are_distinct = paged.members.len() == paged.scores.leaves.count();
            are_distinct.then_some(())?;
        }
        Some(SortedSet::of_large(self.set))
    }
}
