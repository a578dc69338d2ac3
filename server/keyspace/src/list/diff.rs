//! Steps between versions of a long list: the number is a pack's position, and the value its bytes.

use bailiwick_tree::PageNeeds;

use super::chunked::Chunked;
use super::pack::Pack;
use super::{List, ListEncoding, PACK_SIZES};
use crate::patch::{
    DiffProgress, INSERT_PIECE, PUT, PatchStep, PatchWriter, Patchable, REMOVE, diff_pieces,
    need_piece_gaps,
};

impl Patchable for List {
    fn empty_large(_: u64) -> Self {
        let form = ListEncoding::Chunked(Box::<Chunked>::default());
        Self { form }
    }

    fn diff(&self, old: &Self, progress: &mut DiffProgress, out: &mut PatchWriter) -> bool {
        let (ListEncoding::Chunked(old), ListEncoding::Chunked(new)) = (&old.form, &self.form)
        else {
            unreachable!("only long lists are patched")
        };
        diff_pieces(
            [&**old, &**new],
            |list, at| list.pack(at).map(Pack::entries),
            || new.gaps(old),
            progress,
            out,
        )
    }

    fn need_diff(&self, old: &Self, progress: &DiffProgress, bytes: usize, needs: &mut PageNeeds) {
        if let (ListEncoding::Chunked(old), ListEncoding::Chunked(new)) = (&old.form, &self.form) {
            need_piece_gaps([&old.links, &new.links], progress, bytes, needs);
        }
    }

    fn is_valid(step: PatchStep<'_>) -> bool {
        step.action == REMOVE
            || matches!(step.action, PUT | INSERT_PIECE) && pack_in(step).is_some()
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
            (INSERT_PIECE, Some(pack)) if at <= chunked.packs() => chunked.insert_link(at, pack),
            _ => return false,
        }
        self.pack_bytes(at) == step.value
    }
}

/// Returns the step's pack, if a long list can have it under some limit.
fn pack_in(step: PatchStep<'_>) -> Option<Pack> {
    let most = PACK_SIZES[PACK_SIZES.len() - 1];
    Pack::from_entries(step.value)
        .filter(|pack| pack.len() == 1 || pack.len() > 1 && pack.listpack_bytes() <= most)
}
