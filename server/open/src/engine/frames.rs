//! Frames in and out, and the merging of what they bring.

use bailiwick_frame::ErrorCode;

use super::Engine;
use super::differences::Marks;
use super::persistence::Held;
use crate::codec::Input;
use crate::config::NodeId;
use crate::injected_bug::Bug;
use crate::journal::Record;
use crate::key::Key;
use crate::state::{Delta, ExpiredTallies, Slot, Value};
use crate::trace::TraceContext;
use crate::wire::{Header, Message};

impl Engine {
    /// Handles a frame. Frames may be lost, repeated and late, but one that was sent to an earlier
    /// run of this node must not be passed in.
    pub fn receive(&mut self, from: NodeId, frame: &[u8]) {
        if self.read_frame(from, frame).is_none() {
            self.counters.damaged += 1;
        }
        self.set_trace(None);
        self.pump();
    }

    /// Takes out the frames to send. Most have at most 256 KiB, but a key is never split.
    pub fn drain_frames(&mut self, each: &mut dyn FnMut(NodeId, Vec<u8>)) {
        self.outbox.close_all();
        for (to, frame) in self.outbox.closed.drain(..) {
            self.counters.bytes_sent += frame.len() as u64;
            each(to, frame);
        }
    }

    /// Sends a message to any node, including this one.
    pub(super) fn send(&mut self, to: NodeId, message: Message, id: u64, body: &[u8]) {
        if to == self.me() {
            self.requests
                .to_self
                .push_back((message, id, body.to_vec()));
        } else {
            self.outbox.send(to, message, id, body);
        }
    }

    /// Merges keys with their deltas. Returns how many have changed, and whether all were taken.
    pub(super) fn merge_all(
        &mut self,
        mut input: Input<'_>,
        only_removals: bool,
    ) -> Option<(u64, bool)> {
        let (mut changed, mut is_whole) = (0, true);
        while !input.is_done() {
            let start = input.0;
            let key = Key::decode(&mut input, self.config.id)?;
            let mut delta = Delta::decode(&mut input)?;
            let damaged = delta.drop_damaged();
            self.counters.damaged += damaged as u64;
            let is_refused = self.is_disk_behind()
                || only_removals && !delta.versions.iter().all(|it| it.1.is_removal());
            is_whole &= damaged == 0 && !is_refused;
            if !is_refused {
                let record = &start[..start.len() - input.0.len()];
                changed += u64::from(self.merge(&key, delta, record));
            }
        }
        Some((changed, is_whole))
    }

    pub(super) fn is_out_of_memory(&self) -> bool {
        self.refusal
            .as_ref()
            .is_some_and(|error| ErrorCode::of(error) == ErrorCode::OutOfMemory)
    }

    /// Handles a message of the current epoch.
    pub(super) fn dispatch(
        &mut self,
        from: NodeId,
        message: Message,
        id: u64,
        body: Input<'_>,
        marks: &Marks,
    ) -> Option<()> {
        match message {
            Message::Heartbeat => self.on_heartbeat(from, body)?,
            Message::Merge => self.on_merge(from, id, body, marks)?,
            Message::Transfer => {
                self.on_merge(from, id, body, marks)?;
                self.journal.must_sync = true;
            }
            Message::Stored => {
                self.on_write_stored(from, id);
                self.on_transfer_stored(id);
            }
            Message::Read => self.on_read(from, id, body, marks)?,
            Message::Copy => self.on_copy(from, id, body, marks)?,
            Message::Compare => self.on_compare(from, id, body)?,
            Message::Fetch => self.on_fetch(from, id, body, marks)?,
            Message::Digests | Message::Repair => {
                self.on_comparison(from, message, id, body, marks)?
            }
            Message::List => self.on_list(from, id, body)?,
            Message::Listed => self.on_listed(from, id, body)?,
            Message::Watch => self.on_watch(from, id, body)?,
            Message::Watching => self.on_watching(from, id, body)?,
            Message::Fence => self.on_fence(from, id, body)?,
            Message::Fenced => self.on_fenced(from, id, body.0),
            Message::Forget => self.on_forget(from, id, body.0),
            Message::Forward
            | Message::Reply
            | Message::AskClock
            | Message::Clock
            | Message::Marked
            | Message::Traced => {}
        }
        Some(())
    }

    fn read_frame(&mut self, from: NodeId, frame: &[u8]) -> Option<()> {
        let (header, mut input) = Header::open(frame)?;
        self.check_for_rollback(header.fence);
        let is_new = self.peers.entry(from).or_default().note_frame(header);
        let is_fenced = self
            .outbox
            .fences
            .get(&from)
            .is_some_and(|it| header.generation < *it);
        let is_member = self.config.has(from) || header.epoch > self.config.epoch;
        let takes_versions = is_member
            && self.config.has(self.me())
            && (!is_fenced || Bug::OldFramesAccepted.is_on());
        let mut trace = None;
        while !input.is_done() {
            self.set_trace(trace.take());
            let (message, id, mut body) = Message::decode(&mut input)?;
            let (marks, message) = match message {
                Message::Marked => Marks::unwrap(&mut body, self.config.id)?,
                _ => (Marks::default(), message),
            };
            match message {
                Message::Forward if is_new || Bug::ForwardExecutedTwice.is_on() => {
                    self.on_forward(from, id, header.epoch, body)?
                }
                Message::Traced => {
                    trace = Some(TraceContext {
                        trace_id: body.array()?,
                        span_id: id.try_into().ok()?,
                    });
                }
                Message::Reply => self.on_reply(id, body.0),
                Message::AskClock => self.on_ask_clock(from, id, body)?,
                Message::Clock => self.on_clock(from, id, body)?,
                Message::Heartbeat | Message::Watch if !is_new => {}
                Message::Merge | Message::Transfer | Message::Copy | Message::Repair
                    if !takes_versions => {}
                _ if header.epoch == self.config.epoch => {
                    self.dispatch(from, message, id, body, &marks)?
                }
                // A leaving node that has reported to be empty must stay so.
                Message::Merge if !self.config.takes_keys(self.me()) => {}
                Message::Merge => self.on_merge(from, 0, body, &marks)?,
                _ => {}
            }
        }
        Some(())
    }

    fn on_merge(&mut self, from: NodeId, id: u64, body: Input<'_>, marks: &Marks) -> Option<()> {
        let (_, is_stored) = self.merge_all(body, self.refusal.is_some())?;
        self.trace_copy(is_stored);
        if is_stored {
            self.note_merged(from, marks);
            if id != 0 && !self.has_too_many_waiting() {
                self.hold(Held::Send(from, Message::Stored, id, Vec::new()));
            }
        }
        Some(())
    }

    /// Merges a delta, which `record` encodes with its key. Returns whether the key has changed.
    fn merge(&mut self, key: &Key, delta: Delta<'_>, record: &[u8]) -> bool {
        let notes = delta.versions.iter().filter(|(_, version)| {
            matches!(&version.value, Value::Removed(it) if it.series.actor == self.options.actor)
        });
        let (noted, mut expired) = (notes.map(|it| it.0).collect::<Vec<_>>(), None);
        let is_changed = self.store.update(key, |entry| {
            expired = entry.state.expired_tallies(&delta, self.now.unix_ms);
            entry.state.merge(delta);
        });
        if is_changed {
            self.journal.append(Record::Merge, record);
            self.forgetting.note_change(key);
            self.settle_counters(key, expired.as_ref(), &noted);
        }
        is_changed
    }

    /// Writes what only this node can conclude from a merge: that a total includes increments that
    /// have expired, or that the `noted` removals have ended its own series.
    fn settle_counters(&mut self, key: &Key, expired: Option<&ExpiredTallies>, noted: &[Slot<'_>]) {
        let revived = expired.and_then(|it| Some(it.revived_in(&self.store.get(key)?.state)));
        let (revived, mut delta) = (revived.unwrap_or_default(), Vec::new());
        if revived.is_empty() && noted.is_empty() {
            return;
        }
        self.edit(key, &mut delta, &mut |edit| {
            for (slot, tally) in &revived {
                edit.write(*slot, Value::Removed((*tally).into()));
            }
            noted.iter().for_each(|slot| edit.drop_own_notes(*slot));
        });
        self.spread(key, 0, &delta, true);
    }
}
