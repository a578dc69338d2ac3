//! [`KeyScope`]: notices the keys that a transaction's steps use without having named them.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, HashSet};

use bailiwick_frame::Args;

use crate::commands::{Command, Keys, lookup_logged, sort_patterns};

/// Number of uses of keys after the first missing one, and bytes of missing keys, at which a step is
/// ended.
const MAX_GUESSES: usize = 100_000;
const MAX_MISSING_BYTES: usize = 4 << 20;

/// The keys whose values are at hand.
///
/// A step that uses another key finds it absent and goes on, so that one attempt learns of many keys.
/// Nothing of such an attempt counts.
pub struct KeyScope<'a> {
    known: HashSet<&'a [u8]>,
    missing: RefCell<BTreeSet<Box<[u8]>>>,
    guesses: Cell<usize>,
    missing_bytes: Cell<usize>,
}

/// Whether a request may use keys that it does not name.
#[must_use]
pub fn finds_keys(command: &Command, args: Args<'_>) -> bool {
    command.runs_script() && command.keys != Keys::None
        || matches!(command.keys, Keys::Sorted { .. }) && !sort_patterns(args).is_empty()
}

/// Whether a request only reads, and may use keys that it does not name. Replicas need not agree on
/// which keys these are.
pub(crate) fn finds_keys_to_read(command: &Command, args: Args<'_>) -> bool {
    match command.keys {
        Keys::Inner { at } => {
            let inner = args.from(at.into());
            !inner.is_empty() && lookup_logged(inner).is_ok_and(|it| finds_keys_to_read(&it, inner))
        }
        _ => !command.is_write() && finds_keys(command, args),
    }
}

impl<'a> KeyScope<'a> {
    pub(super) fn new(known: impl Iterator<Item = &'a [u8]>) -> Self {
        Self {
            known: known.collect(),
            missing: RefCell::default(),
            guesses: Cell::new(0),
            missing_bytes: Cell::new(0),
        }
    }

    /// Notes the use of a key. False if the step has guessed for long enough.
    pub(in crate::commands) fn admits(&self, key: &[u8]) -> bool {
        let mut missing = self.missing.borrow_mut();
        if !self.known.contains(key) && missing.insert(key.into()) {
            self.missing_bytes.set(self.missing_bytes.get() + key.len());
        }
        self.guesses
            .set(self.guesses.get() + usize::from(!missing.is_empty()));
        self.guesses.get() <= MAX_GUESSES && self.missing_bytes.get() <= MAX_MISSING_BYTES
    }

    pub(super) fn take_missing(&self) -> BTreeSet<Box<[u8]>> {
        self.missing.take()
    }
}
