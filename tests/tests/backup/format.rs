//! Backups of earlier versions stay readable.

use super::{expect_tool, restored_node};

/// An encrypted backup of two groups and an open prefix, each with a snapshot and a log.
const FORMAT_1: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/backup/format-1");

#[test]
fn a_backup_of_format_1_is_restored() {
    let key = format!("{FORMAT_1}.key");
    expect_tool(
        &["backup", "verify", FORMAT_1, "--backup-key-file", &key],
        0,
        "Nothing is damaged",
    );
    let node = restored_node(&[FORMAT_1, "--backup-key-file", &key], 0);
    let client = &mut node.lines();
    let requests = [
        "AUTH app secret",
        "MGET plain eu:count cart:count",
        "LRANGE eu:list 0 -1",
        "FCALL seven 0",
    ];
    assert_eq!(
        requests.map(|it| client.call(it)),
        ["+OK", "*3|$1|2|$1|2|$1|2", "*2|$1|a|$1|b", ":7"]
    );
}
