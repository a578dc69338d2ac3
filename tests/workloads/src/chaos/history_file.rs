//! The file `history` of a run. A long run keeps only its end, there and in `history.older`.

use std::fs::{self, File};
use std::io::{BufWriter, Result, Write as _};
use std::path::{Path, PathBuf};

pub(crate) struct HistoryFile {
    path: PathBuf,
    writer: BufWriter<File>,
    written_bytes: usize,
    limit_bytes: usize,
    /// Each file begins with it, since it relates the times to those in the nodes' logs.
    first_line: Option<String>,
}

impl HistoryFile {
    pub(crate) fn create(directory: &Path, limit_bytes: usize) -> Result<Self> {
        let path = directory.join("history");
        let writer = BufWriter::new(File::create(&path)?);
        Ok(Self {
            path,
            writer,
            written_bytes: 0,
            limit_bytes,
            first_line: None,
        })
    }

    pub(crate) fn add(&mut self, line: &str) -> Result<()> {
        let first_line = self.first_line.get_or_insert_with(|| line.to_owned());
        if self.written_bytes >= self.limit_bytes {
            fs::rename(&self.path, self.path.with_extension("older"))?;
            self.writer = BufWriter::new(File::create(&self.path)?);
            self.written_bytes = first_line.len();
            self.writer.write_all(first_line.as_bytes())?;
        }
        self.written_bytes += line.len();
        self.writer.write_all(line.as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_line_and_the_newest_ones_are_kept() {
        let directory = tempfile::tempdir().unwrap();
        let mut history = HistoryFile::create(directory.path(), 3).unwrap();
        (0..8).for_each(|it| history.add(&it.to_string()).unwrap());
        drop(history);
        let read = |name| fs::read_to_string(directory.path().join(name)).unwrap();
        assert_eq!(["history.older", "history"].map(read), ["056", "07"]);
    }
}
