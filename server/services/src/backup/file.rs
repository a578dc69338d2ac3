//! Replacing the RDB file in the data directory.
//!
//! Invariants: the name always refers to a complete file, also after a power cut; a file that
//! another program wrote is never lost.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};

use bailiwick_replication::durable;

use super::snapshot::{Snapshot, WRITER_FIELD};

/// Size of the beginning of a file that says who wrote it.
const HEAD_BYTES: u64 = 256;
/// Bytes between two syncs, so that syncs of the log do not wait behind the whole file.
const SYNC_BYTES: usize = 8 << 20;
/// Maximum number of files of other programs that are kept.
const MAX_ORIGINALS: usize = 1000;

/// Writes the file. `admit` is called with the size of each piece before it is written; it may rest.
pub(super) fn replace(
    path: &Path,
    snapshot: Snapshot,
    mut admit: impl FnMut(usize) -> io::Result<()>,
) -> io::Result<()> {
    let partial = with_suffix(path, ".partial");
    // With `storage memory`, nothing else has needed the directory.
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    durable::replace(path, &partial, durable::SHARED, |file| {
        let mut unsynced = 0;
        snapshot.write(&mut |bytes| {
            admit(bytes.len())?;
            unsynced += bytes.len();
            if unsynced > SYNC_BYTES {
                unsynced = 0;
                file.sync_data()?;
            }
            file.write_all(bytes)
        })?;
        // A disk that turns out to be full must not leave one more original at each attempt.
        file.sync_data()?;
        keep_original(path)
    })
}

/// Whether the file exists, and another program wrote it.
pub fn is_foreign(path: &Path) -> io::Result<bool> {
    let mut head = Vec::new();
    match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        file => file?.take(HEAD_BYTES).read_to_end(&mut head)?,
    };
    Ok(!String::from_utf8_lossy(&head).contains(WRITER_FIELD))
}

/// Gives a file of Redis a second name. It may have values that were not taken over.
fn keep_original(path: &Path) -> io::Result<()> {
    if !is_foreign(path)? {
        return Ok(());
    }
    let mut names = (1..=MAX_ORIGINALS).map(|number| match number {
        1 => with_suffix(path, ".original"),
        _ => with_suffix(path, &format!(".original-{number}")),
    });
    let kept = names.find(|name| !name.exists());
    let kept = kept.ok_or_else(|| io::Error::other("remove some of the files *.original-*"))?;
    // Some file systems have no links.
    fs::hard_link(path, &kept).or_else(|_| {
        fs::copy(path, &kept)?;
        File::open(&kept)?.sync_all()
    })?;
    tracing::info!(file = %kept.display(), "the RDB file of another server is kept under this name");
    Ok(())
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}
