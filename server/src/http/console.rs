//! The files of the console, which are compiled in. They are public; what they show needs a user.

use super::response::{self, HttpResponse};

macro_rules! files {
    ($($name:literal),*) => {
        [$((concat!("/console/", $name), include_str!(concat!("console/", $name)))),*]
    };
}

const PAGE: &str = include_str!("console/index.html");
const FILES: &[(&str, &str)] = &files![
    "activity.js",
    "api.js",
    "chart.js",
    "clients.js",
    "cluster.js",
    "commandline.js",
    "completion.js",
    "consumers.js",
    "database.js",
    "dialog.js",
    "dom.js",
    "edit.js",
    "events.js",
    "format.js",
    "groups.js",
    "icon.svg",
    "keys.js",
    "main.js",
    "memory.js",
    "model.js",
    "nodes.js",
    "page.js",
    "plan.js",
    "prefixes.js",
    "spread.js",
    "resp.js",
    "rules.js",
    "slowlog.js",
    "style.css",
    "tree.js",
    "trends.js",
    "value.js",
    "words.js"
];

/// Returns the file at a path, if there is one.
pub(super) fn file(path: &str) -> Option<HttpResponse> {
    let path = match path {
        "/" => return Some(response::ok("text/html; charset=utf-8", PAGE)),
        // Browsers ask for this by themselves; it must not count as an unknown command.
        "/favicon.ico" => "/console/icon.svg",
        path => path,
    };
    let (_, content) = FILES.iter().find(|(name, _)| *name == path)?;
    let content_type = match path.rsplit('.').next()? {
        "css" => "text/css; charset=utf-8",
        "svg" => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    };
    Some(response::ok(content_type, *content))
}
