//! Telling a peer what this node has of a key, and sending what the peer lacks.
//!
//! Reads, hints and anti-entropy all work so: one side sends a [`Summary`], and the other answers
//! with a delta that brings the first up to its own state.
//!
//! For a large collection, nodes of level 7 add [`Marks`] in their logs of removals. A node that
//! has merged a delta then knows up to which mark it has the peer's removals, and asks only for
//! later ones. *Invariant: the delta has the same effect with marks as without.*

use std::collections::BTreeMap;

use bailiwick_ids::Feature;

use super::Engine;
use crate::codec::{Input, put_bytes, put_fixed, put_numbers};
use crate::config::NodeId;
use crate::context::Context;
use crate::key::Key;
use crate::state::RemovalPosition;
use crate::wire::Message;

/// What a peer has of a key. The default is nothing.
#[derive(Default)]
pub(super) struct Summary {
    pub digest: u64,
    context: Context,
    /// The place in this node's log up to which the peer has the removals.
    merged: Option<RemovalPosition>,
}

/// The marks that came with a message.
#[derive(Default)]
pub(super) struct Marks(BTreeMap<Key, KeyMarks>);

struct KeyMarks {
    /// The end of the sender's log.
    end: RemovalPosition,
    /// The receiver's log as the sender knows it, and how far the sender has merged it.
    your_log: u64,
    merged: Option<u64>,
}

impl Marks {
    /// Takes the marks off a [`Message::Marked`], and returns the type of the message in it.
    pub(super) fn unwrap(body: &mut Input<'_>, seed: u64) -> Option<(Self, Message)> {
        let all = Input(body.bytes()?).repeated(|it| {
            let key = Key::decode(it, seed)?;
            let marks = KeyMarks {
                end: RemovalPosition {
                    log: it.number()?,
                    position: it.number()?,
                },
                your_log: it.number()?,
                merged: it.number()?.checked_sub(1),
            };
            Some((key, marks))
        })?;
        let message = Message::numbered(body.size()?)?;
        Some((Self(all.into_iter().collect()), message))
    }

    pub(super) fn has(&self, key: &Key) -> bool {
        self.0.contains_key(key)
    }
}

impl Engine {
    /// Writes a key, and what a peer needs to tell what this node lacks of it.
    pub(super) fn put_summary(&self, key: &Key, out: &mut Vec<u8>) {
        let entry = self.store.get(key);
        key.encode(out);
        put_fixed(out, entry.map_or(0, |it| it.digest));
        entry
            .map_or(&Context::default(), |it| &it.state.context)
            .encode(out);
    }

    pub(super) fn read_summary(
        &self,
        input: &mut Input<'_>,
        marks: &Marks,
    ) -> Option<(Key, Summary)> {
        let key = Key::decode(input, self.config.id)?;
        let summary = Summary {
            digest: input.fixed()?,
            context: Context::decode(input)?,
            merged: marks.0.get(&key).and_then(|it| {
                Some(RemovalPosition {
                    log: it.your_log,
                    position: it.merged?,
                })
            }),
        };
        Some((key, summary))
    }

    /// Writes a key and a delta, unless the summary shows that the peer needs none.
    pub(super) fn put_difference(&self, key: &Key, summary: &Summary, out: &mut Vec<u8>) {
        if let Some(entry) = self.store.get(key).filter(|it| it.digest != summary.digest) {
            let dots = entry.state.dots_beyond(&summary.context, summary.merged);
            if !dots.is_empty() {
                key.encode(out);
                entry.state.encode_part(&dots, out);
            }
        }
    }

    /// Whether a key is worth a question before it is sent, and a log of its removals.
    pub(super) fn is_large(&self, key: &Key) -> bool {
        let entry = self.store.get(key);
        entry.is_some_and(|it| it.state.heap_bytes() >= self.options.large_key_bytes)
    }

    /// Writes the marks for a question about a key, if it needs any.
    pub(super) fn put_question_marks(&mut self, key: &Key, to: NodeId, out: &mut Vec<u8>) {
        if self.knows(to, Feature::OPEN_DIFFERENCES) {
            self.put_marks(key, to, None, out);
        }
    }

    /// Writes the marks for a message that has all that the peer lacks of a key.
    pub(super) fn put_answer_marks(
        &mut self,
        key: &Key,
        to: NodeId,
        asked: &Marks,
        out: &mut Vec<u8>,
    ) {
        if let Some(asked) = asked.0.get(key) {
            self.put_marks(key, to, Some(asked.end.log), out);
        }
    }

    /// Notes that all deltas of an answer are merged.
    pub(super) fn note_merged(&mut self, from: NodeId, marks: &Marks) {
        for (key, marks) in &marks.0 {
            self.store.update(key, |entry| {
                // With another log, this copy may no longer have what its summary has said.
                let log = entry.state.log_mut();
                if let Some(log) = log.filter(|it| it.end().log == marks.your_log) {
                    log.set_merged(from, marks.end);
                }
            });
        }
    }

    pub(super) fn send_marked(
        &mut self,
        to: NodeId,
        message: Message,
        id: u64,
        marks: &[u8],
        body: &[u8],
    ) {
        if marks.is_empty() {
            return self.send(to, message, id, body);
        }
        let mut marked = Vec::new();
        put_bytes(&mut marked, marks);
        marked.push(message as u8);
        marked.extend_from_slice(body);
        self.send(to, Message::Marked, id, &marked);
    }

    fn put_marks(&mut self, key: &Key, to: NodeId, your_log: Option<u64>, out: &mut Vec<u8>) {
        if !self.is_large(key) {
            return;
        }
        let id = self.new_id();
        self.store.update(key, |entry| {
            entry.state.begin_log(id);
            let Some(log) = entry.state.log_mut() else {
                return;
            };
            let (end, merged) = (log.end(), log.merged(to));
            let your_log = your_log.or(merged.map(|it| it.log)).unwrap_or(0);
            let merged = merged.filter(|it| it.log == your_log);
            key.encode(out);
            put_numbers(out, &[end.log, end.position, your_log]);
            put_numbers(out, &[merged.map_or(0, |it| it.position.saturating_add(1))]);
        });
    }
}
