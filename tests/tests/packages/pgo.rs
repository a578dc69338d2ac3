//! The script for optimised builds says what it lacks before it builds anything.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use super::packaging;

#[test]
fn a_missing_or_unsuitable_llvm_is_refused_with_advice() {
    let directory = tempfile::tempdir().unwrap();
    let old = directory.path().join("old");
    fs::write(&old, "#!/bin/sh\necho 'Debian LLVM version 14.0.6'\n").unwrap();
    fs::set_permissions(&old, fs::Permissions::from_mode(0o755)).unwrap();
    for (profdata, reason) in [
        ("./absent", "cannot run"),
        ("./old", "not of the same LLVM"),
    ] {
        let mut script = Command::new(packaging("pgo"));
        script
            .args(["--profdata", profdata])
            .current_dir(&directory);
        let output = script.output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{error}");
        assert!(error.contains(reason), "{error}");
        assert!(error.contains("rustup component add llvm-tools"), "{error}");
    }
}
