//! Ambiguous values, on each way by which a value reaches a node.

use std::fs;

use bailiwick_frame::RequestBuf;
use bailiwick_keyspace::codec::{put_bytes, put_varint};

use crate::config::{ClusterValues, Settings, Startup, Store, load};

/// The errors of `CONFIG SET` and `CONFIG CLUSTER SET`.
fn refusals(store: &Store, name: &str, value: &str) -> Vec<String> {
    let words = RequestBuf::of([name, value].into_iter().map(str::as_bytes));
    let shared = store.cluster_values().set(words.get(0), &store.load(), 2);
    let errors = [shared.err(), store.set(words.get(0)).err()];
    errors.iter().flatten().map(ToString::to_string).collect()
}

#[test]
fn an_ambiguous_value_is_refused_with_its_cause() {
    let store = Store::new(Settings::default(), None);
    for (name, values, cause) in [
        ("backup-to", "off|No| NONE |''|/a,eu=off", "an empty value"),
        ("backup-to", "b/p|s3:b|S3//b|s3;//b|//b", "s3://bucket"),
        ("backup-to", "b?region=x|/b?region=x", "s3://bucket"),
        ("backup-to", "./a;./b|/a /b|./a:./b|/a;eu=./b", "commas"),
        ("backup-to", "s3://a/p;s3://b|s3://a/p; /b", "commas"),
        ("backup-to", "~/b|$HOME/b", "literally"),
        ("backup-keep", "6M| 6 M |1Y6M|1M15d", "months"),
    ] {
        for value in values.split('|') {
            let errors = refusals(&store, name, value);
            let named = errors.iter().filter(|it| it.contains(cause));
            assert_eq!(named.count(), 2, "{value}: {errors:?}");
        }
    }
    assert_eq!(*store.load_full(), Settings::default());
}

#[test]
fn a_clear_value_is_accepted_in_any_case() {
    let store = Store::new(Settings::default(), None);
    for (name, values) in [
        ("backup-to", "b|b/|/off|./off|../b|S3://b/p|file://b|eu=/b|"),
        ("backup-to", "/a b|file:///a;/b|s3://b?endpoint=http://h:1/"),
        ("backup-keep", "6m|7D|6MIN|6Months|500MS|1H30M|5M30S"),
        ("backup-interval", "5M"),
    ] {
        for value in values.split('|') {
            assert!(refusals(&store, name, value).is_empty(), "{value}");
        }
    }
}

#[test]
fn a_file_may_keep_an_ambiguous_value_but_not_get_one() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("b.toml");
    fs::write(&path, "backup-keep = '6M'").unwrap();
    let line = ["bailiwick", "--config", path.to_str().unwrap()];
    let Ok(Startup::Run(store)) = load(line.map(Into::into)) else {
        panic!("the node starts");
    };
    fs::write(&path, "backup-keep = '6M'\ntimeout = 1").unwrap();
    assert_eq!(store.reload(|_| Ok(())).unwrap().changed, ["timeout"]);
    fs::write(&path, "backup-keep = '7M'").unwrap();
    store.reload(|_| Ok(())).unwrap_err();
    assert_eq!(store.load().backup.keep.as_secs(), 360);
}

#[test]
fn an_ambiguous_value_of_the_cluster_stays_in_force() {
    let (store, mut table) = (Store::new(Settings::default(), None), Vec::new());
    put_bytes(&mut table, b"backup-to");
    put_bytes(&mut table, b"off");
    put_varint(&mut table, 1);
    let values = ClusterValues::decode(&table).unwrap();
    assert!(store.set_cluster_values(values, None).is_empty());
    assert!(refusals(&store, "backup-to", "off").is_empty());
    assert!(refusals(&store, "timeout", "1").is_empty());
    assert_eq!(refusals(&store, "backup-to", "none").len(), 2);
}
