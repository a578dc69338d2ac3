//! Steps between versions of a large hash: a field's name, value and expiry.

use bailiwick_tree::PageNeeds;

use super::large::LargeHash;
use super::{Fields, Hash, HashField};
use crate::FIELD_EXPIRY_MAX_MS;
use crate::patch::{DiffProgress, PUT, PatchStep, PatchWriter, Patchable, REMOVE, SET_EXPIRY};

impl Hash {
    pub(crate) fn is_large(&self) -> bool {
        matches!(self.0, Fields::Large(_))
    }
}

impl Patchable for Hash {
    fn empty_large(seed: u64) -> Self {
        Self(Fields::Large(Box::new(LargeHash::new(seed))))
    }

    fn diff(&self, old: &Self, progress: &mut DiffProgress, out: &mut PatchWriter) -> bool {
        let (Fields::Large(old), Fields::Large(new)) = (&old.0, &self.0) else {
            unreachable!("only large hashes are compared");
        };
        new.tree.diff(&old.tree, progress, out)
    }

    fn need_diff(&self, old: &Self, progress: &DiffProgress, bytes: usize, needs: &mut PageNeeds) {
        if let (Fields::Large(old), Fields::Large(new)) = (&old.0, &self.0) {
            new.tree.need_diff(&old.tree, progress, bytes, needs);
        }
    }

    fn is_valid(step: PatchStep<'_>) -> bool {
        matches!(step.action, PUT | REMOVE | SET_EXPIRY)
            && step.number <= FIELD_EXPIRY_MAX_MS as u64
    }

    fn apply(&mut self, step: PatchStep<'_>) -> bool {
        let Fields::Large(large) = &mut self.0 else {
            return false;
        };
        if step.action == REMOVE {
            return large.remove(step.name);
        }
        let at_ms = (step.number > 0).then_some(step.number as i64);
        if step.action == SET_EXPIRY {
            large.set_expiry(step.name, at_ms);
            let head = large.tree.head(step.name);
            return head.is_some_and(|it| it.expires_at_ms == at_ms);
        }
        let record = HashField::new(step.name, step.value, at_ms).record();
        large.put(record);
        large.tree.record(step.name) == Some(record)
    }
}
