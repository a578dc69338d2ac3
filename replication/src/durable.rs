//! Giving a file its name so that a crash leaves either the old content or the new.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use crate::sys;

/// Permissions of a new file that the umask decides about.
pub const SHARED: u32 = 0o666;
/// Permissions of a new file that only its owner may read.
pub const PRIVATE: u32 = 0o600;

/// Replaces or creates the file at `path`. `write` fills the file `temporary`, which must be in the
/// same directory, and is created with these permissions.
///
/// # Errors
/// The file cannot be written. Unless only the directory could not be synced, it is as before.
pub fn replace(
    path: &Path,
    temporary: &Path,
    permissions: u32,
    write: impl FnOnce(&mut File) -> io::Result<()>,
) -> io::Result<()> {
    let mut options = File::options();
    options.write(true).create(true).truncate(true);
    let mut file = options.mode(permissions).open(temporary)?;
    let written = write(&mut file).and_then(|()| finish(&file, temporary, path));
    if written.is_err() {
        // A partial file is of no use; if it stays, the next attempt overwrites it.
        let _ = fs::remove_file(temporary);
    }
    written
}

/// Syncs `file`, which was written as `temporary`, renames it to `path` and syncs the directory.
///
/// # Errors
/// One of these steps fails.
pub fn finish(file: &File, temporary: &Path, path: &Path) -> io::Result<()> {
    file.sync_all()?;
    fs::rename(temporary, path)?;
    sys::sync_dir(&path.with_file_name("."))
}

/// Creates a directory and those above it durably, unless it exists.
///
/// # Errors
/// One of them cannot be created or synced.
pub fn create_directory(path: &Path) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let Some(parent) = path.parent().filter(|_| !path.is_dir()) else {
        return Ok(());
    };
    create_directory(parent)?;
    fs::create_dir_all(&path)?;
    match sys::sync_dir(parent) {
        // A directory can be writable without being readable.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        synced => synced,
    }
}

/// Moves a file or directory durably, also to another volume.
pub(crate) fn relocate(from: &Path, to: &Path) -> io::Result<()> {
    let sync_parent = |path: &Path| sys::sync_dir(&path.with_file_name("."));
    match fs::rename(from, to) {
        Ok(()) => sync_parent(to)?,
        Err(error) if error.kind() != io::ErrorKind::CrossesDevices => return Err(error),
        Err(_) if from.is_dir() => {
            create_directory(to)?;
            for entry in fs::read_dir(from)? {
                let name = entry?.file_name();
                relocate(&from.join(&name), &to.join(&name))?;
            }
            fs::remove_dir(from)?;
        }
        Err(_) => {
            let copy = |file: &mut File| io::copy(&mut File::open(from)?, file).map(drop);
            replace(to, &to.with_extension("tmp"), SHARED, copy)?;
            fs::remove_file(from)?;
        }
    }
    sync_parent(from)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn a_failed_write_leaves_the_old_content_and_no_other_file() {
        let directory = tempfile::tempdir().unwrap();
        let [path, temporary] = ["a", "a.tmp"].map(|name| directory.path().join(name));
        replace(&path, &temporary, SHARED, |file| file.write_all(b"old")).unwrap();
        let failed = replace(&path, &temporary, SHARED, |file| {
            file.write_all(b"new")?;
            Err(io::ErrorKind::StorageFull.into())
        });
        assert_eq!(failed.unwrap_err().kind(), io::ErrorKind::StorageFull);
        assert_eq!(fs::read(&path).unwrap(), b"old");
        assert!(!temporary.exists());
    }
}
