//! [`ClusterTable`]: the users or the settings of a cluster, as the root group keeps them.
//!
//! The state machine does not look inside. The node that makes a change parses it, so the log has no
//! passwords, and replicas agree even if their builds know different commands and settings.

use bailiwick_keyspace::codec::{DecodeError, Reader, put_bytes, put_varint};
use bytes::Bytes;

/// One version of a table of which every node has a copy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterTable {
    /// Rises with every change; 0 before the first.
    pub version: u64,
    /// The rows, as nodes encode them.
    pub content: Bytes,
}

impl ClusterTable {
    /// Whether the table was ever set.
    #[must_use]
    pub fn exists(&self) -> bool {
        self.version > 0
    }

    /// Appends the encoded table.
    pub fn put(&self, out: &mut Vec<u8>) {
        put_varint(out, self.version);
        put_bytes(out, &self.content);
    }

    /// Reads a table that [`ClusterTable::put`] wrote.
    ///
    /// # Errors
    /// The bytes end early.
    pub fn take(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            version: reader.varint()?,
            content: Bytes::copy_from_slice(reader.string()?),
        })
    }
}
