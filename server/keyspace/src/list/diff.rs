//! Steps between versions of a long list: the number is a pack's position, and the value its bytes.
//!
//! Packs have no names, and their positions shift. So the addresses of both versions' packs are
//! collected first; those that both have are in the same order, and stay.

use super::chunked::Chunked;
use super::pack::Pack;
use super::{List, ListEncoding, PACK_SIZES};
use crate::patch::{
    COMPARISON_BYTES, DiffProgress, OWN_ACTIONS, PUT, PatchStep, PatchWriter, Patchable, REMOVE,
};

/// Adds a pack before the one at a position.
const INSERT: u8 = OWN_ACTIONS;

impl Patchable for List {
    fn empty_large(_: u64) -> Self {
        let form = ListEncoding::Chunked(Box::<Chunked>::default());
        Self { form }
    }

    fn diff(&self, old: &Self, progress: &mut DiffProgress, out: &mut PatchWriter) -> bool {
        for (list, addresses) in [old, self].into_iter().zip(&mut progress.packs) {
            addresses.reserve(list.pack_count() - addresses.len());
            while let Some(pack) = list.pack(addresses.len()) {
                if out.is_full() {
                    return false;
                }
                out.charge(COMPARISON_BYTES);
                let is_new = addresses.insert(address(pack));
                assert!(is_new, "a list holds a pack only once");
            }
        }
        let [olds, news] = &progress.packs;
        // The receiver has the new packs before `at`, and then the old ones from `from` on.
        let (from, at) = (&mut progress.old.leaf, &mut progress.new.leaf);
        while !out.is_full() {
            out.charge(COMPARISON_BYTES);
            let (before, after) = (old.pack(*from), self.pack(*at));
            let stays = |pack: &Pack| news.contains(&address(pack));
            let is_old = |pack: &Pack| olds.contains(&address(pack));
            let position = *at as u64;
            match (before, after) {
                (None, None) => return true,
                (Some(before), Some(after)) if std::ptr::eq(before, after) => {}
                (Some(before), Some(after)) if stays(before) == is_old(after) => {
                    out.step(PUT, position, b"", after.entries());
                }
                (_, Some(after)) if before.is_none_or(stays) => {
                    out.step(INSERT, position, b"", after.entries());
                    *at += 1;
                    continue;
                }
                _ => {
                    out.step(REMOVE, position, b"", b"");
                    *from += 1;
                    continue;
                }
            }
            (*from, *at) = (*from + 1, *at + 1);
        }
        false
    }

    fn is_valid(step: PatchStep<'_>) -> bool {
        step.action == REMOVE || matches!(step.action, PUT | INSERT) && pack_in(step).is_some()
    }

    fn apply(&mut self, step: PatchStep<'_>) -> bool {
        let ListEncoding::Chunked(chunked) = &mut self.form else {
            return false;
        };
        let at = step.position();
        match (step.action, pack_in(step)) {
            (REMOVE, _) if at < chunked.packs() => {
                chunked.remove_link(at);
                return true;
            }
            (PUT, Some(pack)) if at < chunked.packs() => chunked.replace_link(at, pack),
            (INSERT, Some(pack)) if at <= chunked.packs() => chunked.insert_link(at, pack),
            _ => return false,
        }
        self.pack_bytes(at) == step.value
    }
}

fn address(pack: &Pack) -> usize {
    std::ptr::from_ref(pack).addr()
}

/// Returns the step's pack, if a long list can have it under some limit.
fn pack_in(step: PatchStep<'_>) -> Option<Pack> {
    let most = PACK_SIZES[PACK_SIZES.len() - 1];
    Pack::from_entries(step.value)
        .filter(|pack| pack.len() == 1 || pack.len() > 1 && pack.listpack_bytes() <= most)
}
