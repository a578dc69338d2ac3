//! The delivery of answered proposals to those who made them.

use std::sync::Arc;

use bailiwick_cluster::routing::internal_request;
use bailiwick_group::proposal::{Item, Mailbox, Proposal};

use super::World;
use super::cluster_node::Delivery;

/// The receivers of answered proposals.
#[derive(Default)]
pub(super) struct Mail {
    pub(super) clients: Arc<Mailbox>,
    pub(super) listings: Arc<Mailbox>,
    pub(super) proxy_handler: Arc<Mailbox>,
    pub(super) internal_requests: Arc<Mailbox>,
    pub(super) waits: Arc<Mailbox>,
    pub(super) abandoned_waiters: Arc<Mailbox>,
    pub(super) fan_outs: Arc<Mailbox>,
    pub(super) tasks: Arc<Mailbox>,
}

impl World {
    /// Passes answered proposals to their owners.
    pub(super) fn take_answers(&mut self, id: u64, answered: Vec<Box<Proposal>>) {
        for proposal in answered {
            proposal.check_answered();
            if matches!(proposal.request.items[..], [Item::Expire(_)]) {
                continue;
            }
            let Some(process) = &self.nodes[&id].running else {
                return;
            };
            let is = |mailbox| Arc::ptr_eq(&proposal.mailbox, mailbox);
            let mail = &process.services.mail;
            if is(&mail.clients) {
                self.take_answer(proposal);
            } else if is(&mail.listings) {
                self.take_share(
                    proposal.ticket,
                    proposal.request.group(),
                    &proposal.outcome.replies,
                );
            } else if is(&mail.internal_requests) {
                self.take_internal_request(proposal.ticket, internal_request::answer(&proposal));
            } else if is(&mail.waits) {
                self.take_answer_of_wait(proposal);
            } else if is(&mail.fan_outs) {
                self.take_part(proposal);
            } else if is(&mail.tasks) {
                self.take_answer_of_task(proposal);
            } else if is(&mail.abandoned_waiters) {
                self.take_answer_of_abandoned_waiter(id, &proposal);
            } else if is(&mail.proxy_handler) {
                self.deliver_to_cluster_node(id, Delivery::Answered(proposal));
            }
        }
    }
}
