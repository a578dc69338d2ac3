//! The RDB file that an export writes.
//!
//! Unless a version is asked for, the file begins in the oldest one. If a hash with expiring fields
//! turns up, its head is replaced at the end.

use std::borrow::Cow;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, BufWriter, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result};
use bailiwick_keyspace::Entry;
use bailiwick_keyspace::rdb::file::put;
use bailiwick_keyspace::rdb::portable::{Recipient, STREAM_LOSS};
use bailiwick_keyspace::rdb::{self, Crc, ListpackForm};
use bailiwick_replication::durable;
use bailiwick_services::rdb_input::shown_key;
use bailiwick_state_machine::commands::{Scripts, dump_libraries};

use super::progress::Progress;

/// Maximum number of keys that are named in warnings.
const SHOWN_WARNINGS: u64 = 20;

/// A file that is written under a temporary name.
pub(super) struct ExportFile {
    path: PathBuf,
    partial: PathBuf,
    file: BufWriter<File>,
    crc: Crc,
    pub(super) len: u64,
    /// The version that was asked for.
    version: Option<u16>,
    has_expiring_fields: bool,
    /// The source's setting `rdb-listpack-form`.
    pub(super) form: ListpackForm,
    /// Number of streams that depend on the form.
    ambiguous: u64,
    /// Number of streams that the version cannot hold completely.
    reduced: u64,
    is_done: bool,
}

impl ExportFile {
    pub(super) fn create(path: &Path, version: Option<u16>) -> Result<Self> {
        let mut partial = path.as_os_str().to_owned();
        partial.push(".partial");
        let partial = PathBuf::from(partial);
        let file = File::create(&partial).with_context(|| partial.display().to_string())?;
        Ok(Self {
            path: path.to_owned(),
            partial,
            file: BufWriter::new(file),
            crc: Crc::default(),
            len: 0,
            version,
            has_expiring_fields: false,
            form: ListpackForm::default(),
            ambiguous: 0,
            reduced: 0,
            is_done: false,
        })
    }

    pub(super) fn write(&mut self, bytes: &[u8]) -> Result<()> {
        self.crc.update(bytes);
        self.len += bytes.len() as u64;
        self.file
            .write_all(bytes)
            .with_context(|| self.partial.display().to_string())
    }

    /// Returns type and value of an entry as this file is to hold them; nothing if it has expired.
    pub(super) fn value_of(&mut self, entry: &Entry, now_ms: i64) -> Vec<u8> {
        if entry.is_expired(now_ms) {
            return Vec::new();
        }
        self.has_expiring_fields |= entry.next_field_expiry_ms().is_some();
        self.recipient().value(entry, now_ms)
    }

    pub(super) fn recipient(&self) -> Recipient {
        Recipient {
            version: self.version.unwrap_or(rdb::FIELD_EXPIRY_VERSION),
            form: Some(self.form),
        }
    }

    pub(super) fn warn_of_stream_loss(&mut self, key: &[u8], progress: &mut Progress) {
        self.reduced += 1;
        if self.reduced <= SHOWN_WARNINGS {
            progress.say(&format!(
                "warning: in the stream {}, {STREAM_LOSS}",
                shown_key(key)
            ));
        }
    }

    /// Warns if a value depends on a form, so that not every server can read it.
    pub(super) fn check_form(
        &mut self,
        key: &[u8],
        form: Option<ListpackForm>,
        progress: &mut Progress,
    ) {
        let (servers, other) = match form {
            None => return,
            Some(ListpackForm::Old) => ("Redis 8.8, Valkey 9.1 and later", "new"),
            Some(ListpackForm::New) => ("Redis 7.2 and other releases before May 2026", "old"),
        };
        self.ambiguous += 1;
        if self.ambiguous <= SHOWN_WARNINGS {
            progress.say(&format!(
                "warning: the stream {} has a field or value of a length that {servers} cannot read \
                 from this file; for them, export from a node with rdb-listpack-form {other}",
                shown_key(key)
            ));
        }
    }

    /// Writes and finishes the file, and returns the number of keys. They come by database.
    pub(super) fn write_whole<'a>(
        &mut self,
        scripts: Option<&Scripts>,
        keys: impl Iterator<Item = (usize, Cow<'a, Entry>)>,
        now_ms: i64,
        progress: &mut Progress,
    ) -> Result<u64> {
        put_head(self)?;
        let libraries = scripts.map(dump_libraries).unwrap_or_default();
        self.write(rdb::without_footer(&libraries).unwrap_or_default())?;
        progress.begin("written");
        let (mut selected, mut count, mut bytes) = (None, 0, Vec::new());
        for (database, entry) in keys {
            entry.verify()?;
            if entry.is_expired(now_ms) {
                continue;
            }
            self.has_expiring_fields |= entry.next_field_expiry_ms().is_some();
            self.check_form(entry.key(), self.recipient().form_in(&entry), progress);
            if self.recipient().has_stream_loss(&entry) {
                self.warn_of_stream_loss(entry.key(), progress);
            }
            bytes.clear();
            if selected.replace(database) != Some(database) {
                put::select(database as u64, &mut bytes);
            }
            let mut written = Ok(());
            put::live_entry_in_pieces(self.recipient(), &entry, now_ms, &mut bytes, &mut |piece| {
                if written.is_ok() {
                    written = self.write(piece);
                    progress.show(count, self.len, None);
                }
                piece.clear();
            });
            written?;
            self.write(&bytes)?;
            count += 1;
            progress.show(count, self.len, None);
        }
        self.finish().map(|_| count)
    }

    /// Replaces the head, and computes the checksum again, which covers it.
    fn raise_version(&mut self) -> io::Result<()> {
        let mut head = Vec::new();
        put::head_of(rdb::FIELD_EXPIRY_VERSION, &mut head);
        self.file.flush()?;
        self.file.get_ref().write_all_at(&head, 0)?;
        self.crc = Crc::default();
        let mut written = BufReader::new(File::open(&self.partial)?);
        while !written.fill_buf()?.is_empty() {
            self.crc.update(written.buffer());
            written.consume(written.buffer().len());
        }
        Ok(())
    }

    /// Completes the file, syncs it and renames it. Returns its length.
    pub(super) fn finish(&mut self) -> Result<u64> {
        if self.version.is_none() && self.has_expiring_fields {
            self.raise_version()
                .with_context(|| self.partial.display().to_string())?;
        }
        let mut end = Vec::new();
        put::end(self.crc, &mut end);
        self.write(&end)?;
        self.file
            .flush()
            .with_context(|| self.partial.display().to_string())?;
        let named = durable::finish(self.file.get_ref(), &self.partial, &self.path);
        named.with_context(|| self.path.display().to_string())?;
        self.is_done = true;
        Ok(self.len)
    }
}

impl Drop for ExportFile {
    fn drop(&mut self) {
        if !self.is_done {
            // A partial file is of no use; if it cannot be removed, the next run overwrites it.
            let _ = fs::remove_file(&self.partial);
        }
    }
}

/// Writes the head of the file.
pub(super) fn put_head(out: &mut ExportFile) -> Result<()> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let now_s = now.map_or(0, |now| now.as_secs());
    let mut head = Vec::new();
    put::head_of(out.version.unwrap_or(rdb::WRITE_VERSION), &mut head);
    put::aux("redis-ver", "7.0.15", &mut head);
    put::aux("redis-bits", "64", &mut head);
    put::aux("ctime", &now_s.to_string(), &mut head);
    put::aux("bailiwick-ver", env!("CARGO_PKG_VERSION"), &mut head);
    out.write(&head)
}
