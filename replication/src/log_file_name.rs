//! The names that the engine gives the files of the write-ahead log.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use crate::Error;

/// One of the engine's two sequences of files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FileQueue {
    /// Records as they were appended.
    Append,
    /// Old records that were still needed when their file was removed.
    Rewrite,
}

/// A file of one of the queues.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FileName {
    pub(crate) queue: FileQueue,
    pub(crate) seq: u64,
}

impl FileName {
    /// Parses the name in a path, if it is a file of the log.
    pub(crate) fn parse(path: &Path) -> Option<FileName> {
        let (seq, suffix) = path.file_name()?.to_str()?.split_once('.')?;
        let queue = match suffix {
            "raftlog" => FileQueue::Append,
            "rewrite" => FileQueue::Rewrite,
            _ => return None,
        };
        let seq = seq.parse().ok().filter(|_| seq.len() == 16)?;
        Some(FileName { queue, seq })
    }

    /// The path of this file in the log's directory.
    pub(crate) fn path_in(self, dir: &Path) -> PathBuf {
        let suffix = match self.queue {
            FileQueue::Append => "raftlog",
            FileQueue::Rewrite => "rewrite",
        };
        dir.join(format!("{:016}.{suffix}", self.seq))
    }

    /// The log files in a directory, in order. Other entries, such as `lost+found`, are ignored.
    pub(crate) fn all_in(dir: &Path) -> Result<Vec<FileName>, Error> {
        let entries = match fs::read_dir(dir) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.map_err(Error::io("cannot list", dir))?,
        };
        let mut names = Vec::new();
        for entry in entries {
            let path = entry.map_err(Error::io("cannot list", dir))?.path();
            names.extend(FileName::parse(&path));
        }
        names.sort_unstable();
        Ok(names)
    }
}
