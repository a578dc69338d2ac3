//! The part of a stream that only commands can bring to every server.

use std::convert::Infallible;

use super::listpack::is_ambiguous;
use super::stream_scripts;
use crate::stream::EntryRange;
use crate::{Entry, ObjectRef, Stream, StreamId, ValueRef};

/// The entries of a stream from the first whose encoding depends on the
/// [`ListpackForm`](super::ListpackForm), its producers, and which entries are unowned. Consumer
/// groups stay with the serialized part, because commands could not restore them exactly.
pub struct StreamTail<'a> {
    key: &'a [u8],
    stream: &'a Stream,
    /// Number of entries in front of the tail.
    pub(super) start: usize,
    /// The ID of its first entry, if it has any.
    first: Option<StreamId>,
}

impl<'a> StreamTail<'a> {
    /// Returns `None` unless the value is a stream with any of these.
    #[must_use]
    pub fn of(entry: &'a Entry) -> Option<Self> {
        let ValueRef::Object(ObjectRef::Stream(stream)) = entry.value() else {
            return None;
        };
        let (mut start, mut first) = (0, None);
        stream.entries().visit(EntryRange::ALL, |entry| {
            match entry
                .pairs()
                .any(|(name, value)| is_ambiguous(name) || is_ambiguous(value))
            {
                true => first = Some(entry.id),
                false => start += 1,
            }
            first.is_none()
        });
        (first.is_some() || stream.needs_newest_format()).then(|| Self {
            key: entry.key(),
            stream,
            start,
            first,
        })
    }

    pub(super) fn has_entries(&self) -> bool {
        self.first.is_some()
    }

    /// Calls `send` with each command that is needed to complete the stream.
    pub fn send(&self, mut send: impl FnMut(&[&[u8]])) {
        let Ok(()) = self.try_send::<Infallible>(|words| {
            send(words);
            Ok(())
        });
    }

    /// Like [`StreamTail::send`].
    ///
    /// # Errors
    /// The first error of `send`.
    pub fn try_send<E>(&self, mut send: impl FnMut(&[&[u8]]) -> Result<(), E>) -> Result<(), E> {
        let (key, stream) = (self.key, self.stream);
        if let Some(first) = self.first {
            self.send_entries(first, &mut send)?;
        }
        for (name, group) in stream.groups().filter(|(_, it)| it.unowned_len() > 0) {
            stream_scripts::for_unowned(key, name, group, group.unowned_ids())
                .try_for_each(|script| send(&script.words()))?;
        }
        if let Some(producers) = stream.producers() {
            stream_scripts::for_producers(key, producers, producers.records_from(StreamId::MIN))
                .try_for_each(|script| send(&script.words()))?;
        }
        Ok(())
    }

    fn send_entries<E>(
        &self,
        first: StreamId,
        mut send: impl FnMut(&[&[u8]]) -> Result<(), E>,
    ) -> Result<(), E> {
        let (stream, mut sent) = (self.stream, Ok(()));
        stream
            .entries()
            .visit(EntryRange::starting_at(first), |entry| {
                let id = entry.id.to_string();
                let fields = entry
                    .pairs()
                    .flat_map(|(name, value)| [name.to_vec(), value.to_vec()]);
                let fields: Vec<_> = fields.collect();
                let mut words: Vec<&[u8]> = vec![b"XADD", self.key, id.as_bytes()];
                words.extend(fields.iter().map(Vec::as_slice));
                sent = send(&words);
                sent.is_ok()
            });
        sent?;
        // RESTORE accepts numbers that XSETID refuses.
        let added = stream.entries_added().min(i64::MAX.cast_unsigned());
        let deleted = stream.max_deleted_id().min(stream.last_id());
        let rest = format!(
            "{} ENTRIESADDED {added} MAXDELETEDID {deleted}",
            stream.last_id()
        );
        let mut words: Vec<&[u8]> = vec![b"XSETID", self.key];
        words.extend(rest.split(' ').map(str::as_bytes));
        send(&words)
    }
}
