//! Reads that never wait for the writer. The engine's own `get` takes a lock that every flush and
//! merge holds over five syncs or more.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use lsm_tree::table::filter::standard_bloom::Builder as Filter;
use lsm_tree::{
    AbstractTree, BlobFile, BlobTree, InternalValue, Memtable, Table, TreeId, ValueType,
};
use varint_rs::VarintReader;
use xxhash_rust::xxh3::xxh3_128;

use crate::shard::{NEWEST, OPEN_FILES};
use crate::{damaged, from_engine};

/// What the engine writes in front of each value. It ends with the key.
pub const HEADER_BYTES: u64 = 42;
const CHECKSUM: std::ops::Range<usize> = 4..20;
const KEY_START: usize = 38;

/// What the index has in place of a value.
pub struct Pointer {
    offset: u64,
    pub file: u64,
    /// With the header.
    pub bytes: u64,
}

impl Pointer {
    pub fn decode(mut encoded: &[u8]) -> io::Result<Self> {
        Ok(Self {
            offset: encoded.read_u64_varint()?,
            file: encoded.read_u64_varint()?,
            bytes: HEADER_BYTES + encoded.read_u64_varint()?,
        })
    }
}

/// The parts of a tree, newest first. The engine deletes no file that a view still has.
#[derive(Default)]
pub struct View {
    tree: TreeId,
    pub buffers: Vec<Arc<Memtable>>,
    tables: Vec<Table>,
    files: BTreeMap<u64, BlobFile>,
}

impl View {
    /// The view that follows this one.
    pub fn next(&self, tree: &BlobTree) -> Self {
        // The buffers of failed flushes stay.
        let mut buffers = self.buffers.clone();
        buffers.insert(0, tree.active_memtable());
        buffers.dedup_by_key(|buffer| buffer.id());
        buffers.truncate(1 + tree.sealed_memtable_count());
        let version = tree.current_version();
        Self {
            tree: tree.id(),
            buffers,
            tables: version.iter_tables().cloned().collect(),
            files: version
                .blob_files
                .iter()
                .map(|file| (file.id(), file.clone()))
                .collect(),
        }
    }

    /// The paths of its tables and files of values.
    pub fn paths(&self) -> impl Iterator<Item = &Path> {
        let tables = self.tables.iter().map(|table| table.path.as_path());
        tables.chain(self.files.values().map(BlobFile::path))
    }

    pub fn get(&self, id: u32) -> io::Result<Option<Vec<u8>>> {
        let key = id.to_be_bytes();
        let Some(entry) = self.entry(&key).map_err(from_engine)? else {
            return Ok(None);
        };
        let value = match entry.key.value_type {
            ValueType::Indirection => self.read(&key, &Pointer::decode(&entry.value)?)?,
            ValueType::Value => (!entry.value.is_empty()).then(|| entry.value.to_vec()),
            ValueType::Tombstone | ValueType::WeakTombstone => return Ok(None),
        };
        value
            .map(Some)
            .ok_or_else(|| damaged(format_args!("value {id}")))
    }

    fn entry(&self, key: &[u8]) -> lsm_tree::Result<Option<InternalValue>> {
        if let Some(entry) = self
            .buffers
            .iter()
            .find_map(|buffer| buffer.get(key, NEWEST))
        {
            return Ok(Some(entry));
        }
        let hash = Filter::get_hash(key);
        self.tables
            .iter()
            .filter(|table| table.metadata.key_range.contains_key(key))
            .find_map(|table| table.get(key, NEWEST, hash).transpose())
            .transpose()
    }

    /// Returns `None` for a damaged value.
    fn read(&self, key: &[u8], pointer: &Pointer) -> io::Result<Option<Vec<u8>>> {
        let id = (self.tree, pointer.file).into();
        let file = if let Some(file) = OPEN_FILES.access_for_blob_file(&id) {
            file
        } else if let Some(closed) = self.files.get(&pointer.file) {
            let file = Arc::new(File::open(closed.path())?);
            OPEN_FILES.insert_for_blob_file(id, file.clone());
            file
        } else {
            return Ok(None);
        };
        let mut bytes = vec![0; pointer.bytes as usize];
        file.read_exact_at(&mut bytes, pointer.offset)?;
        let summed = &bytes[KEY_START..];
        let intact = summed.starts_with(key) && bytes[CHECKSUM] == xxh3_128(summed).to_le_bytes();
        bytes.drain(..HEADER_BYTES as usize);
        Ok(intact.then_some(bytes))
    }
}
