//! The Debian package, with the real dpkg and systemd. The steps are in `lifecycle.sh`.

use std::fs;
use std::path::Path;
use std::process::Command;

use bailiwick_harness::server::{Launch, bailiwick_program, directory};

use super::{can_check, packaging, run};

#[test]
fn the_package_installs_starts_upgrades_and_leaves_nothing() {
    let scripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/packages");
    let sandbox = || Command::new(scripts.join("sandbox.sh"));
    let what = "the Debian package (needs root, namespaces, systemd and dpkg-dev)";
    if !can_check(what, sandbox().arg("--probe")) {
        return;
    }
    let directory = directory().unwrap();
    let shared = directory.path();
    for (output, version) in [("old", &["--version", "0.0.1-1"][..]), ("new", &[])] {
        run(Command::new(packaging("debian/build"))
            .args(version)
            .args(["--compression", "none", "--binary"])
            .arg(bailiwick_program().unwrap())
            .arg("--output")
            .arg(shared.join(output)));
    }
    fs::copy(scripts.join("lifecycle.sh"), shared.join("lifecycle.sh")).unwrap();
    run(sandbox().arg(shared).args(["bash", "/mnt/lifecycle.sh"]));
}

#[test]
fn the_program_of_the_tarball_keeps_a_key_through_a_kill() {
    let mut probe = Command::new("dpkg-shlibdeps");
    if !can_check("the tarball (needs dpkg-dev)", probe.arg("--version")) {
        return;
    }
    let directory = directory().unwrap();
    let printed = run(Command::new(packaging("build"))
        .args(["--compression", "none", "--binary"])
        .arg(bailiwick_program().unwrap())
        .arg("--output")
        .arg(directory.path()));
    let tarball = printed.lines().last().unwrap();
    run(Command::new("tar")
        .args(["-xf", tarball, "--strip-components", "1", "-C"])
        .arg(directory.path()));
    let unit = directory
        .path()
        .join("lib/systemd/system/bailiwick.service");
    assert!(
        std::fs::read_to_string(unit)
            .unwrap()
            .contains("\nExecStart=bailiwick ")
    );
    let program = directory.path().join("bin/bailiwick");
    // The shell replaces the program that the launch names.
    let through = [
        "sh",
        "-c",
        r#"shift; exec "$0" "$@""#,
        program.to_str().unwrap(),
    ];
    let launch = Launch::bailiwick().unwrap().through(through);
    let mut node = launch.start().unwrap();
    assert_eq!(node.lines().call("SET key value"), "+OK");
    node.kill().unwrap();
    assert_eq!(launch.start().unwrap().lines().call("STRLEN key"), ":5");
}
