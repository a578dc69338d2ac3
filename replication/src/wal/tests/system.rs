//! Tests of system calls that fail, are late, or return data that is not on the disk.

use super::*;
use crate::wal::files::Hook;

const OTHER: GroupId = GroupId(8);

/// Appends enough entries to another group to begin several files; returns the last index.
fn append_to_other(wal: &Wal, from: u64) -> u64 {
    for index in from..from + 20 {
        wal.append(
            OTHER,
            CONFIGURATION,
            LogIndex(index),
            &entries([[7; 20_000]]),
            false,
        )
        .unwrap();
    }
    from + 19
}

#[test]
fn a_log_that_lacks_descriptors_says_so_and_goes_on_when_there_are_some() {
    let temp = tempfile::tempdir().unwrap();
    let wal = open(temp.path());
    wal.health.faults.descriptors.store(true, Ordering::Relaxed);
    let mut next = 1;
    let refusal = loop {
        match append(&wal, next, &[1; 20_000], true) {
            Ok(()) => next += 1,
            Err(refusal) => break refusal,
        }
    };
    assert!(next > 2, "the first file takes some");
    assert!(
        matches!(refusal, WalError::Refused { .. }) && refusal.is_refusal(),
        "{refusal:?}"
    );
    let text = refusal.to_string();
    assert!(text.contains("Too many open files"), "{text}");
    assert!(!text.contains("full"), "{text}");
    wal.health
        .faults
        .descriptors
        .store(false, Ordering::Relaxed);
    append(&wal, next, b"later", true).unwrap();
    drop(wal);
    assert_eq!(read_all(&open(temp.path()), GROUP, 1).len(), next as usize);
}

#[test]
fn a_read_that_meets_a_purge_finds_the_entries_where_they_went() {
    let temp = tempfile::tempdir().unwrap();
    let wal = Arc::new(open(temp.path()));
    for index in 1..=5 {
        append(&wal, index, &entry(index), false).unwrap();
    }
    let last = append_to_other(&wal, 1);
    let first_file = log_files(temp.path(), "raftlog").remove(0);
    // By now the engine has looked up the places of the entries; this purge moves them.
    let purging = wal.clone();
    let purge = move || {
        let compacted = purging.compact(OTHER, CONFIGURATION, LogIndex(last));
        compacted.unwrap();
    };
    let call = Hook(Box::new(move || std::thread::spawn(purge).join().unwrap()));
    *wal.health.faults.before_read.lock() = Some(call);
    assert_eq!(read_all(&wal, GROUP, 1 << 20), expected(5));
    assert!(!first_file.exists(), "the purge came in between");
    append(&wal, 6, &entry(6), true).unwrap();
}

#[test]
fn files_that_cannot_be_removed_stop_no_start_and_go_later() {
    let temp = tempfile::tempdir().unwrap();
    let wal = open(temp.path());
    for index in 1..=5 {
        append(&wal, index, &entry(index), false).unwrap();
    }
    let last = append_to_other(&wal, 1);
    let before = log_files(temp.path(), "raftlog");
    let removal = &wal.health.faults.removal;
    removal.store(true, Ordering::Relaxed);
    wal.compact(OTHER, CONFIGURATION, LogIndex(last)).unwrap();
    let reason = wal.remove_unneeded().unwrap_err();
    assert!(reason.contains("0000000000000001.raftlog"), "{reason}");
    assert!(log_files(temp.path(), "raftlog").starts_with(&before));
    let last = append_to_other(&wal, last + 1);
    wal.compact(OTHER, CONFIGURATION, LogIndex(last)).unwrap();
    assert!(log_files(temp.path(), "raftlog").starts_with(&before));
    drop(wal);
    let wal = open(temp.path());
    assert_eq!(read_all(&wal, GROUP, 1), expected(5));
    assert_eq!(wal.last_index(OTHER, CONFIGURATION), None);
    let last = append_to_other(&wal, last + 1);
    wal.compact(OTHER, CONFIGURATION, LogIndex(last)).unwrap();
    wal.remove_unneeded().unwrap();
    assert!(!before[0].exists());
    assert_eq!(read_all(&wal, GROUP, 1), expected(5));
}

#[test]
fn a_group_that_keeps_old_files_is_named_and_lets_them_go() {
    let temp = tempfile::tempdir().unwrap();
    let wal = open(temp.path());
    for index in 1..=40 {
        append(&wal, index, &entry(index), false).unwrap();
    }
    let last = append_to_other(&wal, 1);
    let first_file = log_files(temp.path(), "raftlog").remove(0);
    let holders = wal.compact(OTHER, CONFIGURATION, LogIndex(last)).unwrap();
    assert_eq!(holders, [(GROUP, CONFIGURATION)]);
    assert!(first_file.exists());
    wal.compact(GROUP, CONFIGURATION, LogIndex(40)).unwrap();
    assert!(!first_file.exists());
}

/// A file system whose disk is a file, so that the disk can be changed without the system's
/// knowledge; unmounted when dropped.
struct DiskInAFile {
    temp: tempfile::TempDir,
}

impl DiskInAFile {
    /// `None`, with the reason printed, if this process may not mount.
    fn mount() -> Option<DiskInAFile> {
        let disk = DiskInAFile {
            temp: tempfile::tempdir().unwrap(),
        };
        fs::create_dir(disk.directory()).unwrap();
        let image = fs::File::create(disk.image()).unwrap();
        image.set_len(32 << 20).unwrap();
        drop(image);
        let _starting = crate::sys::STARTING_A_PROCESS.write();
        let script = "mkfs.ext4 -q -F \"$0\" && mount -o loop \"$0\" \"$1\"";
        let mounted = Process::new("sh")
            .args(["-c", script])
            .args([disk.image(), disk.directory()])
            .output()
            .unwrap();
        if mounted.status.success() {
            return Some(disk);
        }
        let reason = String::from_utf8_lossy(&mounted.stderr).into_owned();
        eprintln!("skipped: cannot mount a disk in a file: {}", reason.trim());
        None
    }

    fn directory(&self) -> PathBuf {
        self.temp.path().join("mounted")
    }

    fn image(&self) -> PathBuf {
        self.temp.path().join("disk")
    }

    /// Overwrites all sectors that hold nothing but this byte with zeros; returns their number.
    fn lose(&self, byte: u8) -> usize {
        const SECTOR_BYTES: usize = 512;
        let disk = fs::read(self.image()).unwrap();
        let file = OpenOptions::new().write(true).open(self.image()).unwrap();
        let sectors = disk.chunks(SECTOR_BYTES).enumerate();
        let lost = sectors.filter(|(_, sector)| *sector == [byte; SECTOR_BYTES]);
        lost.map(|(at, _)| {
            file.write_all_at(&[0; SECTOR_BYTES], (at * SECTOR_BYTES) as u64)
                .unwrap();
        })
        .count()
    }
}

impl Drop for DiskInAFile {
    fn drop(&mut self) {
        let _starting = crate::sys::STARTING_A_PROCESS.write();
        let _ = Process::new("umount").arg(self.directory()).status();
    }
}

/// After a failed sync, the system considers data written although it could not write it.
#[test]
fn a_start_believes_the_disk_and_not_what_the_system_remembers_of_it() {
    let Some(disk) = DiskInAFile::mount() else {
        return;
    };
    let wal = open(&disk.directory());
    append(&wal, 1, b"on disk", true).unwrap();
    append(&wal, 2, &[0xa7; 20_000], true).unwrap();
    drop(wal);
    assert!(disk.lose(0xa7) > 30, "the entry was not found on the disk");
    let file = disk.directory().join("log/0000000000000001.raftlog");
    let remembered = fs::read(file).unwrap();
    assert!(remembered.contains(&0xa7), "the system has forgotten it");
    let (wal, recovery) = try_open(&disk.directory()).unwrap();
    assert_eq!(recovery.cut.len(), 1);
    assert_eq!(wal.last_index(GROUP, CONFIGURATION), Some(LogIndex(1)));
    append(&wal, 2, b"written again", true).unwrap();
}
