//! [`NewFiles`]: files that are all written, or none, and replace nothing.

use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};

const PUBLIC_FILE_MODE: u32 = 0o644;
const PRIVATE_FILE_MODE: u32 = 0o600;
const DIRECTORY_MODE: u32 = 0o755;

/// Files by their paths within a directory.
#[derive(Default)]
pub(super) struct NewFiles(Vec<NewFile>);

struct NewFile {
    path: PathBuf,
    text: String,
    mode: u32,
}

impl NewFiles {
    /// Adds a file that anybody may read.
    pub(super) fn public(&mut self, path: impl Into<PathBuf>, text: &str) {
        self.add(path.into(), text, PUBLIC_FILE_MODE);
    }

    /// Adds a file that only its owner may read.
    pub(super) fn private(&mut self, path: impl Into<PathBuf>, text: &str) {
        self.add(path.into(), text, PRIVATE_FILE_MODE);
    }

    fn add(&mut self, path: PathBuf, text: &str, mode: u32) {
        let text = text.to_owned();
        self.0.push(NewFile { path, text, mode });
    }

    pub(super) fn write_into(&self, directory: &Path) -> Result<()> {
        let mut paths = self.0.iter().map(|it| directory.join(&it.path));
        if let Some(path) = paths.find(|it| it.symlink_metadata().is_ok()) {
            bail!("{} exists already, so nothing was written", path.display());
        }
        let mut created = Vec::new();
        let written = self.0.iter().try_for_each(|file| {
            let path = directory.join(&file.path);
            let written = write(file, &path, &mut created);
            written.with_context(|| format!("cannot write {}", path.display()))
        });
        if written.is_err() {
            for path in created.iter().rev() {
                let _ = fs::remove_file(path).or_else(|_| fs::remove_dir(path));
            }
        }
        written
    }
}

/// Writes a file, and notes it and its new directories in `created`.
fn write(file: &NewFile, path: &Path, created: &mut Vec<PathBuf>) -> io::Result<()> {
    let parents = path.ancestors().skip(1);
    let missing = parents.take_while(|it| !it.as_os_str().is_empty() && !it.exists());
    for directory in Vec::from_iter(missing).into_iter().rev() {
        DirBuilder::new().mode(DIRECTORY_MODE).create(directory)?;
        created.push(directory.to_owned());
    }
    let mut options = OpenOptions::new();
    let mut opened = options
        .write(true)
        .create_new(true)
        .mode(file.mode)
        .open(path)?;
    created.push(path.to_owned());
    opened.write_all(file.text.as_bytes())?;
    opened.sync_all()
}
