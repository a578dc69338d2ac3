//! Proposals of nodes that need not be members: requests of their clients to this group.
//!
//! They are processed like forwarded ones. But no member holds the requests, so every replica runs
//! them from the log and keeps the replies in the state until the asking node confirms them
//! (`state::origins`). The member that was asked answers when it has applied the proposal; if it or
//! another member is asked again, the answer has the same replies.

use std::collections::BTreeMap;

use bailiwick_keyspace::injected_bug::{self, InjectedBug};
use bailiwick_replication::link::Class;
use bailiwick_replication::{Feature, GroupId, NodeId};
use bailiwick_state_machine::state::{Origin, PROXIED, ProposalHead, decode_proposal_head};
use bytes::Bytes;

use super::Member;
use super::contacts::may_block;
use super::message::Message;
use super::room::disk_full;
use crate::group::proxy_message::{self, RequestBatch};

/// The proposals that other nodes wait for.
#[derive(Default)]
pub(super) struct Proxied {
    /// By node and sequence: the origin, which contains the node's incarnation.
    expected: BTreeMap<(NodeId, u64), Origin>,
    messages: Vec<(NodeId, proxy_message::ProxyMessage)>,
}

impl Proxied {
    /// Forgets a node that no longer receives answers; it will ask again.
    pub(super) fn forget(&mut self, node: NodeId) {
        self.expected.retain(|(asker, _), _| *asker != node);
    }

    /// Sends a message to a node, which need not have asked.
    pub(super) fn tell(&mut self, node: NodeId, message: proxy_message::ProxyMessage) {
        self.messages.push((node, message));
    }
}

/// The node that sent a proxied proposal; `None` for a member's own.
fn asker(origin: Origin) -> Option<NodeId> {
    (origin.node & PROXIED != 0).then_some(NodeId(u64::from(origin.node & !PROXIED)))
}

impl Member {
    /// Takes a proposal that another node wants to be executed.
    ///
    /// # Errors
    /// The proposal is malformed.
    pub fn receive_proxied(&mut self, from: NodeId, proposal: Bytes) -> Result<(), String> {
        let head = decode_proposal_head(&proposal).map_err(|error| error.to_string())?;
        if asker(head.origin) != Some(from) {
            return Err(format!(
                "node {from} sent a request on behalf of another node"
            ));
        }
        // The end of the link may have overtaken it. A live node sends it again.
        if !self.peers.contains_key(&from) && may_block(&proposal) {
            return Ok(());
        }
        let finished = |&(asker, sequence): &(NodeId, u64)| asker == from && sequence <= head.floor;
        self.proxied.expected.retain(|key, _| !finished(key));
        let (origin, sequence) = (head.origin, head.sequence);
        let is_done = self.shared.state.read().origins.contains(origin, sequence);
        if is_done && !injected_bug::is_on(InjectedBug::RequestBatchExecutedTwice) {
            self.answer_proxied(from, origin, sequence);
            return Ok(());
        }
        let (own, leader) = (self.replica.member().node, self.replica.leader());
        let reaches = |leader: &NodeId| *leader == own || self.peers.contains_key(leader);
        let Some(leader) = leader.filter(|leader| self.serves() && reaches(leader)) else {
            if self.is_held_up_by_disks() {
                self.refuse_proxied(origin, sequence, &disk_full().to_string());
            } else {
                self.say_elsewhere(from, sequence, leader);
            }
            return Ok(());
        };
        self.replica.stir();
        self.proxied.expected.insert((from, sequence), origin);
        if leader == own {
            let present = self.replica.configuration_id();
            self.take_forwarded(own, present, proposal)?;
        } else {
            self.send(leader, Class::Ordered, &Message::Forward { proposal });
        }
        Ok(())
    }

    /// Drops the replies that are kept for retries. All of them have been sent once.
    pub(crate) fn forget_replies(&mut self) {
        self.shared.state.write().origins.forget_replies();
    }

    /// Takes the messages for nodes that asked.
    pub fn take_proxied(&mut self) -> Vec<(NodeId, proxy_message::ProxyMessage)> {
        std::mem::take(&mut self.proxied.messages)
    }

    /// Handles a proxied proposal in an entry that was applied.
    pub(super) fn note_proxied(&mut self, origin: Origin, sequence: u64) {
        if let Some(asker) = asker(origin)
            && self.proxied.expected.get(&(asker, sequence)) == Some(&origin)
        {
            self.proxied.expected.remove(&(asker, sequence));
            self.answer_proxied(asker, origin, sequence);
        }
    }

    /// Handles the leader's refusal to log a proxied proposal. False if it is not proxied.
    pub(super) fn refuse_proxied(&mut self, origin: Origin, sequence: u64, reason: &str) -> bool {
        let Some(asker) = asker(origin) else {
            return false;
        };
        let request_batch = self.request_batch(sequence);
        let reason = reason.to_owned();
        let message = proxy_message::ProxyMessage::Refused {
            request_batch,
            reason,
        };
        self.proxied.messages.push((asker, message));
        true
    }

    /// Turns away a proposal that this node has kept, because it no longer leads. Members that
    /// forward find that out by themselves.
    pub(super) fn turn_away_proxied(&mut self, head: &ProposalHead, leader: Option<NodeId>) {
        if let Some(asker) = asker(head.origin)
            && self.proxied.expected.get(&(asker, head.sequence)) == Some(&head.origin)
        {
            self.proxied.expected.remove(&(asker, head.sequence));
            self.say_elsewhere(asker, head.sequence, leader);
        }
    }

    fn say_elsewhere(&mut self, to: NodeId, sequence: u64, leader: Option<NodeId>) {
        let request_batch = self.request_batch(sequence);
        let message = proxy_message::ProxyMessage::Elsewhere {
            request_batch,
            leader,
        };
        self.proxied.messages.push((to, message));
    }

    /// Sends the replies of an applied proposal, if they are still kept; if not, the asking node
    /// has them.
    fn answer_proxied(&mut self, to: NodeId, origin: Origin, sequence: u64) {
        let body = self
            .shared
            .state
            .read()
            .origins
            .reply(origin, sequence)
            .cloned();
        if let Some(body) = body {
            let message = proxy_message::ProxyMessage::Done {
                request_batch: self.request_batch(sequence),
                leader: self.replica.leader(),
                applied: (self.replica.knows(to, Feature::READ_REPLICAS))
                    .then(|| self.shared.readers.applied()),
                body,
            };
            self.proxied.messages.push((to, message));
        }
    }

    fn request_batch(&self, sequence: u64) -> RequestBatch {
        RequestBatch {
            group: self.group(),
            reads: false,
            id: sequence,
        }
    }

    fn group(&self) -> GroupId {
        self.options.group
    }
}
