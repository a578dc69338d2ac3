//! The messages that the manual explains are those of the product.

use crate::{CRATES, code, source_folder, sources};

const PAGE: &str = include_str!("../../../docs/operate/troubleshooting.md");

#[test]
fn each_message_of_the_troubleshooting_page_is_in_the_code() {
    let files = CRATES.iter().flat_map(|it| sources(&source_folder(it)));
    let code: String = files.map(|file| code(&file)).collect();
    // Strings continue on the next line behind a backslash.
    let code: String = code.split("\\\n").map(str::trim_start).collect();
    let tables = PAGE
        .split("\n\n")
        .filter(|it| it.starts_with("| message |"));
    let cells = tables.flat_map(|table| table.lines().filter_map(|row| row.split('|').nth(1)));
    let quoted = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2));
    let mut pieces: Vec<&str> = quoted.flat_map(|it| it.split("...")).collect();
    assert!(!pieces.is_empty());
    pieces.retain(|piece| !code.contains(piece.trim()));
    assert!(pieces.is_empty(), "no message has {pieces:#?}");
}
