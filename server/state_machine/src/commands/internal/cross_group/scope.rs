//! [`KeyScope`]: notices the keys that a transaction's steps use without having named them.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use bailiwick_authority::transactions::MANY_KEYS;
use bailiwick_frame::Args;
use bailiwick_ids::GroupId;
use bailiwick_keyspace::key_maps::{MapByKey, SetOfKeys};

use crate::commands::{Command, Keys, lookup_logged, sort_patterns};

/// Number of uses of keys after the first missing one, and bytes of missing keys, at which a step is
/// ended.
const MAX_GUESSES: usize = 100_000;
const MAX_MISSING_BYTES: usize = 4 << 20;
/// Where a rehearsal can find the keys, a run guesses only this often, and for each key that it has.
const FEW_GUESSES: usize = 2 * MANY_KEYS;
const GUESSES_PER_KEY: usize = 4;

/// The keys whose values are at hand.
///
/// A step that uses another key finds it absent and goes on, so that one attempt learns of many keys.
/// Nothing of such an attempt counts.
#[derive(Default)]
pub struct KeyScope<'a> {
    known: SetOfKeys<&'a [u8]>,
    /// The keys that are used through calls, and their groups.
    pub(super) called: MapByKey<&'a [u8], GroupId>,
    /// True in a rehearsal, which can get any key that a command names.
    is_open: bool,
    /// True if another attempt can give scripts the keys of all groups.
    pub(super) may_list: bool,
    /// True if the steps are scripts, whose next attempt can be rehearsed.
    pub(super) may_rehearse: bool,
    deviation: RefCell<Option<Deviation>>,
    missing: RefCell<BTreeSet<Box<[u8]>>>,
    guesses: Cell<usize>,
    missing_bytes: Cell<usize>,
}

/// A reason beside missing keys why a run of the decider's steps does not count.
#[derive(PartialEq, Eq)]
pub(super) enum Deviation {
    NeedsAllKeys,
    Undone { step: usize, error: String },
    Mismatch,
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
            // A vector knows its length, so the table is allocated once.
            known: SetOfKeys::from_iter(Vec::from_iter(known)),
            ..Self::default()
        }
    }

    /// The scope of a rehearsal. The missing keys are exactly those that patterns of SORT use.
    pub(super) fn open() -> Self {
        Self {
            is_open: true,
            ..Self::default()
        }
    }

    /// Notes a deviation. The first one counts, since it may cause the others.
    pub(super) fn deviate(&self, deviation: Deviation) {
        self.deviation.borrow_mut().get_or_insert(deviation);
    }

    pub(super) fn take_deviation(&self) -> Option<Deviation> {
        self.deviation.take()
    }

    /// Asks for an attempt in which listings are calls. False if there can be none.
    pub(crate) fn ask_for_all_keys(&self) -> bool {
        if self.may_list {
            self.deviate(Deviation::NeedsAllKeys);
        }
        self.may_list
    }

    /// Notes the use of the keys that a command names. False if the step has to end.
    pub(crate) fn admits_keys(&self, command: &Command, args: Args<'_>) -> bool {
        let mut keys = command.keys.indexes(args).map(|at| args.arg(at));
        self.is_open || keys.all(|key| self.called.contains_key(key) || self.admits_uncalled(key))
    }

    /// Notes the use of a key's value. False if the key is called, or the step has guessed for long
    /// enough.
    pub(crate) fn admits(&self, key: &[u8]) -> bool {
        if self.called.contains_key(key) {
            self.deviate(Deviation::Mismatch);
            return false;
        }
        self.admits_uncalled(key)
    }

    fn admits_uncalled(&self, key: &[u8]) -> bool {
        let mut missing = self.missing.borrow_mut();
        if !self.known.contains(key) && missing.insert(key.into()) {
            self.missing_bytes.set(self.missing_bytes.get() + key.len());
        }
        self.guesses
            .set(self.guesses.get() + usize::from(!missing.is_empty()));
        !self.is_exhausted()
    }

    /// Whether the steps have guessed for long enough.
    pub(super) fn is_exhausted(&self) -> bool {
        let max_guesses = match self.may_rehearse {
            true => MAX_GUESSES.min(FEW_GUESSES + GUESSES_PER_KEY * self.known.len()),
            false => MAX_GUESSES,
        };
        self.guesses.get() > max_guesses || self.missing_bytes.get() > MAX_MISSING_BYTES
    }

    pub(super) fn take_missing(&self) -> BTreeSet<Box<[u8]>> {
        self.missing.take()
    }
}
