//! [`CountersMark`]: takes back what the steps of a transaction have recorded beside the state.

use std::cell::Cell;

use super::effects::EffectsMark;
use super::{Counters, ScriptCalls};

/// The [`Counters`] at the beginning of steps that may be undone.
#[must_use = "it holds the earlier records of scripts until it is ended"]
pub(crate) struct CountersMark<'a> {
    counters: &'a Counters,
    counts: [(&'a Cell<u64>, u64); 6],
    effects: EffectsMark,
    key_changes: usize,
    published: usize,
    called: Option<Box<ScriptCalls>>,
    denials: usize,
}

impl<'a> CountersMark<'a> {
    pub(crate) fn new(counters: &'a Counters) -> Self {
        let counts = [
            &counters.hits,
            &counters.misses,
            &counters.expired,
            &counters.expired_fields,
            &counters.expired_by_writes,
            &counters.changes,
        ];
        Self {
            counters,
            counts: counts.map(|it| (it, it.get())),
            effects: counters.effects.mark(),
            key_changes: counters.key_changes.len(),
            published: counters.published.borrow().len(),
            called: counters.calls.begin_script(),
            denials: counters.calls.denials(),
        }
    }

    /// Keeps what was recorded since.
    pub(crate) fn keep(self) {
        self.counters.calls.keep(self.called, &Ok(()));
    }

    /// Drops it, so that no subscriber, monitor or Redis replica learns of the steps.
    pub(crate) fn roll_back(self) {
        let counters = self.counters;
        self.counts.iter().for_each(|(it, before)| it.set(*before));
        counters.effects.roll_back(self.effects);
        (counters.key_changes).with_list(|list| list.truncate(self.key_changes));
        counters.published.borrow_mut().truncate(self.published);
        counters.calls.undo(self.called);
        counters.calls.drop_denials(self.denials);
    }
}
