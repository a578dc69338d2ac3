//! The thresholds of encodings, which any node can change and all groups share.
//!
//! A node that is given thresholds at its start, by flags or its file, proposes them as CONFIG SET
//! does. So nodes whose files differ would undo each other's.

use std::sync::Arc;
use std::time::Duration;

use bailiwick_control::thresholds::set;
use bailiwick_keyspace::Thresholds;
use bailiwick_replication::Level;
use bailiwick_runtime::{NextTurn, Task, Wait};

use super::Node;

/// Time before a node proposes its given thresholds again.
const RETRY: Duration = Duration::from_secs(2);

/// Updates the node's settings with the thresholds that are in force, as far as the node knows them
/// without asking.
pub fn refresh(node: &Node) {
    let group_replicas = node.core.group_replicas.all();
    let serving = || {
        group_replicas
            .values()
            .filter(|group| group.standing().serves())
    };
    let current = serving().find_map(|group| Some(group.readable(true)?.keyspace.thresholds));
    // A member that is not yet known to have caught up shows what it has applied.
    let applied = || {
        serving().find_map(|group| {
            let state = group.state_unless_held()?;
            (state.keyspace.databases() > 0).then_some(state.keyspace.thresholds)
        })
    };
    if let Some(mut thresholds) = current.or_else(applied) {
        if node.core.lasting_level() < Level::V8 {
            // These wait for the upgrade, and CONFIG REWRITE must not replace them with the defaults.
            for (name, value) in node.settings.load().encodings.given() {
                if Thresholds::is_extended(name) {
                    let is_known = thresholds.set(name, value);
                    debug_assert!(is_known);
                }
            }
        }
        node.settings.note_thresholds(thresholds);
    }
}

/// Proposes the thresholds that the node was given at its start, if others are in force. A node
/// without a cluster does so before it serves clients, others when the groups can be reached.
pub fn propose_given(node: &Arc<Node>) {
    warn_of_invalid(node);
    let given: Vec<_> = node.settings.load().encodings.given().collect();
    if given.is_empty() {
        return refresh(node);
    }
    // A held upgrade delays only the settings that need the new level.
    let (extended, basic): (Vec<_>, Vec<_>) = given
        .into_iter()
        .partition(|(name, _)| Thresholds::is_extended(name));
    for (pairs, level) in [(basic, Level::V5), (extended, Level::V8)] {
        if pairs.is_empty() {
            continue;
        }
        let is_alone = node.core.host().is_none();
        if !is_alone || node.core.lasting_level() < level {
            propose_until_set(node, pairs, level);
        } else if let Err(error) = set(&node.core, &pairs) {
            tracing::warn!(%error, "the thresholds of encodings stay as they were");
        }
        if is_alone {
            refresh(node);
        }
    }
}

fn propose_until_set(node: &Arc<Node>, given: Vec<(&'static str, i64)>, level: Level) {
    let node = Arc::downgrade(node);
    Task::new("thresholds").spawn_early(Wait::unlimited(), move || {
        let Some(node) = node.upgrade() else {
            return Ok(NextTurn::Never);
        };
        // Below the level, a default is accepted without asking the groups.
        let has_level = node.core.lasting_level() >= level;
        set(&node.core, &given).map_err(|error| {
            format!("the thresholds of encodings given to this node are not in force yet: {error}")
        })?;
        if !has_level {
            return Ok(NextTurn::After(RETRY));
        }
        refresh(&node);
        Ok(NextTurn::Never)
    });
}

/// Proposes those of the changed settings that are thresholds. Blocks until all groups have them.
pub fn propose(node: &Node, changed: &[&'static str]) {
    warn_of_invalid(node);
    let settings = node.settings.load_full();
    let given = settings.encodings.given();
    let pairs: Vec<_> = given.filter(|(name, _)| changed.contains(name)).collect();
    if pairs.is_empty() {
        return;
    }
    if let Err(error) = set(&node.core, &pairs) {
        tracing::warn!(%error, "the thresholds of encodings stay as they were");
    }
    refresh(node);
}

fn warn_of_invalid(node: &Node) {
    for &setting in &node.settings.load().encodings.replaced {
        tracing::warn!(setting, "the value is invalid, so the default is used");
    }
}
