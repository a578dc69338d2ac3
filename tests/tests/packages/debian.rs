//! The Debian package, with the real dpkg and systemd. The steps are in `lifecycle.sh`.

use std::fs;
use std::path::Path;
use std::process::Command;

use bailiwick_harness::server::{bailiwick_program, directory};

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
