//! Cancelling the waiters of clients that no longer wait, as the threads of a node do.

use std::time::Duration;

use bailiwick_cluster::routing::abandoned_waiter::AbandonedWaiter;
use bailiwick_cluster::routing::internal_request;
use bailiwick_group::proposal::Proposal;
use bailiwick_replication::GroupId;

use super::World;
use crate::cluster::node::Node;
use crate::cluster::replica::REQUEST_TIMEOUT_NS;

/// The abandoned waiters of a node.
#[derive(Default)]
pub(super) struct AbandonedWaiters {
    /// Waiters to be cancelled, each with its earliest time.
    due: Vec<(u64, AbandonedWaiter)>,
    /// Waiters being cancelled, by ticket; true if the second group is asked.
    asked: Vec<(usize, AbandonedWaiter, bool)>,
}

impl AbandonedWaiters {
    /// Whether there are no abandoned waiters.
    pub(super) fn is_empty(&self) -> bool {
        self.due.is_empty() && self.asked.is_empty()
    }
}

impl AbandonedWaiters {
    /// A description of all of them, for display.
    pub(super) fn describe(&self) -> String {
        if self.is_empty() {
            return String::new();
        }
        format!(
            "\n  abandoned waiters {:?}, asked for {:?}",
            self.due, self.asked
        )
    }
}

impl World {
    /// Adds a waiter that is to be cancelled after some time.
    pub(super) fn add_abandoned_waiter(
        &mut self,
        node: u64,
        abandoned_waiter: AbandonedWaiter,
        after_ns: u64,
    ) {
        let at = self.now + after_ns;
        let process = self.nodes.get_mut(&node).and_then(Node::process_mut);
        if let Some(process) = process {
            process
                .services
                .abandoned_waiters
                .due
                .push((at, abandoned_waiter));
        }
    }

    /// Cancels the waiters whose time has come.
    pub(super) fn give_up_abandoned_waiters(&mut self, node: u64) {
        let now = self.now;
        let process = self.nodes.get_mut(&node).and_then(Node::process_mut);
        let Some(process) = process else { return };
        let due = process
            .services
            .abandoned_waiters
            .due
            .extract_if(.., |(at, _)| *at <= now);
        for (_, abandoned_waiter) in due.collect::<Vec<_>>() {
            let group = abandoned_waiter.group();
            self.give_up(node, (abandoned_waiter, false), group);
        }
    }

    fn give_up(
        &mut self,
        node: u64,
        (abandoned_waiter, is_second): (AbandonedWaiter, bool),
        group: GroupId,
    ) {
        let ticket = self.next_ticket();
        let process = self.nodes.get_mut(&node).and_then(Node::process_mut);
        let Some(process) = process else { return };
        let request = abandoned_waiter.words();
        let words: Vec<&[u8]> = request.get(0).iter().collect();
        let proposal = internal_request::proposal(
            group,
            &words,
            process.services.mail.abandoned_waiters.clone(),
            ticket,
        );
        process
            .services
            .abandoned_waiters
            .asked
            .push((ticket, abandoned_waiter, is_second));
        self.submit(node, proposal.expect("the command exists"));
    }

    /// Handles a group's answer about an abandoned waiter of a node.
    pub(super) fn take_answer_of_abandoned_waiter(&mut self, node: u64, proposal: &Proposal) {
        let process = self.nodes.get_mut(&node).and_then(Node::process_mut);
        let Some(process) = process else { return };
        let asked = &mut process.services.abandoned_waiters.asked;
        let Some(at) = asked.iter().position(|asked| asked.0 == proposal.ticket) else {
            return;
        };
        let (_, mut abandoned_waiter, is_second) = asked.swap_remove(at);
        let reply = &proposal.outcome.replies;
        if self.is_told {
            println!("{abandoned_waiter:?}: {}", reply.escape_ascii());
        }
        if !is_second && let Some(owner) = abandoned_waiter.who_else(reply, &*process) {
            return self.give_up(node, (abandoned_waiter, true), owner);
        }
        let timeout = Duration::from_nanos(REQUEST_TIMEOUT_NS);
        if let Some(rest) = abandoned_waiter.rest(reply, timeout) {
            self.add_abandoned_waiter(node, abandoned_waiter, rest.as_nanos() as u64);
        }
    }
}
