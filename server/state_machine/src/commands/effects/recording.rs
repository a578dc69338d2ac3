//! The buffer for the effects of one log entry.

use std::cell::{Cell, RefCell};

use bailiwick_frame::put_request;
use bailiwick_keyspace::stream::Trimmed;

/// Size above which the effects of an entry are given up: a script can produce any amount.
const MAX_BYTES: usize = 1 << 30;

const MULTI: &[u8] = b"*1\r\n$5\r\nMULTI\r\n";
const EXEC: &[u8] = b"*1\r\n$4\r\nEXEC\r\n";

/// The effects of a log entry.
#[derive(Debug, Default)]
pub struct EntryEffects {
    /// Requests in Redis's protocol.
    pub bytes: Vec<u8>,
    /// The database that must be selected before them, and the one that is selected afterwards;
    /// `None` if there are no requests.
    pub databases: Option<(usize, usize)>,
    /// True if they are incomplete, and must not be used.
    pub is_lost: bool,
}

/// Collects effects. Its methods do nothing unless it is on.
#[derive(Debug, Default)]
pub struct Effects {
    is_on: Cell<bool>,
    recording: RefCell<Option<Box<Recording>>>,
}

#[derive(Debug, Default)]
struct Recording {
    entry: EntryEffects,
    /// Offset and number of the requests of the current command, transaction or script.
    item_start: usize,
    item_requests: usize,
    /// Number of counted changes whose effects have been recorded.
    accounted: u64,
    with_functions: bool,
    /// What the running command has trimmed from a stream, which its reply does not tell.
    trimmed: Trimmed,
    /// True if the running command has created a sketch.
    has_new_sketch: bool,
}

/// A position within an item, to which a script that is undone returns.
#[derive(Clone, Copy, Default)]
pub(crate) struct EffectsMark {
    len: usize,
    databases: Option<(usize, usize)>,
    item_requests: usize,
}

impl Effects {
    /// Starts recording; `with_functions` includes changes of function libraries.
    pub(crate) fn switch_on(&self, with_functions: bool) {
        self.is_on.set(true);
        self.recording.replace(Some(Box::new(Recording {
            with_functions,
            ..Recording::default()
        })));
    }

    /// Stops recording, and returns the effects.
    pub(crate) fn take(&self) -> EntryEffects {
        self.end_item();
        self.is_on.set(false);
        self.recording.take().unwrap_or_default().entry
    }

    #[inline]
    pub(crate) fn is_on(&self) -> bool {
        self.is_on.get()
    }

    /// Records nothing of `work`, which changes no key of the group.
    pub(crate) fn paused<R>(&self, work: impl FnOnce() -> R) -> R {
        let was_on = self.is_on.replace(false);
        let result = work();
        self.is_on.set(was_on);
        result
    }

    /// Records that a key was removed.
    pub(crate) fn delete(&self, database: usize, key: &[u8]) {
        self.push(database, &[b"UNLINK", key]);
    }

    /// Keeps the result of a trim for the rule of the running command.
    pub(crate) fn note_trim(&self, trimmed: Trimmed) {
        self.with(|recording| recording.trimmed = trimmed);
    }

    pub(super) fn take_trim(&self) -> Trimmed {
        self.with(|recording| std::mem::take(&mut recording.trimmed))
    }

    /// Tells the rule of the running command that it has created a sketch.
    pub(crate) fn note_new_sketch(&self) {
        self.with(|recording| recording.has_new_sketch = true);
    }

    pub(super) fn take_new_sketch(&self) -> bool {
        self.with(|recording| std::mem::take(&mut recording.has_new_sketch))
    }

    /// Records a request.
    pub(crate) fn push(&self, database: usize, words: &[&[u8]]) {
        self.with(|recording| recording.push(database, words));
    }

    /// Ends a command, transaction or script. Readers of a replica see all its effects or none.
    #[inline]
    pub(crate) fn end_item(&self) {
        self.with(Recording::end_item);
    }

    pub(crate) fn mark(&self) -> EffectsMark {
        self.with(|recording| EffectsMark {
            len: recording.entry.bytes.len(),
            databases: recording.entry.databases,
            item_requests: recording.item_requests,
        })
    }

    pub(crate) fn roll_back(&self, mark: EffectsMark) {
        self.with(|recording| {
            recording.entry.bytes.truncate(mark.len);
            recording.entry.databases = mark.databases;
            recording.item_requests = mark.item_requests;
        });
    }

    /// Records that there was a change that no request describes.
    pub(super) fn lose(&self) {
        self.with(|recording| recording.entry.is_lost = true);
    }

    pub(super) fn accounted(&self) -> u64 {
        self.with(|recording| recording.accounted)
    }

    pub(crate) fn account_for(&self, changes: u64) {
        self.with(|recording| recording.accounted = recording.accounted.wrapping_add(changes));
    }

    pub(super) fn wants_functions(&self) -> bool {
        self.with(|recording| recording.with_functions)
    }

    #[inline]
    fn with<R: Default>(&self, work: impl FnOnce(&mut Recording) -> R) -> R {
        if !self.is_on() {
            return R::default();
        }
        let mut recording = self.recording.borrow_mut();
        recording.as_deref_mut().map(work).unwrap_or_default()
    }
}

impl Recording {
    fn push(&mut self, database: usize, words: &[&[u8]]) {
        let entry = &mut self.entry;
        entry.is_lost |= entry.bytes.len() > MAX_BYTES;
        if entry.is_lost {
            return;
        }
        let (_, selected) = entry.databases.get_or_insert((database, database));
        if std::mem::replace(selected, database) != database {
            let number = database.to_string();
            let select = [b"SELECT", number.as_bytes()];
            put_request(&mut entry.bytes, select.into_iter());
        }
        put_request(&mut entry.bytes, words.iter().copied());
        self.item_requests += 1;
    }

    #[cold]
    fn end_item(&mut self) {
        let bytes = &mut self.entry.bytes;
        if std::mem::take(&mut self.item_requests) > 1 {
            bytes.splice(self.item_start..self.item_start, MULTI.iter().copied());
            bytes.extend_from_slice(EXEC);
        }
        self.item_start = bytes.len();
    }
}
