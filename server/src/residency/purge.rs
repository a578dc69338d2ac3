//! A node's own part in `PREFIX PURGE`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bailiwick_cluster::routing::internal_request;
use bailiwick_group::group::{Group, purge_files};
use bailiwick_runtime::Wait;
use bailiwick_services::backup::{self, Saving};
use parking_lot::Mutex;

use super::holding::{self, Holding};
use super::{feeds, marks};
use crate::node::Node;

/// Held during a purge, and so by one node at a time where a process has several.
static TURN: Mutex<()> = Mutex::new(());

/// Removes from this node's files what its groups no longer have, and what the open prefixes with
/// such keys no longer have. Returns what the node had before. Blocks.
///
/// # Errors
/// The reason why something may be left.
pub(crate) fn here(node: &Node, head: &[u8]) -> Result<Holding, String> {
    let _turn = TURN.lock();
    let groups = Vec::from_iter(node.core.group_replicas.all().values().cloned());
    catch_up(node, &groups)?;
    let timeout = Duration::from_millis(node.settings.load().request_timeout_ms);
    let mut keeps_expired = !await_expired(&groups, Instant::now() + timeout);
    let (mut before, history) = (holding::of(node, head), holding::history(node, head));
    // First, because entries that are trimmed from now on may be in the new checkpoints.
    for group in &groups {
        before.feeds.extend(feeds::leftovers(group, head)?);
    }
    purge_files(&groups)?;
    let until = Instant::now() + timeout;
    for (prefix, _) in holding::open_copies(node, head) {
        keeps_expired |= !node.core.open_prefixes.await_expired(&prefix, head, until);
        if !node.core.open_prefixes.purge(&prefix) {
            let prefix = prefix.escape_ascii();
            return Err(format!(
                "open prefix '{prefix}' got no new snapshot; see its log"
            ));
        }
    }
    replace_rdb_file(node)?;
    node.slowlog.lock().forget(head);
    node.hotkeys.forget(head);
    node.users.log.lock().forget(head);
    node.events.forget(head)?;
    if keeps_expired {
        return Err("expired keys have yet to be removed; retry when all nodes are up".to_owned());
    }
    if before.is_moving {
        return Err("such keys are still on their way; see PREFIX INFO".to_owned());
    }
    if let Some(data) = holding::data_dir(node) {
        marks::add(data, head, history).map_err(|error| error.to_string())?;
    }
    holding::kept_files(node).map_or(Ok(before), Err)
}

/// Waits until this node has applied what its groups have decided. A write does that, and also takes
/// the place of entries that will never be decided.
fn catch_up(node: &Node, groups: &[Arc<Group>]) -> Result<(), String> {
    let is_member = |it: &&Arc<Group>| it.group_replica().is_some() && it.standing().takes_part();
    let send = |group: &Arc<Group>| internal_request::send(&node.core, group.id(), &[b"_LEVEL"]);
    let sent = Vec::from_iter(groups.iter().filter(is_member).map(|it| (it, send(it))));
    for (group, sent) in sent {
        let name = node.core.group_name(group.id());
        sent.wait()
            .map_err(|failure| format!("group '{name}': {failure}"))?;
        // Otherwise another member has answered.
        if !group.standing().serves() {
            return Err(format!("it is behind group '{name}'"));
        }
    }
    Ok(())
}

/// Waits until the groups have removed the keys and fields that have expired by now; false if that
/// is not done by `until`. The keys of a followed master expire there.
fn await_expired(groups: &[Arc<Group>], until: Instant) -> bool {
    let wait = Wait::until(until).every(Duration::from_millis(10));
    groups
        .iter()
        .filter(|it| it.standing().takes_part())
        .all(|group| {
            let now_ms = group.now_ms();
            let has_expired = || {
                let state = group.state();
                state
                    .keyspace
                    .next_expiry_ms()
                    .is_some_and(|it| it < now_ms)
                    && !state.upstream.is_following()
            };
            while has_expired() {
                if !wait.again() {
                    return false;
                }
            }
            true
        })
}

fn replace_rdb_file(node: &Node) -> Result<(), String> {
    let settings = node.settings.load_full();
    let path = settings.data.join(&settings.dbfilename);
    let partial = settings
        .data
        .join(format!("{}.partial", settings.dbfilename));
    let is_own =
        (path.exists() || partial.exists()) && backup::is_foreign(&path).is_ok_and(|it| !it);
    if !is_own || !settings.rdb {
        return Ok(());
    }
    let saving = Saving::begin(&node.core, &node.saves, 0);
    saving.write(&settings).map_err(|error| error.to_string())
}
