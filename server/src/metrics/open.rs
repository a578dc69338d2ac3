//! Figures about this node's part in each open prefix.

use std::sync::LazyLock;

use bailiwick_cluster::open_replicas::Figure;

use super::exposition::{Exposition, label_value};
use crate::node::Node;

static NAMES: LazyLock<Vec<String>> = LazyLock::new(|| {
    let name = |it: &Figure| {
        format!(
            "bailiwick_open_{}{}",
            it.name,
            if it.is_counter { "_total" } else { "" }
        )
    };
    Figure::ALL.iter().map(name).collect()
});

pub(super) fn write(node: &Node, out: &mut Exposition) {
    let reports = node.core.open_prefixes.own_reports();
    if reports.is_empty() {
        return;
    }
    for (at, figure) in Figure::ALL.iter().enumerate() {
        out.family(&NAMES[at], figure.help);
        for (prefix, report) in &reports {
            out.sample(
                &[("prefix", &label_value(prefix))],
                report.figures[at] as f64,
            );
        }
    }
}
