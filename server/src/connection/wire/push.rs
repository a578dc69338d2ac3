//! Pushes: messages that a client receives without a request, sent between its replies in the order
//! in which they arose.
//!
//! *Invariant: a reply that shows a write comes behind the pushes about that write and earlier ones
//! of its group.* A group queues them before anybody can see the write. A read that runs here, and
//! a request that has waited, take all pushes along first. For a proposal, the group divides the
//! queue where its requests begin, so that the client's own changes follow the reply, as in Redis.
//!
//! A node outside the group orders the pushes that have arrived before the reply (`early_pushes`).

use std::sync::atomic::Ordering;

use bailiwick_group::client_memory::Reservation;
use bailiwick_state_machine::commands::{CommandError, CommandRef, Handler, NodeCommand};

use crate::clients::{ClientFlag, bump};
use crate::connection::{Connection, End, FLUSH_BYTES, stream_of};
use crate::pubsub::{Message, Push, SubscriptionKind};

impl Connection {
    /// Sends pending pushes in one write, apart from replies.
    pub(crate) async fn send_pushes(&mut self) -> Result<(), End> {
        let worker = self.guard.worker.clone();
        let client = self.guard.client.clone();
        self.leave_moved_channels();
        let mut pushes = worker.reply_buffers.take();
        let taken = client.push_queue.take(&mut pushes, FLUSH_BYTES);
        if taken == 0 {
            worker.reply_buffers.give(pushes);
            return Ok(());
        }
        let room = Reservation::new(client.memory.clone());
        let (stream, on_wait) = (stream_of(&mut self.socket), |_| room.resize(taken));
        stream
            .write_and_read(
                &mut [std::io::IoSlice::new(&pushes)],
                (&mut Vec::new(), 0),
                on_wait,
            )
            .await?;
        client.push_queue.note_written(taken);
        bump(&worker.stats.sent_bytes, taken as u64);
        bump(&client.sent_bytes, taken as u64);
        worker.reply_buffers.give(pushes);
        Ok(())
    }

    /// Ends the subscriptions to shard channels that have another master, and says so as Redis does.
    #[inline]
    pub(crate) fn leave_moved_channels(&mut self) {
        if self.guard.client.has_moved_channels.load(Ordering::Relaxed) {
            self.leave_foreign_channels();
        }
    }

    #[cold]
    fn leave_foreign_channels(&mut self) {
        let (node, client) = (&self.guard.worker.node, &self.guard.client);
        client.has_moved_channels.store(false, Ordering::Relaxed);
        let (kind, subscriptions) = (SubscriptionKind::Shard, &mut self.session.subscriptions);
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

    /// Appends pending pushes to the replies so far, since they arose before the next request runs.
    pub(crate) fn carry_pushes(&mut self, out: &mut Vec<u8>) {
        let push_queue = &self.guard.client.push_queue;
        if push_queue.has_pending() {
            let room = out.len() + FLUSH_BYTES;
            self.carried_bytes += push_queue.take(out, room);
        }
    }

    /// Returns the client's number if it may get pushes about keys, or else 0.
    #[inline]
    pub(crate) fn listener(&self) -> u64 {
        let client = &self.guard.client;
        match self.session.tracking.is_some() || client.has(ClientFlag::Pubsub) {
            true => client.id,
            false => 0,
        }
    }

    /// Keeps the messages that a subscriber's scripts publish behind their replies.
    pub(crate) fn hold_own_messages(&self) {
        if self.guard.client.has(ClientFlag::Pubsub) {
            self.guard.client.push_queue.divide();
        }
    }

    /// Inserts all pending pushes before the reply that begins at `at`, since they arose earlier.
    #[inline]
    pub(crate) fn carry_pushes_before(&mut self, at: usize, out: &mut Vec<u8>) {
        let push_queue = &self.guard.client.push_queue;
        if push_queue.has_pending() {
            let reply = out.split_off(at);
            self.carried_bytes += push_queue.take(out, usize::MAX);
            out.extend_from_slice(&reply);
        }
    }

    /// Publishes the messages of a transaction if it was applied, and drops them if not.
    pub(crate) fn publish_queued(&mut self, is_applied: bool) {
        if self.session.publications.is_empty() {
            return;
        }
        let publications = std::mem::take(&mut self.session.publications);
        for publication in publications.iter().filter(|_| is_applied) {
            let message = Message {
                is_sharded: publication.is_sharded,
                channel: &publication.channel,
                payload: &publication.payload,
            };
            let node = &self.guard.worker.node;
            node.pubsub
                .publish(&message, &node.settings.load().client_output_buffer_limit);
        }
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
