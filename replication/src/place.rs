//! Detection of copied data directories.
//!
//! An older copy of a member's directory has forgotten votes and confirmed writes, and nothing in
//! it says so. So the file PLACE holds its own inode number and the time of its creation, which no
//! copy shares, and is written anew every minute: even if a copy is written over the directory, the
//! file is not the one that it speaks of. A snapshot of the whole file system that is rolled back
//! goes unnoticed.
//!
//! A missing file means that the directory can be trusted: it is new, or was created by a version
//! without this file, or an operator removed the file because the copy is known to be complete.

use std::fs::{self, Metadata};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::UNIX_EPOCH;

use crate::durable;

pub(crate) const PLACE: &str = "PLACE";

/// Identifies a file, and distinguishes it from its copies.
fn describe(file: &Metadata) -> String {
    // Inode numbers are used again; some file systems do not know the time, though.
    let created = file
        .created()
        .ok()
        .and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    let created_ns = created.map_or(0, |since| since.as_nanos());
    format!("{} {created_ns}", file.ino())
}

/// Whether the directory is a copy of the one that the node last ran in.
pub(crate) fn is_copied(dir: &Path) -> io::Result<bool> {
    let path = dir.join(PLACE);
    let text = match fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        other => other?,
    };
    Ok(text.trim_ascii() != describe(&fs::metadata(&path)?).as_bytes())
}

/// Records that the directory is in its place from now on. Durable on return.
pub(crate) fn settle(dir: &Path) -> io::Result<()> {
    let temporary = dir.join("PLACE.tmp");
    // A new file each time, and not the old content in a file that a copy has left.
    let _ = fs::remove_file(&temporary);
    durable::replace(&dir.join(PLACE), &temporary, durable::SHARED, |file| {
        let identity = describe(&file.metadata()?);
        writeln!(file, "{identity}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_is_noticed_until_it_has_settled() {
        let temp = tempfile::tempdir().unwrap();
        let (first, second) = (temp.path().join("first"), temp.path().join("second"));
        fs::create_dir(&first).unwrap();
        fs::create_dir(&second).unwrap();
        assert!(!is_copied(&first).unwrap());
        settle(&first).unwrap();
        assert!(!is_copied(&first).unwrap());
        fs::copy(first.join(PLACE), second.join(PLACE)).unwrap();
        assert!(is_copied(&second).unwrap());
        settle(&second).unwrap();
        assert!(!is_copied(&second).unwrap());
    }

    #[test]
    fn a_copy_that_gets_the_same_inode_is_noticed() {
        let temp = tempfile::tempdir().unwrap();
        let path = temp.path().join(PLACE);
        for _ in 0..20 {
            settle(temp.path()).unwrap();
            let old = fs::read(&path).unwrap();
            fs::remove_file(&path).unwrap();
            // Times of files have the resolution of the kernel's tick.
            std::thread::sleep(std::time::Duration::from_millis(12));
            fs::write(&path, old).unwrap();
            assert!(is_copied(temp.path()).unwrap());
        }
    }

    #[test]
    fn a_copy_written_over_the_directory_is_noticed() {
        let temp = tempfile::tempdir().unwrap();
        settle(temp.path()).unwrap();
        let old = fs::read(temp.path().join(PLACE)).unwrap();
        std::thread::sleep(std::time::Duration::from_millis(12));
        settle(temp.path()).unwrap();
        fs::write(temp.path().join(PLACE), old).unwrap();
        assert!(is_copied(temp.path()).unwrap());
    }

    #[test]
    fn a_removed_file_vouches_for_the_copy() {
        let temp = tempfile::tempdir().unwrap();
        settle(temp.path()).unwrap();
        fs::remove_file(temp.path().join(PLACE)).unwrap();
        assert!(!is_copied(temp.path()).unwrap());
    }
}
