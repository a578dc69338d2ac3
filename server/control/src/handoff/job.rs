//! The loops that drive the state machines: one job on a separate thread.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bailiwick_authority::authority::Phase;
use bailiwick_authority::policy::Within;
use bailiwick_cluster::node_core::NodeCore;
use bailiwick_cluster::routing::internal_request::{self, Failure, SentRequest};
use bailiwick_cluster::routing::{libraries, policies, script_generations};
use bailiwick_frame::ErrorCode;
use bailiwick_group::group::{Group, ROOT_GROUP};
use bailiwick_keyspace::slot_range::{prefix_of, slots_of};
use bailiwick_keyspace::{SORT_STEP_KEYS, SlotRange};
use bailiwick_replication::{Feature, GroupId};
use bailiwick_runtime::notices::{self, Topic};
use bailiwick_runtime::{rare, wait};
use bailiwick_state_machine::commands::CommandError;
use bailiwick_state_machine::state::State;

use super::progress::{Progress, Sample};
use super::room::{self, RoomScope};
use super::settling::has_restarted;
use super::source::Stage;
use super::step::{Answer, End, Step, code};
use super::window::ChunkWindow;
use super::{Convoy, batch, clocks, convoy, tend_family, upkeep};
use super::{
    Handoffs, JobKind, Key, LeaderTask, Parent, Reshaper, Settlement, Source, Yield, bootstrap,
    settlements,
};
use crate::databases;

/// Interval for asking the destination whether it serves.
pub(super) const POLL: Duration = Duration::from_millis(10);
/// Maximum time for one delegation before others have their turn.
pub(super) const TURN: Duration = Duration::from_secs(2);

/// Maximum number of transactions that one job settles.
const SETTLED_AT_ONCE: usize = 1024;
/// Pause before a prefix whose keys were locked is frozen again.
const LOCKS_POLL: Duration = Duration::from_millis(2);

/// Runs a job, as far as possible.
pub(super) fn run(handoffs: &Handoffs, node: &NodeCore, key: &Key, progress: &Progress) -> End {
    match (key.kind, node.group_replicas.get(key.group)) {
        (JobKind::Supply, _) => handoffs.supplies.supply(node, key.group),
        (JobKind::Audit, _) => handoffs.audit.run(node),
        (_, None) => End::Done,
        (JobKind::Policies, Some(_)) => {
            let sent = policies::send(node, &node.policies(), key.group);
            sent.wait()
                .and_then(|_| databases::align(node, key.group, node.published_databases()))
                .map_or_else(|it| End::Failed(it.to_string()), |_| End::Done)
        }
        (JobKind::Bootstrap, Some(group)) => bootstrap::run(node, &group),
        (JobKind::Source, Some(group)) => hand_over(handoffs, node, &group, &key.prefix, progress),
        (JobKind::Parent, Some(group)) => look_after(handoffs, node, &group, &key.prefix),
        (JobKind::Batch(to), Some(group)) => {
            let end = batch::hand_over(handoffs, node, &group, key, to);
            let end = end.unwrap_or_else(|it| End::Failed(it.to_string()));
            if let End::Failed(reason) = &end {
                let (group, to) = (group.name(), node.group_name(to));
                rare::mark("handoff-batch-retried");
                tracing::warn!(group, to, reason, "prefixes were not handed over; retrying");
            }
            end
        }
        (JobKind::BatchParent(from, to), Some(group)) => {
            batch::settle(handoffs, node, &group, from, to)
        }
        (JobKind::Reshape, Some(group)) => reshape(
            handoffs,
            node,
            &group,
            Reshaper::new(key.group, &key.prefix),
        ),
        (JobKind::Sort, Some(group)) => reshape(
            handoffs,
            node,
            &group,
            Reshaper::sorter(key.group, SORT_STEP_KEYS),
        ),
        (JobKind::Children(task), Some(group)) => tend_children(handoffs, node, &group, task, key),
        (JobKind::Families, Some(group)) => upkeep::align_families(node, &group),
        (JobKind::Follow(_), Some(group)) => {
            upkeep::track_users(handoffs, node, &group, &key.prefix)
        }
        (JobKind::Sweep(_), Some(group)) => upkeep::sweep(node, &group),
        (JobKind::Settle(other), Some(group)) => settle(node, &group, other),
        (JobKind::Yield, Some(group)) => let_go(handoffs, node, &group, &key.prefix),
    }
}

/// Takes the steps for many children together, or for their family.
fn tend_children(
    handoffs: &Handoffs,
    node: &NodeCore,
    group: &Group,
    task: LeaderTask,
    key: &Key,
) -> End {
    let Some(host) = node.host() else {
        return End::Done;
    };
    let mut convoy = match task {
        LeaderTask::Departures(to) => {
            if let Err(failure) = check_destination(handoffs, node, group, (key, to)) {
                return End::Failed(failure.to_string());
            }
            // Only `WITHIN` is worth the round trip that waiting for them costs, once for each version.
            let logged = group.state().authority.policies().clone();
            if Within::all(&logged).next().is_none() {
                drop(policies::send(node, &logged, to));
            } else if let Err(failure) = send_policies(node, group, to) {
                return End::Failed(failure.to_string());
            }
            let shift = match clocks::shift_to(node, group, to) {
                Ok(shift) => shift,
                Err(failure) => return End::Failed(failure.to_string()),
            };
            Some(Convoy::departures(&group.state(), host.me().node, to).with_shift(shift))
        }
        LeaderTask::Changes(from, to) => Some(Convoy::changes(&group.state(), (from, to))),
        _ => None,
    };
    let (mut answer, mut sent) = (None, VecDeque::new());
    let end = loop {
        if !may_go_on(handoffs, group) {
            break End::Later;
        }
        rare::delay("children-step");
        let step = match &mut convoy {
            Some(convoy) => convoy.next(&group.state(), answer.take()),
            None => tend_family(
                &group.state().authority,
                &key.prefix,
                SORT_STEP_KEYS,
                answer.take(),
            ),
        };
        match step {
            Step::Ask { group, command } => answer = Some(ask(node, group, &command)),
            Step::Send { group, command } => sent.push_back(send(node, group, &command)),
            Step::Await => answer = sent.pop_front().map(SentRequest::wait),
            Step::End(end) => break end,
        }
    };
    if let (LeaderTask::Departures(_), Some(convoy)) = (task, convoy) {
        handoffs.jobs.lock().totals.done += convoy.done;
    }
    if let End::Failed(reason) = &end {
        rare::mark("children-step-retried");
        tracing::warn!(
            group = group.name(),
            ?task,
            reason,
            "children of a prefix with EACH were not handed over; retrying"
        );
    }
    end
}

/// Small children are frozen before their destination logs anything. So it has to be in reach,
/// and after a failure it has to answer, and to have room. Those that are frozen need it anyway.
fn check_destination(
    handoffs: &Handoffs,
    node: &NodeCore,
    group: &Group,
    (key, to): (&Key, GroupId),
) -> Result<(), Failure> {
    let has_failed = handoffs.has_failed(key);
    let state = group.state();
    let mut phases = state
        .authority
        .unsettled()
        .filter_map(|it| Some(it.1.owned?.phase));
    let is_frozen = phases.any(|it| matches!(it, Phase::Frozen { to: other, .. } if other == to));
    drop(phases);
    drop(state);
    if is_frozen || !has_failed && !node.seems_lost(to) {
        return Ok(());
    }
    internal_request::run(node, to, &[b"_STATUS", b""])?;
    let bytes = [(group.id(), super::source::SMALL_CHILD_BYTES as u64)];
    room::check(node, &bytes, to, RoomScope::Disks).map_err(|it| Failure::Refused(it.to_string()))
}

/// Settles overdue transactions with another group, many in one round trip.
fn settle(node: &NodeCore, group: &Group, other: GroupId) -> End {
    let state = group.state();
    let due = settlements(&state, group.time_ms(&state), |id| has_restarted(node, id))
        .filter(|it| it.other == other);
    let due: Vec<_> = due.take(SETTLED_AT_ONCE).collect();
    drop(state);
    let is_dropped = (node.cluster_node()).is_some_and(|it| it.directory.view().is_dropped(other));
    let asked: Vec<_> = due
        .iter()
        .map(|it| (!is_dropped).then(|| send(node, other, &it.request())))
        .collect();
    let (mut concluded, mut failure) = (Vec::new(), None);
    for (settlement, asked) in due.iter().zip(asked) {
        let answer = asked.map_or_else(|| Ok(Settlement::answer_of_dropped()), |it| it.wait());
        concluded.extend(
            settlement
                .conclusion(&answer)
                .map(|it| send(node, group.id(), &it)),
        );
        failure = failure.or(answer.err());
    }
    for sent in concluded {
        failure = failure.or(sent.wait().err());
    }
    let Some(reason) = failure.map(|it| it.to_string()) else {
        return End::Done;
    };
    rare::mark("settlement-retried");
    tracing::warn!(
        group = group.name(),
        transactions = due.len(),
        reason,
        "transactions across groups were not settled; retrying"
    );
    End::Failed(reason)
}

/// Has the functions arrive before the keys: the destination may have been created a moment ago. A
/// move does not depend on the root group, whose leader makes up for a failure here.
pub(super) fn send_libraries(node: &NodeCore, source: &Group, to: GroupId) {
    // If the destination heard of an old flush later, it would drop the scripts of its new clients.
    let generation = source.state().scripts.generation();
    if generation > 0
        && let Err(failure) = script_generations::align(node, (source.id(), generation), to)
    {
        let group = node.group_name(to);
        tracing::debug!(group, %failure, "the destination of a move hears of SCRIPT FLUSH later");
    }
    let is_needed = source.state().scripts.library_count() > 0;
    if is_needed
        && !node.seems_down(ROOT_GROUP)
        && let Err(failure) = libraries::copy_to(node, to)
    {
        let group = node.group_name(to);
        tracing::warn!(group, %failure, "the destination of a move may lack functions until the root group sends them");
    }
}

/// Gives a destination the policies under which the keys are kept here.
pub(super) fn send_policies(node: &NodeCore, source: &Group, to: GroupId) -> Result<(), Failure> {
    let logged = source.state().authority.policies().clone();
    policies::copy_to(node, &logged, [to]).map_err(|(_, failure)| failure)
}

/// Makes one attempt to hand over a prefix.
fn hand_over(
    handoffs: &Handoffs,
    node: &NodeCore,
    group: &Group,
    prefix: &[u8],
    progress: &Progress,
) -> End {
    let (shown, slots) = (
        prefix_of(prefix).escape_ascii().to_string(),
        slots_of(prefix),
    );
    let Some(host) = node.host() else {
        return End::Done;
    };
    let owned = group
        .state()
        .authority
        .domain(prefix)
        .and_then(|it| it.owned);
    let Some(phase @ (Phase::Leaving { to } | Phase::Frozen { to, .. })) = owned.map(|it| it.phase)
    else {
        return End::Later;
    };
    if !Source::is_ready(&group.state(), prefix) {
        return End::Later;
    }
    // Ranges move by the hundred; whoever orders that logs it.
    let is_told = SlotRange::parse(prefix).is_none();
    if is_told {
        tracing::info!(
            prefix = shown,
            group = group.name(),
            "handing a prefix over"
        );
    }
    // The clients of a frozen prefix are waiting.
    if matches!(phase, Phase::Leaving { .. }) {
        send_libraries(node, group, to);
    }
    let mut source = Source::new(group.id(), host.me().node, prefix);
    let mut window = ChunkWindow::new(to);
    let (started, mut set_up_time) = (Instant::now(), None);
    let mut _in_memory;
    let mut answer = None;
    let end = loop {
        if !may_go_on(handoffs, group) {
            break End::Later;
        }
        if answer
            .as_ref()
            .is_some_and(|it| code(it) == Some(ErrorCode::Locked))
            && !wait::pause(LOCKS_POLL)
        {
            break End::Later;
        }
        rare::delay("handoff-copy");
        _in_memory = group.read_ahead(|state| source.needed_values(state));
        let step = source.next(&group.state(), answer.take());
        source.work_unlocked();
        let (keys, bytes) = source.sent();
        progress.note(Sample {
            phase: source.stage().name(),
            keys,
            bytes,
        });
        // An attempt waits only once, so that a slow one cannot miss its turn for ever.
        if source.stage() == Stage::Freezing
            && let Some(set_up_time) = set_up_time.take()
            && batch::pause_before_freeze(node, group, prefix, set_up_time)
        {
            source.postpone_freeze();
            continue;
        }
        match step {
            Step::Ask { group: to, .. }
                if matches!(source.stage(), Stage::Aborting { .. })
                    && has_passed_dropped(node, group, prefix, to) =>
            {
                answer = Some(Err(Failure::Refused("COMMITTED".to_owned())));
            }
            // A node of level 5 lacks the command, and would also refuse the clients' reads that
            // share its request batch. After this answer, the check does without it.
            Step::Ask { command, .. }
                if command[0] == b"_HELD" && !host.all_know(Feature::HELD_PREFIX_QUERY) =>
            {
                answer = Some(Err(Failure::Refused("ERR unknown command".to_owned())));
            }
            // Refused like this, the attempt is aborted, and what an earlier one has left behind no
            // longer takes room.
            Step::Ask { group: to, command } if source.stage() == Stage::Arriving => {
                let bytes = convoy::moved_bytes(&group.state(), prefix);
                let room = check_disks(node, group, bytes, to);
                let ready = room.and_then(|()| send_policies(node, group, to));
                let arrived = ready.and_then(|()| ask(node, to, &command));
                set_up_time = Some(started.elapsed());
                answer = Some(arrived.and_then(|reply| {
                    source.set_shift(clocks::shift_to(node, group, to)?);
                    Ok(reply)
                }));
            }
            // The policies may have changed during the copy. If they cannot be sent, the outcome of
            // the commit counts as unknown.
            Step::Ask { group: to, command } if source.stage() == Stage::Committing => {
                window.clear();
                let ready = send_policies(node, group, to);
                answer = Some(ready.and_then(|()| ask(node, to, &command)));
            }
            Step::Ask { group, command } => {
                window.clear();
                answer = Some(ask(node, group, &command));
            }
            // Another leader has finished the move for which the window was made.
            Step::Send { group, .. } if group != to => break End::Later,
            Step::Send { command, .. } => window.push(node, command),
            Step::Await if source.is_drained() => window.flush(node),
            Step::Await => {}
            Step::End(end) => break end,
        }
        if answer.is_none() && !source.sends_ahead() {
            answer = window.pop(node, handoffs.running_copies(to));
            source.set_window(window.bytes());
        }
    };
    group.state().keyspace.untrack_changes(prefix);
    let (keys, bytes) = source.sent();
    let ms = progress.since.elapsed().as_millis();
    let post = |error| {
        let (from, to) = (group.name(), node.group_name(to));
        let text = format!("prefix '{shown}' moves from group {from} to {to}");
        notices::post(Topic::Move, text, error);
    };
    match &end {
        End::Done if is_told => {
            post(None);
            tracing::info!(prefix = shown, keys, bytes, ms, "a prefix was handed over")
        }
        End::Done => {
            tracing::debug!(
                prefix = shown,
                slots,
                keys,
                bytes,
                ms,
                "a range was handed over"
            )
        }
        End::Later => {}
        End::Failed(reason) => {
            post(Some(reason.clone()));
            tracing::warn!(
                prefix = shown,
                slots,
                reason,
                "a prefix was not handed over; retrying"
            );
        }
    }
    end
}

/// Fails if keys of this size would fill the disks of their destination.
pub(super) fn check_disks(
    node: &NodeCore,
    source: &Group,
    bytes: u64,
    to: GroupId,
) -> Result<(), Failure> {
    room::check(node, &[(source.id(), bytes)], to, RoomScope::Disks)
        .map_err(|refusal| Failure::Refused(refusal.to_string()))
}

/// Whether a prefix has arrived in a group that has passed it on and was dropped, so that nobody
/// is left to tell a source that was away meanwhile.
fn has_passed_dropped(node: &NodeCore, source: &Group, prefix: &[u8], to: GroupId) -> bool {
    let directory = node.cluster_node().map(|it| &it.directory);
    let Some(directory) = directory.filter(|it| it.view().is_dropped(to)) else {
        return false;
    };
    let owned = source
        .state()
        .authority
        .domain(prefix)
        .and_then(|it| it.owned);
    let claim = directory.with_store(|store| store.claim(prefix));
    (owned.zip(claim)).is_some_and(|(owned, (epoch, _))| owned.is_frozen() && epoch > owned.epoch)
}

/// Handles a delegation until it has changed hands, or others have their turn.
fn look_after(handoffs: &Handoffs, node: &NodeCore, group: &Group, prefix: &[u8]) -> End {
    let until = Instant::now() + TURN;
    let mut leaves = false;
    loop {
        let mut parent = Parent::new(group.id(), prefix, leaves);
        let mut answer = None;
        let end = loop {
            if !may_go_on(handoffs, group) {
                break End::Later;
            }
            // This is a separate statement, so that the state is released before anything is asked.
            let step = parent.next(&group.state(), answer.take());
            match step {
                Step::Ask { group, command } => answer = Some(ask(node, group, &command)),
                Step::Send { .. } | Step::Await => unreachable!("only a source sends"),
                Step::End(end) => break end,
            }
        };
        leaves |= parent.source_leaves();
        let goes_on = end == End::Later && Instant::now() < until && may_go_on(handoffs, group);
        if !goes_on || !wait::pause(POLL) {
            return end;
        }
    }
}

fn reshape(handoffs: &Handoffs, node: &NodeCore, group: &Group, mut reshaper: Reshaper) -> End {
    let mut answer = None;
    while may_go_on(handoffs, group) {
        let step = reshaper.next(&group.state(), answer.take());
        match step {
            Step::Ask { group, command } => answer = Some(ask(node, group, &command)),
            Step::Send { .. } | Step::Await => unreachable!("only a source sends"),
            Step::End(end) => {
                if let End::Failed(reason) = &end {
                    tracing::warn!(
                        group = group.name(),
                        reason,
                        "a prefix was not reshaped; retrying"
                    );
                }
                return end;
            }
        }
    }
    End::Later
}

/// Releases a prefix that was reclaimed while the group could not be reached.
fn let_go(handoffs: &Handoffs, node: &NodeCore, group: &Group, prefix: &[u8]) -> End {
    let Some(cluster_node) = node.cluster_node() else {
        return End::Done;
    };
    let Some(reclaimed) = handoffs.reclaimed_from(group.id(), prefix) else {
        return End::Done;
    };
    let is_served = |state: &State| {
        let domain = state.authority.domain(prefix);
        domain.is_some_and(|domain| domain.owned.is_some())
    };
    let was_served = is_served(&group.state());
    let mut letting_go = Yield::new(group.id(), reclaimed.clone());
    let mut answer = None;
    let end = loop {
        if !may_go_on(handoffs, group) {
            return End::Later;
        }
        let step = letting_go.next(&group.state().authority, answer.take());
        match step {
            Step::Ask { group, command } => answer = Some(ask(node, group, &command)),
            Step::Send { .. } | Step::Await => unreachable!("only a source sends"),
            Step::End(end) => break end,
        }
    };
    if end == End::Done && was_served && !is_served(&group.state()) {
        tracing::warn!(
            prefix = %prefix_of(prefix).escape_ascii(),
            slots = slots_of(prefix),
            group = cluster_node.group_name(group.id()),
            owner = cluster_node.group_name(reclaimed.group),
            epoch = reclaimed.epoch,
            "this group was declared lost, and another group has taken the prefix over: it is not \
             served here any more, and its old keys are dropped"
        );
    }
    end
}

pub(super) fn may_go_on(handoffs: &Handoffs, group: &Group) -> bool {
    group.standing().leads() && !handoffs.is_closed()
}

pub(super) fn ask(node: &NodeCore, group: GroupId, command: &[Vec<u8>]) -> Answer {
    rare::delay("handoff-step");
    let uncertain = || Err(Failure::Refused(CommandError::UNCERTAIN.to_string()));
    if rare::fails("handoff-request-lost") {
        return uncertain();
    }
    let answer = send(node, group, command).wait();
    if rare::fails("handoff-answer-lost") {
        return uncertain();
    }
    answer
}

fn send(node: &NodeCore, group: GroupId, command: &[Vec<u8>]) -> SentRequest {
    let args: Vec<&[u8]> = command.iter().map(Vec::as_slice).collect();
    internal_request::send(node, group, &args)
}
