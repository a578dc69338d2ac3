//! Keeps a group that has missed `SCRIPT FLUSH` from bringing the scripts back.
//!
//! From level 8, a flush gives the groups a higher *generation*, and a group drops its scripts when it
//! hears of one. Each thread remembers the latest that it has heard of.
//!
//! *Invariant: a thread calls, reports and copies no script of a lower generation than that.* After an
//! interruption it asks the other groups, but no request waits for these: they may be lost or busy.

use std::cell::Cell;
use std::sync::Arc;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use bailiwick_cluster::NodeCore;
use bailiwick_cluster::routing::fan_out;
use bailiwick_frame::{ErrorCode, ReplyRef};
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_replication::{Feature, GroupId};
use bailiwick_state_machine::commands::FoundScripts;
use tokio::task::spawn_local;

use super::PLACED;
use super::comparison::{Connectivity, Unconfirmed, doubt_all_scripts, has_peers};
use super::round::{Round, Search, is_unsupported};
use crate::node::Node;

/// Limit for the clock's part in a generation, so that a wrong clock leaves room for further flushes.
const CLOCK_MAX_NS: u128 = 1 << 62;

thread_local! {
    static LATEST: Cell<u64> = const { Cell::new(0) };
    /// The state of the links when the last survey began.
    static SURVEYED: Cell<Option<Connectivity>> = const { Cell::new(None) };
}

/// The highest generation that this thread has heard of.
pub(super) fn latest() -> u64 {
    LATEST.get()
}

pub(super) fn hear(generation: u64) {
    if generation > latest() {
        LATEST.set(generation);
        PLACED.take();
        doubt_all_scripts();
    }
}

/// Hears the generation in a reply to `_FLUSHSCRIPTS` or `_LOADSCRIPT`. False if it has none.
pub(super) fn hear_reply(reply: &[u8]) -> bool {
    let generation = ReplyRef::integer(reply).map(i64::cast_unsigned);
    generation.map(hear).is_some()
}

/// The generation for a new flush. The clock puts it above flushes that only lost groups know of.
pub(super) fn next() -> u64 {
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    // Where clocks are behind, two flushes that follow the same generation must still differ.
    let step = 1 + u64::from(now.subsec_nanos() % 1_000_000);
    (latest() + step).max(now.as_nanos().min(CLOCK_MAX_NS) as u64)
}

/// A round that asks which of these scripts exist. Its replies are for [`found_in`].
pub(super) fn finding<'a>(core: &'a NodeCore, names: &[&'a [u8]]) -> Round<'a> {
    let exists = [&[&b"SCRIPT"[..], b"EXISTS"][..], names].concat();
    Round::new(core, &exists).at_level_8(&[&[&b"_FINDSCRIPTS"[..]][..], names].concat())
}

/// Reads a reply to [`finding`], and hears its generation. Below level 8, all scripts count as current.
pub(super) fn found_in(reply: &[u8]) -> Option<FoundScripts> {
    let Some(answers) = ReplyRef::elements(reply) else {
        return FoundScripts::decode(ReplyRef::bulk(reply)?).inspect(|it| hear(it.generation));
    };
    let exist = answers.iter().map(|it| ReplyRef::integer(it) == Some(1));
    Some(FoundScripts {
        generation: latest(),
        exist: exist.collect(),
    })
}

/// Hears of the flushes that this node may have missed, once after each interruption that concerns a
/// group. Its own replicas tell at once, and the other groups in the background.
pub(super) fn survey(node: &Arc<Node>, group: GroupId) {
    if !has_peers(&node.core) || !node.core.has(Feature::SCRIPT_CHANGES_ACROSS_GROUPS) {
        return;
    }
    let connectivity = Some(Connectivity::of(&node.core, group));
    if SURVEYED.replace(connectivity) == connectivity {
        return;
    }
    for replica in node.core.group_replicas.all().values() {
        let generation = (replica.state_unless_held()).map(|it| it.scripts.generation());
        hear(generation.unwrap_or(0));
    }
    let node = node.clone();
    spawn_local(async move { ask_all(&node).await });
}

async fn ask_all(node: &Node) {
    let core = &node.core;
    // On a ring, each node would otherwise open links to all groups.
    let is_mesh = core.host().is_some_and(|it| it.links().is_mesh());
    let includes = |group| is_mesh || group == ROOT_GROUP || core.round_trip(group).is_some();
    let mut search = Search::new(node, Round::new(core, &[b"_FINDSCRIPTS"]), &includes);
    while let Some((_, reply)) = search.next().await {
        found_in(&reply);
    }
}

/// Gives a group the latest generation.
pub(super) async fn catch_up(
    node: &Arc<Node>,
    group: GroupId,
    deadline: Instant,
) -> Result<(), Unconfirmed> {
    survey(node, group);
    let mut generation = 0;
    let mut has_asked = false;
    while generation < latest() && node.core.has(Feature::SCRIPT_CHANGES_ACROSS_GROUPS) {
        let wanted = latest().to_string();
        // A read spares the log an entry for each thread of each node.
        let round = match std::mem::replace(&mut has_asked, true) {
            false => Round::new(&node.core, &[b"_FINDSCRIPTS"]),
            true => Round::new(&node.core, &[b"_FLUSHSCRIPTS", wanted.as_bytes()]),
        };
        let reply = (round.reply_of(group, deadline).await).ok_or(Unconfirmed::Unfinished)?;
        if is_unsupported(&reply) {
            break;
        }
        if let Some(error) = fan_out::error_of(&reply) {
            return Err(match error.code() {
                ErrorCode::ClusterDown | ErrorCode::Uncertain => Unconfirmed::Unfinished,
                _ => Unconfirmed::Refused(error),
            });
        }
        let flushed = ReplyRef::integer(&reply).map(i64::cast_unsigned);
        let found = flushed.or_else(|| Some(found_in(&reply)?.generation));
        generation = found.ok_or(Unconfirmed::Refused(fan_out::UNEXPECTED_REPLY))?;
        hear(generation);
    }
    Ok(())
}
