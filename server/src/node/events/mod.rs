//! [`EventRecord`]: what has happened on this node, for operators and as an audit trail.
//!
//! The record is in memory, and another thread keeps a copy in the data directory (`file`). It has two
//! parts of fixed sizes, each with its own `throttle`.
//!
//! *Invariants: recording never waits for the disk. Clients without rights cannot push anything out of
//! the record but other refusals.*

mod event;
mod file;
mod health;
mod query;
#[cfg(test)]
mod tests;
mod throttle;

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bailiwick_runtime::notices::{self, Topic};
use bailiwick_runtime::{Task, blocking};
use bailiwick_settings::clock;
use parking_lot::{Condvar, Mutex, MutexGuard};

pub(crate) use event::{Event, EventKind};
pub(crate) use health::HealthWatch;
pub(crate) use query::EventQuery;

use file::FileState;
use throttle::{Throttle, ThrottleLimits};

/// The limits of a part of the record.
struct PartLimits {
    /// The size of its lines, which take about 200 bytes each.
    bytes_max: usize,
    throttle: ThrottleLimits,
}

const CHANGES: PartLimits = PartLimits {
    bytes_max: 2 << 20,
    throttle: ThrottleLimits {
        repeats: 10,
        varieties: 2000,
    },
};
const REFUSALS: PartLimits = PartLimits {
    bytes_max: 512 << 10,
    throttle: ThrottleLimits {
        repeats: 3,
        varieties: 20,
    },
};
/// The period of the throttles.
const MINUTE: Duration = Duration::from_mins(1);
/// Maximum wait for the file: at a shutdown, and for a purge.
const CLOSING_PATIENCE: Duration = Duration::from_millis(500);
const PURGE_PATIENCE: Duration = Duration::from_secs(10);

/// The events of a node.
#[derive(Default)]
pub(crate) struct EventRecord {
    state: Mutex<RecordState>,
    /// Notified when the thread that writes the file ends.
    written: Condvar,
}

#[derive(Default)]
struct RecordState {
    changes: RecordPart,
    refusals: RecordPart,
    last_sequence: u64,
    /// The first event of the throttles' current minute.
    minute_began: Option<Instant>,
    /// `None` on a node without a disk.
    file: Option<FileState>,
    is_writing: bool,
}

#[derive(Default)]
struct RecordPart {
    /// Oldest first, each with the size of its line.
    events: VecDeque<(Arc<Event>, usize)>,
    bytes: usize,
    throttle: Throttle,
}

impl EventRecord {
    /// Loads the events of earlier runs, and keeps all further ones in this data directory too. To be
    /// called before any is recorded.
    pub(crate) fn keep_in(&self, directory: &Path) {
        let ((file, events), mut state) = (FileState::read(directory), self.state.lock());
        for event in events {
            state.keep(event);
        }
        state.file = Some(file);
    }

    /// Adds an event.
    pub(crate) fn record(self: &Arc<Self>, event: Event) {
        let mut state = self.state.lock();
        if state.offer(event) {
            self.start_writing(&mut state);
        }
    }

    /// Takes the notices of background work, ends a minute that is over, and retries a failed write.
    pub(crate) fn tend(self: &Arc<Self>) {
        let mut state = self.state.lock();
        state.take_notices();
        if state.minute_began.is_some_and(|at| at.elapsed() >= MINUTE) {
            state.end_minute();
        }
        self.start_writing(&mut state);
    }

    /// Adds the last event of this run, and waits briefly for the file.
    pub(crate) fn close(self: &Arc<Self>, last: Event) {
        let mut state = self.state.lock();
        state.take_notices();
        state.end_minute();
        state.add(last);
        self.await_file(&mut state, CLOSING_PATIENCE);
    }

    /// Removes the names of keys that begin with these bytes, also from the file. Blocks.
    ///
    /// # Errors
    /// The file may still have some.
    pub(crate) fn forget(self: &Arc<Self>, head: &[u8]) -> Result<(), String> {
        let mut state = self.state.lock();
        state.refusals.throttle.forget(head);
        for (event, _) in &mut state.refusals.events {
            if event.has_key_under(head) {
                Arc::make_mut(event).key.clear();
            }
        }
        // It also has events that the record has dropped.
        state.file.iter_mut().for_each(FileState::invalidate);
        match self.await_file(&mut state, PURGE_PATIENCE) {
            true => Ok(()),
            false => Err("the file EVENTS could not be replaced; see the status".to_owned()),
        }
    }

    /// Returns the events behind a sequence, in no order, and the last sequence.
    fn after(self: &Arc<Self>, sequence: u64) -> (Vec<Arc<Event>>, u64) {
        self.tend();
        let state = self.state.lock();
        let newer = [&state.changes, &state.refusals]
            .into_iter()
            .flat_map(|part| {
                let newest_first = part.events.iter().rev().map(|it| &it.0);
                newest_first.take_while(|it| it.sequence > sequence)
            });
        (newer.cloned().collect(), state.last_sequence)
    }

    /// Returns whether the file is up to date.
    fn await_file(
        self: &Arc<Self>,
        state: &mut MutexGuard<'_, RecordState>,
        at_most: Duration,
    ) -> bool {
        self.start_writing(state);
        self.written
            .wait_while_for(state, |it| it.is_writing, at_most);
        !state.is_writing && !state.is_due()
    }

    fn start_writing(self: &Arc<Self>, state: &mut RecordState) {
        if state.is_due() && !state.is_writing {
            let this = self.clone();
            state.is_writing = blocking::try_start(move || this.write()).is_ok();
        }
    }

    fn write(&self) {
        let (task, mut state) = (Task::shared("events-file"), self.state.lock());
        while let Some(write) = state.take_write() {
            if MutexGuard::unlocked(&mut state, || task.attempt(|| write.run())).is_err() {
                state.file.iter_mut().for_each(FileState::invalidate);
                break;
            }
        }
        state.is_writing = false;
        self.written.notify_all();
    }
}

impl RecordState {
    fn part_of(&mut self, kind: EventKind) -> (&mut RecordPart, &'static PartLimits) {
        match kind.is_refusal() {
            true => (&mut self.refusals, &REFUSALS),
            false => (&mut self.changes, &CHANGES),
        }
    }

    /// Adds an event; false if it is only counted.
    fn offer(&mut self, mut event: Event) -> bool {
        event.shorten();
        self.minute_began.get_or_insert_with(Instant::now);
        let (part, limits) = self.part_of(event.kind);
        let admitted = part.throttle.admit(event, limits.throttle);
        admitted.map(|event| self.add(event)).is_some()
    }

    fn add(&mut self, mut event: Event) {
        // The clock keeps the sequence rising where a node has lost its file.
        event.stamp(clock::now_us().unsigned_abs().max(self.last_sequence + 1));
        let line = self.keep(event);
        self.file.iter_mut().for_each(|file| file.append(&line));
    }

    /// Puts an event into its part, in place of the oldest ones if need be. Returns its line.
    fn keep(&mut self, event: Event) -> String {
        self.last_sequence = self.last_sequence.max(event.sequence);
        let (line, (part, limits)) = (event.line(), self.part_of(event.kind));
        part.bytes += line.len();
        part.events.push_back((Arc::new(event), line.len()));
        while part.bytes > limits.bytes_max
            && let Some((_, bytes)) = part.events.pop_front()
        {
            part.bytes -= bytes;
        }
        line
    }

    fn take_notices(&mut self) {
        for notice in notices::take() {
            let kind = match notice.topic {
                Topic::Election => EventKind::Election,
                Topic::Move => EventKind::Move,
            };
            let mut event = Event::new(kind, notice.text);
            event.time_ms -= notice.at.elapsed().as_millis() as i64;
            event.result = notice.error.unwrap_or_else(|| "OK".to_owned());
            self.offer(event);
        }
    }

    fn end_minute(&mut self) {
        self.minute_began = None;
        let summaries = self.changes.throttle.take_summaries();
        for summary in summaries.chain(self.refusals.throttle.take_summaries()) {
            self.add(summary);
        }
    }

    fn is_due(&self) -> bool {
        self.file.as_ref().is_some_and(FileState::is_due)
    }

    fn take_write(&mut self) -> Option<file::FileWrite> {
        let events = self.changes.events.iter().chain(&self.refusals.events);
        let file = self.file.as_mut().filter(|it| it.is_due())?;
        Some(file.take_write(|| events.map(|it| it.0.line()).collect()))
    }
}
