//! Applies the setting `databases` to data that was created with another number.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bailiwick_control::databases::{in_force, raise};
use bailiwick_group::attention::Condition;
use bailiwick_replication::Feature;
use bailiwick_runtime::{NextTurn, Task, Wait, threads};

use crate::node::Node;

/// Maximum time for which a node of a cluster keeps clients waiting for the new databases.
const PATIENCE: Duration = Duration::from_secs(3);
const POLL: Duration = Duration::from_millis(10);
const RETRY: Duration = Duration::from_millis(250);

/// Raises the number on a node that runs alone, before it follows a master or serves clients.
pub(super) fn raise_alone(node: &Node) {
    if is_short(node)
        && let Err(failure) = raise(&node.core, wanted(node))
    {
        tracing::debug!(%failure, "databases will be added in the background");
    }
}

/// Calls `open` when the setting is in force, or when that takes too long. Does not block, since the
/// caller may be the thread of a group.
pub(super) fn apply_then(node: &Arc<Node>, open: fn(&Node)) {
    let present = in_force(&node.core);
    if present == node.settings.load().databases {
        return open(node);
    }
    let (weak, waiting) = (Arc::downgrade(node), node.clone());
    if let Err(error) = Task::new("databases").spawn(move || apply(&weak)) {
        tracing::error!(%error, "the setting databases is not applied");
    }
    let wait = move || {
        let wait = Wait::at_most(PATIENCE).every(POLL);
        while is_short(&waiting) && wait.again() {}
        open(&waiting);
    };
    let waits = is_short(node) && node.core.has(Feature::GROWING_DATABASES);
    if !waits || threads::spawn("databases", wait).is_err() {
        open(node);
    }
}

/// The number that this node asks for. A node that was given none accepts that of its cluster.
fn wanted(node: &Node) -> usize {
    let has_peers = node
        .core
        .host()
        .is_some_and(|it| it.cluster().nodes.len() > 1);
    match has_peers && !node.settings.is_chosen("databases") {
        true => 1,
        false => node.settings.load().databases,
    }
}

fn is_short(node: &Node) -> bool {
    (1..wanted(node)).contains(&in_force(&node.core))
}

fn apply(node: &Weak<Node>) -> Result<NextTurn, String> {
    let Some(node) = node
        .upgrade()
        .filter(|it| !it.attention.has(Condition::Closing))
    else {
        return Ok(NextTurn::Never);
    };
    let (present, setting) = (in_force(&node.core), node.settings.load().databases);
    if present >= wanted(&node) {
        if present > setting && node.settings.is_chosen("databases") {
            tracing::warn!(
                setting,
                in_force = present,
                "the number of databases cannot be lowered"
            );
        }
        return Ok(NextTurn::Never);
    }
    if present == 0 {
        return Ok(NextTurn::After(RETRY));
    }
    raise(&node.core, setting)
        .map_err(|failure| format!("the setting databases is not in force yet: {failure}"))?;
    tracing::info!(databases = setting, "the number of databases was raised");
    Ok(NextTurn::Never)
}
