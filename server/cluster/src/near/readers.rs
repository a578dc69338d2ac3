//! [`Readers`]: the copies of a node, and the memory that they share. It has no I/O.

use std::collections::BTreeMap;

use bailiwick_keyspace::Garbage;
use bailiwick_replication::{GroupId, NodeId};
use bailiwick_state_machine::state::readers::CopyHead;

use super::{GroupReader, NearMessage, StreamId};

/// The copies of a node.
pub struct Readers {
    by_group: BTreeMap<GroupId, GroupReader>,
    drift_permille: u64,
    garbage: Vec<Garbage>,
    ended: Vec<GroupReader>,
    has_resigned: bool,
}

impl Readers {
    /// Begins without copies, on a node whose clock may be slower than any other by this much.
    #[must_use]
    pub fn new(drift_permille: u64) -> Self {
        assert!(drift_permille < 1000, "{drift_permille}");
        Self {
            by_group: BTreeMap::new(),
            drift_permille,
            garbage: Vec::new(),
            ended: Vec::new(),
            has_resigned: false,
        }
    }

    /// The reader of a group.
    #[must_use]
    pub fn get(&self, group: GroupId) -> Option<&GroupReader> {
        self.by_group.get(&group)
    }

    /// All readers.
    pub fn iter(&self) -> impl Iterator<Item = (GroupId, &GroupReader)> {
        self.by_group.iter().map(|(group, reader)| (*group, reader))
    }

    /// Handles a message of a stream, and returns the reply. All copies together may take `room_bytes`.
    pub fn receive(
        &mut self,
        from: NodeId,
        message: NearMessage,
        room_bytes: u64,
        now_ns: u64,
    ) -> Option<NearMessage> {
        match message {
            NearMessage::Start { stream, head } => {
                let is_later = |it: &GroupReader| it.stream.leadership > stream.leadership;
                let present = self.get(stream.group);
                if self.has_resigned
                    || present.is_some_and(|it| is_later(it) && !it.is_silent(now_ns))
                {
                    return Some(decline(stream, false));
                }
                let previous = self.take_previous(stream.group, &head, now_ns);
                let reader =
                    GroupReader::new(from, stream, head, previous, self.drift_permille, now_ns);
                let confirmation = reader.confirmation(0, now_ns);
                self.by_group.insert(stream.group, reader);
                Some(confirmation)
            }
            NearMessage::Compare {
                stream,
                sequence,
                checksums,
            } => Some(self.advance(from, stream, sequence, room_bytes, |reader| {
                reader.compare(&checksums, now_ns)
            })),
            NearMessage::Update {
                stream,
                sequence,
                announcement,
                as_of_ns,
                changes,
            } => Some(self.advance(from, stream, sequence, room_bytes, |reader| {
                reader.apply(*changes, as_of_ns, now_ns)?;
                Ok(reader.confirmation(announcement, now_ns))
            })),
            NearMessage::FindCopy { group } => {
                self.get(group)?.age_ns(now_ns)?;
                Some(NearMessage::HasCopy { group })
            }
            NearMessage::Stop { stream } => {
                self.of_stream(from, stream)?;
                self.remove(stream.group);
                None
            }
            _ => None,
        }
    }

    /// Drops all copies for good, and returns the messages after which no write waits for their leases.
    pub fn resign(&mut self) -> Vec<(NodeId, NearMessage)> {
        self.has_resigned = true;
        let readers = self.by_group.values();
        let told = readers.map(|it| (it.source, NearMessage::Resign { stream: it.stream }));
        let messages = told.collect();
        self.ended
            .extend(std::mem::take(&mut self.by_group).into_values());
        messages
    }

    /// Drops the copy of a group.
    pub fn remove(&mut self, group: GroupId) {
        self.ended.extend(self.by_group.remove(&group));
    }

    /// Takes what may take long to free.
    pub fn take_garbage(&mut self) -> (Vec<Garbage>, Vec<GroupReader>) {
        (
            std::mem::take(&mut self.garbage),
            std::mem::take(&mut self.ended),
        )
    }

    /// Ends the stream of a group, and returns the copy that the next stream can build on.
    fn take_previous(
        &mut self,
        group: GroupId,
        head: &CopyHead,
        now_ns: u64,
    ) -> Option<GroupReader> {
        let mut reader = self.by_group.remove(&group)?;
        if let Some(previous) = reader.previous.take() {
            let keys = |it: &GroupReader| it.copy.keyspace().len();
            let is_better = previous.age_ns(now_ns).is_some() || keys(&previous) > keys(&reader);
            self.ended.push(match is_better {
                true => std::mem::replace(&mut reader, *previous),
                false => *previous,
            });
        }
        if reader.copy.has_head(head) {
            return Some(reader);
        }
        self.ended.push(reader);
        None
    }

    /// Applies the next message of a stream, and returns the reply.
    fn advance(
        &mut self,
        from: NodeId,
        stream: StreamId,
        sequence: u64,
        room_bytes: u64,
        apply: impl FnOnce(&mut GroupReader) -> Result<NearMessage, &'static str>,
    ) -> NearMessage {
        // After a gap the copy is still valid, with its old age.
        let reader = self.of_stream(from, stream);
        let Some(reader) = reader.filter(|it| it.sequence + 1 == sequence) else {
            return decline(stream, false);
        };
        reader.sequence = sequence;
        let (reply, is_complete) = (apply(reader), reader.is_complete());
        let mut garbage = reader.copy.take_garbage();
        self.garbage.append(&mut garbage);
        if is_complete {
            let previous = self
                .of_stream(from, stream)
                .and_then(|it| it.previous.take());
            self.ended.extend(previous.map(|it| *it));
        }
        let lacks_memory = !self.make_room(room_bytes);
        let reason = match reply {
            Ok(reply) if !lacks_memory => return reply,
            Ok(_) => "maxmemory is reached",
            Err(reason) => reason,
        };
        tracing::warn!(
            group = stream.group.0,
            reason,
            "this node drops a reader's copy"
        );
        self.remove(stream.group);
        decline(stream, lacks_memory)
    }

    /// Drops previous copies until the rest fits; false if that is not enough.
    fn make_room(&mut self, room_bytes: u64) -> bool {
        while self.memory_bytes() > room_bytes {
            let Some(previous) = self.by_group.values_mut().find_map(|it| it.previous.take())
            else {
                return false;
            };
            self.ended.push(*previous);
        }
        true
    }

    fn of_stream(&mut self, from: NodeId, stream: StreamId) -> Option<&mut GroupReader> {
        let reader = self.by_group.get_mut(&stream.group);
        reader.filter(|it| (it.source, it.stream) == (from, stream))
    }

    fn memory_bytes(&self) -> u64 {
        self.by_group.values().map(GroupReader::memory_bytes).sum()
    }
}

fn decline(stream: StreamId, lacks_memory: bool) -> NearMessage {
    NearMessage::Decline {
        stream,
        lacks_memory,
    }
}
