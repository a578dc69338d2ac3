//! Tests of removing old files on request.

use super::*;

fn is_on_disk(wal: &Wal, text: &[u8]) -> bool {
    fs::read_dir(&wal.dir).unwrap().any(|file| {
        let bytes = fs::read(file.unwrap().path()).unwrap();
        bytes.windows(text.len()).any(|it| it == text)
    })
}

#[test]
fn compacted_entries_leave_the_disk_and_all_else_stays() {
    let dir = tempfile::tempdir().unwrap();
    let wal = open(dir.path());
    put_record(&wal, GroupId(9), b"an idle group", true);
    append(&wal, 1, b"first secret", true).unwrap();
    append(&wal, 2, b"second secret", true).unwrap();
    append(&wal, 3, b"needed", true).unwrap();
    // The second round finds its entry in a file of copies.
    for (index, secret) in [(1, &b"first secret"[..]), (2, b"second secret")] {
        let last = wal.end_file().unwrap();
        wal.compact(GROUP, CONFIGURATION, LogIndex(index)).unwrap();
        assert!(is_on_disk(&wal, secret));
        wal.rewrite_files(last).unwrap();
        assert!(!is_on_disk(&wal, secret));
    }
    append(&wal, 4, b"later", true).unwrap();
    drop(wal);
    let wal = open(dir.path());
    let expected = [(3, b"needed".to_vec()), (4, b"later".to_vec())];
    assert_eq!(read_all(&wal, GROUP, 1 << 20), expected.into());
    assert_eq!(wal.group_meta(GroupId(9)).unwrap(), b"an idle group");
}

#[test]
fn entries_that_are_appended_meanwhile_are_kept() {
    let dir = tempfile::tempdir().unwrap();
    let wal = open(dir.path());
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            (1..=2000).for_each(|index| append(&wal, index, &[7; 100], false).unwrap());
        });
        while !writer.is_finished() {
            wal.rewrite_files(wal.end_file().unwrap()).unwrap();
        }
    });
    wal.sync().unwrap();
    drop(wal);
    assert_eq!(read_all(&open(dir.path()), GROUP, 1 << 20).len(), 2000);
}
