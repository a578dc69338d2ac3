//! The published messages for one other node, until it has confirmed them. No I/O, no clock.
//!
//! *Invariant: a message is confirmed, or a notice that names its channel is sent before any later
//! message.* The other node then disconnects the channel's subscribers. This ends with the process,
//! and builds below level 8 get no notices.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::mem;

use bytes::Bytes;

use super::wire::{self, LoggedMessage, PeerMessage, SeriesNote};

/// Maximum memory of the waiting messages. Other nodes' outboxes share their payloads.
const WAITING_MAX_BYTES: u64 = 256 << 20;
/// Memory of a waiting message besides its bytes.
const ENTRY_BYTES: u64 = 160;
/// Limits on the number and the length of notices. Beyond them, one notice stands for all channels.
const NOTICES_MAX: usize = 1024;
const NOTICE_MAX_BYTES: usize = 1024;

#[derive(Default)]
pub(super) struct Outbox {
    /// Number of payloads that precede `in_flight`.
    settled: u64,
    in_flight: VecDeque<SentPayload>,
    notices: BTreeSet<Bytes>,
    waiting: VecDeque<WaitingMessage>,
    waiting_bytes: u64,
    /// The waiting bytes of each channel, by its notice.
    channel_bytes: HashMap<Bytes, u64>,
    /// Number of dropped messages that the node's statistics do not include yet.
    pub(super) dropped: u64,
}

struct SentPayload {
    payload: Bytes,
    /// The offset of its end in the session.
    end: u64,
}

struct WaitingMessage {
    payload: Bytes,
    /// What is sent instead if it is dropped.
    notice: Bytes,
}

impl WaitingMessage {
    fn memory_bytes(&self) -> u64 {
        ENTRY_BYTES + (self.payload.len() + self.notice.len()) as u64
    }
}

/// Sends a payload, and returns the offset of its end; `None` if it has to wait.
pub(super) trait Transmit: FnMut(&Bytes) -> Option<u64> {}

impl<F: FnMut(&Bytes) -> Option<u64>> Transmit for F {}

impl Outbox {
    /// Sends a message, or lets it wait. A channel whose waiting messages exceed `channel_limit`
    /// bytes loses them; 0 is no limit.
    pub(super) fn add(&mut self, payload: Bytes, channel_limit: u64, mut transmit: impl Transmit) {
        if self.has_sent_all()
            && let Some(end) = transmit(&payload)
        {
            return self.in_flight.push_back(SentPayload { payload, end });
        }
        let notice = notice_of(&payload);
        let bytes = self.channel_bytes.entry(notice.clone()).or_default();
        *bytes += payload.len() as u64;
        let is_over_limit = channel_limit > 0 && *bytes > channel_limit;
        let message = WaitingMessage {
            payload,
            notice: notice.clone(),
        };
        self.waiting_bytes += message.memory_bytes();
        self.waiting.push_back(message);
        if is_over_limit {
            self.drop_waiting(|it| *it == notice);
        } else if self.waiting_bytes > WAITING_MAX_BYTES {
            self.drop_waiting(|_| true);
        }
    }

    /// Sends as much as possible of what waits. Builds below level 8 do not `take_notices`.
    pub(super) fn drain(&mut self, takes_notices: bool, mut transmit: impl Transmit) {
        if !takes_notices {
            self.notices.clear();
        }
        while let Some(payload) = self
            .notices
            .first()
            .or(self.waiting.front().map(|it| &it.payload))
            .cloned()
            && let Some(end) = transmit(&payload)
        {
            self.in_flight.push_back(SentPayload { payload, end });
            if self.notices.pop_first().is_none()
                && let Some(message) = self.waiting.pop_front()
            {
                self.uncount(&message);
            }
        }
        if self.waiting.is_empty() {
            self.waiting.shrink_to_fit();
            self.channel_bytes.shrink_to_fit();
        }
    }

    /// Forgets the payloads up to an offset.
    pub(super) fn confirm(&mut self, offset: u64) {
        let count = self.in_flight.partition_point(|it| it.end <= offset);
        self.in_flight.drain(..count);
        self.settled += count as u64;
    }

    /// Sends the unconfirmed payloads again at the start of a session. Returns their size.
    pub(super) fn resume(&mut self, mut send: impl FnMut(Bytes)) -> u64 {
        send(wire::resume(self.settled));
        let mut end = 0;
        for sent in &mut self.in_flight {
            end += sent.payload.len() as u64;
            sent.end = end;
            send(sent.payload.clone());
        }
        end
    }

    /// Forgets what concerned an earlier process of the node, apart from the waiting messages.
    pub(super) fn restart(&mut self) {
        self.in_flight.clear();
        self.notices.clear();
        (self.settled, self.dropped) = (0, 0);
    }

    pub(super) fn has_sent_all(&self) -> bool {
        self.waiting.is_empty() && self.notices.is_empty()
    }

    /// The memory of the waiting messages, and the size of the unconfirmed ones.
    pub(super) fn backlog_bytes(&self) -> u64 {
        self.waiting_bytes
            + self
                .in_flight
                .iter()
                .map(|it| it.payload.len() as u64)
                .sum::<u64>()
    }

    pub(super) fn has_messages(&self) -> bool {
        !self.in_flight.is_empty() || !self.waiting.is_empty()
    }

    /// Drops all messages.
    pub(super) fn give_up(&mut self) {
        for sent in mem::take(&mut self.in_flight) {
            self.settled += 1;
            self.dropped += 1;
            self.add_notice(notice_of(&sent.payload));
        }
        self.drop_waiting(|_| true);
    }

    pub(super) fn add_notice(&mut self, notice: Bytes) {
        let fits = self.notices.len() < NOTICES_MAX && notice.len() <= NOTICE_MAX_BYTES;
        self.notices
            .insert(if fits { notice } else { wire::missed(None) });
    }

    fn drop_waiting(&mut self, is_meant: impl Fn(&Bytes) -> bool) {
        for message in mem::take(&mut self.waiting) {
            if is_meant(&message.notice) {
                self.uncount(&message);
                self.dropped += 1;
                self.add_notice(message.notice);
            } else {
                self.waiting.push_back(message);
            }
        }
    }

    fn uncount(&mut self, message: &WaitingMessage) {
        self.waiting_bytes -= message.memory_bytes();
        let bytes = self.channel_bytes.get_mut(&message.notice);
        let bytes = bytes.expect("a waiting message is counted");
        *bytes -= message.payload.len() as u64;
        if *bytes == 0 {
            self.channel_bytes.remove(&message.notice);
        }
    }
}

/// The notice that replaces a message, or that a payload already is.
fn notice_of(payload: &Bytes) -> Bytes {
    match wire::decode(payload) {
        Ok(
            PeerMessage::Publish(message)
            | PeerMessage::Series(_, SeriesNote::Message(LoggedMessage { message, .. })),
        ) => wire::missed(Some(&message)),
        _ => payload.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pubsub::Message;

    fn message(channel: &str, text: &str) -> Bytes {
        wire::publish(&Message {
            is_sharded: false,
            channel: channel.as_bytes(),
            payload: text.as_bytes(),
        })
    }

    fn drained(outbox: &mut Outbox) -> Vec<Bytes> {
        let mut sent = Vec::new();
        outbox.drain(true, |payload: &Bytes| {
            sent.push(payload.clone());
            Some(sent.len() as u64)
        });
        sent
    }

    fn resumed(outbox: &mut Outbox) -> Vec<Bytes> {
        let mut sent = Vec::new();
        outbox.resume(|payload| sent.push(payload));
        sent
    }

    #[test]
    fn only_a_channel_over_its_limit_loses_messages_and_its_notice_goes_first() {
        let mut outbox = Outbox::default();
        let [quiet, long, later] = [
            message("a", "1"),
            message("b", "0123456789"),
            message("b", "2"),
        ];
        for payload in [&quiet, &long, &long, &later] {
            outbox.add(payload.clone(), 20, |_: &Bytes| None);
        }
        assert_eq!(drained(&mut outbox), [notice_of(&long), quiet, later]);
        assert_eq!((outbox.dropped, outbox.waiting_bytes), (2, 0));
    }

    #[test]
    fn unconfirmed_messages_are_sent_again_or_reported() {
        let mut outbox = Outbox::default();
        outbox.add(message("a", "1"), 0, |_: &Bytes| Some(10));
        outbox.add(message("b", "2"), 0, |_: &Bytes| Some(20));
        outbox.confirm(10);
        assert_eq!(resumed(&mut outbox), [wire::resume(1), message("b", "2")]);
        for settled in [2, 3] {
            outbox.give_up();
            assert_eq!(resumed(&mut outbox), [wire::resume(settled)]);
            assert_eq!(drained(&mut outbox), [notice_of(&message("b", ""))]);
        }
    }
}
