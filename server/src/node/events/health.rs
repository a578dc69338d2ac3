//! [`HealthWatch`]: records when a trouble of this node begins, and when it ends.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use bailiwick_group::attention::Condition;
use bailiwick_replication::link::LinkState;
use bailiwick_runtime::task;
use bailiwick_settings::config::EvictionPolicy;

use super::{Event, EventKind};
use crate::node::Node;

/// The troubles at the last look.
#[derive(Default)]
pub(crate) struct HealthWatch {
    troubles: BTreeSet<String>,
}

impl HealthWatch {
    pub(crate) fn look(&mut self, node: &Node) {
        if node.attention.has(Condition::Loading) || node.attention.has(Condition::Closing) {
            return;
        }
        let troubles = troubles_of(node);
        let ended = self.troubles.difference(&troubles).map(|it| (it, "ended"));
        let begun = troubles.difference(&self.troubles).map(|it| (it, "began"));
        for (text, result) in ended.chain(begun) {
            node.events.record(Event {
                result: result.to_owned(),
                ..Event::new(EventKind::Health, text)
            });
        }
        self.troubles = troubles;
    }
}

fn troubles_of(node: &Node) -> BTreeSet<String> {
    let unready = node.readiness().err();
    let mut troubles =
        BTreeSet::from_iter(unready.map(|it| format!("the node is not ready: {it}")));
    // In a large cluster, only those who need a link to a node record that it is away.
    let (links, missing) = (
        node.core.host().map(|it| it.link_status()),
        node.missing_nodes(),
    );
    let needed = links
        .into_iter()
        .flatten()
        .filter(|it| it.state != LinkState::Idle);
    let away = needed.filter(|it| missing.contains(&it.node));
    troubles.extend(away.map(|it| format!("node {} is unreachable", it.node)));
    let failing = task::reports()
        .into_iter()
        .filter(|it| it.failing.is_some());
    troubles.extend(failing.map(|it| format!("the background task {} keeps failing", it.name)));
    let groups = node.core.group_replicas.all();
    if (groups.values()).any(|it| it.totals().refused_commits.load(Ordering::Relaxed) > 0) {
        troubles.insert("the disk is full".to_owned());
    }
    let settings = node.settings.load();
    if (1..=node.used_memory_bytes()).contains(&settings.maxmemory_bytes)
        && settings.maxmemory_policy == EvictionPolicy::NoEviction
        && !node
            .core
            .group_replicas
            .memory()
            .can_spill
            .load(Ordering::Relaxed)
    {
        troubles.insert("maxmemory is reached".to_owned());
    }
    troubles
}
