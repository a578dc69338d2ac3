//! Gives a group the libraries or the `SCRIPT FLUSH` that it has missed, before a call there.
//!
//! A change of libraries does not wait for a lost group, and the root group's leader supplies that only
//! some time after its return. So after an interruption, the first call in each group compares its
//! libraries with the root group's. The calls of a thread share that comparison. `EVALSHA` waits in
//! the same way until its own group has the latest of the [`generations`] that the thread knows.
//!
//! *Invariant: a call runs only after such a comparison, which leaves out other groups that do not answer.*

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bailiwick_cluster::NodeCore;
use bailiwick_cluster::routing::internal_request::Failure;
use bailiwick_cluster::routing::{fan_out, libraries};
use bailiwick_frame::ErrorCode;
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_group::group::clock::boot_ns;
use bailiwick_replication::{Feature, GroupId};
use bailiwick_runtime::blocking;
use bailiwick_state_machine::commands::{CommandError, Outcome};
use tokio::sync::watch;
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout_at};

use super::round::{Round, end_of_relinking, notices_pauses};
use super::{PATIENCE, POLL, generations};
use crate::node::Node;

/// Number of requests to each of the two groups in a comparison that replaces the libraries.
const ROUND_TRIPS: u32 = 4;
/// The round trip that is assumed before a link has been opened on demand.
const UNMEASURED_ROUND_TRIP: Duration = Duration::from_millis(250);

/// What a request calls by name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::connection) enum Callee {
    Function,
    Script,
}

/// A value that changes when a group or the root group may have been out of reach.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Connectivity {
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

/// What one thread knows about the libraries or the scripts of a group.
#[derive(Default)]
struct GroupStanding {
    confirmed: Option<Connectivity>,
    running: Option<Rc<Comparison>>,
}

struct Comparison {
    callee: Callee,
    began_with: Connectivity,
    /// Set if the group has just let a comparison time out. Calls then fail without waiting.
    earlier_failure: RefCell<Option<Unconfirmed>>,
    has_calls: Cell<bool>,
    outcome: watch::Receiver<Option<Result<(), Unconfirmed>>>,
}

/// Why libraries or scripts have not been confirmed.
#[derive(Clone)]
pub(super) enum Unconfirmed {
    /// The group has not taken them so far; another attempt may succeed at once.
    Unfinished,
    /// The group is down, or has turned them down.
    Refused(CommandError),
}

thread_local! {
    static GROUPS: RefCell<BTreeMap<(GroupId, Callee), GroupStanding>> = RefCell::default();
    /// When the root group last let a comparison time out, and in which state of the links.
    static ROOT_SILENCE: Cell<Option<(Instant, Connectivity)>> = const { Cell::new(None) };
}

impl Connectivity {
    pub(super) fn of(core: &NodeCore, group: GroupId) -> Self {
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
    fn begin(
        node: &Arc<Node>,
        group: GroupId,
        callee: Callee,
        earlier_failure: Option<Unconfirmed>,
    ) -> Rc<Self> {
        let (sender, outcome) = watch::channel(None);
        let comparison = Rc::new(Self {
            callee,
            began_with: Connectivity::of(&node.core, group),
            earlier_failure: RefCell::new(earlier_failure),
            has_calls: Cell::new(false),
            outcome,
        });
        with_group(group, callee, |it| it.running = Some(comparison.clone()));
        let (node, this) = (node.clone(), comparison.clone());
        spawn_local(async move {
            let timeout = Duration::from_millis(node.settings.load().request_timeout_ms);
            let began = Instant::now();
            let outcome = this.run(&node, group, began + timeout + PATIENCE).await;
            with_group(group, callee, |it| it.running = None);
            // A request batch that others have begun may time out a little earlier.
            let has_timed_out = began.elapsed() > timeout / 2;
            if let Err(failure) = &outcome
                && has_timed_out
                && this.has_calls.get()
            {
                Self::begin(&node, group, callee, Some(failure.clone()));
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
        let reply = Round::new(&node.core, &probe)
            .reply_of(group, deadline)
            .await;
        let (reply, callee) = (reply.ok_or(Unconfirmed::Unfinished)?, self.callee);
        if let Some(error) =
            fan_out::error_of(&reply).filter(|it| it.code() == ErrorCode::ClusterDown)
        {
            return Err(Unconfirmed::Refused(error));
        }
        // The group is back, so calls wait for it again.
        (self.earlier_failure.borrow_mut()).take_if(|it| matches!(it, Unconfirmed::Refused(_)));
        let connectivity = Some(Connectivity::of(&node.core, group));
        if with_group(group, callee, |it| it.confirmed) != connectivity {
            match callee {
                Callee::Function => supply(node, group, deadline).await?,
                Callee::Script => generations::catch_up(node, group, deadline).await?,
            }
            with_group(group, callee, |it| it.confirmed = connectivity);
        }
        Ok(())
    }
}

/// Whether a group may have missed a change of libraries, or a flush. A lost one may still do so while a call waits
/// for it.
pub(super) fn is_doubtful(core: &NodeCore, group: GroupId, callee: Callee) -> bool {
    let is_confirmed =
        || with_group(group, callee, |it| it.confirmed) == Some(Connectivity::of(core, group));
    (group != ROOT_GROUP || callee == Callee::Script)
        && has_peers(core)
        && (!is_confirmed() || is_lost(core, group))
        && !core.is_dropped(group)
}

/// Whether there are other nodes. The shards of one node miss nothing.
pub(super) fn has_peers(core: &NodeCore) -> bool {
    core.host().is_some_and(|it| !it.is_lone())
}

/// Has the next `EVALSHA` in each group compare again.
pub(super) fn doubt_all_scripts() {
    GROUPS.with_borrow_mut(|all| {
        let of_scripts = all.iter_mut().filter(|(key, _)| key.1 == Callee::Script);
        of_scripts.for_each(|(_, it)| it.confirmed = None);
    });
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
    confirm(node, group, Callee::Function).await
}

/// Waits until a function or a script may be called in a group.
pub(super) async fn confirm(node: &Arc<Node>, group: GroupId, callee: Callee) -> Outcome {
    if !is_doubtful(&node.core, group, callee) {
        return Ok(());
    }
    let subject = match callee {
        Callee::Function => "functions",
        Callee::Script => "scripts",
    };
    join_comparison(node, group, callee)
        .await
        .map_err(|reason| match reason {
            Unconfirmed::Refused(error) => error,
            Unconfirmed::Unfinished => CommandError::composed(format!(
                "CLUSTERDOWN Group '{}' has not confirmed its {subject} in time. Nothing was done",
                node.core.group_name(group)
            )),
        })
}

/// Waits for a comparison that has begun after the last interruption.
async fn join_comparison(
    node: &Arc<Node>,
    group: GroupId,
    callee: Callee,
) -> Result<(), Unconfirmed> {
    let running = || with_group(group, callee, |it| it.running.clone());
    if let Some(earlier) = running() {
        if earlier.began_with == Connectivity::of(&node.core, group) {
            earlier.has_calls.set(true);
            let failure = earlier.earlier_failure.borrow().clone();
            failure.map_or(Ok(()), Err)?;
            return earlier.wait().await;
        }
        if earlier.wait().await.is_ok() && !is_doubtful(&node.core, group, callee) {
            return Ok(());
        }
    }
    let comparison = running().unwrap_or_else(|| Comparison::begin(node, group, callee, None));
    comparison.wait().await
}

fn with_group<T>(
    group: GroupId,
    callee: Callee,
    access: impl FnOnce(&mut GroupStanding) -> T,
) -> T {
    GROUPS.with_borrow_mut(|all| access(all.entry((group, callee)).or_default()))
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
    let copied = start_if_needed(node, move |core| libraries::copy_to(core, group)).await?;
    // A copy that hangs or fails does not say which of the two groups is the cause.
    let root_dump = start_if_needed(node, |core| libraries::root_dump(core).map(drop)).await?;
    let root_deadline = relinked.max(Instant::now()) + PATIENCE + round_trips;
    let Ok(Ok(())) = timeout_at(root_deadline.into(), root_dump).await else {
        ROOT_SILENCE.set(Some((Instant::now(), connectivity)));
        return Ok(());
    };
    let Ok(copied) = timeout_at(deadline.max(root_deadline).into(), copied).await else {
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

/// Starts blocking work, except where changes of libraries do not go through the root group: earlier
/// builds and a followed master send each to all groups themselves.
async fn start_if_needed(
    node: &Arc<Node>,
    work: impl FnOnce(&NodeCore) -> Result<(), Failure> + Send + 'static,
) -> Result<impl Future<Output = Result<(), Failure>>, Unconfirmed> {
    let node = node.clone();
    let started = blocking::start(move || {
        let is_needed =
            node.core.has(Feature::ROOT_SCRIPTS) && !node.following.is_active(&(node.clone() as _));
        if is_needed { work(&node.core) } else { Ok(()) }
    });
    started.await.map_err(|_| Unconfirmed::Unfinished)
}
