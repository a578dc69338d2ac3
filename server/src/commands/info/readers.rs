//! The section of INFO about near reads.

use super::Lines;
use crate::counters;
use crate::node::Node;

pub(super) fn section(node: &Node, lines: &mut Lines) {
    let (near, name) = (&node.core.near, |group| node.core.group_name(group));
    let copies = near.copies();
    lines.counters(counters::readers::ALL, &near.counts());
    let memory_bytes: u64 = copies.iter().map(|it| it.memory_bytes).sum();
    lines.field("reader_memory", memory_bytes);
    let shown = |number: Option<u64>| number.map_or(-1, i128::from);
    for (at, copy) in copies.iter().enumerate() {
        let (group, keys, age_ms) = (name(copy.group), copy.keys, shown(copy.age_ms));
        let value = format_args!("group={group},keys={keys},age_ms={age_ms}");
        lines.field(&format!("copy{at}"), value);
    }
    for (at, feed) in near.feeds().iter().enumerate() {
        let (group, region) = (name(feed.group), &feed.region);
        let (node, age_ms) = (shown(feed.node.map(|it| it.0)), shown(feed.age_ms));
        let value = format_args!("group={group},region={region},node={node},age_ms={age_ms}");
        lines.field(&format!("reader{at}"), value);
    }
}
