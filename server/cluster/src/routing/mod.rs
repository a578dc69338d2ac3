//! Where a request runs.
//!
//! [`Routes`] is a snapshot of the directory: which group owns which prefix. It may be out of date,
//! which costs a hop but never gives a wrong answer, because every group checks for itself what it
//! serves (`authority`).
//!
//! A command whose keys belong to one group runs there. A command that names no key concerns the
//! whole keyspace (`listing`). One whose keys belong to several groups runs as a transaction across
//! groups; where that is not possible or not wanted, it is split (`fan_out`) or refused.

pub mod abandoned_waiter;
pub mod blocked_request;
mod child_rules;
pub mod fan_out;
pub mod function_hold;
pub mod group_state;
pub mod internal_request;
pub mod libraries;
pub mod listing;
pub mod locator;
pub mod partial;
pub mod policies;
mod reachability;
pub mod redirect;
pub mod retry_policy;
pub mod script_generations;
pub mod slots;
pub mod steps;
pub mod topology;

use std::collections::BTreeSet;
use std::sync::Arc;

use arc_swap::Guard;
use bailiwick_authority::authority::{MAX_PREFIX_BYTES, NotServed, Place};
use bailiwick_directory::directory::View;
use bailiwick_frame::Args;
use bailiwick_group::group::{Group, ROOT_GROUP};
use bailiwick_group::proposal::{Proposal, Target};
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::{Command, CommandError, CommandRef, FanOut, Keys};
use bailiwick_state_machine::state::Watched;

use crate::cluster_node::ClusterNode;
use crate::node_core::NodeCore;
use crate::overlay::{Overlay, WantedRecords};

/// Where a request runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// In one group or open prefix.
    To(Target),
    /// It names no key.
    Keyless,
    /// Its keys belong to several groups.
    Several,
}

/// A snapshot of the directory.
pub struct Routes {
    view: Guard<Arc<View>>,
    groups_only: bool,
}

impl Routes {
    /// Creates routes from a view of the directory.
    #[must_use]
    pub fn new(view: Guard<Arc<View>>) -> Self {
        Self {
            view,
            groups_only: false,
        }
    }

    /// Routes the keys of open prefixes to their home groups, which hold them until they are strong.
    /// For callers that store the numbers of groups.
    #[must_use]
    pub fn groups_only(self) -> Self {
        Self {
            groups_only: true,
            ..self
        }
    }

    /// The snapshot of the directory.
    #[must_use]
    pub fn view(&self) -> &View {
        &self.view
    }

    /// The group that owns a key. For an open prefix, that is its home group.
    #[must_use]
    pub fn group_of(&self, key: &[u8]) -> GroupId {
        self.home_of_child(key, false)
            .unwrap_or_else(|| self.view.owner(key).1.group)
    }

    #[inline]
    fn home_of_child(&self, key: &[u8], only_reads: bool) -> Option<GroupId> {
        let children = self.view.children();
        let home = children
            .has_rules()
            .then(|| children.guess(key, only_reads))??;
        (!self.view.is_dropped(home)).then_some(home)
    }

    /// Who serves a key.
    #[must_use]
    pub fn target_of(&self, key: &[u8]) -> Target {
        self.target_for(key, false)
    }

    #[inline]
    fn target_for(&self, key: &[u8], only_reads: bool) -> Target {
        if let Some(home) = self.home_of_child(key, only_reads) {
            return Target::Group(home);
        }
        match self.view.open().route(key).filter(|_| !self.groups_only) {
            Some((_, id)) => Target::Open(id),
            None => {
                let (prefix, range, owner) = self.view.locate(key);
                if let Some(range) = range {
                    self.view.traffic().note(prefix, range, key);
                }
                Target::Group(owner.group)
            }
        }
    }

    /// The groups that own keys with this head: the owner of the head, and the owners of all
    /// prefixes below it and of their ranges.
    #[must_use]
    pub fn groups_with(&self, head: &[u8]) -> BTreeSet<GroupId> {
        let owners = self.view.owners_with(head);
        owners.map(|(_, owner)| owner.group).collect()
    }

    /// A prefix of keys with this head that `group` owns, or that any group owns if `group` is
    /// `None`.
    #[must_use]
    pub fn prefix_with(&self, head: &[u8], group: Option<GroupId>) -> Option<Vec<u8>> {
        let mut all = self.view.owners_with(head);
        let fits = |owner: GroupId| group.is_none_or(|group| group == owner);
        all.find(|(_, owner)| fits(owner.group))
            .map(|(prefix, _)| prefix.to_vec())
    }

    /// Where a command runs.
    #[must_use]
    pub fn of(&self, command: &Command, args: Args<'_>) -> Route {
        let keys = command.keys.indexes(args);
        match self.route(keys.map(|index| args.arg(index)), !command.is_write()) {
            Route::Keyless if command.fan_out == FanOut::Anywhere => Route::To(self.target_of(b"")),
            // Its keys cannot be located, so the command is malformed, and any group will report
            // the error.
            Route::Keyless if command.keys != Keys::None => Route::To(ROOT_GROUP.into()),
            Route::Keyless if command.fan_out == FanOut::Refused && self.is_undivided() => {
                Route::To(ROOT_GROUP.into())
            }
            route => route,
        }
    }

    /// Whether the root group seems to have all keys. If it has not, it refuses a command that
    /// concerns them all.
    fn is_undivided(&self) -> bool {
        self.view.is_undivided()
    }

    /// Where a request with these keys runs.
    pub fn of_keys<'k>(&self, keys: impl IntoIterator<Item = &'k [u8]>) -> Route {
        self.route(keys, false)
    }

    #[inline]
    fn route<'k>(&self, keys: impl IntoIterator<Item = &'k [u8]>, only_reads: bool) -> Route {
        let mut groups = keys.into_iter().map(|key| self.target_for(key, only_reads));
        let Some(first) = groups.next() else {
            return Route::Keyless;
        };
        if groups.all(|group| group == first) {
            Route::To(first)
        } else {
            Route::Several
        }
    }

    /// Where a transaction runs, by all its keys, watched ones included.
    ///
    /// # Errors
    /// One of the commands concerns a keyspace that is divided.
    pub fn of_transaction<'t>(
        &self,
        watched: &[Watched],
        commands: impl IntoIterator<Item = (CommandRef, Args<'t>)>,
    ) -> Result<Route, CommandError> {
        let mut all = self.of_keys(watched.iter().map(|watched| &*watched.key));
        for (command, args) in commands {
            let names_keys = command.keys.indexes(args).next().is_some();
            // If it has keys that cannot be located, any group will report the error.
            if !names_keys && (command.fan_out == FanOut::Anywhere || command.keys != Keys::None) {
                continue;
            }
            let route = match self.of(&command, args) {
                Route::Keyless if self.is_undivided() => Route::To(ROOT_GROUP.into()),
                // Only a coordinator keeps it in the root group wherever its keys move.
                Route::Keyless if command.changes_libraries() => Route::Several,
                Route::Keyless if command.fan_out == FanOut::Everywhere => continue,
                Route::Keyless => return Err(keyless_in_transaction(&command)),
                route => route,
            };
            let agrees = all == Route::Keyless || all == route;
            all = if agrees { route } else { Route::Several };
        }
        Ok(all)
    }
}

impl NodeCore {
    /// The ring to ask for records; `None` unless this node's directory is partial.
    #[must_use]
    #[inline]
    pub fn partial_directory(&self) -> Option<&Overlay> {
        Some(&*self.cluster_node()?.overlay).filter(|overlay| overlay.is_partial())
    }

    /// Whether this node's directory is partial, or has not been filled since its start.
    #[must_use]
    #[inline]
    pub fn may_lack_records(&self) -> bool {
        let lacks = |it: &Arc<ClusterNode>| it.overlay.is_partial() || !it.directory.is_informed();
        self.cluster_node().is_some_and(lacks)
    }

    /// Whether a write of this key would be sent to a group that has a member in another region.
    #[must_use]
    pub fn leaves_region(&self, key: &[u8]) -> bool {
        let (Some(routes), Some(host)) = (self.routes(), self.host()) else {
            return false;
        };
        let (Target::Group(group), cluster) = (routes.target_of(key), host.cluster()) else {
            return false;
        };
        if self.replica_serves(group, key) {
            return false;
        }
        let region_of = |node| cluster.node(node).map(|it| &it.region);
        routes.view().group(group).is_none_or(|record| {
            let mut members = record.members.iter();
            members.any(|it| region_of(it.node) != region_of(host.me().node))
        })
    }

    /// Whether this node's own replica confirms that a group serves a key.
    #[must_use]
    pub fn replica_serves(&self, group: GroupId, key: &[u8]) -> bool {
        self.group_replicas.get(group).is_some_and(|replica| {
            let state = replica
                .state_unless_held()
                .filter(|_| replica.standing().serves());
            state.is_some_and(|state| state.authority.place(key) == Place::Here)
        })
    }

    /// Whether a majority of a group's members is in this node's region, as far as it knows.
    #[must_use]
    pub fn is_in_region(&self, group: GroupId) -> bool {
        let Some(cluster_node) = self.cluster_node() else {
            return true;
        };
        let (host, view) = (cluster_node.host(), cluster_node.directory.view());
        let cluster = host.cluster();
        let region_of = |node| cluster.node(node).map(|it| &it.region);
        let own = region_of(host.me().node);
        view.group(group).is_some_and(|record| {
            let near = record.members.iter().filter(|it| region_of(it.node) == own);
            2 * near.count() > record.members.len()
        })
    }

    /// Has a partial directory look up the prefixes for which a proposal went to the wrong group.
    /// The request itself follows the group's hint meanwhile.
    pub fn correct_directory(&self, proposal: &Proposal) {
        let Some(overlay) = self.partial_directory() else {
            return;
        };
        let gone = proposal
            .outcome
            .unserved
            .iter()
            .filter_map(|it| match &it.not_served {
                NotServed::Gone { prefix, .. } if prefix.is_empty() => proposal.request.first_key(),
                NotServed::Gone { prefix, .. } => Some(prefix),
                _ => None,
            });
        for prefix in gone.collect::<BTreeSet<&[u8]>>() {
            let prefix = &prefix[..prefix.len().min(MAX_PREFIX_BYTES)];
            drop(overlay.fetch(WantedRecords::Correction(prefix.to_vec())));
        }
    }

    /// Mapping of prefixes to groups; `None` if this node is a member of the only group, so that no
    /// lookup is needed.
    ///
    /// This is a guess, like everything that follows from the directory: a node that has just
    /// started knows little. So each group checks for itself what it is asked for, and refuses what
    /// it does not serve.
    #[must_use]
    pub fn routes(&self) -> Option<Routes> {
        let cluster_node = self.cluster_node()?;
        let view = cluster_node.directory.view();
        let group_replicas = self.group_replicas.all();
        let root = group_replicas.get(&ROOT_GROUP);
        let has_all = |root: &Arc<Group>| root.standing().takes_part() && root.serves_all();
        let is_trivial = view.is_undivided() && root.is_some_and(has_all);
        (!is_trivial).then(|| Routes::new(view))
    }
}

/// The error for a command that no single group can run as a step.
#[must_use]
pub fn keyless_in_transaction(command: &CommandRef) -> CommandError {
    CommandError::composed(format!(
        "CROSSSLOT '{}' affects the keys of several groups and cannot run atomically; use it outside \
         of a transaction",
        command.name
    ))
}
