//! Gives a group the libraries that it has missed, before a function is called there.
//!
//! A change of libraries does not wait for a lost group, and the root group's leader supplies that only
//! some time after its return. So after an interruption, the first call in each group compares its
//! libraries with the root group's. The calls of a thread share that comparison.
//!
//! *Invariant: a call runs only after such a comparison, unless the root group does not answer.*

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bailiwick_cluster::NodeCore;
use bailiwick_cluster::routing::internal_request::Failure;
use bailiwick_cluster::routing::{fan_out, libraries};
use bailiwick_frame::ErrorCode;
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_group::group::clock::boot_ns;
use bailiwick_replication::{GroupId, Level};
use bailiwick_state_machine::commands::{CommandError, Outcome};
use tokio::sync::watch;
use tokio::task::{JoinHandle, spawn_blocking, spawn_local};
use tokio::time::{sleep, timeout_at};

use super::{PATIENCE, POLL, Round};
use crate::node::Node;

/// Number of requests to each of the two groups in a comparison that replaces the libraries.
const ROUND_TRIPS: u32 = 4;
/// The round trip that is assumed before a link has been opened on demand.
const UNMEASURED_ROUND_TRIP: Duration = Duration::from_millis(250);
/// Time that a node in no group takes to join the ring and hear of the leaders.
const BYSTANDER_LINKING: Duration = Duration::from_secs(3);

/// A value that changes when a group or the root group may have been out of reach.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Connectivity {
    Mesh {
        interruptions: u64,
    },
    /// Links are opened on demand, but each node hears when a group loses or regains its leader.
    Ring {
        resumed_ns: Option<u64>,
        leader_ns: Option<u64>,
        root_leader_ns: Option<u64>,
    },
}

/// What one thread knows about the libraries of a group.
#[derive(Default)]
struct GroupLibraries {
    confirmed: Option<Connectivity>,
    running: Option<Rc<Comparison>>,
}

struct Comparison {
    began_with: Connectivity,
    /// Set if the group has just let a comparison time out. Calls then fail without waiting.
    earlier_failure: RefCell<Option<Unconfirmed>>,
    has_calls: Cell<bool>,
    outcome: watch::Receiver<Option<Result<(), Unconfirmed>>>,
}

/// Why libraries have not been confirmed.
#[derive(Clone)]
enum Unconfirmed {
    /// The group has not taken them so far; another attempt may succeed at once.
    Unfinished,
    /// The group is down, or has turned them down.
    Refused(CommandError),
}

thread_local! {
    static GROUPS: RefCell<BTreeMap<GroupId, GroupLibraries>> = RefCell::default();
    /// When the root group last let a comparison time out, and in which state of the links.
    static ROOT_SILENCE: Cell<Option<(Instant, Connectivity)>> = const { Cell::new(None) };
}

impl Connectivity {
    fn of(core: &NodeCore, group: GroupId) -> Self {
        match core.host() {
            Some(host) if !host.links().is_mesh() => Self::Ring {
                resumed_ns: notices_pauses(core).then(|| host.continuity().resumed_at(boot_ns())),
                leader_ns: leader_heard_ns(core, group),
                root_leader_ns: leader_heard_ns(core, ROOT_GROUP),
            },
            host => Self::Mesh {
                interruptions: host.map_or(0, |it| it.continuity().interruptions()),
            },
        }
    }
}

impl Comparison {
    /// Starts a comparison, which continues if its calls are dropped.
    fn begin(node: &Arc<Node>, group: GroupId, earlier_failure: Option<Unconfirmed>) -> Rc<Self> {
        let (sender, outcome) = watch::channel(None);
        let comparison = Rc::new(Self {
            began_with: Connectivity::of(&node.core, group),
            earlier_failure: RefCell::new(earlier_failure),
            has_calls: Cell::new(false),
            outcome,
        });
        with_group(group, |it| it.running = Some(comparison.clone()));
        let (node, this) = (node.clone(), comparison.clone());
        spawn_local(async move {
            let timeout = Duration::from_millis(node.settings.load().request_timeout_ms);
            let began = Instant::now();
            let outcome = this.run(&node, group, began + timeout + PATIENCE).await;
            with_group(group, |it| it.running = None);
            // A request batch that others have begun may time out a little earlier.
            let has_timed_out = began.elapsed() > timeout / 2;
            if let Err(failure) = &outcome
                && has_timed_out
                && this.has_calls.get()
            {
                Self::begin(&node, group, Some(failure.clone()));
            }
            sender.send_replace(Some(outcome));
        });
        comparison
    }

    async fn wait(&self) -> Result<(), Unconfirmed> {
        self.has_calls.set(true);
        let mut receiver = self.outcome.clone();
        let outcome = receiver.wait_for(Option::is_some).await.ok();
        let outcome = outcome.and_then(|it| it.clone());
        outcome.unwrap_or(Err(Unconfirmed::Unfinished))
    }

    async fn run(
        &self,
        node: &Arc<Node>,
        group: GroupId,
        deadline: Instant,
    ) -> Result<(), Unconfirmed> {
        loop {
            match self.attempt(node, group, deadline).await {
                // Its keys are elsewhere, and the call will follow them.
                Err(_) if node.core.is_dropped(group) => return Ok(()),
                Err(Unconfirmed::Unfinished) if Instant::now() < deadline => sleep(POLL).await,
                outcome => return outcome,
            }
        }
    }

    /// Waits for the group like a client's request, and then supplies it if there was an interruption.
    async fn attempt(
        &self,
        node: &Arc<Node>,
        group: GroupId,
        deadline: Instant,
    ) -> Result<(), Unconfirmed> {
        // A group answers this whatever keys it serves.
        let probe: [&[u8]; 3] = [b"SCRIPT", b"EXISTS", b""];
        let mut round = Round::begin(&node.core, &BTreeSet::from([group]), &probe);
        let (_, reply) = round.next(deadline).await.ok_or(Unconfirmed::Unfinished)?;
        if let Some(error) =
            fan_out::error_of(&reply).filter(|it| it.code() == ErrorCode::ClusterDown)
        {
            return Err(Unconfirmed::Refused(error));
        }
        // The group is back, so calls wait for it again.
        (self.earlier_failure.borrow_mut()).take_if(|it| matches!(it, Unconfirmed::Refused(_)));
        let connectivity = Some(Connectivity::of(&node.core, group));
        if with_group(group, |it| it.confirmed) != connectivity {
            supply(node, group, deadline).await?;
            with_group(group, |it| it.confirmed = connectivity);
        }
        Ok(())
    }
}

/// Whether a group may have missed a change of libraries. A lost one may still do so while a call waits
/// for it.
pub(super) fn is_doubtful(core: &NodeCore, group: GroupId) -> bool {
    let is_confirmed =
        || with_group(group, |it| it.confirmed) == Some(Connectivity::of(core, group));
    group != ROOT_GROUP
        && core.host().is_some_and(|it| it.cluster().nodes.len() > 1)
        && (!is_confirmed() || is_lost(core, group))
        && !core.is_dropped(group)
}

/// Whether a group is out of reach, as far as this node can tell without asking.
pub(super) fn is_lost(core: &NodeCore, group: GroupId) -> bool {
    let leads = || (core.group_replicas.get(group)).is_some_and(|it| it.standing().leads());
    match core.host().is_some_and(|it| it.links().is_mesh()) {
        true => core.seems_lost(group),
        false => leader_heard_ns(core, group).is_none() && !leads(),
    }
}

/// Waits until a function may be called in a group.
pub(in crate::connection) async fn confirm_libraries(node: &Arc<Node>, group: GroupId) -> Outcome {
    if !is_doubtful(&node.core, group) {
        return Ok(());
    }
    join_comparison(node, group)
        .await
        .map_err(|reason| match reason {
            Unconfirmed::Refused(error) => error,
            Unconfirmed::Unfinished => CommandError::composed(format!(
                "CLUSTERDOWN Group '{}' has not confirmed its functions in time. Nothing was done",
                node.core.group_name(group)
            )),
        })
}

/// Waits for a comparison that has begun after the last interruption.
async fn join_comparison(node: &Arc<Node>, group: GroupId) -> Result<(), Unconfirmed> {
    let running = || with_group(group, |it| it.running.clone());
    if let Some(earlier) = running() {
        if earlier.began_with == Connectivity::of(&node.core, group) {
            earlier.has_calls.set(true);
            let failure = earlier.earlier_failure.borrow().clone();
            failure.map_or(Ok(()), Err)?;
            return earlier.wait().await;
        }
        if earlier.wait().await.is_ok() && !is_doubtful(&node.core, group) {
            return Ok(());
        }
    }
    let comparison = running().unwrap_or_else(|| Comparison::begin(node, group, None));
    comparison.wait().await
}

fn with_group<T>(group: GroupId, access: impl FnOnce(&mut GroupLibraries) -> T) -> T {
    GROUPS.with_borrow_mut(|all| access(all.entry(group).or_default()))
}

/// A bystander looks at the time so rarely that it always seems to have been paused.
fn notices_pauses(core: &NodeCore) -> bool {
    !core.is_bystander()
}

/// The time until which links may still be coming up, after a start or a pause.
fn end_of_relinking(node: &Node) -> Instant {
    match node.core.host().filter(|_| notices_pauses(&node.core)) {
        Some(host) => Instant::now() + host.continuity().time_to_relink(),
        None => node.started + BYSTANDER_LINKING,
    }
}

fn leader_heard_ns(core: &NodeCore, group: GroupId) -> Option<u64> {
    let members = core.cluster_node()?.cluster_members.members_snapshot();
    Some(members.leader(group)?.heard_ns)
}

/// Gives a group the root group's libraries, unless the root group does not answer.
async fn supply(node: &Arc<Node>, group: GroupId, deadline: Instant) -> Result<(), Unconfirmed> {
    let core = &node.core;
    let relinked = end_of_relinking(node);
    while is_lost(core, ROOT_GROUP) && Instant::now() < relinked {
        sleep(POLL).await;
    }
    // Otherwise a pipeline would wait for a hung root group once for each group of its calls.
    let connectivity = Connectivity::of(core, ROOT_GROUP);
    let is_silent = (ROOT_SILENCE.get())
        .is_some_and(|(since, then)| then == connectivity && since.elapsed() < PATIENCE);
    if is_silent || is_lost(core, ROOT_GROUP) {
        return Ok(());
    }
    let to_root = core.round_trip(ROOT_GROUP).unwrap_or(UNMEASURED_ROUND_TRIP);
    let round_trips = ROUND_TRIPS * (to_root + core.round_trip(group).unwrap_or_default());
    let root_deadline = relinked.max(Instant::now()) + PATIENCE + round_trips;
    let copied = spawn_if_needed(node, move |core| libraries::copy_to(core, group));
    // A copy that hangs or fails does not say which of the two groups is the cause.
    let root_dump = spawn_if_needed(node, |core| libraries::root_dump(core).map(drop));
    let Ok(Ok(Ok(()))) = timeout_at(root_deadline.into(), root_dump).await else {
        ROOT_SILENCE.set(Some((Instant::now(), connectivity)));
        return Ok(());
    };
    let Ok(Ok(copied)) = timeout_at(deadline.max(root_deadline).into(), copied).await else {
        return Err(Unconfirmed::Unfinished);
    };
    copied.or_else(|failure| match failure.code() {
        // The libraries keep changing; the group has those from before the call.
        ErrorCode::TryAgain => Ok(()),
        ErrorCode::ClusterDown | ErrorCode::Uncertain | ErrorCode::Stray => {
            Err(Unconfirmed::Unfinished)
        }
        _ => Err(Unconfirmed::Refused(CommandError::composed(
            failure.to_string(),
        ))),
    })
}

/// Runs blocking work, except where changes of libraries do not go through the root group: earlier
/// builds and a followed master send each to all groups themselves.
fn spawn_if_needed(
    node: &Arc<Node>,
    work: impl FnOnce(&NodeCore) -> Result<(), Failure> + Send + 'static,
) -> JoinHandle<Result<(), Failure>> {
    let node = node.clone();
    spawn_blocking(move || {
        let is_needed = node.core.lasting_level() >= Level::V7
            && !node.following.is_active(&(node.clone() as _));
        if is_needed { work(&node.core) } else { Ok(()) }
    })
}
