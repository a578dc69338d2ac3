//! The directory `open/` of a node, and the file `RECORD` of each prefix in it.
//!
//! ```text
//! open/<hash of the prefix>/RECORD = format u8 | record | xxh3 u64
//! open/<hash of the prefix>/<instance>-<since>/   journals and snapshot, if the node keeps copies
//! open/DATABASES = format u8 | number u64 | xxh3 u64
//! open-copies/<hash of the prefix> = format u8 | "<instance>-<since>" | xxh3 u64
//! ```
//!
//! The record of a closed prefix stays, so that an outdated node cannot open it again here.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use bailiwick_authority::authority::OpenRecord;
use bailiwick_replication::durable::create_directory;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

const DIRECTORY: &str = "open";
/// Outside [`DIRECTORY`], so that the loss of that whole directory is noticed.
const RECEIPTS: &str = "open-copies";
const FILE_NAME: &str = "RECORD";
const DATABASES: &str = "DATABASES";
/// Also covers the names of the other files.
const FORMAT: u8 = 1;

/// Returns the directory of a prefix.
pub(super) fn directory_of(data: &Path, prefix: &[u8]) -> PathBuf {
    data.join(DIRECTORY).join(name_of(prefix))
}

fn name_of(prefix: &[u8]) -> String {
    format!("{:032x}", xxh3_128(prefix))
}

/// Records that the directory `copies` of a prefix has files on disk.
pub(super) fn write_receipt(data: &Path, prefix: &[u8], copies: &Path) -> io::Result<()> {
    let (directory, name) = (data.join(RECEIPTS), copies.file_name().unwrap_or_default());
    create_directory(&directory)?;
    replace(
        &directory.join(name_of(prefix)),
        FORMAT,
        name.as_encoded_bytes(),
    )
}

/// Whether the directory `copies` of a prefix is known to have had files.
pub(super) fn has_receipt(data: &Path, prefix: &[u8], copies: &Path) -> bool {
    let name = copies.file_name().unwrap_or_default();
    let stored = fs::read(data.join(RECEIPTS).join(name_of(prefix)));
    stored.is_ok_and(|bytes| content_of(&bytes, FORMAT) == Some(name.as_encoded_bytes()))
}

/// Returns the prefixes that are open according to a data directory.
pub fn stored_prefixes(data: &Path) -> io::Result<Vec<Vec<u8>>> {
    let records = read_all(data)?
        .into_iter()
        .filter(|record| record.stage.is_open());
    Ok(records.map(|record| record.prefix).collect())
}

/// Reads the records of all prefixes.
pub(super) fn read_all(data: &Path) -> io::Result<Vec<OpenRecord>> {
    let (top, mut records) = (data.join(DIRECTORY), Vec::new());
    if !top.try_exists()? {
        return Ok(records);
    }
    for entry in fs::read_dir(top)? {
        let path = entry?.path().join(FILE_NAME);
        if !path.exists() {
            continue;
        }
        let bytes = fs::read(&path)?;
        if bytes
            .first()
            .and_then(|format| content_of(&bytes, *format))
            .is_none()
        {
            tracing::error!(file = %path.display(), "the record of an open prefix is damaged; it is fetched from its home group");
            continue;
        }
        records.push(decode(&bytes).ok_or_else(|| {
            io::Error::other(format!("{} was written by a later version", path.display()))
        })?);
    }
    Ok(records)
}

/// Replaces the record of a prefix, durably.
pub(super) fn write(data: &Path, record: &OpenRecord) -> io::Result<()> {
    let directory = directory_of(data, &record.prefix);
    create_directory(&directory)?;
    replace(&directory.join(FILE_NAME), FORMAT, &record.encode())
}

/// Returns the number of databases that the cluster was last known to have; 0 if there is none.
pub(super) fn read_databases(data: &Path) -> usize {
    let bytes = fs::read(data.join(DIRECTORY).join(DATABASES)).unwrap_or_default();
    let number = content_of(&bytes, FORMAT).and_then(|it| it.try_into().ok());
    number.map_or(0, u64::from_le_bytes) as usize
}

/// Keeps the number of databases, so that clients can select one after a start without links.
pub(super) fn write_databases(data: &Path, number: usize) -> io::Result<()> {
    let directory = data.join(DIRECTORY);
    create_directory(&directory)?;
    replace(
        &directory.join(DATABASES),
        FORMAT,
        &(number as u64).to_le_bytes(),
    )
}

/// Replaces a small file, durably, and adds its format and a checksum.
pub(super) fn replace(path: &Path, format: u8, content: &[u8]) -> io::Result<()> {
    let mut file = File::create(path.with_extension("tmp"))?;
    file.write_all(&sealed(format, content))?;
    file.sync_all()?;
    fs::rename(path.with_extension("tmp"), path)?;
    path.parent().map_or(Ok(()), sync)
}

/// The content with its format and a checksum.
pub(super) fn sealed(format: u8, content: &[u8]) -> Vec<u8> {
    let mut bytes = [&[format], content].concat();
    bytes.extend(xxh3_64(&bytes).to_le_bytes());
    bytes
}

/// Returns what [`replace`] was given; `None` if the bytes are damaged or of another format.
pub(super) fn content_of(bytes: &[u8], format: u8) -> Option<&[u8]> {
    let (content, checksum) = bytes.split_last_chunk()?;
    let is_intact = xxh3_64(content) == u64::from_le_bytes(*checksum);
    content.strip_prefix(&[format]).filter(|_| is_intact)
}

/// Removes the copies of a prefix, except for those in `kept`.
pub(super) fn remove_copies(directory: &Path, kept: Option<&Path>) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() && Some(&*path) != kept {
            fs::remove_dir_all(path)?;
        }
    }
    Ok(())
}

/// Syncs a file or a directory.
pub(super) fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

fn decode(bytes: &[u8]) -> Option<OpenRecord> {
    OpenRecord::decode(content_of(bytes, FORMAT)?).ok()
}
