//! Answers what other nodes ask of this one for their operators and their planner.

use std::sync::Arc;

use bailiwick_cluster::remote::{RemoteCalls, RemoteRequest};
use bailiwick_control::planner::loads;
use bailiwick_control::value_repair;
use bailiwick_frame::Encoder;
use bailiwick_group::attention::Condition;
use bailiwick_group::group::{Eviction, Host, ROOT_GROUP};
use bailiwick_replication::Feature;
use bailiwick_state_machine::commands::{CommandError, Outcome};

use super::cluster::plan;
use super::group::{change, info, recover};
use crate::node::Node;
use crate::pubsub::SubscriberQuery;
use crate::residency::{holding, purge, survey};

/// Lets the node answer from now on, and returns the service.
pub fn attach(node: &Arc<Node>, host: &Arc<Host>) -> Arc<RemoteCalls> {
    let (remote, weak) = (node.core.remote.clone(), Arc::downgrade(node));
    let handler = move |request, out: &mut Encoder<'_>| {
        weak.upgrade()
            .map_or(Ok(()), |node| answer(&node, request, out))
    };
    remote.attach(host, node.core.attention.clone(), Box::new(handler));
    value_repair::attach(&node.core);
    remote
}

/// Writes the reply; nothing if this node is the wrong one to ask. Blocks.
fn answer(node: &Arc<Node>, request: RemoteRequest, out: &mut Encoder<'_>) -> Outcome {
    let member_of = |id| {
        let group = node.core.group_replicas.get(id);
        group.filter(|group| group.standing().takes_part())
    };
    match request {
        RemoteRequest::GroupInfo(id) => {
            if let Some(group) = member_of(id) {
                out.bulk(info::text(node, Some(&group)).as_bytes());
            }
        }
        RemoteRequest::Change(id, wanted, guard) => {
            if let Some(group) = member_of(id) {
                change::carry_out(node, &group, wanted, guard)?;
                out.ok();
            }
        }
        RemoteRequest::Recover { group, is_forced } => {
            if let Some(group) = member_of(group) {
                recover::here(&group, is_forced, out)?;
            }
        }
        RemoteRequest::Plan => {
            if member_of(ROOT_GROUP).is_some_and(|root| root.standing().leads())
                && let Some(plan) = node.planner.fresh_plan()
            {
                plan::write(&plan, out);
            }
        }
        RemoteRequest::Limits(report) => {
            let now_ns = bailiwick_group::group::clock::boot_ns();
            let leads = member_of(ROOT_GROUP).is_some_and(|root| root.standing().leads());
            if (leads || node.core.has(Feature::ISOLATED_GROUPS))
                && let Some(answer) = node.core.limits.board.lock().post(&report, now_ns)
            {
                // The array tells the answer of a substitute from that of the leader.
                if !leads {
                    out.array(1);
                }
                out.bulk(&answer);
            }
        }
        RemoteRequest::Placement => {
            if let Some(root) = member_of(ROOT_GROUP)
                && let Some(state) = root.state_unless_held()
            {
                out.bulk(&state.authority.placement().encode());
            }
        }
        RemoteRequest::Readers(id) => {
            if member_of(id).is_some_and(|group| group.standing().leads()) {
                let readers = crate::status::readers::of_group(node, id);
                out.bulk(&serde_json::to_vec(&readers).unwrap_or_default());
            }
        }
        RemoteRequest::Check(_) | RemoteRequest::Purge(_)
            if node.attention.has(Condition::Loading) => {}
        RemoteRequest::Check(head) => survey::answer(&Ok(holding::of(node, &head)), out),
        RemoteRequest::Purge(head) => survey::answer(&purge::here(node, &head), out),
        RemoteRequest::Survey(order) => out.bulk(
            &node
                .core
                .surveys
                .report(order, bailiwick_group::group::clock::boot_ns() / 1_000_000),
        ),
        RemoteRequest::Backup => {
            if let Some(report) = node.backups.report_for_peer(&node.core) {
                out.bulk(&serde_json::to_vec(&report).unwrap_or_default());
            }
        }
        RemoteRequest::Upload => {
            out.bulk(&serde_json::to_vec(&node.backups.upload_now()).unwrap_or_default());
        }
        RemoteRequest::Capture(step) => super::snapshot::answer(node, &step, out)?,
        RemoteRequest::Value(id, name) => {
            if let Some(answer) =
                member_of(id).and_then(|it| value_repair::answer(&it, |state| state.copy_of(&name)))
            {
                out.bulk(&answer);
            }
        }
        RemoteRequest::Page(id, name) => {
            if let Some(answer) = member_of(id)
                .and_then(|it| value_repair::answer(&it, |state| state.copy_of_page(*name)))
            {
                out.bulk(&answer);
            }
        }
        RemoteRequest::Subscribers(query) => {
            if let Some(query) = SubscriberQuery::decode(&query) {
                out.bulk(&query.count_in(node.pubsub.subscription_table()).encode());
            }
        }
        RemoteRequest::Question(message) => super::scope::answer(node, &message, out)?,
        RemoteRequest::RangeLoads => out.bulk(&loads::report(&node.core)),
        RemoteRequest::Room {
            memory_bytes,
            disk_bytes,
        } => {
            check_room(node, memory_bytes, disk_bytes)?;
            out.ok();
        }
    }
    Ok(())
}

/// A member without memory would make its whole group refuse writes, and one without disk could not
/// follow it.
fn check_room(node: &Node, memory_bytes: u64, disk_bytes: u64) -> Outcome {
    let (replicas, host) = (&node.core.group_replicas, node.core.host());
    let host = host.ok_or(CommandError::Loading)?;
    let (tuning, used) = (replicas.tuning(), replicas.memory().used_bytes());
    let (id, limit) = (host.me().node, tuning.max_memory_bytes);
    let megabytes = |bytes: u64| bytes.div_ceil(1 << 20);
    // A tenth is left for the groups to grow.
    let lacks_memory = limit > 0 && used.saturating_add(memory_bytes) > limit - limit / 10;
    let spills = tuning.is_tiered || node.core.policies().has_disk_rules();
    if memory_bytes > 0 && lacks_memory && !spills && tuning.eviction == Eviction::None {
        return Err(CommandError::composed(format!(
            "ERR node {id} has no room below maxmemory for {} MB more",
            megabytes(memory_bytes)
        )));
    }
    let groups = Vec::from_iter(replicas.all().values().cloned());
    match host.missing_disk_bytes(&groups, disk_bytes) {
        0 => Ok(()),
        missing => Err(CommandError::composed(format!(
            "ERR node {id} has no room on its disk for {} MB more, with their log and checkpoint \
             beside disk-reserve; free {} MB there, or choose another place for the keys",
            megabytes(disk_bytes),
            megabytes(missing)
        ))),
    }
}
