//! The disk of a simulated node, and the format of its entries and checkpoints.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use super::super::{Configuration, LogSource, LogWrite, Mark, Member, Meta};
use super::Rng;
use crate::{LogIndex, NodeId};

/// The bit of an entry's number that marks the end of a configuration.
pub(super) const SEAL: u64 = 1 << 63;

/// A state of the state machine, which is the list of the entries' numbers.
#[derive(Clone, Default)]
pub(super) struct Checkpoint {
    pub(super) ids: Vec<u64>,
    pub(super) configuration: Configuration,
    /// Mark of the last entry.
    pub(super) mark: Mark,
}

#[derive(Clone, Default)]
pub(super) struct Files {
    pub(super) meta: Option<Vec<u8>>,
    pub(super) entries: BTreeMap<u64, Bytes>,
    pub(super) checkpoints: Vec<Checkpoint>,
    /// Maximum number of unsynced writes; 0 to sync each write. Writes that others rely on are
    /// always synced.
    pub(super) unsynced_limit: usize,
    /// Record and entries before each write that is not synced yet.
    unsynced: Vec<StoredLog>,
}

/// The record and the entries of a log.
type StoredLog = (Option<Vec<u8>>, BTreeMap<u64, Bytes>);

impl Files {
    /// Syncs all writes.
    pub(super) fn sync(&mut self) {
        self.unsynced.clear();
    }

    /// Loses the unsynced writes from one of them on.
    pub(super) fn lose_power(&mut self, rng: &mut Rng) {
        let kept = rng.below(self.unsynced.len() as u64 + 1) as usize;
        if let Some((meta, entries)) = self.unsynced.drain(..).nth(kept) {
            (self.meta, self.entries) = (meta, entries);
        }
    }

    /// Notes that these files are a copy.
    pub(super) fn suspect(&mut self, node: u64) {
        let mut meta = Meta::decode(self.meta.as_ref().unwrap()).unwrap();
        meta.suspect(NodeId(node));
        self.meta = Some(meta.encode());
    }

    /// Discards everything but this record.
    pub(super) fn begin_anew(&mut self, record: Vec<u8>) {
        *self = Files {
            meta: Some(record),
            unsynced_limit: self.unsynced_limit,
            ..Files::default()
        };
    }

    /// The numbers of all entries, applied or not.
    pub(super) fn ids(&self) -> Vec<u64> {
        let last = self.checkpoints.last();
        let mut ids = last.map_or(Vec::new(), |checkpoint| checkpoint.ids.clone());
        let meta = Meta::decode(self.meta.as_ref().unwrap()).unwrap();
        for index in ids.len() as u64 + 1..=meta.end {
            ids.push(decode(&self.entries[&index]).0);
        }
        ids
    }
}

/// A disk that outlives the node.
#[derive(Clone, Default)]
pub(super) struct Disk(pub(super) Arc<Mutex<Files>>);

impl LogSource for Disk {
    fn read(&self, from: LogIndex, to: LogIndex, max_bytes: usize) -> Vec<Bytes> {
        let files = self.0.lock();
        let range = files.entries.range(from.0..=to.0);
        let mut bytes = 0;
        let fitting = range.map(|(_, entry)| entry).take_while(|entry| {
            let is_first = bytes == 0;
            bytes += entry.len();
            is_first || bytes <= max_bytes
        });
        fitting.cloned().collect()
    }
}

impl Disk {
    pub(super) fn write(&self, write: &LogWrite) {
        let mut files = self.0.lock();
        if files.unsynced_limit > 0 {
            let before = (files.meta.clone(), files.entries.clone());
            files.unsynced.push(before);
        }
        if let Some(upto) = write.compact {
            files.entries = files.entries.split_off(&(upto.0 + 1));
        }
        if !write.entries.is_empty() {
            files.entries.split_off(&write.first.0);
        }
        for (at, entry) in write.entries.iter().enumerate() {
            let index = write.first.0 + at as u64;
            files.entries.insert(index, entry.clone());
        }
        files.meta = Some(write.meta.clone());
        let ends_configuration = write
            .entries
            .iter()
            .any(|entry| decode(entry).0 & SEAL != 0);
        if write.is_binding || ends_configuration || files.unsynced.len() > files.unsynced_limit {
            files.sync();
        }
    }
}

pub(super) fn member(node: u64) -> Member {
    Member {
        node: NodeId(node),
        disk: node * 7,
    }
}

/// Encodes an entry; one that ends a configuration names the members of the next.
pub(super) fn encode(id: u64, members: &[u64]) -> Bytes {
    let numbers = std::iter::once(&id).chain(members);
    let mut bytes: Vec<u8> = numbers.flat_map(|number| number.to_le_bytes()).collect();
    bytes.resize(bytes.len().max(24), 0);
    bytes.into()
}

pub(super) fn decode(entry: &Bytes) -> (u64, Vec<u64>) {
    let mut numbers = entry.as_chunks().0.iter().copied().map(u64::from_le_bytes);
    let id = numbers.next().unwrap();
    (id, numbers.filter(|number| *number != 0).collect())
}
