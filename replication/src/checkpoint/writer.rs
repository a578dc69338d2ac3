//! Writing a checkpoint: under a temporary name until it is durable, then under its own.
//!
//! Owns the file until it is finished. Errors are the operating system's; after one the writer is
//! useless and must be dropped, which removes its file. Existing checkpoints are untouched until
//! the new one is durable.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use super::{CheckpointEncoder, CheckpointHeader, MAX_BLOCK_BYTES, directory};
use crate::sys;

/// Number of bytes written to the file at once.
const BUFFER_BYTES: usize = 256 << 10;
/// Synced at least this often, because a sync of the log waits for all that the disk was given.
const SYNC_BYTES: u64 = 2 << 20;
/// The disk is given its work in steps of this size, so that it writes while the next are made.
const WRITEBACK_BYTES: u64 = 1 << 20;

/// A checkpoint being written.
#[derive(Debug)]
pub struct CheckpointWriter {
    dir: PathBuf,
    temporary: PathBuf,
    /// `None` once finished.
    file: Option<File>,
    index: crate::LogIndex,
    buffer: Vec<u8>,
    encoder: CheckpointEncoder,
    synced: u64,
    written_back: u64,
}

impl CheckpointWriter {
    /// Starts a checkpoint in `dir`, which is created if needed. A checkpoint of the same index is
    /// replaced when this one is finished.
    pub fn create(dir: &Path, header: CheckpointHeader) -> io::Result<CheckpointWriter> {
        crate::durable::create_directory(dir)?;
        let temporary = directory::temporary_path(dir, header.index);
        let file = File::create(&temporary)?;
        let (encoder, head) = CheckpointEncoder::begin(&header);
        Ok(CheckpointWriter {
            dir: dir.to_owned(),
            temporary,
            file: Some(file),
            index: header.index,
            buffer: head,
            encoder,
            synced: 0,
            written_back: 0,
        })
    }

    /// Adds a block. A payload above [`MAX_BLOCK_BYTES`] is refused as invalid input.
    pub fn block(&mut self, payload: &[u8]) -> io::Result<()> {
        if payload.len() > MAX_BLOCK_BYTES {
            let text = format!("a block of {} bytes is too large", payload.len());
            return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
        }
        self.put(payload)
    }

    /// The size of the file so far.
    pub fn bytes_written(&self) -> u64 {
        self.encoder.bytes
    }

    /// Completes the checkpoint, makes it durable and gives it its name. Only the newest of the
    /// older ones is kept. Returns the path of the checkpoint.
    pub fn finish(mut self) -> io::Result<PathBuf> {
        self.buffer.extend(self.encoder.end());
        self.flush()?;
        self.file().sync_all()?;
        let path = directory::path(&self.dir, self.index);
        fs::rename(&self.temporary, &path)?;
        self.file = None;
        sys::sync_dir(&self.dir)?;
        directory::remove_old(&self.dir, self.index)?;
        Ok(path)
    }

    fn put(&mut self, payload: &[u8]) -> io::Result<()> {
        self.buffer.extend(self.encoder.before_block(payload));
        if payload.len() < BUFFER_BYTES {
            self.buffer.extend_from_slice(payload);
        } else {
            self.flush()?;
            self.file().write_all(payload)?;
        }
        if self.buffer.len() >= BUFFER_BYTES {
            self.flush()?;
        }
        let (from, in_file) = (
            self.written_back,
            self.encoder.bytes - self.buffer.len() as u64,
        );
        self.written_back = in_file - in_file % WRITEBACK_BYTES;
        if let len @ 1.. = self.written_back - from {
            sys::start_writeback(self.file(), from, len);
        }
        if self.encoder.bytes - self.synced >= SYNC_BYTES {
            self.file().sync_data()?;
            self.synced = self.encoder.bytes;
            // As for the log: the rest of the file can have these pages, instead of new ones. A
            // failure only costs that saving.
            let _ = sys::forget_cached(self.file(), None);
        }
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        let buffer = std::mem::take(&mut self.buffer);
        self.file().write_all(&buffer)?;
        self.buffer = buffer;
        self.buffer.clear();
        Ok(())
    }

    fn file(&mut self) -> &mut File {
        self.file
            .as_mut()
            .expect("finish takes the writer, so it still has its file")
    }
}

impl Drop for CheckpointWriter {
    fn drop(&mut self) {
        if self.file.take().is_some() {
            // If this fails, the next start removes the file.
            let _ = fs::remove_file(&self.temporary);
        }
    }
}
