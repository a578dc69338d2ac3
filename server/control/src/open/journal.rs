//! The files with a node's copies of one open prefix. The engine frames and checks their content.
//!
//! `snapshot-N` is written while `journal-N` receives the changes. *Invariant: the newest snapshot,
//! followed by the journals from its number on, has every change that was appended.* Each start
//! begins a new journal, so nothing is ever written behind a torn tail.
//!
//! *Invariant: a start goes by what is on the disk, not in the page cache, and reports a file that
//! is missing or shorter than it was.*

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bailiwick_open::{Archive, has_damage};
use bailiwick_replication::durable::create_directory;
use bailiwick_replication::forget_cached;

use super::manifest::{CopyFile, Manifest, SyncedLength};
use super::record_file::sync;

const UNFINISHED: &str = "snapshot.tmp";
/// An empty file by which an operator accepts the loss of damaged records, until the next snapshot.
const SALVAGE: &str = "SALVAGE";
/// Number of journals at which a snapshot is due, however short they are.
const MAX_JOURNALS: usize = 16;
/// A snapshot is synced in steps of this size, because writes of clients wait meanwhile.
const SYNC_BYTES: u64 = 4 << 20;

pub(super) struct Journal {
    directory: PathBuf,
    file: File,
    number: u64,
    file_bytes: u64,
    is_synced: bool,
    /// Sizes of the earlier journals that are still needed.
    older_bytes: Vec<u64>,
    snapshot_bytes: u64,
    /// The snapshot that is being written, and its size so far.
    unfinished: Option<(File, u64)>,
    manifest: Manifest,
    synced_length: SyncedLength,
    /// What the start has found to be missing. It is found again until a snapshot replaces it.
    pub(super) damage: Option<String>,
}

impl Journal {
    /// Passes the content of the files to `restore`, oldest first, and begins a new journal.
    /// `restore` returns the length without a torn tail.
    pub(super) fn open(
        directory: &Path,
        restore: &mut dyn FnMut(&[u8]) -> usize,
    ) -> io::Result<Self> {
        create_directory(directory)?;
        let manifest = Manifest::read(directory)?;
        let mut damage = manifest.is_none().then(|| "MANIFEST is damaged".to_owned());
        let (files, mut manifest) = needed_files(directory, manifest)?;
        damage = damage.or(first_missing(&files, &manifest).map(|it| format!("{it} is missing")));
        let (mut snapshot_bytes, mut older_bytes) = (0, Vec::new());
        for file in files {
            let bytes = read_from_disk(&file.path(directory))?;
            let (len, is_torn) = (bytes.len() as u64, restore(&bytes) < bytes.len());
            // A power cut can leave holes behind the last sync, which must not count as synced.
            let has_holes = len > manifest.length_of(file) && has_damage(&bytes);
            manifest.add(file, if has_holes { 0 } else { len });
            // A snapshot gets its name only when it is whole.
            if len < manifest.0[&file] || is_torn && !file.is_journal {
                damage.get_or_insert_with(|| format!("{file} has lost its end"));
            }
            match file.is_journal {
                true => older_bytes.push(len),
                false => snapshot_bytes = len,
            }
        }
        let number = manifest.0.keys().next_back().map_or(0, |it| it.number) + 1;
        let mut journal = Self {
            directory: directory.to_owned(),
            file: create(directory, number)?,
            number,
            file_bytes: 0,
            is_synced: true,
            older_bytes,
            snapshot_bytes,
            unfinished: None,
            manifest,
            synced_length: SyncedLength::default(),
            damage,
        };
        journal.abandon_snapshot();
        journal.write_manifest();
        Ok(journal)
    }

    /// Fails if synced records are damaged or missing, without changing anything. This is for keys
    /// that no other node has. `has_had_files` makes an empty directory count as a loss.
    pub(super) fn verify_only_copy(directory: &Path, has_had_files: bool) -> io::Result<()> {
        let salvage = directory.join(SALVAGE);
        if salvage.exists() {
            return Ok(());
        }
        first_loss(directory, has_had_files)?.map_or(Ok(()), |loss| {
            Err(io::Error::other(format!(
                "{loss}, and no other node has a copy of these keys; restore the data directory, or \
                 create the file {} to continue with the keys that are left",
                salvage.display()
            )))
        })
    }

    /// Whether a file is missing. A snapshot makes up for that.
    pub(super) fn has_lost_file(&self) -> bool {
        let is_gone =
            |file: &CopyFile| matches!(file.path(&self.directory).try_exists(), Ok(false));
        self.manifest.0.keys().any(is_gone)
    }

    /// Whether there were no files before this journal.
    pub(super) fn is_first(&self) -> bool {
        self.number == 1
    }

    /// Notes the lengths of the files. All must be synced.
    pub(super) fn write_manifest(&mut self) {
        assert!(self.is_synced, "a manifest claims only what is on disk");
        self.manifest
            .add(CopyFile::journal(self.number), self.file_bytes);
        self.manifest.write(&self.directory);
    }

    /// Appends bytes. After an error, the next call must begin with the same bytes.
    pub(super) fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all_at(bytes, self.file_bytes)?;
        self.file_bytes += bytes.len() as u64;
        self.is_synced &= bytes.is_empty();
        Ok(())
    }

    pub(super) fn sync(&mut self) -> io::Result<()> {
        if !self.is_synced {
            self.file.sync_data()?;
            let journal = CopyFile::journal(self.number);
            self.synced_length
                .note(&self.directory, journal, self.file_bytes);
        }
        self.is_synced = true;
        Ok(())
    }

    /// Whether the journals have outgrown both this size and the last snapshot.
    pub(super) fn is_long(&self, limit_bytes: u64) -> bool {
        let bytes = self.file_bytes + self.older_bytes.iter().sum::<u64>();
        bytes > limit_bytes.max(self.snapshot_bytes) || self.older_bytes.len() >= MAX_JOURNALS
    }

    /// Size of the snapshot and of all journals behind it.
    pub(super) fn bytes_on_disk(&self) -> u64 {
        self.snapshot_bytes + self.file_bytes + self.older_bytes.iter().sum::<u64>()
    }

    /// Begins a new journal, and the snapshot that it follows.
    pub(super) fn begin_snapshot(&mut self) -> io::Result<()> {
        assert!(self.is_synced, "only the last journal may be torn");
        create_directory(&self.directory)?;
        self.unfinished = Some((File::create(self.directory.join(UNFINISHED))?, 0));
        self.file = create(&self.directory, self.number + 1)?;
        self.manifest
            .add(CopyFile::journal(self.number), self.file_bytes);
        self.number += 1;
        self.synced_length = SyncedLength::default();
        self.older_bytes.push(std::mem::take(&mut self.file_bytes));
        self.write_manifest();
        Ok(())
    }

    pub(super) fn extend_snapshot(&mut self, piece: &[u8]) -> io::Result<()> {
        let (file, bytes) = self.unfinished.as_mut().expect("a snapshot was begun");
        file.write_all(piece)?;
        let steps = *bytes / SYNC_BYTES;
        *bytes += piece.len() as u64;
        if *bytes / SYNC_BYTES > steps {
            file.sync_data()?;
        }
        Ok(())
    }

    /// Makes the snapshot valid, and removes the files before it.
    pub(super) fn finish_snapshot(&mut self) -> io::Result<()> {
        assert!(
            self.is_synced,
            "a snapshot needs the changes made while it was written"
        );
        let (file, bytes) = self.unfinished.take().expect("a snapshot was begun");
        let (directory, snapshot) = (&self.directory.clone(), CopyFile::snapshot(self.number));
        file.sync_all()?;
        fs::rename(directory.join(UNFINISHED), snapshot.path(directory))?;
        sync(directory)?;
        self.snapshot_bytes = bytes;
        self.older_bytes.clear();
        self.manifest = Manifest([(snapshot, bytes)].into());
        self.write_manifest();
        let mut older = CopyFile::all_in(directory)?
            .into_iter()
            .filter(|it| *it < snapshot);
        older.try_for_each(|file| fs::remove_file(file.path(directory)))?;
        if directory.join(SALVAGE).exists() {
            fs::remove_file(directory.join(SALVAGE))?;
        }
        sync(directory)
    }

    pub(super) fn abandon_snapshot(&mut self) {
        self.unfinished = None;
        // If it stays, the next snapshot overwrites it.
        let _ = fs::remove_file(self.directory.join(UNFINISHED));
    }
}

fn create(directory: &Path, number: u64) -> io::Result<File> {
    let file = File::create(CopyFile::journal(number).path(directory))?;
    sync(directory).map(|()| file)
}

/// Other nodes will be told that this one has the content. After a failed sync, the page cache can
/// have data that the disk lacks, and that no later sync will write.
fn read_from_disk(path: &Path) -> io::Result<Vec<u8>> {
    let file = File::open(path)?;
    file.sync_all()?;
    forget_cached(&file, None)?;
    fs::read(path)
}

/// Reads the intact records in a directory of copies, without changing it.
pub(super) fn read_intact(directory: &Path) -> io::Result<Archive> {
    let mut archive = Archive::default();
    for file in needed_files(directory, None)?.0 {
        archive.replay(&fs::read(file.path(directory))?);
    }
    Ok(archive)
}

/// The files from the newest snapshot on, and what is known of their lengths.
fn needed_files(
    directory: &Path,
    manifest: Option<Manifest>,
) -> io::Result<(Vec<CopyFile>, Manifest)> {
    let mut files = match directory.try_exists()? {
        true => CopyFile::all_in(directory)?,
        false => Vec::new(),
    };
    let snapshot = files.iter().copied().rfind(|it| !it.is_journal);
    let mut manifest = manifest.unwrap_or_default().with_synced(directory);
    files.retain(|file| Some(*file) >= snapshot);
    manifest.0.retain(|file, _| Some(*file) >= snapshot);
    Ok((files, manifest))
}

/// Describes the first file that lacks synced records.
fn first_loss(directory: &Path, has_had_files: bool) -> io::Result<Option<String>> {
    let (files, manifest) = needed_files(directory, Manifest::read(directory)?)?;
    if let Some(file) = first_missing(&files, &manifest) {
        return Ok(Some(format!("{file} is missing")));
    }
    for file in &files {
        let bytes = read_from_disk(&file.path(directory))?;
        let synced = bytes.get(..manifest.length_of(*file) as usize);
        if synced.is_none_or(|synced| has_damage(if file.is_journal { synced } else { &bytes })) {
            return Ok(Some(format!("{file} is damaged")));
        }
    }
    Ok((has_had_files && files.is_empty()).then(|| "all files are missing".to_owned()))
}

/// Even without a manifest, journals have no gaps, and begin with the snapshot or with the first.
fn first_missing(files: &[CopyFile], manifest: &Manifest) -> Option<CopyFile> {
    let listed = manifest.0.keys().copied().find(|it| !files.contains(it));
    listed.or_else(|| {
        let (first, last) = (files.first()?, files.last()?);
        if first.is_journal && first.number > 1 {
            return Some(CopyFile::snapshot(first.number));
        }
        let mut journals = (first.number..=last.number).map(CopyFile::journal);
        journals.find(|it| !files.contains(it))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the journal and the content of the files. A `~` is the start of a torn record.
    fn open(directory: &Path) -> (Journal, Vec<u8>) {
        let mut read = Vec::new();
        let mut restore = |bytes: &[u8]| {
            read.extend_from_slice(bytes);
            bytes.strip_suffix(b"~").unwrap_or(bytes).len()
        };
        (Journal::open(directory, &mut restore).unwrap(), read)
    }

    fn append(journal: &mut Journal, bytes: &[u8]) {
        journal.append(bytes).and_then(|()| journal.sync()).unwrap();
    }

    fn during_snapshot(directory: &Path) -> Journal {
        let mut journal = open(directory).0;
        append(&mut journal, b"a");
        journal.begin_snapshot().unwrap();
        journal.extend_snapshot(b"S~S").unwrap();
        append(&mut journal, b"b");
        journal
    }

    #[test]
    fn a_snapshot_replaces_older_journals_only_when_it_is_complete() {
        for (is_finished, expected) in [(false, &b"ab"[..]), (true, b"S~Sb")] {
            let directory = tempfile::tempdir().unwrap();
            let mut journal = during_snapshot(directory.path());
            if is_finished {
                journal.finish_snapshot().unwrap();
            }
            append(&mut journal, b"~");
            let (journal, read) = open(directory.path());
            assert_eq!((journal.damage, read), (None, [expected, b"~"].concat()));
        }
    }

    #[test]
    fn a_file_that_is_missing_or_cut_is_reported_at_every_start() {
        let (snapshot, older, last) = (
            CopyFile::snapshot(2),
            CopyFile::journal(2),
            CopyFile::journal(3),
        );
        // The file, the length that it is cut to, and whether that shows without a manifest.
        for (file, len, is_evident) in [
            (snapshot, None, true),
            (snapshot, Some(2), true),
            (snapshot, Some(1), false),
            (older, None, true),
            (older, Some(0), false),
            (last, None, false),
            (last, Some(0), false),
        ] {
            for has_manifest in [true, !is_evident] {
                let top = tempfile::tempdir().unwrap();
                let (directory, path) = (top.path(), file.path(top.path()));
                during_snapshot(directory).finish_snapshot().unwrap();
                let mut journal = open(directory).0;
                append(&mut journal, b"c");
                journal.write_manifest();
                match len {
                    Some(len) => fs::write(&path, &fs::read(&path).unwrap()[..len]).unwrap(),
                    None => fs::remove_file(path).unwrap(),
                }
                if !has_manifest {
                    fs::remove_file(directory.join("MANIFEST")).unwrap();
                }
                for _ in 0..2 {
                    let damage = open(directory).0.damage.unwrap_or_default();
                    assert!(
                        damage.starts_with(&file.to_string()),
                        "{file} {len:?}: {damage}"
                    );
                }
            }
        }
    }

    #[test]
    fn a_start_reads_the_disk_and_not_the_page_cache() {
        let read_from_devices = || {
            let io = fs::read_to_string("/proc/thread-self/io").unwrap_or_default();
            let bytes = io.lines().find_map(|it| it.strip_prefix("read_bytes: "));
            bytes.map_or(0, |it| it.parse::<u64>().unwrap())
        };
        let directory = tempfile::tempdir().unwrap();
        let mut journal = open(directory.path()).0;
        append(&mut journal, &vec![1; 1 << 20]);
        let at_first = read_from_devices();
        open(directory.path());
        let by_start = read_from_devices() - at_first;
        // A file system in memory has no device; then both are 0.
        forget_cached(&journal.file, None).unwrap();
        fs::read(CopyFile::journal(1).path(directory.path())).unwrap();
        let uncached = read_from_devices() - at_first - by_start;
        assert!(by_start >= uncached / 2, "{by_start} of {uncached}");
    }
}
