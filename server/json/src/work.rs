//! [`Work`]: what a command may still spend on a document.

use std::cell::Cell;

use crate::error::{JsonError, Result};

const BASE: u64 = 32_000_000;
/// Enough to visit every value of an ordinary document several times.
const PER_BYTE: u64 = 128;
const MOST: u64 = 2_000_000_000;

/// The cost of handling one value, apart from its bytes.
pub(crate) const STEP: usize = 24;

/// A budget whose unit is the time to scan one byte. It is counted and not measured, so that all
/// replicas refuse the same commands.
#[derive(Debug)]
pub struct Work {
    spent: Cell<u64>,
    budget: Cell<u64>,
}

impl Work {
    /// The budget for a document and arguments of this length together.
    #[must_use]
    #[inline]
    pub fn for_bytes(bytes: usize) -> Self {
        let work = Self {
            spent: Cell::new(0),
            budget: Cell::new(BASE),
        };
        work.grant(bytes);
        work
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
