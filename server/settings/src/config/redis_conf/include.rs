//! The files that an `include` names.

use std::ffi::OsStr;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use bailiwick_state_machine::commands::glob_matches;

/// Returns the paths that match a pattern relative to `base`, in alphabetical order. Without
/// wildcards that is the path itself, even if it is missing.
pub(super) fn expand(base: &Path, pattern: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = vec![base.to_owned()];
    for part in pattern {
        if has_wildcard(part) {
            for directory in std::mem::take(&mut paths) {
                paths.extend(matching(&directory, part.as_bytes())?);
            }
        } else {
            paths.iter_mut().for_each(|path| path.push(part));
        }
    }
    if has_wildcard(pattern.as_os_str()) {
        paths.retain(|path| {
            path.metadata()
                .map_or_else(|it| !is_absent(&it), |it| !it.is_dir())
        });
    }
    paths.sort();
    Ok(paths)
}

fn has_wildcard(text: &OsStr) -> bool {
    text.as_bytes().iter().any(|byte| b"*?[".contains(byte))
}

/// Other errors must not pass for "no match": the file may hold the password.
fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
}

fn matching(directory: &Path, pattern: &[u8]) -> io::Result<Vec<PathBuf>> {
    let entries = match Path::new(".").join(directory).read_dir() {
        Err(error) if is_absent(&error) => return Ok(Vec::new()),
        entries => entries?,
    };
    // Shells negate a class with `!`, patterns for keys with `^`.
    let pattern = String::from_utf8_lossy(pattern).replace("[!", "[^");
    let mut found = Vec::new();
    for entry in entries {
        let name = entry?.file_name();
        let is_hidden = name.as_bytes().starts_with(b".") && !pattern.starts_with('.');
        if !is_hidden && glob_matches(pattern.as_bytes(), name.as_bytes()) {
            found.push(directory.join(name));
        }
    }
    Ok(found)
}
