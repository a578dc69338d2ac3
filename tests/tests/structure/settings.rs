//! A setting that can change while the node runs is read while it runs.

use super::{code, source_folder, sources};

/// Files that only declare settings, show them, or read them once at the start.
const PASSIVE: [&str; 9] = [
    "config/table.rs",
    "config/settings.rs",
    "config/flags.rs",
    "/run.rs",
    "/run/",
    "/demo",
    "/greeting.rs",
    "/info",
    "/metrics/",
];
/// Settings whose effect is what INFO shows.
const SHOWN: [&str; 1] = ["latency_tracking_info_percentiles"];

#[test]
fn a_setting_that_can_change_is_read_after_the_start() {
    let folder = source_folder("server");
    let mut files = sources(&folder);
    files.retain(|file| {
        let path = format!("/{}", file.strip_prefix(&folder).unwrap().display());
        !PASSIVE.iter().any(|part| path.contains(part))
    });
    let active: String = files.iter().map(|file| code(file)).collect();
    let table = code(&folder.join("config/table.rs"));
    let rows = table.split("field!(").skip(1);
    let rows = rows.filter_map(|row| row.split_once("\n    }),")?.0.split_once(' '));
    let live = rows.filter(|(_, row)| !row.contains("Changes::AtStart"));
    let mut fields: Vec<&str> = live.map(|(field, _)| field).collect();
    assert!(fields.len() > 20, "the table has another form: {fields:?}");
    fields.retain(|field| !active.contains(&format!(".{field}")) && !SHOWN.contains(field));
    assert!(
        fields.is_empty(),
        "use these in `Node::apply_settings`, or mark them `Changes::AtStart`: {fields:?}"
    );
}
