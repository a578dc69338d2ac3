//! The buffer for the effects of one log entry.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use bailiwick_authority::transactions::PreparedEffects;
use bailiwick_frame::put_request;
use bailiwick_ids::GroupId;
use bailiwick_keyspace::ClockOffset;
use bailiwick_keyspace::stream::Trimmed;

/// Size above which the effects of an entry are given up: a script can produce any amount.
const MAX_BYTES: usize = 1 << 30;

const MULTI: &[u8] = b"*1\r\n$5\r\nMULTI\r\n";
const EXEC: &[u8] = b"*1\r\n$4\r\nEXEC\r\n";

/// An attempt to move a prefix, as both its source and its destination name it.
#[derive(Clone, Debug)]
pub struct MoveAttempt {
    pub prefix: Vec<u8>,
    pub epoch: u64,
    pub attempt: u64,
    pub to: GroupId,
}

/// The effects of a log entry.
#[derive(Clone, Debug, Default)]
pub struct EntryEffects {
    /// Requests in Redis's protocol.
    pub bytes: Vec<u8>,
    /// The database that must be selected before them, and the one that is selected afterwards;
    /// `None` if there are no requests.
    pub databases: Option<(usize, usize)>,
    /// True if they are incomplete, and must not be used.
    pub is_lost: bool,
    /// The moves for which the group has stopped changing keys.
    pub frozen: Vec<MoveAttempt>,
    /// The moves whose keys it has begun to serve.
    pub admitted: Vec<MoveAttempt>,
}

impl EntryEffects {
    /// Whether a sink has nothing to do for them.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.databases.is_none() && self.frozen.is_empty() && self.admitted.is_empty()
    }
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
    /// The size of the effects that were [cut](Effects::cut) from it.
    cut_bytes: usize,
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
    /// See [`EffectsBasis::sent_as_values`].
    sent_as_values: BTreeSet<Box<[u8]>>,
}

/// How the keys of a scratch keyspace relate to those that a replica has when they are committed.
pub(crate) struct EffectsBasis {
    /// The replica may have other values in these, so it cannot repeat a command that names one.
    pub(crate) sent_as_values: BTreeSet<Box<[u8]>>,
    /// Keys that only the replica may still have, with their databases.
    pub(crate) expired: Vec<(usize, Box<[u8]>)>,
    pub(crate) valid_until_ms: i64,
    pub(crate) clock_offset: ClockOffset,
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

    /// Ends an item, and removes the effects so far. If any are lost, the rest of the entry says so too.
    pub(crate) fn cut(&self) -> EntryEffects {
        self.with(|recording| {
            recording.end_item();
            let cut = std::mem::take(&mut recording.entry);
            recording.cut_bytes += cut.bytes.len();
            (recording.entry.is_lost, recording.item_start) = (cut.is_lost, 0);
            cut
        })
    }

    #[inline]
    pub(crate) fn is_on(&self) -> bool {
        self.is_on.get()
    }

    /// Keeps the effects of `work`, which runs in a scratch keyspace, out of the entry's. Returns them if
    /// there is a basis, and they are complete.
    pub(crate) fn apart<R>(
        &self,
        basis: Option<EffectsBasis>,
        work: impl FnOnce() -> R,
    ) -> (R, Option<Box<PreparedEffects>>) {
        let (was_on, of_entry) = (self.is_on.replace(false), self.recording.take());
        if let Some(basis) = &basis {
            self.switch_on(false);
            self.with(|it| it.sent_as_values.clone_from(&basis.sent_as_values));
            for (database, key) in &basis.expired {
                self.delete(*database, key);
            }
        }
        let result = work();
        self.is_on.set(was_on);
        let recording = self.recording.replace(of_entry);
        let complete = recording.filter(|it| !it.entry.is_lost);
        let prepared = complete
            .zip(basis)
            .map(|(recording, basis)| PreparedEffects {
                requests: recording.item_requests,
                databases: recording.entry.databases,
                bytes: recording.entry.bytes,
                sent_as_values: recording.sent_as_values,
                valid_until_ms: basis.valid_until_ms,
                clock_offset: basis.clock_offset,
            });
        (result, prepared.map(Box::new))
    }

    /// Adds requests that were recorded [apart](Effects::apart) to the current item.
    pub(crate) fn repeat(&self, prepared: &PreparedEffects) {
        if let Some(databases) = prepared.databases {
            let put = |out: &mut Vec<u8>| out.extend_from_slice(&prepared.bytes);
            self.with(|recording| recording.append(databases, prepared.requests, put));
        }
    }

    pub(super) fn is_sent_as_value(&self, key: &[u8]) -> bool {
        self.with(|recording| recording.sent_as_values.contains(key))
    }

    pub(crate) fn send_as_value(&self, key: &[u8]) {
        self.with(|recording| recording.sent_as_values.insert(key.into()));
    }

    /// Adds to [`EntryEffects::frozen`].
    pub(crate) fn note_frozen(&self, attempt: MoveAttempt) {
        self.with(|recording| recording.entry.frozen.push(attempt));
    }

    /// Adds to [`EntryEffects::admitted`].
    pub(crate) fn note_admitted(&self, attempt: MoveAttempt) {
        self.with(|recording| recording.entry.admitted.push(attempt));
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
        let put = |out: &mut Vec<u8>| {
            put_request(out, words.iter().copied());
        };
        self.with(|recording| recording.append((database, database), 1, put));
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
    pub(crate) fn lose(&self) {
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
    /// Has `put` add requests that begin in the database `first`, and end in `last`.
    fn append(
        &mut self,
        (first, last): (usize, usize),
        requests: usize,
        put: impl FnOnce(&mut Vec<u8>),
    ) {
        let entry = &mut self.entry;
        entry.is_lost |= self.cut_bytes + entry.bytes.len() > MAX_BYTES;
        if entry.is_lost {
            return;
        }
        let (_, selected) = entry.databases.get_or_insert((first, first));
        if std::mem::replace(selected, last) != first {
            let number = first.to_string();
            let select = [b"SELECT", number.as_bytes()];
            put_request(&mut entry.bytes, select.into_iter());
        }
        put(&mut entry.bytes);
        self.item_requests += requests;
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
