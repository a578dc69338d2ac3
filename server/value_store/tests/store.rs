#![cfg(test)]

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use bailiwick_value_store::ValueStore;
use tempfile::TempDir;

fn value(id: u32) -> Vec<u8> {
    id.to_le_bytes().repeat(256)
}

fn filled(count: u32) -> (TempDir, ValueStore) {
    let directory = TempDir::new().unwrap();
    let store = ValueStore::open(directory.path()).unwrap();
    (0..count).for_each(|id| store.put(id, &value(id)).unwrap());
    store.sync().unwrap();
    (directory, store)
}

fn files(path: &Path) -> Vec<PathBuf> {
    match fs::read_dir(path) {
        Ok(entries) => entries
            .flat_map(|entry| files(&entry.unwrap().path()))
            .collect(),
        Err(_) => vec![path.to_owned()],
    }
}

fn size(path: &Path) -> u64 {
    files(path)
        .iter()
        .map(|file| file.metadata().unwrap().len())
        .sum()
}

#[test]
fn synced_changes_survive_reopening() {
    let (directory, store) = filled(3);
    assert!(ValueStore::open(directory.path()).is_err());
    store.put(u32::MAX, b"last").unwrap();
    store.remove(1).unwrap();
    store.remove(77).unwrap();
    store.sync().unwrap();
    drop(store);
    let store = ValueStore::open(directory.path()).unwrap();
    store.put(2, b"new").unwrap();
    store.maintain().unwrap();
    assert_eq!(store.get(0).unwrap(), Some(value(0)));
    assert_eq!(store.get(1).unwrap(), None);
    assert_eq!(store.get(2).unwrap().unwrap(), b"new");
    assert_eq!(store.get(u32::MAX).unwrap().unwrap(), b"last");
}

#[test]
fn a_value_larger_than_the_buffer_comes_and_goes() {
    let (directory, store) = filled(10);
    let large = value(7).repeat(8200);
    store.put(10, &large).unwrap();
    assert!(store.get(10).unwrap() == Some(large));
    store.remove(10).unwrap();
    store.maintain().unwrap();
    assert!(size(directory.path()) < 20_000);
}

#[test]
fn space_comes_back_also_after_a_restart() {
    let (directory, store) = filled(1000);
    (0..1000)
        .filter(|id| id % 4 != 0)
        .for_each(|id| store.remove(id).unwrap());
    store.sync().unwrap();
    drop(store);
    let store = ValueStore::open(directory.path()).unwrap();
    store.maintain().unwrap();
    assert!(size(directory.path()) < 250 * 1150);
    assert!(size(directory.path()).abs_diff(store.disk_bytes()) < 4096);
    for id in (0..1000).step_by(4) {
        assert_eq!(store.get(id).unwrap(), Some(value(id)));
        store.remove(id).unwrap();
    }
    store.maintain().unwrap();
    assert_eq!(store.disk_bytes(), 0);
}

#[test]
fn small_files_are_joined() {
    let (directory, store) = filled(0);
    for id in 0..34 {
        store.put(id, &value(id)).unwrap();
        store.sync().unwrap();
    }
    store.maintain().unwrap();
    assert_eq!(files(directory.path()).len(), 4);
    (0..34).for_each(|id| assert_eq!(store.get(id).unwrap(), Some(value(id))));
}

#[test]
fn a_damaged_value_harms_neither_others_nor_reclaiming() {
    let (directory, store) = filled(200);
    let file = directory.path().join("0/blobs/0");
    let mut bytes = fs::read(&file).unwrap();
    bytes[500] ^= 1;
    fs::write(&file, bytes).unwrap();
    assert_eq!(store.get(0).unwrap_err().kind(), ErrorKind::InvalidData);
    (50..200).for_each(|id| store.remove(id).unwrap());
    store.maintain().unwrap();
    assert!(!file.exists());
    assert_eq!(store.get(0).unwrap_err().kind(), ErrorKind::InvalidData);
    store.put(0, &value(0)).unwrap();
    (0..50).for_each(|id| assert_eq!(store.get(id).unwrap(), Some(value(id))));
}

#[test]
fn missing_and_cut_files_are_errors() {
    let (directory, store) = filled(10);
    drop(store);
    let refused = || {
        let error = ValueStore::open(directory.path()).err().unwrap();
        assert_eq!(error.kind(), ErrorKind::InvalidData, "{error}");
        assert!(
            error
                .to_string()
                .contains(directory.path().to_str().unwrap())
        );
    };
    for file in files(directory.path()) {
        let bytes = fs::read(&file).unwrap();
        fs::remove_file(&file).unwrap();
        refused();
        fs::write(&file, &bytes[..bytes.len() / 2]).unwrap();
        refused();
        fs::write(&file, bytes).unwrap();
    }
    fs::remove_dir_all(directory.path().join("0/blobs")).unwrap();
    refused();
}
