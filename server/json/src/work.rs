//! [`Work`]: what a command may still spend on a document.

use std::cell::{Cell, RefCell};
use std::ops::Range;

use bailiwick_tree::{CountedTree, Item, PageNeeds};

use crate::error::{JsonError, Result};

const BASE: u64 = 32_000_000;
/// Enough to visit every value of an ordinary document several times.
const PER_BYTE: u64 = 128;
const MOST: u64 = 2_000_000_000;
/// Enough for a path of a few names and indexes in the largest document.
const PROBE_BUDGET: u64 = 4_000_000;

/// The cost of handling one value, apart from its bytes.
pub(crate) const STEP: usize = 24;

/// A budget whose unit is the time to scan one byte. It is counted and not measured, so that all
/// replicas refuse the same commands.
pub struct Work {
    spent: Cell<u64>,
    budget: Cell<u64>,
    /// Whether a search for a member scans each chunk that has the bytes of its name, also without
    /// quotes and colon. That is the rule of level 7; the summary of a page cannot tell its cost.
    pub matches_bare_names: bool,
    /// Whether a long string that is written gets several chunks. At level 7, it has one.
    pub divides_strings: bool,
    /// Those of a probe, which reads only the pages that they hold.
    needs: Option<Box<RefCell<PageNeeds>>>,
}

impl Work {
    /// The budget for a document and arguments of this length together.
    #[must_use]
    #[inline]
    pub fn for_bytes(bytes: usize) -> Self {
        let work = Self {
            spent: Cell::new(0),
            budget: Cell::new(BASE),
            matches_bare_names: false,
            divides_strings: true,
            needs: None,
        };
        work.grant(bytes);
        work
    }

    /// Runs a probe. At the first page that `needs` cannot hold, its budget ends, and all further
    /// chunks look empty. Returns false if it has used up its budget or `needs` instead.
    pub(crate) fn probe(needs: &mut PageNeeds, run: &dyn Fn(&Self) -> Result<()>) -> bool {
        let taken = std::mem::replace(needs, PageNeeds::looking(0));
        let work = Self {
            budget: Cell::new(PROBE_BUDGET),
            needs: Some(Box::new(RefCell::new(taken))),
            ..Self::for_bytes(0)
        };
        let has_finished = run(&work).and_then(|()| work.spend(1)).is_ok();
        *needs = work.needs.expect("a probe has needs").into_inner();
        has_finished || (work.budget.get() == 0 && !needs.is_full())
    }

    /// True, unless this is a probe that cannot have the pages of these bytes, or a read that has met
    /// [damage](bailiwick_tree::catch_damage).
    #[inline]
    pub(crate) fn may_read(&self, tree: &CountedTree<impl Item>, bytes: Range<usize>) -> bool {
        match &self.needs {
            Some(needs) => self.need(tree, bytes, needs),
            None => !tree.is_paged() || self.is_intact(tree, bytes.start),
        }
    }

    /// Damage ends a read in the way that a missing page ends a probe.
    #[cold]
    fn is_intact(&self, tree: &CountedTree<impl Item>, at: usize) -> bool {
        if !tree.can_read(tree.span_of_rank(at).and_then(|it| it.page)) {
            self.budget.set(0);
        }
        self.budget.get() > 0
    }

    #[cold]
    fn need(
        &self,
        tree: &CountedTree<impl Item>,
        bytes: Range<usize>,
        needs: &RefCell<PageNeeds>,
    ) -> bool {
        if self.spend(1).is_ok() && !tree.need_ranks(bytes, &mut needs.borrow_mut()) {
            self.budget.set(0);
        }
        self.spend(0).is_ok()
    }

    /// Raises the budget for a further document.
    #[inline]
    pub fn grant(&self, bytes: usize) {
        self.budget
            .update(|it| (it + PER_BYTE * bytes as u64).min(MOST));
    }

    /// Repeats something that has been paid for, and must not fail now.
    pub fn for_free<R>(&self, repeat: impl FnOnce() -> R) -> R {
        let (spent, budget) = (self.spent.get(), self.budget.replace(u64::MAX));
        let result = repeat();
        self.spent.set(spent);
        self.budget.set(budget);
        result
    }

    /// Counts work that is bounded by itself. The loop around it calls [`Work::spend`].
    #[inline]
    pub(crate) fn count(&self, units: usize) {
        self.spent.update(|it| it.saturating_add(units as u64));
    }

    /// Counts work that is about to be done.
    ///
    /// # Errors
    /// The budget is used up.
    #[inline]
    pub fn spend(&self, units: usize) -> Result<()> {
        self.count(units);
        match self.spent <= self.budget {
            true => Ok(()),
            false => Err(JsonError::TooMuchWork),
        }
    }

    /// What has been used of the budget.
    #[must_use]
    pub fn spent(&self) -> u64 {
        self.spent.get().min(self.budget.get())
    }
}
