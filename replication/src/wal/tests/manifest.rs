//! Tests of damage that only the manifest shows.

use super::*;
use crate::consensus::{Configuration, Member, Meta};
use crate::{NodeId, identity};

/// Leaves entries 1 to 3 only in a file of copies, and later ones in several appended files.
fn age(path: &Path) {
    let wal = open(path);
    for index in 1..=3 {
        append(&wal, index, &entry(index), true).unwrap();
    }
    wal.rewrite_files(wal.end_file().unwrap()).unwrap();
    for index in 4..=9 {
        append(&wal, index, &[1; 40_000], true).unwrap();
    }
}

#[test]
fn no_file_can_vanish_and_only_the_newest_can_lose_its_end() {
    let temp = tempfile::tempdir().unwrap();
    age(temp.path());
    let files = ["rewrite", "raftlog"]
        .map(|it| log_files(temp.path(), it))
        .concat();
    assert_eq!(files.len(), 4);
    for file in &files {
        let whole = fs::read(file).unwrap();
        let mut flipped = whole.clone();
        *flipped.last_mut().unwrap() ^= 1;
        let mut harmed = vec![None, Some(&whole[..0])];
        if Some(file) != files.last() {
            harmed.extend([Some(&flipped[..]), Some(&whole[..scan::FILE_HEADER_BYTES])]);
        }
        for bytes in harmed {
            bytes
                .map_or_else(|| fs::remove_file(file), |it| fs::write(file, it))
                .unwrap();
            let error = try_open(temp.path()).err();
            assert!(
                matches!(error, Some(Error::Damaged { .. })),
                "{file:?}: {error:?}"
            );
            assert!(
                fs::read(file).ok().as_deref() == bytes,
                "{file:?} was changed"
            );
        }
        fs::write(file, whole).unwrap();
    }
    assert_eq!(read_all(&open(temp.path()), GROUP, 1).len(), 9);
}

#[test]
fn a_manifest_from_before_the_start_of_an_earlier_version_says_nothing() {
    let temp = tempfile::tempdir().unwrap();
    age(temp.path());
    let path = temp.path().join("LOGFILES");
    let outdated = fs::read(&path).unwrap();
    let wal = open(temp.path());
    wal.rewrite_files(wal.end_file().unwrap()).unwrap();
    drop(wal);
    fs::write(&path, outdated).unwrap();
    assert!(try_open(temp.path()).is_err());
    fs::write(
        temp.path().join("INCARNATION"),
        identity::encode_incarnation(1),
    )
    .unwrap();
    assert_eq!(read_all(&open(temp.path()), GROUP, 1).len(), 9);
}

#[test]
fn a_log_is_rebuilt_only_if_each_group_has_other_members() {
    let temp = tempfile::tempdir().unwrap();
    let members = [1, 2, 3].map(|id| Member {
        node: NodeId(id),
        disk: id,
    });
    for count in [1, 3] {
        let configuration = Configuration {
            id: CONFIGURATION,
            members: members[..count].to_vec(),
            begins_after: LogIndex::ZERO,
        };
        let meta = Meta::new(configuration);
        put_record(&open(temp.path()), GROUP, &meta.encode(), true);
        let data = DataDir::open(temp.path()).unwrap();
        let rebuild = LogRebuild::plan(&data, members[0]);
        assert_eq!(rebuild.is_some(), count > 1);
        if let Some(rebuild) = rebuild {
            assert!(
                rebuild
                    .run()
                    .unwrap()
                    .join("0000000000000001.raftlog")
                    .exists()
            );
            let wal = Wal::open(&data, options()).unwrap().0;
            assert_eq!(
                wal.group_meta(GROUP),
                meta.for_refetch().map(|it| it.encode())
            );
        }
    }
}

#[test]
fn a_copy_that_is_written_over_the_open_file_between_two_checks_is_noticed() {
    for appends_afterwards in [false, true] {
        let temp = tempfile::tempdir().unwrap();
        let wal = open(temp.path());
        append(&wal, 1, &entry(1), true).unwrap();
        assert_eq!(wal.check_files(), None);
        let file = log_files(temp.path(), "raftlog").remove(0);
        let copy = fs::read(&file).unwrap();
        append(&wal, 2, &entry(2), true).unwrap();
        fs::write(&file, copy).unwrap();
        if appends_afterwards {
            append(&wal, 3, &entry(3), true).unwrap();
        }
        assert_eq!(wal.check_files().as_ref(), Some(&file));
        assert_eq!(wal.check_files(), Some(file));
    }
}
