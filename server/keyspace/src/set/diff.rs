//! Steps between versions of a large set: a member is the name.

use bailiwick_tree::PageNeeds;

use super::{Members, Set};
use crate::hash_tree::HashTree;
use crate::patch::{DiffProgress, PUT, PatchStep, PatchWriter, Patchable, REMOVE};

impl Set {
    pub(crate) fn is_large(&self) -> bool {
        matches!(self.0, Members::Large(_))
    }
}

impl Patchable for Set {
    fn empty_large(seed: u64) -> Self {
        Self(Members::Large(Box::new(HashTree::new(seed, false))))
    }

    fn diff(&self, old: &Self, progress: &mut DiffProgress, out: &mut PatchWriter) -> bool {
        let (Members::Large(old), Members::Large(new)) = (&old.0, &self.0) else {
            unreachable!("only large sets are compared");
        };
        new.diff(old, progress, out)
    }

    fn need_diff(&self, old: &Self, progress: &DiffProgress, bytes: usize, needs: &mut PageNeeds) {
        if let (Members::Large(old), Members::Large(new)) = (&old.0, &self.0) {
            new.need_diff(old, progress, bytes, needs);
        }
    }

    fn is_valid(step: PatchStep<'_>) -> bool {
        matches!(step.action, PUT | REMOVE) && step.number == 0 && step.value.is_empty()
    }

    fn apply(&mut self, step: PatchStep<'_>) -> bool {
        let Members::Large(tree) = &mut self.0 else {
            return false;
        };
        match step.action {
            REMOVE => tree.remove(step.name),
            _ => tree.insert(step.name, b"") && tree.contains(step.name),
        }
    }
}
