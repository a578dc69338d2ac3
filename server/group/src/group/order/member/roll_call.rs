//! Keeps elements from the clients that have left during an outage, whose `_UNBLOCK` could reach the
//! log behind a push.
//!
//! *Invariant: after an election or a stall, a leader logs no request until the linked nodes have said
//! which of their waiters are absent.* Its next entry begins by removing these; the others keep their
//! places. Nodes without a link are left to `contacts`, and those below level 8 cannot be asked.
//!
//! After a stall, it also calls the nodes whose proposals it holds, which may be old. Such a node
//! answers behind the copies without its withdrawn pops, or its link turns out to have ended.

use std::collections::BTreeSet;

use bailiwick_frame::RequestBuf;
use bailiwick_replication::{Feature, NodeId};

use super::Member;
use super::contacts::node_of;
use crate::group::proxy_message::{ProxyMessage, Roll};

/// A leader is stalled if it cannot build an entry for this long.
const STALL_NS: u64 = 1_000_000_000;
/// Maximum duration of a roll call. The link of a silent node ends sooner.
const ROLL_CALL_NS: u64 = 3_000_000_000;

/// The roll calls of one leadership.
#[derive(Default)]
pub(super) struct RollCalls {
    /// The last time at which an entry could be built; `None` while the group is quiet.
    unhindered_at: Option<u64>,
    current: Option<RollCall>,
    /// Commands for the next entry.
    pub(super) removals: Vec<RequestBuf>,
}

#[derive(Default)]
struct RollCall {
    follows_stall: bool,
    /// Also the number of its round.
    began_at: Option<u64>,
    called: BTreeSet<NodeId>,
    awaited: BTreeSet<NodeId>,
}

impl RollCalls {
    pub(super) fn of_new_leader() -> Self {
        Self {
            current: Some(RollCall::default()),
            ..Self::default()
        }
    }

    /// Notes the end of a turn. A quiet leader takes no turns, and is not stalled.
    pub(super) fn end_turn(&mut self, is_quiet: bool, now: u64) {
        self.unhindered_at = (!is_quiet).then_some(self.unhindered_at.unwrap_or(now));
    }

    /// Has a node called again if its link returns. True if its proposals may be old.
    pub(super) fn link_down(&mut self, node: NodeId) -> bool {
        self.current.as_mut().is_some_and(|call| {
            call.called.remove(&node);
            call.awaited.remove(&node);
            call.follows_stall
        })
    }

    fn note_stall(&mut self) {
        self.current = Some(RollCall {
            follows_stall: true,
            ..RollCall::default()
        });
    }
}

impl Member {
    /// Notes the last time at which the process has continued after a pause.
    pub(crate) fn note_resumed(&mut self, at: u64) {
        if std::mem::replace(&mut self.resumed_at, at) != at {
            self.roll_calls.note_stall();
        }
    }

    /// Handles a node's answer to a roll call.
    pub fn note_absent(&mut self, from: NodeId, roll: &Roll) {
        let RollCalls {
            current, removals, ..
        } = &mut self.roll_calls;
        let call = current
            .as_mut()
            .filter(|it| it.began_at == Some(roll.round));
        if call.is_some_and(|it| it.awaited.remove(&from)) {
            removals.extend(roll.waiters.iter().map(|&(incarnation, number)| {
                let id = [from.0, incarnation, number].map(|it| it.to_string());
                RequestBuf::of(["_UNBLOCK", &id[0], &id[1], &id[2]].map(str::as_bytes))
            }));
        }
    }

    /// Calls the roll if that is due, when nothing else hinders an entry. False if that has to wait.
    pub(super) fn knows_absent_waiters(&mut self, now: u64) -> bool {
        let before = self.roll_calls.unhindered_at.replace(now);
        if before.is_some_and(|at| now >= at + STALL_NS) {
            self.roll_calls.note_stall();
        }
        let Some(call) = &self.roll_calls.current else {
            return true;
        };
        let (round, follows_stall) = (call.began_at.unwrap_or(now), call.follows_stall);
        if call.began_at.is_none() {
            // Entries in flight may add waiters.
            self.contacts.wait_for(self.replica.end());
            if !self.knows_lost_waiters(now) {
                return false;
            }
        }
        if now >= round + ROLL_CALL_NS {
            self.roll_calls.current = None;
            return true;
        }
        self.call_roll(round);
        let current = &mut self.roll_calls.current;
        // After a stall it stays open, for old proposals that are still in the sockets.
        current.take_if(|it| it.awaited.is_empty() && !follows_stall);
        current.as_ref().is_none_or(|it| it.awaited.is_empty())
    }

    /// Asks the nodes that have not been asked in this round.
    fn call_roll(&mut self, round: u64) {
        let shared = self.shared.clone();
        let Some(call) = &mut self.roll_calls.current else {
            return;
        };
        call.began_at = Some(round);
        let Some(wakeups) = &shared.hooks.wakeups else {
            return;
        };
        let (state, own) = (shared.state.read(), self.options.origin);
        let waiting = state
            .waiters
            .incarnations()
            .into_iter()
            .map(|(node, _)| NodeId(node.into()));
        let held = self.forwarded.iter().filter(|_| call.follows_stall);
        let mut own_roll = None;
        for node in waiting.chain(held.map(|it| node_of(it.head.origin))) {
            let can_answer = node == node_of(own)
                || self.peers.contains_key(&node) && self.replica.knows(node, Feature::ROLL_CALLS);
            if !can_answer || !call.called.insert(node) {
                continue;
            }
            call.awaited.insert(node);
            let ids = state
                .waiters
                .ids()
                .filter(|id| u64::from(id.node) == node.0);
            let roll = Roll {
                group: self.options.group,
                round,
                waiters: ids.map(|id| (id.incarnation, id.number)).collect(),
            };
            match node == node_of(own) {
                true => own_roll = Some(roll),
                false => self.proxied.tell(node, ProxyMessage::RollCall(roll)),
            }
        }
        if let Some(mut roll) = own_roll {
            roll.retain(own.node, |id| wakeups.is_absent(id));
            self.note_absent(node_of(own), &roll);
        }
    }
}
