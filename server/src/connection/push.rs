//! Pushes: messages that a client receives without a request, sent between its replies in the order
//! in which they arose.

use bailiwick_state_machine::commands::{CommandError, CommandRef, Handler, NodeCommand};
use tokio::io::AsyncWriteExt;

use super::{Connection, End, FLUSH_BYTES, stream_of};
use crate::node::clients::bump;

impl Connection {
    /// Sends pending pushes in one write, apart from replies.
    pub(super) async fn send_pushes(&mut self) -> Result<(), End> {
        let worker = self.guard.worker.clone();
        let client = self.guard.client.clone();
        let mut pushes = worker.reply_buffers.take();
        let taken = client.push_queue.take(&mut pushes, FLUSH_BYTES);
        stream_of(&mut self.socket).write_all(&pushes).await?;
        client.push_queue.note_written(taken);
        bump(&worker.stats.sent_bytes, taken as u64);
        bump(&client.sent_bytes, taken as u64);
        worker.reply_buffers.give(pushes);
        Ok(())
    }

    /// Appends pending pushes to the replies so far, since they arose before the next request runs.
    pub(super) fn carry_pushes(&mut self, out: &mut Vec<u8>) {
        let push_queue = &self.guard.client.push_queue;
        if push_queue.has_pending() {
            let room = out.len() + FLUSH_BYTES;
            self.carried_bytes += push_queue.take(out, room);
        }
    }

    /// Inserts all pending pushes before the reply that begins at `at`. They arose while the client
    /// was still subscribed, and must not arrive after the reply that ends that.
    pub(super) fn carry_pushes_before(&mut self, at: usize, out: &mut Vec<u8>) {
        let push_queue = &self.guard.client.push_queue;
        if push_queue.has_pending() {
            let reply = out.split_off(at);
            self.carried_bytes += push_queue.take(out, usize::MAX);
            out.extend_from_slice(&reply);
        }
    }

    /// Publishes the messages of a transaction if it was applied, and drops them if not.
    pub(super) fn publish_queued(&mut self, is_applied: bool) {
        if self.session.publications.is_empty() {
            return;
        }
        let publications = std::mem::take(&mut self.session.publications);
        for publication in publications.iter().filter(|_| is_applied) {
            publication.publish(&self.guard.worker.node);
        }
    }
}

/// Whether a RESP2 client may run this command while it is subscribed.
pub(super) fn runs_while_listening(command: &CommandRef) -> bool {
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
pub(super) fn listens(command: &CommandRef) -> CommandError {
    CommandError::composed(format!(
        "ERR Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are \
         allowed in this context",
        command.full_name()
    ))
}

/// Whether a command ends subscriptions.
pub(super) fn ends_listening(which: NodeCommand) -> bool {
    matches!(
        which,
        NodeCommand::Unsubscribe
            | NodeCommand::Punsubscribe
            | NodeCommand::Sunsubscribe
            | NodeCommand::Reset
    )
}
