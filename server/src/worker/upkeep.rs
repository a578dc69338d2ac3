//! Expiry, eviction and the limits of prefixes, in the groups that this node leads.
//!
//! One loop checks which groups have work, and starts a task for each of them.
//!
//! *Invariant: the loop waits for no group, and a task waits only for its own.* A group has at most
//! one task.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bailiwick_group::group::Group;
use bailiwick_group::proposal::Item;
use bailiwick_keyspace::injected_bug::{self, InjectedBug};
use bailiwick_replication::GroupId;
use bailiwick_runtime::ticks;
use bailiwick_settings::clock;
use tokio::task::{JoinHandle, spawn_local, yield_now};
use tokio::time::{Instant, sleep};

use super::Worker;

/// Interval at which expired keys are removed.
const EXPIRE_EVERY: Duration = Duration::from_millis(100);
/// Maximum number of keys removed by one log entry.
const EXPIRE_LIMIT: u64 = 2000;
/// Pause of expiry in a group, once only damaged hashes are left.
const DAMAGE_PAUSE: Duration = Duration::from_secs(1);
/// Time to delete a damaged key after a start with `skip-entries`. Expiry and eviction append to feeds,
/// so they could meet the same damage as the skipped entry.
const RECOVERY_PAUSE: Duration = Duration::from_secs(300);
/// A key that expires within this time keeps the node from being idle, so that its event is punctual.
const EXPIRY_HORIZON_MS: i64 = 2 * ticks::IDLE_FACTOR as i64 * EXPIRE_EVERY.as_millis() as i64;

/// Runs the loop until the thread ends.
pub(super) async fn run(worker: Rc<Worker>) {
    let (core, started) = (&worker.node.core, Instant::now());
    let mut tasks = BTreeMap::<GroupId, JoinHandle<()>>::new();
    loop {
        ticks::next(EXPIRE_EVERY).await;
        bailiwick_control::limit_sharing::tend(core);
        if !is_enabled(&worker) {
            continue;
        }
        core.group_replicas
            .rank_for_eviction(&|group| core.seems_lost(group));
        tasks.retain(|_, task| !task.is_finished());
        for (id, group) in core.group_replicas.all().iter() {
            if group.has_cold_values()
                && started.elapsed() < RECOVERY_PAUSE
                && !group.tuning().skipped_entries.is_empty()
            {
                continue;
            }
            if injected_bug::is_on(InjectedBug::UpkeepWaitsForGroup) && has_work(group) {
                tend(worker.clone(), group.clone()).await;
            } else if !tasks.contains_key(id) && has_work(group) {
                tasks.insert(*id, spawn_local(tend(worker.clone(), group.clone())));
            }
        }
    }
}

/// Whether the node may remove anything by itself.
pub(super) fn is_enabled(worker: &Worker) -> bool {
    worker.node.active_expire.load(Ordering::Relaxed)
        && worker
            .node
            .pause
            .until_ms(true, clock::monotonic_ms())
            .is_none()
}

fn has_work(group: &Group) -> bool {
    has_expired_keys(group) || should_evict(group) || group.has_limits_to_keep()
}

/// Whether this node leads the group and has keys to expire. Other members remove the keys that the
/// log names.
fn has_expired_keys(group: &Group) -> bool {
    // A script that holds the state may do so for long; try again later.
    let state = group.try_state().filter(|_| group.standing().leads());
    state.is_some_and(|state| {
        let next_ms = state.keyspace.next_expiry_ms();
        if next_ms.is_some_and(|at_ms| at_ms < group.time_ms(&state) + EXPIRY_HORIZON_MS) {
            ticks::note_activity();
        }
        next_ms.is_some_and(|at_ms| at_ms < group.time_ms(&state)) && !state.upstream.is_following()
    })
}

/// True after `maxmemory` was lowered or other groups have grown, even if this one has no writes.
fn should_evict(group: &Group) -> bool {
    group.memory_bytes() > group.allowance(&group.tuning()).target_bytes && group.can_evict()
}

/// Proposes entries for a group that has work. Each of them expires keys, evicts and enforces limits.
async fn tend(worker: Rc<Worker>, group: Arc<Group>) {
    let (ticket, started) = (worker.ticket(), Instant::now());
    let (mut proposal, mut limit) = (ticket.proposal(), EXPIRE_LIMIT);
    let expired = || {
        let totals = group.totals();
        [&totals.expired, &totals.expired_fields].map(|it| it.load(Ordering::Relaxed))
    };
    while is_enabled(&worker) {
        let Some((_values, bounded)) = group.fetch_expiring(&mut limit).await else {
            break;
        };
        let (bytes_before, expired_before) = (group.memory_bytes(), expired());
        proposal.request.target = group.id().into();
        proposal.request.items.push(Item::Expire(bounded));
        proposal = ticket.submit(proposal).await;
        proposal.request.items.clear();
        if limit != EXPIRE_LIMIT
            && expired() == expired_before
            && group.memory_bytes() >= bytes_before
        {
            sleep(DAMAGE_PAUSE).await;
            break;
        }
        // Connections get their turn between two entries.
        yield_now().await;
        // Work that may be making no progress continues at the next tick.
        let is_disk_full = group.totals().refused_commits.load(Ordering::Relaxed) > 0;
        let continues = !is_disk_full && expired() != expired_before && has_expired_keys(&group)
            || group.memory_bytes() < bytes_before && should_evict(&group)
            || started.elapsed() < EXPIRE_EVERY / 2 && group.has_limits_to_keep();
        if !continues {
            break;
        }
    }
}
