//! Pushes while a request waits.
//!
//! A request for a far or lost group must not delay messages, or keep cached values of other keys
//! alive. So pushes overtake its reply, apart from those that the request itself may have caused.

use std::future::{pending, poll_fn};
use std::pin::pin;
use std::task::Poll;
use std::time::{Duration, Instant};

use bailiwick_frame::Protocol;
use bailiwick_runtime::rare;
use tokio::io::AsyncWriteExt;

use super::leave_moved_channels;
use crate::clients::{Client, ClientFlag, bump};
use crate::connection::wire::stream_of;
use crate::connection::{Connection, End, FLUSH_BYTES};
use crate::worker::{Stream, Worker};

/// Maximum time for which pushes wait for the reply to a request that may have caused them.
const HELD_FOR: Duration = Duration::from_secs(1);
/// The same for the keys that it writes, which takes several round trips across regions.
const OWN_WRITES_HELD_FOR: Duration = Duration::from_secs(5);

/// The pushes that go before the replies that are being made.
#[derive(Default)]
struct EarlyPushes {
    unsent: Vec<u8>,
    has_sent: bool,
}

impl Connection {
    /// Runs something that may wait, and sends pushes meanwhile. `separate` is the index of its
    /// request, if that runs apart from the gathered items. `work` has no use of the socket.
    pub(crate) async fn while_pushing<R>(
        &mut self,
        separate: Option<usize>,
        work: impl AsyncFnOnce(&mut Self) -> R,
    ) -> Result<R, End> {
        if self.caller.session.listener() == 0 {
            // A transaction may have turned tracking off.
            self.pushes.cache.finish(&self.caller, false);
            return Ok(work(self).await);
        }
        self.flush().await?;
        let request = &self.proposal.request;
        self.pushes.cache.begin(
            &self.caller,
            request,
            separate,
            self.routing.is_across(request),
        );
        let (worker, client) = (self.caller.worker.clone(), self.caller.client.clone());
        // A RESP2 client that waits for a reply cannot tell it from a message.
        let takes_pushes = self.caller.session.protocol == Protocol::Resp3;
        let (mut socket, mut early) = (self.wire.socket.take(), EarlyPushes::default());
        let outcome = tokio::select! {
            biased;
            outcome = work(self) => outcome,
            never = release_held(&worker, &client) => match never {},
            never = early.send(&worker, &client, stream_of(&mut socket)), if takes_pushes => match never {},
        };
        self.wire.socket = socket;
        rare::delay_async("tracking-reply-ready").await;
        match client.has(ClientFlag::Pubsub) {
            true => worker.node.pubsub.catch_up_with_messages().await,
            false => worker.node.pubsub.catch_up().await,
        }
        if takes_pushes {
            client.push_queue.take_ahead(&mut early.unsent, usize::MAX);
        }
        self.pushes
            .cache
            .finish(&self.caller, early.has_sent || !early.unsent.is_empty());
        client.push_queue.forget_division();
        leave_moved_channels(&mut self.caller);
        self.pushes.carried_bytes += early.unsent.len();
        let replies = &mut self.proposal.outcome.replies;
        replies.splice(..0, early.unsent);
        self.pushes.carry_before(&client, replies.len(), replies);
        Ok(outcome)
    }

    /// Holds the confirmations of subscriptions back until other nodes know, and sends the earlier
    /// replies and the pushes that may overtake them.
    pub(crate) async fn confirm_subscriptions(&mut self) -> Result<(), End> {
        let (worker, client) = (self.caller.worker.clone(), self.caller.client.clone());
        let (node, queue) = (&worker.node, &client.push_queue);
        let unconfirmed = self.caller.session.unconfirmed.take();
        let mut unconfirmed = unconfirmed.expect("a subscription waits");
        // UNSUBSCRIBE may have put messages among the confirmations.
        unconfirmed.holds_messages |= self.pushes.carried_bytes > 0;
        let replies = &mut self.proposal.outcome.replies;
        let mut held = replies.split_off(unconfirmed.reply_offset);
        let confirmation_bytes = held.len();
        let mut heard = pin!(node.pubsub.await_heard(node.shows_standalone(&client)));
        loop {
            // The queue wakes this task by itself.
            let pushed = poll_fn(|_| match queue.has_pending() {
                true => Poll::Ready(()),
                false => Poll::Pending,
            });
            tokio::select! {
                biased;
                () = &mut heard => break,
                () = pushed => leave_moved_channels(&mut self.caller),
            }
            let (mut push, mut taken) = (Vec::new(), 0);
            while taken < FLUSH_BYTES && queue.take(&mut push, 1) > 0 {
                taken += push.len();
                if unconfirmed.holds(&push) {
                    held.append(&mut push);
                } else {
                    self.pushes.carried_bytes += push.len();
                    self.proposal.outcome.replies.append(&mut push);
                }
            }
            self.flush().await?;
            tokio::task::yield_now().await;
        }
        self.pushes.carried_bytes += held.len() - confirmation_bytes;
        self.pushes.carry(&client, &mut held);
        self.proposal.outcome.replies.append(&mut held);
        Ok(())
    }
}

impl EarlyPushes {
    /// Sends pushes as they arrive. It can be cancelled at any time; the rest is then in `unsent`.
    async fn send(&mut self, worker: &Worker, client: &Client, stream: &mut Stream) -> ! {
        let queue = &client.push_queue;
        loop {
            // The queue wakes this task by itself.
            poll_fn(|_| {
                if self.unsent.is_empty() && queue.has_pending() {
                    queue.take_ahead(&mut self.unsent, FLUSH_BYTES);
                }
                if self.unsent.is_empty() {
                    Poll::Pending
                } else {
                    Poll::Ready(())
                }
            })
            .await;
            let Ok(written @ 1..) = stream.write(&self.unsent).await else {
                // The request is completed, and writing its reply ends the connection.
                pending::<!>().await
            };
            self.has_sent = true;
            self.unsent.drain(..written);
            queue.note_written(written);
            bump(&worker.stats.sent_bytes, written as u64);
            bump(&client.sent_bytes, written as u64);
        }
    }
}

async fn release_held(worker: &Worker, client: &Client) -> ! {
    let started = Instant::now();
    loop {
        tokio::time::sleep(HELD_FOR).await;
        client.push_queue.forget_division();
        if started.elapsed() >= OWN_WRITES_HELD_FOR {
            let tracking = &worker.node.notifications.tracking;
            tracking.release_own_writes(client.id);
        }
    }
}
