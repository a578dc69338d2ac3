//! Rules for whole crates.

use std::fs;
use std::path::PathBuf;

use super::{CRATES, code, source_folder, sources};

/// Cargo does not look for test programs here, so a file that none declares would never run.
#[test]
fn every_file_of_tests_is_part_of_a_program() {
    let folder = source_folder("tests").with_file_name("tests");
    let declared = code(&folder.join("main.rs"));
    for entry in fs::read_dir(&folder).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_stem().unwrap().to_string_lossy();
        let is_program = ["costs", "main", "structure"].contains(&&*name);
        assert!(
            is_program || declared.contains(&format!("mod {name};")),
            "declare {} in main.rs",
            path.display()
        );
    }
}

#[test]
fn crates_without_unsafe_code_forbid_it() {
    for name in CRATES.into_iter().chain(["tests/open"]) {
        let folder = source_folder(name);
        let is_used = |file: &PathBuf| code(file).contains("unsafe ");
        let is_forbidden = code(&folder.join("lib.rs")).contains("#![forbid(unsafe_code)]");
        assert!(
            is_forbidden || sources(&folder).iter().any(is_used),
            "add #![forbid(unsafe_code)] to {name}"
        );
    }
}
