//! Spare copies of the small files that a node cannot get back from anywhere else.
//!
//! `NAME.spare` has the content of `NAME`, followed by its CRC-32. It is read only if the original is
//! missing or damaged, because earlier versions and operators change only the original.

use std::fs;
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

use crate::durable;

/// Returns the content of the spare copy of a file, unless that is missing or damaged.
pub fn read(path: &Path) -> Option<Vec<u8>> {
    let bytes = fs::read(spare_path(path)).ok()?;
    let (content, checksum) = bytes.split_last_chunk()?;
    (crc32fast::hash(content) == u32::from_le_bytes(*checksum)).then(|| content.to_vec())
}

/// Gives a file and its spare copy this content. Writes only what differs.
///
/// # Errors
/// The original cannot be written.
pub fn write_both(path: &Path, content: &[u8], permissions: u32) -> io::Result<()> {
    let write = |path: &Path, bytes: &[u8]| {
        durable::replace(path, &path.with_extension("tmp"), permissions, |file| {
            file.write_all(bytes)
        })
    };
    let is_spare_current = read(path).is_some_and(|it| it == content);
    if !is_spare_current {
        // A crash must not leave an outdated copy beside a new original.
        match fs::remove_file(spare_path(path)) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            removed => removed?,
        }
    }
    if !fs::read(path).is_ok_and(|it| it == content) {
        write(path, content)?;
    }
    // A repaired original is newer than its copy, which must not count as outdated for that.
    if !is_spare_current || is_outdated(path) {
        // The change has taken effect, so it cannot fail any more. The next start retries this.
        let checksum = crc32fast::hash(content).to_le_bytes();
        let _ = write(&spare_path(path), &[content, &checksum].concat());
    }
    Ok(())
}

/// Whether a file was created after its spare copy, as when an earlier version has replaced it.
pub fn is_outdated(path: &Path) -> bool {
    let created = |path: &Path| path.metadata().and_then(|it| it.created()).ok();
    created(path) > created(&spare_path(path))
}

/// Removes the copies that an earlier node has left in a directory.
pub(crate) fn remove_all(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path == spare_path(&path) && read(&path).is_some() {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}

fn spare_path(path: &Path) -> PathBuf {
    path.with_extension("spare")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_is_still_trusted_after_it_has_repaired_the_original() {
        let temp = tempfile::tempdir().unwrap();
        let path = temp.path().join("ZONE");
        write_both(&path, b"zone a", 0o644).unwrap();
        // File times advance in ticks.
        std::thread::sleep(std::time::Duration::from_millis(20));
        fs::remove_file(&path).unwrap();
        write_both(&path, &read(&path).unwrap(), 0o644).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"zone a");
        assert!(!is_outdated(&path));
    }
}
