//! Counts error replies by their code, for `INFO errorstats` and the metrics.
//!
//! Scripts make up codes, so their number, length and characters are limited.

use std::collections::BTreeMap;

use bailiwick_settings::logging::is_control;

/// Number of codes beyond which new ones count as [`OTHER`].
const MAX_CODES: usize = 128;
const MAX_CODE_CHARS: usize = 32;
const OTHER: &str = "OTHER";

/// Adds to the count of a code.
pub(super) fn add(counts: &mut BTreeMap<String, u64>, code: &str, by: u64) {
    if let Some(count) = counts.get_mut(code) {
        *count += by;
        return;
    }
    // In a reply, line ends are spaces.
    let code = code.split(['\r', '\n']).next().unwrap_or(code);
    // The code becomes part of a field's name in INFO.
    let fit = |it| {
        if is_control(it) || matches!(it, ':' | '#') {
            '_'
        } else {
            it
        }
    };
    let mut code: String = code.chars().take(MAX_CODE_CHARS).map(fit).collect();
    if counts.len() >= MAX_CODES && !counts.contains_key(&code) {
        OTHER.clone_into(&mut code);
    }
    *counts.entry(code).or_default() += by;
}
