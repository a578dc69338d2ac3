//! What a backup asks of its target and of the machine.

use std::fs;
use std::path::Path;

use bailiwick_harness::server::{self, Launch};

use super::{await_status, expect_tool, path_in, restored_node, s3, start_s3};

fn count_parts(path: &Path) -> usize {
    let entries = fs::read_dir(path).into_iter().flatten();
    match path.ends_with("parts") {
        true => entries.count(),
        false => entries.map(|it| count_parts(&it.unwrap().path())).sum(),
    }
}

#[test]
fn large_strings_are_spread_over_parts() {
    let launch = Launch::unsynced().unwrap();
    let (node, directory) = (launch.start().unwrap(), server::directory().unwrap());
    node.lines()
        .run_all(&["SETRANGE a 6999999 x", "SETRANGE b 6999999 x"]);
    let (target, from) = (
        path_in(&directory, "backup"),
        format!("127.0.0.1:{}", node.port()),
    );
    expect_tool(&["backup", "now", &target, "--from", &from], 0, "");
    assert!(count_parts(Path::new(&target)) >= 3);
    let restored = restored_node(&[&target], 0);
    for line in ["STRLEN a", "STRLEN b"] {
        assert_eq!(restored.lines().call(line), ":7000000");
    }
}

#[test]
fn a_bucket_without_tls_needs_no_certificates() {
    let (s3, empty) = (start_s3(), server::directory().unwrap());
    let folder = format!("SSL_CERT_DIR={}", empty.path().display());
    let mut environment = vec!["env"];
    environment.extend(s3::ENVIRONMENT);
    environment.extend(["SSL_CERT_FILE=/dev/null", folder.as_str()]);
    let launch = Launch::unsynced().unwrap().through(environment);
    let node = launch.start().unwrap();
    let client = &mut node.lines();
    let setting = format!("CONFIG SET backup-to {}", s3::target(s3.address));
    client.run_all(&["SET a 1", &setting]);
    await_status(client, "ok");
}
