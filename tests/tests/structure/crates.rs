//! Rules for whole crates.

use std::fs;

use super::{code, source_folder};

/// Cargo does not look for test programs here, so a file that none declares would never run.
#[test]
fn every_file_of_tests_is_part_of_a_program() {
    let folder = source_folder("tests").with_file_name("tests");
    let declared = code(&folder.join("main.rs")) + &code(&folder.join("simulation.rs"));
    for entry in fs::read_dir(&folder).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_stem().unwrap().to_string_lossy();
        let is_program = ["main", "simulation", "structure"].contains(&&*name);
        assert!(
            is_program || declared.contains(&format!("mod {name};")),
            "declare {} in main.rs",
            path.display()
        );
    }
}
