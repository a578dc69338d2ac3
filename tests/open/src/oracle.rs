//! What must be in the prefix and what must not, judged only by what clients were told.
//!
//! Every write adds an *item* that can be recognized later: a string, an element, or an increment
//! by a power of 4, which leaves room to see it counted twice. A request without an answer may have
//! taken effect, or may do so later.

use std::collections::{BTreeMap, BTreeSet};

/// The counter that is also removed as a whole.
pub(crate) const TAKEN_KEY: &str = "c1";

/// What is known of one item.
#[derive(Clone, Copy, Default)]
pub(crate) struct Item {
    /// Additions that were submitted and not refused.
    pub additions: u32,
    /// An addition was acknowledged, and no acknowledged removal can have seen it.
    pub is_added: bool,
    /// A removal was acknowledged that saw it.
    pub is_removed: bool,
    /// Removals that were submitted, and those among them that have no definite answer.
    pub removals: u32,
    pub open_removals: u32,
}

impl Item {
    fn must_exist(self) -> bool {
        self.is_added && self.open_removals == 0
    }

    fn must_not_exist(self) -> bool {
        self.additions == 0 || self.additions == 1 && self.is_removed
    }
}

#[derive(Default)]
pub(crate) struct Oracle {
    /// The items of each key, by their number.
    pub keys: BTreeMap<String, Vec<Item>>,
    /// R + W > COPIES, and no disk has gone back unnoticed.
    pub checks_reads: bool,
    /// Removals of `TAKEN_KEY` without a definite answer. They may have seen any increment.
    pub open_takes: u32,
}

impl Oracle {
    pub(crate) fn items(&mut self, key: &str) -> &mut Vec<Item> {
        self.keys.entry(key.to_owned()).or_default()
    }

    /// Checks the items that a read has found. `before` is what was known when it began.
    pub(crate) fn check(
        &self,
        key: &str,
        before: &[Item],
        found: &BTreeSet<usize>,
    ) -> Result<(), String> {
        let now = &self.keys[key];
        if found.last().is_some_and(|last| *last >= now.len()) {
            return Err(format!("{key} has an item that nobody wrote: {found:?}"));
        }
        for (number, (before, now)) in before.iter().zip(now).enumerate() {
            let is_untouched =
                before.removals == now.removals && (key != TAKEN_KEY || self.open_takes == 0);
            if !found.contains(&number) && before.must_exist() && is_untouched {
                return Err(format!("{key} has lost the acknowledged item {number}"));
            }
            if found.contains(&number)
                && before.must_not_exist()
                && now.must_not_exist()
                && before.additions == now.additions
            {
                return Err(format!(
                    "{key} has item {number}, which was removed or refused"
                ));
            }
        }
        Ok(())
    }

    /// Checks whether a listing was right to leave out a key.
    pub(crate) fn check_unlisted(&self, key: &str, before: &[Item]) -> Result<(), String> {
        self.check(key, before, &BTreeSet::new())
            .map_err(|violation| format!("in a listing, {violation}"))
    }
}
