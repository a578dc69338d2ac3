//! Objects as files, which only their owner and group may read.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use bailiwick_replication::durable;

use super::{Store, create_unconditionally};
use crate::object::random;

pub(crate) struct DirectoryStore(pub(crate) PathBuf);

impl Store for DirectoryStore {
    fn put(&self, name: &str, bytes: Vec<u8>) -> io::Result<()> {
        let path = self.0.join(name);
        create_folder(path.parent().unwrap_or(&self.0))?;
        // Two nodes may write the same object.
        let partial = path.with_extension(format!("{:x}.tmp", u64::from_le_bytes(random())));
        let mut file = (File::options().write(true).create_new(true).mode(0o640)).open(&partial)?;
        let written = file.write_all(&bytes);
        let named = written.and_then(|()| durable::finish(&file, &partial, &path));
        // If it stays, it is removed with the objects of its age.
        named.inspect_err(|_| drop(fs::remove_file(&partial)))
    }

    fn create(&self, name: &str, bytes: Vec<u8>) -> io::Result<()> {
        let draft = format!("{name}.{:x}.tmp", u64::from_le_bytes(random()));
        self.put(&draft, bytes.clone())?;
        let (draft, path) = (self.0.join(draft), self.0.join(name));
        // Unlike a rename, a link replaces nothing.
        let linked = fs::hard_link(&draft, &path);
        let _ = fs::remove_file(draft);
        match linked {
            // Some file systems have no links.
            Err(error) if error.kind() != ErrorKind::AlreadyExists => {
                create_unconditionally(self, name, bytes)
            }
            _ => File::open(path.parent().unwrap_or(&self.0))?.sync_all(),
        }
    }

    fn get(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        unless_absent(fs::read(self.0.join(name)))
    }

    fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        let entries = unless_absent(fs::read_dir(self.0.join(folder)))?;
        let name = |entry: fs::DirEntry| entry.file_name().to_string_lossy().into_owned();
        entries
            .into_iter()
            .flatten()
            .map(|it| it.map(name))
            .collect()
    }

    fn size(&self, name: &str) -> io::Result<Option<u64>> {
        unless_absent(fs::metadata(self.0.join(name)).map(|it| it.len()))
    }

    fn delete(&self, names: &[String]) -> io::Result<()> {
        for path in names.iter().map(|name| self.0.join(name)) {
            unless_absent(fs::remove_file(&path))?;
            // As in a bucket, a folder ends with its last object.
            for folder in path.ancestors().skip(1) {
                if folder == self.0 || fs::remove_dir(folder).is_err() {
                    break;
                }
            }
        }
        Ok(())
    }
}

fn create_folder(path: &Path) -> io::Result<()> {
    let Some(parent) = path.parent().filter(|_| !path.is_dir()) else {
        return Ok(());
    };
    create_folder(parent)?;
    fs::create_dir_all(path)?;
    File::open(parent)?.sync_all()
}

fn unless_absent<T>(outcome: io::Result<T>) -> io::Result<Option<T>> {
    match outcome {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        outcome => outcome.map(Some),
    }
}
