//! [`Transactions`] in checkpoints and digests.

use bailiwick_keyspace::Entry;
use bailiwick_keyspace::codec::{DecodeError, Reader, put_bytes, put_varint};
use bytes::Bytes;

use super::messages::{take_group, take_list};
use super::{
    CommitRecord, KeyReservation, PreparedPart, Priority, TransactionId, Transactions, WriteSet,
};

/// The state of a firm reservation that was overtaken. Other firm ones have 1, and the rest 0.
const OVERTAKEN: u8 = 2;

fn put_time(out: &mut Vec<u8>, time_ms: i64) {
    out.extend_from_slice(&time_ms.to_le_bytes());
}

fn take_time(reader: &mut Reader<'_>) -> Result<i64, DecodeError> {
    reader.array().map(i64::from_le_bytes)
}

fn put_reservation(out: &mut Vec<u8>, reservation: &KeyReservation) {
    reservation.priority.put(out);
    put_time(out, reservation.until_ms);
    out.push(match reservation.is_overtaken {
        true => OVERTAKEN,
        false => reservation.is_firm.into(),
    });
}

fn take_key(reader: &mut Reader<'_>) -> Result<Box<[u8]>, DecodeError> {
    reader.string().map(Box::from)
}

impl Transactions {
    /// Whether there is nothing to encode.
    pub fn is_empty(&self) -> bool {
        self.prepared.is_empty()
            && self.reservations.is_empty()
            && self.whole_reservation.is_none()
            && self.draining.is_empty()
            && self.committed.is_empty()
            && self.aborted.is_empty()
    }

    /// Encodes this with all of its writes.
    pub fn encode(&self) -> Vec<u8> {
        self.encode_with(|writes| writes.encode(usize::MAX).unwrap_or_default())
    }

    /// Takes the paged values out of the prepared writes, with their attempts and databases. They may
    /// not fit into memory, so a checkpoint streams them like its keys.
    pub fn take_paged_writes(&mut self) -> Vec<(TransactionId, usize, Entry)> {
        let mut taken = Vec::new();
        for (id, part) in &mut self.prepared {
            for write in &mut part.writes.writes {
                let entry = write.entry.take_if(|it| it.is_paged());
                taken.extend(entry.map(|it| (*id, write.database, it)));
            }
        }
        taken
    }

    /// Puts one of them back; `None` if the attempt has no such write.
    pub fn restore_write(
        &mut self,
        id: TransactionId,
        database: usize,
        entry: Entry,
    ) -> Option<()> {
        let part = self.prepared.get_mut(&id)?;
        let mut writes = part.writes.writes.iter_mut();
        let write = writes.rfind(|it| it.database == database && *it.key == *entry.key())?;
        part.memory_bytes += entry.memory_bytes();
        self.memory_bytes += entry.memory_bytes();
        write.entry = Some(entry);
        Some(())
    }

    /// Like [`Transactions::encode`] without the values, which may be large.
    pub fn encode_for_digest(&self) -> Vec<u8> {
        self.encode_with(|writes| writes.events.clone())
    }

    fn encode_with(&self, encode: impl Fn(&WriteSet) -> Vec<u8>) -> Vec<u8> {
        let mut bytes = Vec::new();
        let out = &mut bytes;
        put_varint(out, self.prepared.len() as u64);
        for (id, part) in &self.prepared {
            id.put(out);
            part.priority.put(out);
            put_varint(out, part.decider.0.into());
            put_time(out, part.since_ms);
            put_time(out, part.due_ms);
            put_varint(out, part.keys.len() as u64);
            part.keys.iter().for_each(|key| put_bytes(out, key));
            out.push(part.is_whole_group.into());
            out.push(part.is_disowned.into());
            put_bytes(out, &encode(&part.writes));
        }
        put_varint(out, self.reservations.len() as u64);
        for (key, reservation) in &self.reservations {
            put_bytes(out, key);
            put_reservation(out, reservation);
        }
        put_varint(out, self.whole_reservation.is_some().into());
        if let Some(reservation) = &self.whole_reservation {
            put_reservation(out, reservation);
        }
        put_varint(out, self.draining.len() as u64);
        for (name, until_ms) in &self.draining {
            put_bytes(out, name);
            put_time(out, *until_ms);
        }
        put_varint(out, self.committed.len() as u64);
        for (id, record) in &self.committed {
            id.put(out);
            put_varint(out, record.decider.0.into());
            put_time(out, record.since_ms);
            put_time(out, record.due_ms);
            put_varint(out, record.verdicts.len() as u64);
            for (group, verdict) in &record.verdicts {
                put_varint(out, group.0.into());
                put_bytes(out, verdict);
            }
        }
        put_varint(out, self.aborted.len() as u64);
        self.aborted.values().for_each(|id| id.put(out));
        bytes
    }

    /// Decodes them for a keyspace with this hash seed and number of databases.
    pub fn decode(bytes: &[u8], seed: u64, databases: usize) -> Result<Self, DecodeError> {
        let reader = &mut Reader::new(bytes);
        let take_part = |reader: &mut Reader<'_>| {
            Ok(PreparedPart {
                priority: Priority::take(reader)?,
                decider: take_group(reader)?,
                since_ms: take_time(reader)?,
                due_ms: take_time(reader)?,
                keys: take_list(reader, |it| it.string().map(Bytes::copy_from_slice))?,
                is_whole_group: reader.array()? == [1],
                is_disowned: reader.array()? == [1],
                memory_bytes: 0,
                writes: WriteSet::decode(reader.string()?, seed, databases)
                    .ok_or(DecodeError::Malformed(reader.at()))?,
            })
        };
        let take_reservation = |reader: &mut Reader<'_>| {
            let (priority, until_ms) = (Priority::take(reader)?, take_time(reader)?);
            let [state] = reader.array()?;
            Ok(KeyReservation {
                priority,
                until_ms,
                is_firm: state != 0,
                is_overtaken: state == OVERTAKEN,
            })
        };
        let take_commit = |reader: &mut Reader<'_>| {
            Ok(CommitRecord {
                decider: take_group(reader)?,
                since_ms: take_time(reader)?,
                due_ms: take_time(reader)?,
                verdicts: take_list(reader, |it| {
                    Ok((take_group(it)?, Bytes::copy_from_slice(it.string()?)))
                })?,
            })
        };
        let mut all = Self {
            prepared: take_list(reader, |it| Ok((TransactionId::take(it)?, take_part(it)?)))?,
            reservations: take_list(reader, |it| Ok((take_key(it)?, take_reservation(it)?)))?,
            whole_reservation: take_list::<_, Vec<_>>(reader, take_reservation)?.pop(),
            draining: take_list(reader, |it| Ok((take_key(it)?, take_time(it)?)))?,
            committed: take_list(reader, |it| {
                Ok((TransactionId::take(it)?, take_commit(it)?))
            })?,
            aborted: take_list(reader, |it| TransactionId::take(it).map(|id| (id.node, id)))?,
            ..Self::default()
        };
        for (id, part) in &mut all.prepared {
            part.memory_bytes = part.writes.memory_bytes();
            all.locks
                .extend(part.keys.iter().map(|key| (key.clone(), *id)));
        }
        all.memory_bytes = all.count_memory();
        all.firm = all.reservations.values().filter(|it| it.is_firm).count();
        match reader.is_done() {
            true => Ok(all),
            false => Err(DecodeError::Malformed(reader.at())),
        }
    }
}
