//! The files `USERS` and `SETTINGS`: a node's copy of a table, so that it holds from the first
//! connection on, also while the node reaches nobody.
//!
//! ```text
//! file = format u8 | table | appendix | xxh3 u64
//! ```
//!
//! The appendix of `USERS` is the `aclfile` as last imported; that of `SETTINGS` is empty.

use std::path::Path;
use std::{fs, io};

use bailiwick_authority::cluster_table::ClusterTable;
use bailiwick_keyspace::codec::{Reader, put_bytes};
use bailiwick_settings::config;
use xxhash_rust::xxh3::xxh3_64;

const FORMAT: u8 = 1;

/// Returns the table and the appendix; `None` if there is no file.
pub(super) fn read(path: &Path) -> io::Result<Option<(ClusterTable, Vec<u8>)>> {
    let bytes = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => read?,
    };
    let damaged = || io::Error::other("it is damaged, or was written by a later version");
    decode(&bytes).map(Some).ok_or_else(damaged)
}

pub(super) fn write(path: &Path, table: &ClusterTable, appendix: &[u8]) -> io::Result<()> {
    let mut out = vec![FORMAT];
    table.put(&mut out);
    put_bytes(&mut out, appendix);
    out.extend(xxh3_64(&out).to_le_bytes());
    config::replace_file(path, &out)
}

fn decode(bytes: &[u8]) -> Option<(ClusterTable, Vec<u8>)> {
    let (content, checksum) = bytes.split_last_chunk()?;
    if xxh3_64(content) != u64::from_le_bytes(*checksum) {
        return None;
    }
    let mut reader = Reader::new(content.strip_prefix(&[FORMAT])?);
    let table = ClusterTable::take(&mut reader).ok()?;
    Some((table, reader.string().ok()?.to_vec()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_is_read_whole_or_not_at_all() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("USERS");
        assert_eq!(read(&path).unwrap(), None);
        let imported = b"\x03app\x02on".to_vec();
        let table = ClusterTable {
            version: 7,
            content: imported.clone().into(),
        };
        write(&path, &table, &imported).unwrap();
        assert_eq!(read(&path).unwrap(), Some((table, imported)));
        let bytes = fs::read(&path).unwrap();
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            assert_eq!((decode(&damaged), decode(&bytes[..at])), (None, None));
        }
    }
}
