//! Tests what dropped prefixes leave in a directory.

use bailiwick_authority::authority::OpenRecord;
use bailiwick_replication::GroupId;

use crate::directory::record::Record;
use crate::directory::testing::*;
use crate::directory::{Directory, Outcome, Refusal};

const LIMIT: usize = 3;
const FULL: Outcome = Outcome::Refused(Refusal::Full);

fn limited(directory: Directory) -> Directory {
    directory.writer.lock().store.records_max = LIMIT;
    directory
}

fn create(directory: &Directory, name: &str) -> Outcome {
    offer(directory, &prefix_record(name, 1, Some(1), 1))
}

fn open(directory: &Directory, name: &str) -> Outcome {
    let record = OpenRecord {
        prefix: name.as_bytes().to_vec(),
        version: OpenRecord::version_before(1) + 1,
        ..OpenRecord::default()
    };
    offer(directory, &sign(Record::Open(Box::new(record)), 4))
}

fn end(directory: &Directory, name: &str) -> Outcome {
    offer(directory, &prefix_record(name, 2, None, 1))
}

#[test]
fn dropped_names_take_no_room_and_stay_dropped_after_a_restart() {
    let before = limited(directory_with(&[]));
    for number in 0..2 * LIMIT {
        let name = format!("job:{number}:");
        assert_eq!(create(&before, &name), Outcome::Fresh);
        assert_eq!(open(&before, &name), Outcome::Fresh);
        assert_eq!(end(&before, &name), Outcome::Fresh);
    }
    let (after, own) = (limited(directory()), key(9).public());
    after.restore(&before.save(own), own).unwrap();
    for node in [before, after] {
        assert_eq!(create(&node, "job:0:"), Outcome::Stale);
        let again = prefix_record("job:0:", 3, Some(2), 1);
        assert_eq!(offer(&node, &again), Outcome::Fresh);
        let outcomes = ["a:", "b:", "c:"].map(|name| create(&node, name));
        assert_eq!(outcomes, [Outcome::Fresh, Outcome::Fresh, FULL]);
    }
}

#[test]
fn too_many_prefixes_keep_out_only_new_ones_until_one_is_gone() {
    let node = limited(directory_with(&[]));
    for name in ["a:", "b:", "c:"] {
        assert_eq!(create(&node, name), Outcome::Fresh);
    }
    let moved = prefix_record("c:", 2, Some(2), 1);
    for record in [key_record(10), group_record(3, 1, &[10], 1), moved] {
        assert_eq!(offer(&node, &record), Outcome::Fresh);
    }
    assert_eq!(offer(&node, &group_record(4, 1, &[10], 1)), FULL);
    assert_eq!(end(&node, "unheard:"), Outcome::Fresh);
    assert_eq!(create(&node, "d:"), FULL);
    assert_eq!(end(&node, "a:"), Outcome::Fresh);
    assert_eq!(create(&node, "d:"), Outcome::Fresh);
    node.evict(&[b"a:".to_vec(), b"b:".to_vec()]);
    assert_eq!(create(&node, "e:"), Outcome::Fresh);
    assert_eq!(create(&node, "f:"), FULL);
}

#[test]
fn a_signed_drop_frees_the_older_claims_of_replicas() {
    let node = directory_with(&[]);
    node.learn_prefix(b"a:", 1, Some(GroupId(1)));
    end(&node, "a:");
    assert!(node.writer.lock().local.is_empty());
    // A replica lags behind, and then serves the name again.
    for (epoch, claims, owner) in [(1, 0, 0), (3, 1, 1)] {
        node.learn_prefix(b"a:", epoch, Some(GroupId(1)));
        assert_eq!(node.writer.lock().local.len(), claims);
        assert_eq!(group_of(&node, "a:key"), owner);
    }
}

#[test]
fn a_partial_directory_keeps_the_drop_of_what_its_replica_served() {
    let node = directory_with(&[]);
    node.expect_evictions();
    node.learn_prefix(b"a:", 1, Some(GroupId(1)));
    assert_eq!(end(&node, "a:"), Outcome::Fresh);
    assert!(node.holdings(&[GroupId(1)], &|_| false).spare.is_empty());
}
