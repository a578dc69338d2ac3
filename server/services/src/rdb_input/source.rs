//! An RDB file, read from front to back in bounded memory.
//!
//! Only the current item and what has been read ahead are in memory, never the whole file. If an
//! item is longer than the buffered part, the buffer doubles, so that no item is parsed more than a
//! few times.

use std::fs::File;
use std::io::{ErrorKind, Read};
use std::path::{Path, PathBuf};

use bailiwick_keyspace::rdb::Crc;
use bailiwick_keyspace::rdb::file::{
    CHECKSUM_BYTES, CHECKSUM_VERSION, FileError, HEAD_BYTES, Item, Templates, key_of,
    take_item_with, version,
};

use super::{SourceError, shown_key};

/// Minimum number of bytes to read ahead.
const READ_BYTES: usize = 256 * 1024;

/// A file that is being read.
///
/// Invariant: `buffer[taken..]` is the file's contents from `offset` on, as far as they were read.
pub struct Source {
    path: PathBuf,
    file: File,
    buffer: Vec<u8>,
    taken: usize,
    offset: u64,
    len: u64,
    version: u16,
    templates: Templates,
    crc: Crc,
    item_max_bytes: usize,
}

impl Source {
    /// Opens a file and reads its head.
    pub fn open(path: &Path) -> Result<Self, SourceError> {
        let file = File::open(path).map_err(SourceError::file(path))?;
        let len = file.metadata().map_err(SourceError::file(path))?.len();
        let mut source = Self {
            path: path.to_owned(),
            file,
            buffer: Vec::new(),
            taken: 0,
            offset: 0,
            len,
            version: 0,
            templates: Templates::default(),
            crc: Crc::default(),
            item_max_bytes: usize::MAX,
        };
        while source.buffer.len() < HEAD_BYTES && source.read_more()? {}
        source.version = version(&source.buffer).map_err(|what| source.content(what))?;
        source.take(HEAD_BYTES);
        Ok(source)
    }

    /// Refuses larger items, before much more than this is in memory.
    pub(crate) fn with_limit(self, item_max_bytes: usize) -> Self {
        Self {
            item_max_bytes,
            ..self
        }
    }

    /// Calls `visit` with the next item and its position; `None` after the last one.
    pub fn next<R>(
        &mut self,
        visit: impl FnOnce(Item<'_>, u64) -> R,
    ) -> Result<Option<R>, SourceError> {
        loop {
            let found = take_item_with(&self.buffer[self.taken..], self.version, &self.templates);
            let found = found.map(|found| found.map(|(item, used)| (item == Item::End, used)));
            let found = found.map_err(|what| self.content(what))?;
            let len = found.map_or(self.buffer.len() - self.taken, |(_, used)| used);
            if len > self.item_max_bytes {
                return Err(self.too_large());
            }
            let used = match found {
                Some((true, used)) => {
                    self.take(used);
                    self.check_end()?;
                    return Ok(None);
                }
                Some((false, used)) => used,
                None if self.read_more()? => continue,
                None => {
                    return Err(SourceError::Truncated {
                        file: self.path.clone(),
                        offset: self.offset + (self.buffer.len() - self.taken) as u64,
                    });
                }
            };
            let (from, offset) = (self.taken, self.offset);
            self.take(used);
            let item = take_item_with(
                &self.buffer[from..self.taken],
                self.version,
                &self.templates,
            );
            let Ok(Some((item, _))) = item else {
                unreachable!("the same bytes have just been an item");
            };
            return match self.templates.resolve(item, &self.buffer[from..self.taken]) {
                Ok(item) => Ok(Some(visit(item, offset))),
                Err(what) => Err(SourceError::Content {
                    file: self.path.clone(),
                    offset,
                    what,
                }),
            };
        }
    }

    /// Returns the position behind the last item, and the length of the file, in bytes.
    pub fn position(&self) -> (u64, u64) {
        (self.offset, self.len)
    }

    /// Returns the version of the file.
    pub fn version(&self) -> u16 {
        self.version
    }

    fn check_end(&mut self) -> Result<(), SourceError> {
        if self.version < CHECKSUM_VERSION {
            return Ok(());
        }
        let expected = self.crc.value();
        while self.buffer.len() - self.taken < CHECKSUM_BYTES {
            if !self.read_more()? {
                return Err(SourceError::Truncated {
                    file: self.path.clone(),
                    offset: self.offset,
                });
            }
        }
        let bytes = &self.buffer[self.taken..self.taken + CHECKSUM_BYTES];
        let found = u64::from_le_bytes(bytes.try_into().expect("eight bytes"));
        // Redis writes zero if checksums are switched off.
        if found != expected && found != 0 {
            let file = self.path.clone();
            return Err(SourceError::Checksum { file });
        }
        Ok(())
    }

    fn take(&mut self, len: usize) {
        self.crc.update(&self.buffer[self.taken..self.taken + len]);
        self.taken += len;
        self.offset += len as u64;
    }

    /// Reads more, at least doubling the buffered bytes if possible; false at the end of the file.
    fn read_more(&mut self) -> Result<bool, SourceError> {
        self.buffer.drain(..self.taken);
        self.taken = 0;
        let len = self.buffer.len();
        let more = len.min(self.item_max_bytes.saturating_sub(len));
        self.buffer.resize(len + more.max(READ_BYTES), 0);
        let read = loop {
            match self.file.read(&mut self.buffer[len..]) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                read => break read,
            }
        };
        let got = *read.as_ref().unwrap_or(&0);
        self.buffer.truncate(len + got);
        read.map_err(SourceError::file(&self.path))?;
        Ok(got > 0)
    }

    fn too_large(&self) -> SourceError {
        let key = key_of(&self.buffer[self.taken..]).unwrap_or_default();
        let (key, limit_mib) = (shown_key(&key), self.item_max_bytes >> 20);
        SourceError::TooLarge {
            file: self.path.clone(),
            what: format!(
                "the value of {key} is too large for the log, which takes {limit_mib} MiB"
            ),
        }
    }

    fn content(&self, what: FileError) -> SourceError {
        SourceError::Content {
            file: self.path.clone(),
            offset: self.offset,
            what,
        }
    }
}

#[cfg(test)]
mod tests {
    use bailiwick_keyspace::rdb::file::put;

    use super::*;

    #[test]
    fn a_value_beyond_the_limit_is_named_without_being_read_whole() {
        const LIMIT: usize = 3 << 20;
        let mut value = vec![0, 0x80];
        value.extend((3 * LIMIT as u32).to_be_bytes());
        value.resize(value.len() + 3 * LIMIT, b'x');
        let (file, mut bytes) = (tempfile::NamedTempFile::new().unwrap(), Vec::new());
        put::head(&mut bytes);
        put::entry(b"big", &value, None, &mut bytes);
        std::fs::write(file.path(), bytes).unwrap();
        let mut source = Source::open(file.path()).unwrap().with_limit(LIMIT);
        let error = source.next(|_, _| ()).unwrap_err().to_string();
        assert!(error.contains("\"big\" is too large"), "{error}");
        assert!(source.buffer.len() <= LIMIT + READ_BYTES);
    }
}
