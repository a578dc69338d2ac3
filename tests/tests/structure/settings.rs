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
    let mut active = String::new();
    for folder in ["server", "server/services", "server/settings"].map(source_folder) {
        for file in sources(&folder) {
            let path = format!("/{}", file.strip_prefix(&folder).unwrap().display());
            if !PASSIVE.iter().any(|part| path.contains(part)) {
                active += &code(&file);
            }
        }
    }
    let table = code(&source_folder("server/settings").join("config/table.rs"));
    // A row begins with its field and its name, and says next when it can change.
    let rows = table.split(";\n").filter_map(|text| text.split_once(" \""));
    let live = rows.filter(|(_, row)| row.contains(", AtRunTime,"));
    let fields = live.filter_map(|(before, _)| before.rsplit(' ').next());
    let mut fields: Vec<&str> = fields.filter(|field| !field.is_empty()).collect();
    assert!(fields.len() > 20, "the table has another form: {fields:?}");
    fields.retain(|field| !active.contains(&format!(".{field}")) && !SHOWN.contains(field));
    assert!(
        fields.is_empty(),
        "use these in `Node::apply_settings`, or mark them `AtStart`: {fields:?}"
    );
}
