//! Links in the manual lead to files and headings that exist, and its contents list every page.

use std::fs;
use std::path::{Path, PathBuf};

#[test]
fn links_lead_to_files_and_headings_that_exist() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let mut broken = Vec::new();
    for page in &manual(root) {
        let text = prose(page);
        for link in links(&text).filter(|it| !it.contains("://") && !resolves(page, it)) {
            broken.push(format!("{}: {link}", page.display()));
        }
    }
    assert!(broken.is_empty(), "{}", broken.join("\n"));
    let readme = root.join("README.md");
    assert!(!resolves(&readme, "#absent") && !resolves(&readme, "absent.md"));
}

/// The site silently leaves out a page that is not listed.
#[test]
fn the_table_of_contents_lists_every_page() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let summary = root.join("docs/SUMMARY.md");
    let listed: Vec<PathBuf> = links(&prose(&summary))
        .filter_map(|it| summary.with_file_name(it).canonicalize().ok())
        .collect();
    let mut missing = manual(root);
    missing.retain(|it| *it != summary && !listed.contains(&it.canonicalize().unwrap()));
    assert!(missing.is_empty(), "add to docs/SUMMARY.md: {missing:#?}");
}

fn manual(root: &Path) -> Vec<PathBuf> {
    let mut all = pages(&root.join("docs"));
    all.extend(["README.md", "ARCHITECTURE.md", "bench/README.md"].map(|it| root.join(it)));
    all
}

fn links(text: &str) -> impl Iterator<Item = &str> {
    text.split("](")
        .skip(1)
        .filter_map(|it| it.split(')').next())
}

fn pages(path: &Path) -> Vec<PathBuf> {
    match fs::read_dir(path) {
        Ok(entries) => entries.flat_map(|it| pages(&it.unwrap().path())).collect(),
        Err(_) if path.extension().is_some_and(|it| it == "md") => vec![path.to_owned()],
        Err(_) => Vec::new(),
    }
}

/// The text of a page without its code blocks.
fn prose(page: &Path) -> String {
    fs::read_to_string(page)
        .unwrap()
        .split("```")
        .step_by(2)
        .collect()
}

fn resolves(page: &Path, link: &str) -> bool {
    let (file, fragment) = link.split_once('#').unwrap_or((link, ""));
    let target = match file {
        "" => page.to_owned(),
        _ => page.with_file_name(file),
    };
    let has_heading = || {
        prose(&target)
            .lines()
            .filter_map(anchor)
            .any(|it| it == fragment)
    };
    target.exists() && (fragment.is_empty() || has_heading())
}

/// The fragment that links to a line, if the line is a heading.
fn anchor(line: &str) -> Option<String> {
    let title = line.strip_prefix('#')?.trim_start_matches('#').trim();
    let mut anchor = title.to_lowercase().replace(' ', "-");
    anchor.retain(|it| it.is_alphanumeric() || it == '-' || it == '_');
    Some(anchor)
}
