//! The list of marked states agrees with the code, so that reports of coverage are complete.

use crate::{CRATES, code, source_folder, sources};

#[test]
fn each_listed_state_is_marked_in_exactly_one_place() {
    let files = CRATES
        .into_iter()
        .flat_map(|name| sources(&source_folder(name)));
    let all = Vec::from_iter(files.map(|file| code(&file))).join("\n");
    let calls = all.split("rare::mark(").skip(1);
    let mut marked = Vec::from_iter(calls.map(|call| call.split('"').nth(1).unwrap()));
    marked.sort_unstable();

    let (_, rest) = all.split_once("pub const MARKS: &[&str]").unwrap();
    let (list, _) = rest.split_once(';').unwrap();
    let listed = Vec::from_iter(list.split('"').skip(1).step_by(2));
    assert_eq!(marked, listed, "update `rare::MARKS`, and keep it sorted");
}
