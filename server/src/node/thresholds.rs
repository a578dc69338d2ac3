//! The thresholds of encodings, which any node can change and all groups share.
//!
//! A node that is given thresholds at its start, by flags or its file, proposes them as CONFIG SET
//! does. So nodes whose files differ would undo each other's.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bailiwick_control::thresholds::{fetch, fetch_newest, set};
use bailiwick_frame::Args;
use bailiwick_group::attention::Condition;
use bailiwick_keyspace::Thresholds;
use bailiwick_replication::Feature;
use bailiwick_runtime::{NextTurn, Task};
use bailiwick_settings::config::{Parameter, all};
use bailiwick_state_machine::commands::{CommandError, Outcome, glob_matches};

use super::Node;

/// Time before a node proposes its given thresholds again.
const RETRY: Duration = Duration::from_secs(2);

/// Adds pending thresholds. A task proposes them for as long as there are any.
fn defer(node: &Arc<Node>, pairs: Vec<(&'static str, i64)>) -> Outcome {
    let (mut values, node) = (
        node.settings.pending_thresholds.lock(),
        Arc::downgrade(node),
    );
    if values.is_empty() && !pairs.is_empty() {
        let turn = move || {
            node.upgrade()
                .map_or(Ok(NextTurn::Never), |it| propose_pending(&it))
        };
        let task = Task::new("thresholds").spawn(turn);
        task.map_err(|error| CommandError::composed(format!("ERR {error}")))?;
    }
    values.extend(pairs);
    Ok(())
}

/// Whether releases below level 8 accept an extended setting without an effect.
fn was_inert(name: &str) -> bool {
    ["bf-", "cf-", "stream-idmp-"]
        .iter()
        .any(|it| name.starts_with(it))
}

fn awaits_upgrade(node: &Node, name: &str) -> bool {
    Thresholds::is_extended(name) && !node.core.has(Feature::EXTENDED_THRESHOLDS)
}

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
    if let Some(thresholds) = current.or_else(applied) {
        note(node, thresholds);
    }
}

/// Whether only other nodes know the thresholds: this one is in no group, or none of its group
/// replicas serves, because it is joining, leaving or cut off.
pub fn are_remote(node: &Node) -> bool {
    let group_replicas = node.core.group_replicas.all();
    node.core.host().is_some()
        && !node.attention.has(Condition::Loading)
        && !group_replicas.values().any(|it| it.standing().serves())
}

/// Like [`refresh`], but asks a group if the thresholds [are remote](are_remote). Blocks.
pub fn refresh_by_asking(node: &Node) {
    if !are_remote(node) {
        refresh(node);
    } else if let Some(thresholds) = fetch(&node.core) {
        note(node, thresholds);
    }
}

/// The thresholds that CONFIG REWRITE may store. The next start sets them in all groups, so these are
/// only values that the root group confirms, or that this node is about to set. Blocks.
pub fn to_store(node: &Node) -> BTreeMap<&'static str, i64> {
    // These come first, so that one that is set meanwhile is either here or in the answer.
    let pending = node.settings.pending_thresholds.lock().clone();
    let confirmed = if node.core.host().is_none() {
        refresh(node);
        Some(node.settings.load().encodings.thresholds)
    } else if node.attention.has(Condition::Loading) {
        None
    } else {
        fetch_newest(&node.core).map(|newest| note(node, newest))
    };
    if confirmed.is_none() {
        tracing::warn!(
            "CONFIG REWRITE leaves the thresholds of encodings in the file as they are, because \
             the root group does not confirm them"
        );
    }
    let confirmed = confirmed.iter().flat_map(Thresholds::iter);
    confirmed.chain(pending).collect()
}

/// Whether any of these patterns of CONFIG GET matches a threshold.
pub fn are_matched(patterns: Args<'_>) -> bool {
    let patterns = Vec::from_iter(patterns.iter().map(<[u8]>::to_ascii_lowercase));
    let rows = all().filter(|row| Thresholds::DEFAULT.iter().any(|(name, _)| name == row.name));
    rows.flat_map(Parameter::names)
        .any(|name| patterns.iter().any(|it| glob_matches(it, name.as_bytes())))
}

/// Puts the thresholds of a group into the settings, and returns them as they are shown.
fn note(node: &Node, mut thresholds: Thresholds) -> Thresholds {
    if !node.core.has(Feature::EXTENDED_THRESHOLDS) {
        // These wait for the upgrade, and CONFIG REWRITE must not replace them with the defaults.
        for (name, value) in node.settings.load().encodings.given() {
            if Thresholds::is_extended(name) {
                let is_known = thresholds.set(name, value);
                debug_assert!(is_known);
            }
        }
    }
    node.settings.note_thresholds(thresholds);
    thresholds
}

/// Proposes the thresholds that the node was given at its start, if others are in force. A node
/// without a cluster does so before it serves clients, others when the groups can be reached.
pub fn propose_given(node: &Arc<Node>) {
    warn_of_invalid(node);
    let given: Vec<_> = node.settings.load().encodings.given().collect();
    if given.is_empty() {
        return refresh(node);
    }
    let is_alone = node.core.host().is_none();
    let (due, later): (Vec<_>, Vec<_>) = given
        .into_iter()
        .partition(|(name, _)| is_alone && !awaits_upgrade(node, name));
    if let Err(error) = set(&node.core, &due).and(defer(node, later)) {
        tracing::warn!(%error, "the thresholds of encodings stay as they were");
    }
    if is_alone {
        refresh(node);
    }
}

fn propose_pending(node: &Node) -> Result<NextTurn, String> {
    let mut due = Vec::from_iter(node.settings.pending_thresholds.lock().clone());
    due.retain(|(name, _)| !awaits_upgrade(node, name));
    set(&node.core, &due).map_err(|error| {
        format!("the thresholds of encodings given to this node are not in force yet: {error}")
    })?;
    if !due.is_empty() {
        refresh(node);
    }
    let mut pending = node.settings.pending_thresholds.lock();
    pending.retain(|name, value| !due.contains(&(*name, *value)));
    Ok(match pending.is_empty() {
        true => NextTurn::Never,
        false => NextTurn::After(RETRY),
    })
}

/// Sets thresholds in all groups, and blocks until they have them. Those that earlier releases accept
/// wait for the end of a held upgrade instead of being refused.
///
/// # Errors
/// A group does not take them.
pub fn change(node: &Arc<Node>, pairs: Vec<(&'static str, i64)>) -> Outcome {
    let (later, due): (Vec<_>, Vec<_>) = pairs
        .into_iter()
        .partition(|(name, _)| awaits_upgrade(node, name) && was_inert(name));
    // An earlier value must not follow this one, even if it is being proposed now.
    for &(name, value) in due.iter().filter(|(name, _)| !awaits_upgrade(node, name)) {
        let mut pending = node.settings.pending_thresholds.lock();
        pending.entry(name).and_modify(|it| *it = value);
    }
    set(&node.core, &due)?;
    defer(node, later)
}

/// Proposes those of the changed settings that are thresholds. Blocks until all groups have them.
pub fn propose(node: &Arc<Node>, changed: &[&'static str]) {
    warn_of_invalid(node);
    let settings = node.settings.load_full();
    let given = settings.encodings.given();
    let pairs: Vec<_> = given.filter(|(name, _)| changed.contains(name)).collect();
    if pairs.is_empty() {
        return;
    }
    if let Err(error) = change(node, pairs) {
        tracing::warn!(%error, "the thresholds of encodings stay as they were");
    }
    refresh(node);
}

fn warn_of_invalid(node: &Node) {
    for &setting in &node.settings.load().encodings.replaced {
        tracing::warn!(setting, "the value is invalid, so the default is used");
    }
}
