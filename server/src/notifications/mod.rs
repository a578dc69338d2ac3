//! News about keys, for listeners of keyspace notifications, clients with client-side caching, and
//! other nodes on behalf of their clients.
//!
//! [`Notifications`] observes the node's groups. The changes made by the entries of their logs are
//! sent
//!
//! * as messages, to this node's listeners, if `notify-keyspace-events` of this node says so; and
//!   by a group's leader to the listeners on nodes that are not members, by the settings of those
//!   nodes;
//! * as invalidations, to this node's clients that track keys ([`Tracking`]);
//! * as key changes, to nodes that are not members and asked for them (`watching`).
//!
//! Redis Cluster clients subscribe at every master, so each group's events reach them on one node
//! only, the *reporter* that their entry names: the leader that built it, or for a group without
//! slots the node that lists its keys to them.
//!
//! Nothing is collected while nobody listens.
//!
//! **Failures.** `pubsub::relay` covers changes of leader. If an invalidation may have been lost,
//! all affected copies are invalidated: see [`Tracking`] and `watching`.

mod cluster_view;
mod former_readers;
mod invalidation;
mod publishing;
mod recent_changes;
mod tracking;
mod watching;
mod write_path;

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use bailiwick_cluster::NodeCore;
use bailiwick_group::attention::{Attention, Condition};
use bailiwick_group::group::profiler::Profiler;
use bailiwick_group::group::{GroupEvents, Host, Observer};
use bailiwick_group::health::GroupHealth;
use bailiwick_group::proposal::Target;
use bailiwick_replication::{GroupId, NodeId};
use bailiwick_runtime::{rare, ticks};
use bailiwick_state_machine::commands::ScriptCalls;
use bailiwick_state_machine::commands::key_change::{KeyChange, class};

use cluster_view::ClusterView;
pub use invalidation::OwnWrites;
pub use recent_changes::ChangeNumber;
pub use tracking::{Mode, Tracking};
pub use watching::ClusterPeers;
use watching::Watching;
pub use write_path::WritePath;

use crate::clients::Clients;
use bailiwick_settings::config::{ClientView, OutputBufferLimits, Settings};

use crate::pubsub::{ExchangeObserver, GroupRole, Message, PubSub, TrackingNote};

/// A node's observer of its groups.
pub struct Notifications {
    pubsub: Arc<PubSub>,
    clients: Arc<Clients>,
    slotless_lister: Box<SlotlessLister>,
    /// Clients with client-side caching.
    pub tracking: Tracking,
    watching: Watching,
    classes: AtomicU32,
    shows_standalone: AtomicBool,
    limits: Arc<ArcSwap<OutputBufferLimits>>,
    cluster_peers: OnceLock<ClusterView>,
    attention: Arc<Attention>,
    on_calls: Box<OnCalls>,
    health: GroupHealth,
    profiler: Arc<Profiler>,
}

/// Callback that records the commands that scripts called.
type OnCalls = dyn Fn(&ScriptCalls) + Send + Sync;

/// Callback that returns the node that lists the keys of a group without slots to cluster clients.
type SlotlessLister = dyn Fn(GroupId) -> Option<NodeId> + Send + Sync;

impl Notifications {
    /// Creates the observer of a node with these clients.
    #[must_use]
    pub fn new(
        pubsub: Arc<PubSub>,
        clients: Arc<Clients>,
        attention: Arc<Attention>,
        profiler: Arc<Profiler>,
        slotless_lister: Box<SlotlessLister>,
        on_calls: Box<OnCalls>,
    ) -> Self {
        let limits = Arc::new(ArcSwap::from_pointee(OutputBufferLimits::default()));
        Self {
            pubsub,
            clients: clients.clone(),
            slotless_lister,
            tracking: Tracking::new(clients, limits.clone()),
            watching: Watching::default(),
            classes: AtomicU32::new(0),
            shows_standalone: AtomicBool::new(false),
            limits,
            cluster_peers: OnceLock::new(),
            attention,
            on_calls,
            health: GroupHealth::default(),
            profiler,
        }
    }

    /// Applies the settings.
    pub fn configure(&self, settings: &Settings) {
        let wanted = class::of_letters(&settings.notify_keyspace_events);
        let wanted = if class::are_any(wanted) { wanted } else { 0 };
        self.limits
            .store(Arc::new(settings.client_output_buffer_limit));
        self.shows_standalone.store(
            settings.client_view != ClientView::Member,
            Ordering::Relaxed,
        );
        self.tracking.set_max_keys(settings.tracking_table_max_keys);
        if self.classes.swap(wanted, Ordering::Relaxed) != wanted {
            self.pubsub.set_classes(wanted);
        }
    }

    /// Connects the observer to the nodes of the cluster.
    pub fn connect(&self, node: &Arc<NodeCore>, host: &Arc<Host>) {
        let _ = self.cluster_peers.set(ClusterView::new(node, host));
    }

    fn is_me(&self, node: NodeId) -> bool {
        self.cluster_peers.get().is_none_or(|it| it.me() == node)
    }

    /// Whether this node reports an event to cluster clients if its entry names no reporter.
    fn reports(&self, group: GroupId, leads: bool, message: &Message<'_>) -> bool {
        // A group with a key of the empty prefix has its slot, though the directory may not know yet.
        let has_slot = || {
            let view = self.cluster_peers.get().zip(key_of_event(message));
            view.is_some_and(|(view, key)| view.is_of_empty_prefix(key))
        };
        match (self.slotless_lister)(group).map(|it| self.is_me(it)) {
            Some(lists) if lists != leads && !has_slot() => lists,
            _ => leads,
        }
    }

    /// Whether key misses are reported.
    #[must_use]
    pub fn wants_misses(&self) -> bool {
        self.classes.load(Ordering::Relaxed) & class::MISSED != 0
    }

    /// Invalidates the copies of changed keys, here and on watching nodes.
    fn invalidate(&self, group: GroupId, key_changes: &[KeyChange]) {
        if key_changes.is_empty() {
            return;
        }
        self.tracking.touched(group, key_changes);
        let watchers = self.watching.watchers(group);
        if !watchers.is_empty() {
            let note = TrackingNote::Touched(group, key_changes.to_vec());
            for watcher in watchers {
                if !self.pubsub.send_note(watcher, &note) {
                    self.watching.remove_watcher(watcher, group);
                    self.pubsub.send_note(watcher, &TrackingNote::Lost(group));
                }
            }
        }
    }

    /// Remembers a key that a client with client-side caching is about to read. False if a change
    /// could be missed, so that the key has to be invalidated behind the reply.
    #[must_use]
    pub fn remember(&self, client: u64, target: Target, may_be_stale: bool, key: &[u8]) -> bool {
        self.tracking.remember(client, target, &[key]);
        // Nobody reports the writes of an open prefix.
        target.group().is_some_and(|group| {
            self.is_member(group) || self.watching.is_watched(group) && !may_be_stale
        })
    }

    /// Whether this node applies a group's writes itself.
    #[must_use]
    pub fn is_member(&self, group: GroupId) -> bool {
        self.cluster_peers
            .get()
            .is_none_or(|it| it.takes_part(group))
    }

    /// Asks for reports of the reachable groups for which `is_meant` holds. True if all have begun.
    pub fn watch_groups(&self, is_meant: impl Fn(GroupId) -> bool) -> bool {
        let Some(peers) = self.cluster_peers.get() else {
            return true;
        };
        let mut are_watched = true;
        for group in peers.groups() {
            if !peers.takes_part(group) && is_meant(group) && !peers.reachable(group).is_empty() {
                are_watched &= self.watching.is_watched(group);
            }
        }
        if !are_watched {
            self.pubsub.wake();
        }
        are_watched
    }

    /// Invalidates all copies of a group's keys, because some of its writes may have been missed
    /// here.
    fn lose(&self, group: GroupId) {
        self.tracking.forget_group(group);
    }
}

impl ExchangeObserver for Notifications {
    fn is_loading(&self) -> bool {
        self.attention.has(Condition::Loading)
    }

    fn is_catching_up(&self) -> bool {
        self.health.any(|it| it.is_starting)
    }

    fn has_series(&self) -> bool {
        self.cluster_peers
            .get()
            .is_some_and(ClusterView::has_series)
    }

    fn shows_standalone(&self) -> bool {
        self.shows_standalone.load(Ordering::Relaxed)
    }

    fn is_for_clusters(&self, message: &Message<'_>, reporter: Option<NodeId>) -> bool {
        if let Some(node) = reporter {
            return self.is_me(node);
        }
        let Some(key) = key_of_event(message).filter(|_| !message.is_sharded) else {
            return !self.pubsub.is_foreign(message);
        };
        let group = self.cluster_peers.get().and_then(|view| view.group_of(key));
        group.is_some_and(|group| self.reports(group, false, message))
    }

    fn limits(&self) -> OutputBufferLimits {
        **self.limits.load()
    }

    fn role(&self, group: GroupId) -> GroupRole {
        self.cluster_peers
            .get()
            .map(|it| it.role(group))
            .unwrap_or_default()
    }

    fn review(&self) {
        let Some(view) = self.cluster_peers.get() else {
            return;
        };
        for group in self.tracking.locate_former(|key| view.group_of(key)) {
            if !view.takes_part(group) {
                self.watching.is_watched(group);
            }
        }
    }

    fn hear(&self, from: NodeId, note: TrackingNote) {
        let Some(cluster_peers) = self.cluster_peers.get() else {
            return;
        };
        match note {
            TrackingNote::Watch(group) => {
                let answer = if self.watching.add_watcher(from, group, cluster_peers) {
                    TrackingNote::Watching(group)
                } else {
                    TrackingNote::Lost(group)
                };
                rare::delay("tracking-watch-answer");
                self.pubsub.send_note(from, &answer);
            }
            TrackingNote::Unwatch(group) => self.watching.remove_watcher(from, group),
            TrackingNote::Watching(group) => {
                if self.watching.confirm(from, group) {
                    // Writes before this may have been missed.
                    self.lose(group);
                }
            }
            TrackingNote::Lost(group) => {
                if self.watching.lose(from, group) {
                    rare::mark("tracking-reports-lost");
                    self.lose(group);
                }
            }
            TrackingNote::Touched(group, key_changes) => match self.reports_before_replies(group) {
                true => self.tracking.touched(group, &key_changes),
                false => self.tracking.touched_late(group, &key_changes),
            },
        }
    }

    fn down(&self, node: NodeId) {
        for group in self.watching.down(node) {
            self.lose(group);
        }
    }

    fn is_idle(&self) -> bool {
        let is_member =
            |view: &ClusterView| view.groups().into_iter().any(|it| view.takes_part(it));
        !self.tracking.is_active() && !self.cluster_peers.get().is_some_and(is_member)
    }

    fn tick(&self) {
        let Some(cluster_peers) = self.cluster_peers.get() else {
            return;
        };
        for (group, watchers) in self.watching.lost_contact(cluster_peers) {
            self.lose(group);
            for watcher in watchers {
                self.pubsub.send_note(watcher, &TrackingNote::Lost(group));
            }
        }
        for (group, follower) in self.watching.followers_to_leave(cluster_peers) {
            self.watching.lose(follower, group);
            self.lose(group);
            self.pubsub
                .send_note(follower, &TrackingNote::Unwatch(group));
        }
        if self.tracking.broadcasts() {
            for group in cluster_peers.groups() {
                if !cluster_peers.takes_part(group) {
                    self.watching.is_watched(group);
                }
            }
        }
        let is_needed = self.tracking.is_active();
        if is_needed {
            ticks::note_activity();
        }
        for (node, note) in self.watching.due(cluster_peers, is_needed) {
            self.pubsub.send_note(node, &note);
        }
    }
}

impl Observer for Notifications {
    fn health(&self) -> &GroupHealth {
        &self.health
    }

    fn profiler(&self) -> &Profiler {
        &self.profiler
    }

    fn set_incarnation(&self, node: u32, incarnation: u64) {
        self.tracking.set_incarnation(node, incarnation);
    }

    fn wants_key_changes(&self) -> bool {
        self.classes.load(Ordering::Relaxed) != 0
            || self.tracking.is_active()
            || self.watching.has_watchers()
            || self.pubsub.classes_wanted() != 0
    }

    fn has_event_subscribers(&self) -> bool {
        self.own_classes() != 0
    }

    fn choose_reporter(&self, group: GroupId, holds_slots: &dyn Fn() -> bool) -> Option<NodeId> {
        let view = self.cluster_peers.get()?;
        let classes = self.classes.load(Ordering::Relaxed) | self.pubsub.classes_wanted();
        (classes != 0 && self.pubsub.has_listeners()).then(|| {
            let lister = (self.slotless_lister)(group);
            lister
                .filter(|it| view.may_reach(*it) && !holds_slots())
                .unwrap_or_else(|| view.me())
        })
    }

    fn shows_calls(&self) -> bool {
        self.attention.has(Condition::Monitored)
    }

    fn called(&self, group: GroupId, called: &ScriptCalls) {
        for (client, keys) in &called.read {
            match keys {
                Some(keys) => {
                    let keys: Vec<&[u8]> = keys.iter().map(|key| &**key).collect();
                    self.tracking.remember(*client, group, &keys);
                }
                None => self.tracking.invalidate_all_of(*client),
            }
        }
        (self.on_calls)(called);
    }

    fn touched(&self, events: &GroupEvents) {
        self.report_events(events);
    }

    fn replaced(&self, group: GroupId) {
        self.lose(group);
        for watcher in self.watching.watchers(group) {
            self.watching.remove_watcher(watcher, group);
            self.pubsub.send_note(watcher, &TrackingNote::Lost(group));
        }
    }
}

/// Returns the key that a message is about, if it is a keyspace notification.
fn key_of_event<'a>(message: &Message<'a>) -> Option<&'a [u8]> {
    if message.channel.starts_with(b"__keyevent@") {
        return Some(message.payload);
    }
    let rest = message.channel.strip_prefix(b"__keyspace@")?;
    rest.splitn(2, |byte| *byte == b':').nth(1)
}
