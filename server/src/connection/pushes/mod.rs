//! Pushes: messages that a client receives without a request, sent between its replies in the order
//! in which they arose.
//!
//! *Invariant: a reply that shows a write comes behind the pushes about that write and earlier ones
//! of its group.* A group queues them before anybody can see the write. A read that runs here, and
//! a request that has waited, take all pushes along first. For a proposal, the group divides the
//! queue where its requests begin, so that the client's own changes follow the reply, as in Redis.
//!
//! A node outside the group orders the pushes that have arrived before the reply (`early`).

pub(super) mod caching;
mod early;
pub(super) mod track;

use std::sync::atomic::Ordering;

use bailiwick_group::proposal::{Item, ProposalRequest, Target};
use bailiwick_state_machine::commands::{CommandError, CommandRef, Handler, NodeCommand};

use super::FLUSH_BYTES;
use super::caller::Caller;
use crate::clients::{Client, ClientFlag};
use crate::pubsub::{Message, Push, SubscriptionKind};
use caching::CachingRequests;
use track::CacheChecks;

/// The pushes of a client, as far as they depend on its requests.
#[derive(Default)]
pub(super) struct Pushes {
    /// Bytes from the client's push queue that are among the replies.
    pub(super) carried_bytes: usize,
    pub(super) cache: CacheChecks,
    pub(super) caching: CachingRequests,
}

impl Pushes {
    /// Appends pending pushes to the replies so far, since they arose before the next request runs.
    #[inline]
    pub(super) fn carry(&mut self, client: &Client, out: &mut Vec<u8>) {
        if client.push_queue.has_pending() {
            let room = out.len() + FLUSH_BYTES;
            self.carried_bytes += client.push_queue.take(out, room);
        }
    }

    /// Inserts all pending pushes before the reply that begins at `at`, since they arose earlier.
    #[inline]
    pub(super) fn carry_before(&mut self, client: &Client, at: usize, out: &mut Vec<u8>) {
        if client.push_queue.has_pending() {
            let reply = out.split_off(at);
            self.carried_bytes += client.push_queue.take(out, usize::MAX);
            out.extend_from_slice(&reply);
        }
    }

    /// Notes that the replies have been sent.
    #[inline]
    pub(super) fn note_sent(&mut self, client: &Client) {
        if self.carried_bytes > 0 {
            client
                .push_queue
                .note_written(std::mem::take(&mut self.carried_bytes));
        }
    }

    /// Notes what a tracking client reads by an item that has been gathered for this group.
    pub(super) fn note_item(
        &mut self,
        caller: &mut Caller,
        request: &ProposalRequest,
        item: &Item,
        target: Target,
    ) {
        for (command, args) in request.commands_of(item) {
            self.cache.remember(caller, Some(target), command, args);
        }
        self.caching
            .apply_to(&mut caller.session, item.requests().start);
    }
}

/// Ends the subscriptions to shard channels that have another master, and says so as Redis does.
#[inline]
pub(crate) fn leave_moved_channels(caller: &mut Caller) {
    if caller.client.has_moved_channels.load(Ordering::Relaxed) {
        leave_foreign_channels(caller);
    }
}

#[cold]
fn leave_foreign_channels(caller: &mut Caller) {
    let (node, client) = (&caller.node, &caller.client);
    client.has_moved_channels.store(false, Ordering::Relaxed);
    let (kind, subscriptions) = (SubscriptionKind::Shard, &mut caller.session.subscriptions);
    let limits = node.settings.load().client_output_buffer_limit;
    let names = subscriptions.names(kind);
    for name in names.iter().filter(|it| node.is_foreign_channel(it)) {
        subscriptions.remove(kind, name);
        node.pubsub.unsubscribe(kind, name, client.id);
        let mut push = Push::new(|out| {
            out.push(3);
            out.bulk(b"sunsubscribe");
            out.bulk(name);
            out.integer(subscriptions.count(kind) as i64);
        });
        push.send(client, &limits);
    }
    subscriptions.show(client);
}

/// Keeps the messages that a subscriber's scripts publish behind their replies.
pub(crate) fn defer_own_messages(caller: &Caller) {
    if caller.client.has(ClientFlag::Pubsub) {
        caller.client.push_queue.divide();
    }
}

/// Publishes the messages of a transaction if it was applied, and drops them if not.
pub(crate) fn publish_queued(caller: &mut Caller, is_applied: bool) {
    if caller.session.publications.is_empty() {
        return;
    }
    let publications = std::mem::take(&mut caller.session.publications);
    for publication in publications.iter().filter(|_| is_applied) {
        let message = Message {
            is_sharded: publication.is_sharded,
            channel: &publication.channel,
            payload: &publication.payload,
        };
        let node = &caller.node;
        node.pubsub
            .publish(&message, &node.settings.load().client_output_buffer_limit);
    }
}

/// Whether a RESP2 client may run this command while it is subscribed.
pub(crate) fn runs_while_listening(command: &CommandRef) -> bool {
    matches!(
        command.handler,
        Handler::Node(
            NodeCommand::Subscribe
                | NodeCommand::Unsubscribe
                | NodeCommand::Psubscribe
                | NodeCommand::Punsubscribe
                | NodeCommand::Ssubscribe
                | NodeCommand::Sunsubscribe
                | NodeCommand::Ping
                | NodeCommand::Quit
                | NodeCommand::Reset
        )
    )
}

/// Returns the error for a command that it may not run.
pub(crate) fn listens(command: &CommandRef) -> CommandError {
    CommandError::composed(format!(
        "ERR Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are \
         allowed in this context",
        command.full_name()
    ))
}

/// Whether a command ends subscriptions.
pub(crate) fn ends_listening(which: NodeCommand) -> bool {
    matches!(
        which,
        NodeCommand::Unsubscribe
            | NodeCommand::Punsubscribe
            | NodeCommand::Sunsubscribe
            | NodeCommand::Reset
    )
}
