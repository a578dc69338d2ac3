//! Reports of writes to groups of which this node has no group replica.
//!
//! A client may read any key through any node, and cache it. If the node is not a member of the
//! key's group, it asks a member to report all keys that are written there, as long as a client
//! uses client-side caching; that member is *watched*. Reads are linearizable, whichever node
//! serves them. So a write that a read has not seen is decided after the read began, and the
//! watched member applies and reports it after that. Nothing is missed provided that the member
//! applies what is decided, and that its reports arrive. If either is in doubt, all copies of the
//! group's keys are invalidated, and another member is asked. That is so if the link breaks, or if
//! the member loses its leader or sees another one, takes over a checkpoint, or has more to report
//! than the link takes. Until a member has confirmed, reads are invalidated as soon as they are
//! answered.
//!
//! Invariant: if `is_watched` holds for a group, a member has confirmed it in the current session.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bailiwick_replication::{GroupId, NodeId};
use parking_lot::Mutex;

use crate::pubsub::TrackingNote;

/// Time without an answer after which another member is asked.
const ASK_AGAIN: Duration = Duration::from_millis(500);
/// Time for which a follower reports before the leader is asked again. Each change invalidates all copies,
/// so the time doubles whenever the leader does not take over.
const RETURN_TO_LEADER: Duration = Duration::from_secs(5);
const MAX_DOUBLINGS: u32 = 8;

/// A node's knowledge of its own and other groups.
pub trait ClusterPeers: Send + Sync {
    /// Returns all groups that this node knows of.
    fn groups(&self) -> Vec<GroupId>;
    /// Returns the members of a group.
    fn members(&self, group: GroupId) -> Vec<NodeId>;
    /// Returns the member to which this node sends a group's writes, if it knows a leader.
    fn leader(&self, group: GroupId) -> Option<NodeId>;
    /// Returns the linked members of a group, the best one to ask first.
    fn reachable(&self, group: GroupId) -> Vec<NodeId>;
    /// Keeps the link to a node open for a while.
    fn need(&self, node: NodeId);
    /// Whether this node is a member.
    fn takes_part(&self, group: GroupId) -> bool;
    /// Returns the groups of which this node is a member, each with its leader. The leader is
    /// `None` unless the node learns of the group's decisions: it leads a majority, or has a link
    /// to the leader.
    fn contacts(&self) -> BTreeMap<GroupId, Option<NodeId>>;
    /// Waits until all entries whose application has begun are applied. Returns false instead of
    /// waiting for a script, because the calling thread serves all groups.
    fn settle(&self, group: GroupId) -> bool;
}

/// The members that this node watches, and the nodes that watch this one.
#[derive(Default)]
pub(super) struct Watching {
    state: Mutex<WatchingState>,
    watcher_count: AtomicUsize,
}

#[derive(Default)]
struct WatchingState {
    watched: BTreeMap<GroupId, Watched>,
    watchers: BTreeMap<GroupId, BTreeSet<NodeId>>,
    contacts: BTreeMap<GroupId, Option<NodeId>>,
}

#[derive(Default)]
struct Watched {
    asked: Option<(NodeId, Instant)>,
    is_confirmed: bool,
    turn: usize,
    /// The number of times that a follower was left since the leader has last reported.
    returns: u32,
}

impl Watching {
    /// Whether a member reports the group's writes to this node. If not, the node will ask for it.
    pub(super) fn is_watched(&self, group: GroupId) -> bool {
        let mut state = self.state.lock();
        state.watched.entry(group).or_default().is_confirmed
    }

    /// The member that reports a group's writes.
    pub(super) fn reporter(&self, group: GroupId) -> Option<NodeId> {
        let state = self.state.lock();
        let watched = state.watched.get(&group).filter(|it| it.is_confirmed)?;
        watched.asked.map(|(node, _)| node)
    }

    /// The groups whose writes a member reports.
    pub(super) fn reported_groups(&self) -> Vec<GroupId> {
        let state = self.state.lock();
        let confirmed = state.watched.iter().filter(|(_, it)| it.is_confirmed);
        confirmed.map(|(group, _)| *group).collect()
    }

    /// Returns the followers that are to stop reporting, because their leader can be reached. Their
    /// reports come after the replies, so that each script costs its client the whole cache.
    pub(super) fn followers_to_leave(
        &self,
        cluster_peers: &dyn ClusterPeers,
    ) -> Vec<(GroupId, NodeId)> {
        let mut followers = Vec::new();
        for (&group, watched) in &mut self.state.lock().watched {
            let asked = watched.asked.filter(|_| watched.is_confirmed);
            let Some(((reporter, since), leader)) = asked.zip(cluster_peers.leader(group)) else {
                continue;
            };
            if reporter == leader {
                watched.returns = 0;
            } else if since.elapsed() > RETURN_TO_LEADER * (1 << watched.returns.min(MAX_DOUBLINGS))
                && cluster_peers.reachable(group).contains(&leader)
            {
                watched.returns += 1;
                followers.push((group, reporter));
            }
        }
        followers
    }

    /// Notes that a member reports the group's writes from now on. True if it is the one that was
    /// asked.
    pub(super) fn confirm(&self, from: NodeId, group: GroupId) -> bool {
        let mut state = self.state.lock();
        let Some(watched) = state.watched.get_mut(&group) else {
            return false;
        };
        watched.is_confirmed = watched.asked.is_some_and(|(node, _)| node == from);
        watched.is_confirmed
    }

    /// Notes that a member no longer reports the group's writes. True if any may have been missed.
    pub(super) fn lose(&self, from: NodeId, group: GroupId) -> bool {
        let mut state = self.state.lock();
        let watched = state.watched.get_mut(&group);
        let watched = watched.filter(|watched| watched.asked.is_some_and(|(node, _)| node == from));
        watched.is_some_and(|watched| {
            watched.asked = None;
            // After a change of leader, the new one is preferred.
            watched.turn = if watched.is_confirmed {
                0
            } else {
                watched.turn + 1
            };
            std::mem::take(&mut watched.is_confirmed)
        })
    }

    /// Notes that a link is down. Returns the groups of which writes may have been missed.
    pub(super) fn down(&self, node: NodeId) -> Vec<GroupId> {
        let mut state = self.state.lock();
        for watchers in state.watchers.values_mut() {
            watchers.remove(&node);
        }
        self.note_watchers(&mut state);
        let mut lost = Vec::new();
        for (group, watched) in &mut state.watched {
            if watched.asked.is_some_and(|(asked, _)| asked == node) {
                watched.asked = None;
                if std::mem::take(&mut watched.is_confirmed) {
                    lost.push(*group);
                }
            }
        }
        lost
    }

    /// Adds a node that wants reports of a group's writes; false if this node cannot provide them.
    pub(super) fn add_watcher(
        &self,
        node: NodeId,
        group: GroupId,
        cluster_peers: &dyn ClusterPeers,
    ) -> bool {
        let contact = cluster_peers.contacts().get(&group).copied().flatten();
        if contact.is_none() {
            return false;
        }
        let mut state = self.state.lock();
        state.contacts.insert(group, contact);
        state.watchers.entry(group).or_default().insert(node);
        self.note_watchers(&mut state);
        drop(state);
        // Entries whose application began before this are not reported. They were decided before
        // the other node learns that it is watching.
        let is_settled = cluster_peers.settle(group);
        if !is_settled {
            self.remove_watcher(node, group);
        }
        is_settled
    }

    pub(super) fn remove_watcher(&self, node: NodeId, group: GroupId) {
        let mut state = self.state.lock();
        if let Some(watchers) = state.watchers.get_mut(&group) {
            watchers.remove(&node);
        }
        self.note_watchers(&mut state);
    }

    pub(super) fn has_watchers(&self) -> bool {
        self.watcher_count.load(Ordering::SeqCst) > 0
    }

    /// Returns the nodes that receive reports of a group's writes.
    pub(super) fn watchers(&self, group: GroupId) -> Vec<NodeId> {
        if !self.has_watchers() {
            return Vec::new();
        }
        let state = self.state.lock();
        let watchers = state.watchers.get(&group).into_iter().flatten();
        watchers.copied().collect()
    }

    /// Returns the groups that, since the last call, have changed their leader, lost contact with
    /// it, or lost this node as a member. Each comes with the nodes that watched this one for it,
    /// which are removed.
    pub(super) fn lost_contact(
        &self,
        cluster_peers: &dyn ClusterPeers,
    ) -> Vec<(GroupId, BTreeSet<NodeId>)> {
        let contacts = cluster_peers.contacts();
        let mut state = self.state.lock();
        let before = std::mem::replace(&mut state.contacts, contacts);
        let mut lost = Vec::new();
        for (group, leader) in before {
            let is_same = state.contacts.get(&group) == Some(&leader);
            if leader.is_some() && !is_same {
                lost.push((group, state.watchers.remove(&group).unwrap_or_default()));
            }
        }
        self.note_watchers(&mut state);
        lost
    }

    /// Returns the requests to send, so that all groups are watched that should be.
    pub(super) fn due(
        &self,
        cluster_peers: &dyn ClusterPeers,
        is_needed: bool,
    ) -> Vec<(NodeId, TrackingNote)> {
        let mut state = self.state.lock();
        let mut notes = Vec::new();
        if !is_needed {
            for (group, watched) in std::mem::take(&mut state.watched) {
                let asked = watched.asked.map(|(node, _)| node);
                notes.extend(asked.map(|node| (node, TrackingNote::Unwatch(group))));
            }
            return notes;
        }
        for (group, watched) in &mut state.watched {
            watched.asked.inspect(|(node, _)| cluster_peers.need(*node));
            let is_late = |(_, since): (NodeId, Instant)| since.elapsed() > ASK_AGAIN;
            if watched.is_confirmed || watched.asked.is_some_and(|asked| !is_late(asked)) {
                continue;
            }
            let reachable = cluster_peers.reachable(*group);
            if reachable.is_empty() {
                continue;
            }
            if let Some((late, _)) = watched.asked {
                watched.turn += 1;
                notes.push((late, TrackingNote::Unwatch(*group)));
            }
            let node = reachable[watched.turn % reachable.len()];
            watched.asked = Some((node, Instant::now()));
            notes.push((node, TrackingNote::Watch(*group)));
        }
        notes
    }

    fn note_watchers(&self, state: &mut WatchingState) {
        state.watchers.retain(|_, watchers| !watchers.is_empty());
        let count = state.watchers.values().map(BTreeSet::len).sum();
        self.watcher_count.store(count, Ordering::SeqCst);
    }
}
