//! Keeps `FCALL` from running the libraries that a group had before it was unreachable.
//!
//! A change of libraries does not wait for such a group, and the root group's leader supplies it only
//! some time after its return. So after a link has come up, the first call in each group compares its
//! libraries with the root group's. **The call runs even if the root group does not answer.**

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bailiwick_cluster::NodeCore;
use bailiwick_cluster::group::ROOT_GROUP;
use bailiwick_cluster::routing::{fan_out, libraries};
use bailiwick_replication::{GroupId, Level};
use bailiwick_state_machine::commands::lookup;
use tokio::sync::OnceCell;

use super::{PATIENCE, Round};
use crate::connection::Connection;
use crate::node::Node;

/// Number of requests to each of the two groups in a comparison that replaces the libraries.
const ROUND_TRIPS: u32 = 4;

/// The comparisons of one thread since a link last came up.
#[derive(Default)]
struct Comparisons {
    sessions_begun: u64,
    /// A cell is set when the comparison has ended. Connections that need the same one share it.
    of_groups: BTreeMap<GroupId, Rc<OnceCell<()>>>,
}

thread_local! {
    static COMPARISONS: RefCell<Comparisons> = RefCell::default();
}

impl Connection {
    /// The groups in which the batch may call a function, and which may have missed a change.
    pub(super) fn groups_with_doubtful_libraries(&self) -> BTreeSet<GroupId> {
        let (core, mut groups) = (&self.guard.worker.node.core, BTreeSet::new());
        let has_peers = core.host().is_some_and(|it| it.cluster().nodes.len() > 1);
        let routes = core
            .routes()
            .filter(|_| has_peers && self.session.is_authenticated);
        let (Some(routes), Some(proposal)) = (routes, &self.proposal) else {
            return groups;
        };
        for request in 0..proposal.request.requests.len() {
            let args = proposal.request.args(request);
            let Some(command) = lookup(args).ok().filter(|it| it.name.starts_with("fcall")) else {
                continue;
            };
            let mut keys = command.keys.indexes(args).map(|at| args.arg(at));
            groups.insert(routes.group_of(keys.next().unwrap_or_default()));
            groups.extend(keys.map(|key| routes.group_of(key)));
        }
        groups.remove(&ROOT_GROUP);
        groups
            .retain(|group| !comparison_of(core, *group).initialized() || core.seems_lost(*group));
        groups
    }
}

/// Gives a group the root group's libraries, as far as both can be reached.
pub(super) async fn supply_libraries(node: &Arc<Node>, group: GroupId) {
    // The call would wait for the group, too, and run as soon as it returns.
    let timeout = Duration::from_millis(node.settings.load().request_timeout_ms);
    let mut probe = Round::begin(
        &node.core,
        &BTreeSet::from([group]),
        &[b"SCRIPT", b"EXISTS", b""],
    );
    let answer = probe.next(Instant::now() + timeout + PATIENCE).await;
    if answer.is_some_and(|(_, reply)| fan_out::error_of(&reply).is_none()) {
        let comparison = comparison_of(&node.core, group);
        comparison
            .get_or_init(|| compare(node.clone(), group))
            .await;
    }
}

fn comparison_of(core: &NodeCore, group: GroupId) -> Rc<OnceCell<()>> {
    // Links that are opened on demand come up all the time, and say nothing about an absence.
    let host = core.host().filter(|it| it.links().is_mesh());
    let sessions_begun = host.map_or(0, |it| it.sessions_begun());
    COMPARISONS.with_borrow_mut(|all| {
        if std::mem::replace(&mut all.sessions_begun, sessions_begun) != sessions_begun {
            all.of_groups.clear();
        }
        all.of_groups.entry(group).or_default().clone()
    })
}

async fn compare(node: Arc<Node>, group: GroupId) {
    let Some(to_root) = node.core.round_trip(ROOT_GROUP) else {
        return;
    };
    let to_group = node.core.round_trip(group).unwrap_or_default();
    let copy = tokio::task::spawn_blocking(move || {
        // Earlier builds and a followed master send each change to all groups themselves.
        if node.core.lasting_level() >= Level::V7
            && !node.following.is_active(&(node.clone() as _))
            && let Err(failure) = libraries::copy_to(&node.core, group)
        {
            tracing::debug!(%group, %failure, "the root group's leader will compare the functions");
        }
    });
    // After the timeout, the copy continues without the call.
    let _ = tokio::time::timeout(PATIENCE + ROUND_TRIPS * (to_root + to_group), copy).await;
}
