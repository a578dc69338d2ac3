//! Changes of members and leader: `GROUP ADD`, `REMOVE`, `REPLACE` and `TRANSFER`.
//!
//! Any member accepts the order, and the leader carries it out. A node that is to join is invited
//! to fetch the decided entries. When it is close behind, a SEAL entry with the next members ends
//! the configuration, and all members go on in the next one from exactly there. Until the SEAL is
//! decided nothing has changed, so after a crash at any step the group has either the old members
//! or the new ones. The node that accepted the order asks each new leader again; a change that has
//! already happened counts as done.
//!
//! One SEAL can both add a member and remove another, so that the group never has an even number of
//! members, or too many in one region. The leader always stays: it hands over before it leaves.
//!
//! A change is refused unless a majority of the new members is live (`liveness`).
//!
//! **The root group** must not change faster than its changes can be made known. A record of its
//! members is believed if one of the previous members has signed it. If all of them were replaced
//! before other nodes heard of it, no member would be left whose signature counts. So its leader
//! removes a member only when its own directory knows the present members. *Invariant: the leader
//! that removes a member stays, and was a member in a configuration that its directory knows*, and
//! so can make the next one known. Additions wait for the directory too, so that every majority
//! includes a member that it knows. They wait only for a while, because adding a former member is
//! the remedy if the present ones cannot be made known.

use std::sync::mpsc::Sender;

use bailiwick_directory::cluster_file::GROUP_MEMBERS_MAX;
use bailiwick_frame::ChangeRefusal;
use bailiwick_replication::consensus::{Configuration, Member as MemberId};
use bailiwick_replication::link::Class;
use bailiwick_replication::{ConfigurationId, Feature, LogIndex, NodeId};
use bailiwick_runtime::rare;

use super::guard::ChangeGuard;
use super::message::Message;
use super::{Change, Member};
use crate::group::ROOT_GROUP;

/// Interval for repeating invitations and orders, in nanoseconds.
const REPEAT_NS: u64 = 250_000_000;
/// Time without progress after which a change is given up, in nanoseconds.
const TIMEOUT_NS: u64 = 30_000_000_000;
/// Minimum time for which a change waits for members that are not live, in nanoseconds. They may
/// just have been added or restarted.
const LIVENESS_NS: u64 = 3_000_000_000;
/// Maximum time for which an addition to the root group waits until the previous change is in the
/// directory, in nanoseconds.
const PUBLICATION_NS: u64 = 5_000_000_000;

/// The error of an order that is given up when its change is already in the leader's log.
const UNDECIDED: &str = "too few members can be reached to decide the change; it may still be made when \
                         they are back; see GROUP INFO";

/// An order that was given to this node.
pub(super) struct ChangeOrder {
    request: u64,
    change: Change,
    guard: Option<ChangeGuard>,
    reply: Sender<Result<(), String>>,
    asked: Option<(NodeId, u64)>,
    /// Time at which it is given up, unless there is a leader with a majority, which answers in the
    /// end.
    deadline: u64,
    /// Time at which it is given up in any case.
    end: u64,
}

/// A change under way, on the leader.
pub(super) struct ActiveChange {
    pub(super) change: Change,
    guard: Option<ChangeGuard>,
    /// The last entry that was decided when the change began. A joining node must have it.
    joins_at: LogIndex,
    /// The nodes that asked, with their request numbers: `None` is this node.
    askers: Vec<(Option<NodeId>, u64)>,
    /// The last sign of progress: the time, and the joining node's position.
    progress: (u64, (LogIndex, u64)),
    repeat_at: u64,
    began: u64,
    /// Set while too few members are live.
    liveness_wait: Option<LivenessWait>,
}

/// The last sign of progress from members that are not live.
#[derive(Clone, Copy)]
struct LivenessWait {
    since: u64,
    progress: u64,
}

impl Member {
    /// Takes an order; the outcome goes to `reply`.
    pub fn order(&mut self, change: Change, reply: Sender<Result<(), String>>, now: u64) {
        self.order_guarded(change, None, reply, now);
    }

    /// Takes an order that is only carried out under the conditions of its guard.
    pub fn order_guarded(
        &mut self,
        change: Change,
        guard: Option<ChangeGuard>,
        reply: Sender<Result<(), String>>,
        now: u64,
    ) {
        // A leader of an earlier version does not check this itself.
        let is_older = |it| {
            self.peers.contains_key(&it) && !self.replica.knows(it, Feature::LEADER_CHECKS_REMOVAL)
        };
        if matches!(change, Change::Remove(_))
            && guard.is_none()
            && self.replica.is_member()
            && self.replica.leader().is_some_and(is_older)
            && let Err(missing) = self.check_liveness(change, 0)
            && missing.is_disconnected
        {
            // The caller may have gone.
            let _ = reply.send(Err(missing.refusal));
            return;
        }
        self.last_request += 1;
        // A transfer that fails deposes the leader again and again, and each time the leader
        // forgets how long it has tried.
        let end_after = match change {
            Change::Transfer(_) => 2 * TIMEOUT_NS,
            _ => u64::MAX / 2,
        };
        self.orders.push(ChangeOrder {
            request: self.last_request,
            change,
            guard,
            reply,
            asked: None,
            deadline: now + self.options.request_timeout_ns,
            end: now + end_after,
        });
    }

    /// Asks leaders about the orders that were given to this node.
    pub(super) fn advance_orders(&mut self, now: u64) {
        let own = self.replica.member().node;
        let leader = self.replica.leader();
        // A node that is no longer a member does not learn who leads.
        let has_left = self.replica.configuration_id().0 > 0 && !self.replica.is_member();
        let (is_led, is_sealing) = (self.is_led(), self.replica.is_sealing());
        let next_deadline = now + self.options.request_timeout_ns;
        let is_older = |leader| leader != own && !self.replica.knows(leader, Feature::PLANNER);
        let older = leader.filter(|it| self.peers.contains_key(it) && is_older(*it));
        let mut has_given_up = false;
        let mut to_handle = Vec::new();
        let mut to_ask = Vec::new();
        self.orders.retain_mut(|order| {
            if has_left && order.change.leaver() == Some(own) {
                // The caller may have gone.
                let _ = order.reply.send(Ok(()));
                return false;
            }
            if is_led {
                order.deadline = next_deadline;
            }
            if now >= order.deadline.min(order.end) {
                // The caller may have gone.
                let _ = order.reply.send(Err(given_up(is_sealing)));
                has_given_up = true;
                return false;
            }
            let Some(leader) = leader else { return true };
            let is_new = order.guard.is_some() || matches!(order.change, Change::Swap { .. });
            if is_new && older.is_some() {
                let text =
                    format!("node {leader} leads and runs an older version; upgrade it first");
                // The caller may have gone.
                let _ = order.reply.send(Err(text));
                return false;
            }
            if is_new && !is_led {
                // The level of the leader is not known.
                return true;
            }
            let repeats = order
                .asked
                .is_none_or(|(node, at)| node != leader || now >= at + REPEAT_NS);
            if repeats {
                order.asked = Some((leader, now));
                if leader == own {
                    to_handle.push((order.request, order.change, order.guard));
                } else {
                    to_ask.push((order.request, order.change, order.guard));
                }
            }
            true
        });
        if has_given_up && !is_led {
            // A change that was reported as failed must not happen later.
            self.change = None;
        }
        for (request, change, guard) in to_handle {
            self.handle_ask(None, request, (change, guard), now);
        }
        if let Some(leader) = leader {
            for (request, change, guard) in to_ask {
                self.send(
                    leader,
                    Class::Ordered,
                    &Message::Ask {
                        request,
                        change,
                        guard,
                    },
                );
            }
        }
    }

    /// Handles an order as leader; if this node does not lead there is no answer, and the sender
    /// asks elsewhere.
    pub(super) fn handle_ask(
        &mut self,
        asker: Option<NodeId>,
        request: u64,
        (change, guard): (Change, Option<ChangeGuard>),
        now: u64,
    ) {
        if !self.replica.is_leader() {
            return;
        }
        match &mut self.change {
            Some(active) if active.change == change => {
                if !active.askers.contains(&(asker, request)) {
                    active.askers.push((asker, request));
                }
            }
            Some(_) => self.answer_order(asker, request, &ChangeRefusal::Busy.to_string()),
            None => {
                self.unled_since = None;
                // What the node reported for an earlier change may be gone.
                if let Some(peer) = change.joiner().and_then(|it| self.peers.get_mut(&it)) {
                    peer.progress = None;
                }
                self.change = Some(ActiveChange {
                    change,
                    guard,
                    joins_at: self.replica.decided(),
                    askers: vec![(asker, request)],
                    progress: (now, (LogIndex::ZERO, 0)),
                    repeat_at: 0,
                    began: now,
                    liveness_wait: None,
                });
            }
        }
    }

    /// Whether there is a leader that can decide entries, as far as this node sees.
    fn is_led(&self) -> bool {
        let own = self.replica.member().node;
        let leader = self.replica.leader();
        let is_reached = leader.is_some_and(|it| it == own || self.peers.contains_key(&it));
        is_reached && (!self.replica.is_member() || self.sees_majority())
    }

    pub(super) fn answer_order(&mut self, asker: Option<NodeId>, request: u64, error: &str) {
        match asker {
            None => self.finish_order(request, error),
            Some(node) => {
                let error = error.to_owned();
                self.send(node, Class::Ordered, &Message::Answered { request, error });
            }
        }
    }

    /// Handles the leader's answer to an order.
    pub(super) fn finish_order(&mut self, request: u64, error: &str) {
        let at = self
            .orders
            .iter()
            .position(|order| order.request == request);
        if let Some(at) = at {
            let order = self.orders.swap_remove(at);
            let outcome = if error.is_empty() {
                Ok(())
            } else {
                Err(error.to_owned())
            };
            // The caller may have gone.
            let _ = order.reply.send(outcome);
        }
    }

    /// Continues the change, as leader.
    pub(super) fn advance_change(&mut self, now: u64) {
        let Some(active) = &self.change else {
            return;
        };
        let change = active.change;
        if self.is_reached(change) {
            return self.finish_change("");
        }
        if !self.replica.is_leader() {
            rare::mark("member-change-lost-leader");
            // The nodes that asked will ask the next leader.
            self.change = None;
            return;
        }
        if self.sees_majority() {
            self.unled_since = None;
        } else if now >= *self.unled_since.get_or_insert(now) + self.options.request_timeout_ns {
            // Nothing can be decided, and the change must not come as a surprise later.
            let is_sealing = self.replica.is_sealing();
            return self.finish_change(&given_up(is_sealing));
        }
        if now < active.repeat_at {
            return;
        }
        if now >= active.progress.0 + TIMEOUT_NS + self.replica.allowance_ns(change.node()) {
            return self.finish_change(&self.obstacle(change, now));
        }
        if let Some(Err(refused)) = active.guard.map(|it| self.check_guard(change, it, now))
            && !self.replica.is_sealing()
        {
            return self.finish_change(&refused.to_string());
        }
        if let Some(active) = &mut self.change {
            active.repeat_at = now + REPEAT_NS;
        }
        if rare::fails("member-change-step-skipped") {
            return;
        }
        if let Err(refusal) = self.step_change(change, now) {
            self.finish_change(&refusal);
        }
    }

    fn step_change(&mut self, change: Change, now: u64) -> Result<(), String> {
        let own = self.replica.member().node;
        let configuration = self.replica.configuration();
        let mut members = configuration.members.clone();
        let node = change.node();
        match change {
            Change::Transfer(_) => {
                let Some(member) = configuration.member(node) else {
                    return Err(format!("node {node} is no member of the group"));
                };
                let disk = self.peers.get(&node).map(|peer| peer.disk);
                if node != own && disk != Some(member.disk) {
                    return Err(format!("node {node} is not there; see GROUP INFO"));
                }
                // Each attempt costs the lease.
                if !self.has_live_members(change, now)? {
                    return Ok(());
                }
                if self.change.as_ref().is_some_and(|it| it.guard.is_none()) {
                    self.choose(node);
                }
                self.hand_over_to(node, now);
                return Ok(());
            }
            _ => check_members(&configuration, change, self.peers.contains_key(&node))?,
        }
        members.retain(|it| ![change.leaver(), change.joiner()].contains(&Some(it.node)));
        if change.joiner().is_some() {
            if self.peers.contains_key(&node) && self.replica.level_of(node) < self.next_level() {
                return Err(format!(
                    "node {node} runs an older version, which cannot read the group's log; \
                     upgrade it first"
                ));
            }
            if !self.may_copy_to(node)? {
                return Ok(());
            }
            if !self.is_close(node, now) {
                self.replica.invite(node);
                return Ok(());
            }
            let Some(link) = self.peers.get(&node) else {
                return Ok(());
            };
            members.push(MemberId {
                node,
                disk: link.disk,
            });
        }
        // An entry proposed without a majority would be decided once there is one again, whatever
        // the operator was told.
        if self.replica.is_sealing()
            || !self.sees_majority()
            || !self.has_live_members(change, now)?
        {
            return Ok(());
        }
        if change.leaver() == Some(own) {
            if let Some(next) = self.best_successor(now) {
                rare::mark("leader-removed-from-group");
                self.replica.transfer(next, now);
            }
            return Ok(());
        }
        if self.is_too_early(change, now) {
            return Ok(());
        }
        let guard = self.change.as_ref().and_then(|active| active.guard);
        assert!(
            guard.is_none_or(|it| it.configuration == configuration.id.0),
            "a change is made in another configuration than it was planned for"
        );
        members.sort_unstable();
        self.seal(ConfigurationId(configuration.id.0 + 1), &members);
        Ok(())
    }

    /// Whether enough members are live for the change. An error once they have made no progress for a
    /// while.
    fn has_live_members(&mut self, change: Change, now: u64) -> Result<bool, String> {
        let began = self.change.as_ref().map_or(now, |active| active.began);
        let answer_ns = self.answer_timeout_ns();
        let checked = self.check_liveness(change, began.max(now.saturating_sub(answer_ns)));
        let Some(active) = &mut self.change else {
            return Ok(false);
        };
        let earlier = active.liveness_wait.take();
        let Err(missing) = checked else {
            return Ok(true);
        };
        let earlier =
            earlier.filter(|it| it.progress >= missing.progress && !missing.is_downloading);
        let since = earlier.map_or(now, |it| it.since);
        if now >= since + LIVENESS_NS.max(2 * answer_ns) {
            return Err(match active.guard {
                Some(_) => ChangeRefusal::TooEarly.to_string(),
                None => missing.refusal,
            });
        }
        let progress = missing.progress;
        active.liveness_wait = Some(LivenessWait { since, progress });
        // The next message of a member may be all that is missing.
        active.repeat_at = now;
        Ok(false)
    }

    /// Whether the change might leave no member that could make it known.
    fn is_too_early(&self, change: Change, now: u64) -> bool {
        let is_recent = |active: &ActiveChange| now < active.began + PUBLICATION_NS;
        let waits = match change {
            Change::Remove(_) | Change::Replace(_) | Change::Swap { .. } => true,
            Change::Add(_) => self.change.as_ref().is_some_and(is_recent),
            Change::Transfer(_) => false,
        };
        let present = self.replica.configuration_id();
        waits && self.options.group == ROOT_GROUP && !self.shared.is_published(present)
    }

    /// Whether the goal of the change is reached.
    fn is_reached(&self, change: Change) -> bool {
        let configuration = self.replica.configuration();
        let member = configuration.member(change.node());
        match change {
            Change::Remove(_) => member.is_none(),
            Change::Transfer(node) => self.replica.leader() == Some(node),
            Change::Swap { old, .. } if configuration.member(old).is_some() => false,
            Change::Add(node) | Change::Replace(node) | Change::Swap { new: node, .. } => member
                .is_some_and(|member| {
                    let own = self.replica.member();
                    let disk = self.peers.get(&node).map(|peer| peer.disk);
                    member == own || disk == Some(member.disk)
                }),
        }
    }

    /// Whether a joining node lacks few entries; notes its progress.
    fn is_close(&mut self, node: NodeId, now: u64) -> bool {
        let Some(progress) = self.peers.get(&node).and_then(|peer| peer.progress) else {
            return false;
        };
        if let Some(active) = &mut self.change
            && progress > active.progress.1
        {
            active.progress = (now, progress);
        }
        // Few entries may be much data.
        self.change
            .as_ref()
            .is_none_or(|it| progress.0 >= it.joins_at)
            && self.is_close_at(node, progress.0.0)
    }

    fn obstacle(&self, change: Change, now: u64) -> String {
        if let Some(active) = self.change.as_ref().filter(|it| it.liveness_wait.is_some())
            && let Err(missing) = self.check_liveness(change, active.began)
        {
            return missing.refusal;
        }
        let node = change.node();
        match (change, self.peers.get(&node)) {
            _ if self.is_too_early(change, now) => {
                "some nodes do not know the current members yet, and may trust only those that \
                 are leaving; see CLUSTER LINKS, or add a former member"
                    .to_owned()
            }
            (Change::Transfer(_), _) => format!("node {node} did not take over"),
            (_, None) if change.joiner().is_some() => {
                format!("node {node} cannot be reached; see CLUSTER LINKS")
            }
            _ => format!("node {node} makes no progress; see its log"),
        }
    }

    fn finish_change(&mut self, error: &str) {
        if let Some(active) = self.change.take() {
            for (asker, request) in active.askers {
                self.answer_order(asker, request, error);
            }
        }
    }
}

fn given_up(is_sealing: bool) -> String {
    match is_sealing {
        true => UNDECIDED.to_owned(),
        false => ChangeRefusal::Unled.to_string(),
    }
}

/// Refuses a change that does not fit the members. `is_linked` is about [`Change::node`].
fn check_members(
    configuration: &Configuration,
    change: Change,
    is_linked: bool,
) -> Result<(), String> {
    let (node, size) = (change.node(), configuration.members.len());
    let is_member = |node| configuration.member(node).is_some();
    Err(match change {
        Change::Remove(_) if size == 1 => "the last member of a group cannot be removed".to_owned(),
        Change::Add(_) if is_member(node) && !is_linked => {
            format!("node {node} is a member already, but cannot be reached; see GROUP INFO")
        }
        Change::Add(_) if is_member(node) => {
            format!("node {node} is a member with another data directory; use GROUP REPLACE")
        }
        // The directory could not publish the group any more.
        Change::Add(_) if size >= GROUP_MEMBERS_MAX => {
            format!("a group has at most {GROUP_MEMBERS_MAX} members; use GROUP REMOVE first")
        }
        Change::Replace(old) | Change::Swap { old, .. } if !is_member(old) => {
            format!("node {old} is no member; use GROUP ADD")
        }
        Change::Swap { .. } if is_member(node) => {
            format!("node {node} is a member already; use GROUP REMOVE")
        }
        Change::Swap { .. } if size == 1 => {
            "the only member has to hand over; use GROUP ADD, then GROUP REMOVE".to_owned()
        }
        _ => return Ok(()),
    })
}
