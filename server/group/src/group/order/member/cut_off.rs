//! Handles a member that has no link to the leader, while others have, or that is left behind.
//!
//! The group goes on without it: the leader has its majority, and this node receives neither
//! decisions nor answers. Its clients are then served through another member, like those of a node
//! that is no member ([`Standing::serves`](crate::group::Standing::serves)): waiting requests are
//! passed on, and new ones go there at once.
//!
//! The same happens to a leader that most members have left for another one to which it has no
//! link: it still believes that it leads, and nothing that it proposes is decided.
//!
//! A member is *left behind* if its disk is stalled or full, or if it is catching up, while a
//! majority goes on without it.
//!
//! The leader removes the waiters of a node to which it has no link. Only the log tells whether they
//! were served before that, so a member with blocked clients fetches it from another member. So does
//! one with subscribers of keyspace events. A member that is left behind gets these from the leader.
//!
//! An election looks the same for a moment, so the condition has to last longer than one.
//!
//! Invariant: a request that is passed on was never sent to a leader, so it is executed once. A
//! request that was sent before the link was lost may be in the log; it is answered when this node
//! learns its outcome, or with `-UNCERTAIN` when its time is over.

use bailiwick_replication::NodeId;
use bailiwick_runtime::rare;

use super::Member;

impl Member {
    /// Detects that the leader cannot be reached, and passes on the requests that wait for it.
    pub(super) fn avoid_lost_link(&mut self, now: u64) {
        let is_behind = self.is_left_behind();
        // While it fetches, the replica names its source as the leader.
        let is_fetching = self.fetched_for_clients_at.is_some()
            && self.replica.is_idle()
            && self.replica.is_member();
        let lost = match is_behind {
            false if is_fetching => self.lost.map(|(node, _)| node),
            true => Some(self.replica.member().node),
            false => self.unreachable_leader(),
        };
        self.lost = match (self.lost, lost) {
            (Some((node, since)), Some(leader)) if node == leader => Some((node, since)),
            (_, lost) => lost.map(|leader| (leader, now)),
        };
        // The maximum time of an answer, including elections.
        let timeout = self.answer_timeout_ns();
        // A disk counts as stalled only after such a time, and no election makes one look full.
        let is_cut_off = is_behind
            && (self.is_cut_off || self.replica.is_stalled() || self.is_full)
            || self.lost.is_some_and(|(_, since)| now >= since + timeout);
        if is_cut_off != self.is_cut_off {
            self.is_cut_off = is_cut_off;
            self.shared.standing.set_cut_off(is_cut_off);
            let group = self.shared.name();
            if is_cut_off && is_behind {
                rare::mark("member-fell-behind");
                tracing::info!(
                    group,
                    "this node is behind its group; clients are served through other members"
                );
            } else if is_cut_off {
                let leader = self.lost.map_or(0, |(node, _)| node.0);
                rare::mark("member-cut-off-from-leader");
                tracing::warn!(
                    group,
                    leader,
                    "no link to the leader, but to others; clients are served through them"
                );
            } else {
                tracing::info!(group, "clients are served here again");
            }
        }
        if is_cut_off {
            for proposal_batch in self
                .proposal_batches
                .take_if(|_, proposal_batch| proposal_batch.times_sent == 0)
            {
                self.let_go(proposal_batch.proposals);
            }
            self.let_go_of_unsent();
            if !is_behind {
                self.fetch_for_clients(now);
            }
        } else {
            self.fetched_for_clients_at = None;
        }
    }

    /// Fetches decided entries from another member if blocked clients or subscribers depend on them.
    fn fetch_for_clients(&mut self, now: u64) {
        let is_recent = |at| now < at + 2 * self.answer_timeout_ns();
        if self.replica.is_idle() || self.fetched_for_clients_at.is_some_and(is_recent) {
            return;
        }
        let (state, own) = (self.shared.state.read(), self.options.origin);
        let has_waiters =
            (state.waiters.of_incarnation(own.node, own.incarnation)).any(|(_, it)| !it.kept);
        drop(state);
        let observer = self.shared.hooks.observer.as_ref();
        let is_awaited = has_waiters || observer.is_some_and(|it| it.has_event_subscribers());
        let is_ahead = |node: &&NodeId| {
            let status = self.replica.status_of(**node);
            status.is_some_and(|(it, _)| !it.is_idle && it.decided > self.replica.decided())
        };
        if is_awaited && let Some(&source) = self.peers.keys().find(is_ahead) {
            self.fetched_for_clients_at = Some(now);
            self.replica.fall_behind(source);
        }
    }

    /// Publishes which other members report that they cannot keep up.
    pub(super) fn note_lagging_members(&self) {
        let members = self.replica.configuration().members;
        let lagging = members.iter().map(|it| it.node).filter(|node| {
            let status = self.replica.status_of(*node);
            self.peers.contains_key(node) && status.is_some_and(|(it, _)| it.is_idle || it.is_full)
        });
        self.shared.standing.set_lagging(lagging.collect());
    }

    /// Whether requests to this member can be decided through it.
    pub(super) fn serves(&self) -> bool {
        self.replica.is_member() && !self.is_cut_off
    }

    /// Whether this member cannot keep up, while a majority that it is linked to takes part.
    fn is_left_behind(&self) -> bool {
        let replica = &self.replica;
        let catches_up = replica.is_idle() && replica.leader().is_some();
        // A leader hands over first. If most disks are full, no other member could do better.
        let is_full = self.is_full && !replica.is_leader() && !self.is_held_up_by_disks();
        if !(catches_up || replica.is_stalled() || is_full) || !replica.is_member() {
            return false;
        }
        let takes_part = |node: &NodeId| {
            let status = replica.status_of(*node);
            self.peers.contains_key(node) && status.is_some_and(|(status, _)| !status.is_idle)
        };
        let configuration = replica.configuration();
        let members = configuration.members.iter().map(|member| member.node);
        members.filter(takes_part).count() >= configuration.majority()
    }

    /// The leader, if there is no link to it although a majority can be reached. If this node leads
    /// but most members have left it, this node stands for the unknown new leader.
    fn unreachable_leader(&self) -> Option<NodeId> {
        let leader = self.replica.leader()?;
        let is_lost = match leader == self.replica.member().node {
            true => self.is_left(),
            false => !self.peers.contains_key(&leader),
        };
        let is_lost = is_lost
            && self.replica.is_member()
            && self.sees_majority()
            && !self.is_held_up_by_disks();
        is_lost.then_some(leader)
    }

    /// Whether the reachable members that still follow this leader are no majority.
    fn is_left(&self) -> bool {
        let Some(leadership) = self.replica.leadership() else {
            return false;
        };
        let configuration = self.replica.configuration();
        let members = configuration.members.iter().map(|member| member.node);
        let own = self.replica.member().node;
        let follows = |node: &NodeId| {
            *node == own || self.peers.contains_key(node) && !self.has_left(*node, leadership)
        };
        members.filter(follows).count() < configuration.majority()
    }

    /// Whether the linked members and this one are a majority.
    pub(super) fn sees_majority(&self) -> bool {
        let configuration = self.replica.configuration();
        let own = self.replica.member().node;
        let members = configuration.members.iter().map(|member| member.node);
        let seen = members.filter(|node| *node == own || self.peers.contains_key(node));
        seen.count() >= configuration.majority()
    }
}
