//! Journal and snapshots, what waits for the disk, and disks that have gone back in time.

use smallvec::SmallVec;

use super::requests::Origin;
use super::{BATCH_BYTES, Engine, UNCERTAIN};
use crate::codec::{Input, put_numbers};
use crate::config::NodeId;
use crate::injected_bug::Bug;
use crate::journal::{Flush, NOTE, NodeNote, Record, put_record, read_records};
use crate::key::Key;
use crate::state::{Slot, Version};
use crate::status::Counters;
use crate::steady_time::SteadyTime;
use crate::wire::Message;

/// What happens when the journal is on disk.
pub(super) enum Held {
    Reply(Origin, SmallVec<u8, 24>),
    Send(NodeId, Message, u64, Vec<u8>),
    /// Frames carry this generation from then on.
    Generation(u64),
}

impl Engine {
    /// Reads the snapshot or one of the journals after it, in order and before all other calls.
    /// Damaged records are skipped and counted. Returns the length without a torn tail.
    pub fn restore(&mut self, bytes: &[u8]) -> usize {
        let end = read_records(bytes, |record| {
            if record
                .and_then(|(record, body)| self.replay(record, Input(body)))
                .is_none()
            {
                self.counters.damaged += 1;
            }
        });
        if self.counters.damaged > 0 {
            self.note_loss();
        }
        self.resume_steady_time();
        self.forgetting.has_restored_keys = self.store.len > 0;
        self.update_report();
        end
    }

    /// Tells, after [`Engine::restore`], that the files are a copy. The others may run on earlier
    /// copies, and would all discard their keys if they heard which generations they had reached.
    /// The copy may also lack writes that the node has confirmed since it was made.
    pub fn note_copied(&mut self) {
        self.outbox.fences.clear();
        self.note_loss();
        self.record_node();
    }

    /// The events since the start.
    pub fn counters(&self) -> Counters {
        self.counters
    }

    /// Appends the bytes that are to be added to the journal.
    pub fn take_journal(&mut self, into: &mut Vec<u8>) -> Flush {
        if into.is_empty() {
            std::mem::swap(into, &mut self.journal.unwritten);
        }
        into.append(&mut self.journal.unwritten);
        Flush {
            position: self.journal.position,
            must_sync: std::mem::take(&mut self.journal.must_sync),
        }
    }

    /// Tells that the journal is on disk up to the position of a [`Flush`].
    pub fn persisted(&mut self, position: u64) {
        assert!(
            position <= self.journal.position,
            "position {position} was never given out"
        );
        self.journal.set_persisted(position);
        self.traces.note_persisted(position);
        while self.held.front().is_some_and(|it| it.0 <= position)
            && let Some((_, _, held)) = self.held.pop_front()
        {
            self.release(held);
        }
        self.pump();
    }

    /// Appends a piece of a snapshot, which starts at cursor 0, and returns the next cursor. Keys
    /// may change in between: the snapshot replaces the journal from before its first piece.
    pub fn snapshot(&self, cursor: usize, into: &mut Vec<u8>) -> Option<usize> {
        let (limit, mut body) = (into.len() + BATCH_BYTES, Vec::new());
        if cursor == 0 {
            for _ in 0..2 {
                put_record(into, Record::Merge, &self.note());
                put_record(into, Record::Node, &self.node_record());
            }
        }
        for (index, range) in self.store.ranges.iter().enumerate().skip(cursor) {
            if into.len() >= limit {
                return Some(index);
            }
            for entry in &range.entries {
                body.clear();
                entry.encode(&mut body);
                put_record(into, Record::Merge, &body);
            }
        }
        None
    }

    /// Does something as soon as all that is in the journal now is on disk.
    pub(super) fn hold(&mut self, held: Held) {
        self.hold_until(self.deadline_ms(), held);
    }

    pub(super) fn hold_until(&mut self, deadline_ms: u64, held: Held) {
        if self.journal.persisted == self.journal.position || Bug::AcknowledgedBeforeDisk.is_on() {
            self.release(held);
        } else {
            self.held
                .push_back((self.journal.position, deadline_ms, held));
        }
    }

    pub(super) fn expire_held(&mut self) {
        let (now_ms, mut origins) = (self.timeout_clock_ms(), Vec::new());
        self.held.retain(|(_, deadline_ms, held)| {
            if let (Held::Reply(origin, _), true) = (held, *deadline_ms <= now_ms) {
                origins.push(*origin);
            }
            *deadline_ms > now_ms
        });
        origins
            .into_iter()
            .for_each(|it| self.refuse(it, UNCERTAIN));
    }

    pub(super) fn record_node(&mut self) {
        if self.config.has(self.me()) {
            // The note is first, because a record without one stands for a node without losses.
            self.journal.append_twice(Record::Merge, &self.note());
            self.journal.append_twice(Record::Node, &self.node_record());
            self.journal.must_sync = true;
            self.timekeeping.recorded_steady = self.steady_note();
            self.timekeeping.recorded =
                (self.clock.memory, self.journal.position, self.now.steady_ms);
        }
    }

    /// Makes the disk forget what it has of a key, in favour of what the store has.
    pub(super) fn record_replacement(&mut self, key: &Key) {
        let mut body = Vec::new();
        match self.store.get(key) {
            Some(entry) => entry.encode(&mut body),
            None => key.encode(&mut body),
        }
        self.journal.append_twice(Record::Replace, &body);
    }

    /// Drops versions of a key as if they had never arrived. Returns whether there were any.
    pub(super) fn discard(&mut self, key: &Key, test: &dyn Fn(Slot<'_>, &Version) -> bool) -> bool {
        self.forgetting.note_change(key);
        self.store.update(key, |entry| {
            entry.state.discard(entry.state.dots_where(test))
        })
    }

    pub(super) fn set_complete(&mut self, is_complete: bool) {
        for (index, range) in self.store.ranges.iter_mut().enumerate() {
            range.is_complete = is_complete && self.placement.owns(self.options.node, index);
        }
        self.peers
            .values_mut()
            .for_each(|peer| peer.is_compared = false);
    }

    /// A peer knows of a vote that this node does not remember, so the disk has gone back. Any
    /// version from before that vote may since have been removed and forgotten by all others.
    pub(super) fn check_for_rollback(&mut self, fence: u64) {
        if fence <= self.forgetting.generation {
            return;
        }
        // An only copy is better kept: somebody has restored it on purpose.
        if self.forgetting.has_restored_keys
            && self.config.copies > 1
            && !Bug::RollbackIgnored.is_on()
        {
            let entries = self.store.ranges.iter().flat_map(|range| &range.entries);
            let actor = self.options.actor;
            for key in entries.map(|entry| entry.key.clone()).collect::<Vec<_>>() {
                if self.discard(&key, &|_, it| it.time_us < fence && it.dot.actor != actor) {
                    self.record_replacement(&key);
                }
            }
            self.counters.rollbacks += 1;
            self.note_loss();
            self.restart_anti_entropy();
        }
        self.forgetting.generation = fence;
        self.record_node();
        self.release(Held::Generation(fence));
    }

    fn release(&mut self, held: Held) {
        match held {
            Held::Reply(origin, reply) => self.reply(origin, &reply),
            Held::Send(to, message, id, body) => self.send(to, message, id, &body),
            Held::Generation(generation) => {
                self.outbox.close_all();
                self.outbox.header.generation = self.outbox.header.generation.max(generation);
            }
        }
    }

    fn node_record(&self) -> Vec<u8> {
        let complete = self.store.ranges.iter().filter(|it| it.is_complete).count();
        let mut body = vec![(complete == self.placement.ranges_of(self.me())).into()];
        put_numbers(
            &mut body,
            &[
                self.config.epoch,
                self.forgetting.generation,
                self.store.newest_us,
            ],
        );
        self.put_fences(&mut body);
        body
    }

    fn note(&self) -> Vec<u8> {
        let note = NodeNote {
            has_lost: self.may_have_lost(),
            visible: self.clock.memory,
            steady: self.steady_note(),
        };
        note.encode()
    }

    fn replay_note(&mut self, body: Input<'_>) -> Option<()> {
        let note = NodeNote::decode(body)?;
        self.has_lost = Some(note.has_lost);
        self.clock.resume(note.visible);
        self.timekeeping.recorded.0 = note.visible;
        self.timekeeping.recorded_steady = note.steady;
        // This stays if the note is from below level 8.
        self.steady = SteadyTime::without_offset(self.clock.now());
        Some(())
    }

    fn replay(&mut self, record: Record, mut body: Input<'_>) -> Option<()> {
        if let (Record::Merge, Some(note)) = (record, body.0.strip_prefix(NOTE)) {
            return self.replay_note(Input(note));
        }
        if let Record::Node = record {
            self.has_lost.get_or_insert(false);
            let (is_complete, epoch) = (body.flag()?, body.number()?);
            self.forgetting.generation = self.forgetting.generation.max(body.number()?);
            self.outbox.header.generation = self.forgetting.generation;
            self.store.newest_us = self.store.newest_us.max(body.number()?);
            self.outbox.fences.clear();
            self.raise_fences(body)?;
            self.set_complete(is_complete && epoch == self.config.epoch);
            return Some(());
        }
        self.counters.damaged += self.store.replay(record, body, self.config.id)? as u64;
        Some(())
    }
}
