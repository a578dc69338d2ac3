//! Checks of the bytes that the engine trusts. Damage there would make it panic or lose files.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use lsm_tree::file::{BLOBS_FOLDER, CURRENT_VERSION_FILE, TABLES_FOLDER};
use xxhash_rust::xxh3::Xxh3Default;

use crate::damaged;

/// Creates a directory and its parents so that they survive a power cut.
pub fn create_directory(path: &Path) -> io::Result<()> {
    if let Some(parent) = path.parent()
        && !path.is_dir()
    {
        create_directory(parent)?;
        fs::create_dir_all(path)?;
        File::open(parent)?.sync_all()?;
    }
    Ok(())
}

/// Makes the names of new files of values durable. The engine does that only for its tables.
pub fn sync_blob_names(tree: &Path) -> io::Result<()> {
    File::open(tree.join(BLOBS_FOLDER))?.sync_all()
}

/// The entries whose names are numbers; none if the directory is absent.
pub fn numbered<N: FromStr>(directory: &Path) -> io::Result<Vec<(N, PathBuf)>> {
    let mut found = Vec::new();
    if directory.try_exists()? {
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            if let Ok(number) = entry.file_name().to_string_lossy().parse() {
                found.push((number, entry.path()));
            }
        }
    }
    Ok(found)
}

/// The number and checksum of the manifest that a restart would use.
pub fn current_manifest(tree: &Path) -> io::Result<(u64, u128)> {
    let file = File::open(tree.join(CURRENT_VERSION_FILE))?;
    Ok((
        u64::from_le_bytes(read_at(&file, 0)?),
        u128::from_le_bytes(read_at(&file, 8)?),
    ))
}

pub fn check_tree(tree: &Path) -> io::Result<()> {
    let mut files = numbered::<u64>(&tree.join(TABLES_FOLDER))?;
    files.extend(numbered(&tree.join(BLOBS_FOLDER))?);
    for path in [CURRENT_VERSION_FILE, BLOBS_FOLDER].map(|name| tree.join(name)) {
        if !files.is_empty() && !path.try_exists()? {
            return Err(damaged(path.display()));
        }
    }
    if tree.join(CURRENT_VERSION_FILE).try_exists()? {
        let (number, checksum) = current_manifest(tree)?;
        check_sum(&tree.join(format!("v{number}")), checksum)?;
    }
    files
        .iter()
        .try_for_each(|(_, path)| check_section_count(path))
}

pub fn check_sum(path: &Path, expected: u128) -> io::Result<()> {
    let mut file = File::open(path)?;
    let mut hasher = Xxh3Default::new();
    let mut buffer = vec![0; 1 << 16];
    loop {
        match file.read(&mut buffer)? {
            0 if hasher.digest128() == expected => return Ok(()),
            0 => return Err(damaged(path.display())),
            length => hasher.update(&buffer[..length]),
        }
    }
}

/// The engine allocates for the length that a table's list of value files claims.
pub fn check_list_length(path: &Path, offset: u64, bytes: u32) -> io::Result<()> {
    if u32::from_le_bytes(read_at(&File::open(path)?, offset)?) > bytes {
        return Err(damaged(path.display()));
    }
    Ok(())
}

/// The engine allocates for this count before it verifies it.
fn check_section_count(path: &Path) -> io::Result<()> {
    let file = File::open(path)?;
    let length = file.metadata()?.len();
    // A file without a table of contents may be left from a crash. The engine knows.
    if let Ok(start) = read_at(&file, length.saturating_sub(16)).map(u64::from_le_bytes)
        && let Ok([b'T', b'O', b'C', b'!', count @ ..]) = read_at::<8>(&file, start)
        && u32::from_le_bytes(count) > 255
    {
        return Err(damaged(path.display()));
    }
    Ok(())
}

fn read_at<const N: usize>(file: &File, offset: u64) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    file.read_exact_at(&mut bytes, offset)?;
    Ok(bytes)
}
