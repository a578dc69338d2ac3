//! WAIT and WAITAOF while there are too few [`Copies`]: the connection looks again until there are
//! enough, or time is up.

use std::time::Duration;

use bailiwick_cluster::routing::blocked_request::WaitEvent;
use bailiwick_frame::{Encoder, RequestBuf};
use bailiwick_replication::Feature;
use bailiwick_state_machine::commands::{CommandRef, WantedCopies};

use super::deadline::WaitDeadline;
use super::{BlockedClient, BlockedEvent};
use crate::commands::copies::{Copies, KnownCopies, group_replica};
use crate::connection::End;
use crate::connection::routing::ask::{ask_on, internal};
use crate::node::Node;

/// Interval between two looks at this node's group replicas; groups elsewhere are asked less often.
const LOOK_EVERY: Duration = Duration::from_millis(5);
/// The same at first, and for Redis replicas.
const LOOK_SOON: Duration = Duration::from_millis(1);
const ASK_EVERY: Duration = Duration::from_millis(50);

/// Has the members of this node's groups say soon what they have, and this node sync its log.
fn hurry(node: &Node, copies: &Copies, wanted: &WantedCopies) {
    if copies.local < wanted.local.unwrap_or(0)
        && let Some(group) = node.core.group()
    {
        group.request_sync();
    }
    let groups = copies.seen.iter().filter(|_| !copies.is_early);
    for group in groups.filter_map(|seen| group_replica(node, seen.target)) {
        if let Some(replica) = group.group_replica() {
            replica.hurry_copies();
        }
    }
}

impl BlockedClient<'_> {
    /// Waits until there are enough copies or time is up, and returns the reply.
    pub(crate) async fn wait_for_copies(
        &mut self,
        (mut wanted, mut copies): (WantedCopies, Copies),
        command: CommandRef,
        at: usize,
    ) -> Result<Vec<u8>, End> {
        let worker = self.caller.worker.clone();
        let started = std::time::Instant::now();
        let deadline = WaitDeadline::after(&worker.node, wanted.timeout_ms);
        let mut unblocked = false;
        hurry(&worker.node, &copies, &wanted);
        let wakeups = &worker.node.core.group_replicas.wakeups;
        if let Some(wakeup) = wakeups.register(self.caller.client.author()) {
            self.caller.client.begin_blocking();
            while !copies.suffice(&wanted) {
                let is_elsewhere =
                    |seen: &KnownCopies| group_replica(&worker.node, seen.target).is_none();
                let pause = match copies.seen.iter().any(is_elsewhere) {
                    _ if copies.is_early => LOOK_SOON,
                    true => started.elapsed().clamp(LOOK_SOON, ASK_EVERY),
                    false if copies.feed.is_some() || started.elapsed() < LOOK_EVERY => LOOK_SOON,
                    false => LOOK_EVERY,
                };
                match self.listen(&wakeup, deadline, pause).await {
                    BlockedEvent::Event(
                        WaitEvent::Look | WaitEvent::Woken(_) | WaitEvent::Refused { .. },
                    )
                    | BlockedEvent::Rights => {}
                    BlockedEvent::Event(WaitEvent::Ordered { with_error }) => {
                        unblocked = with_error;
                        break;
                    }
                    BlockedEvent::Event(WaitEvent::TimeOut | WaitEvent::Shutdown) => break,
                    BlockedEvent::PushQueue => {
                        self.wire.send_pushes(self.caller).await?;
                        continue;
                    }
                    BlockedEvent::Gone => {
                        self.caller.client.end_blocking();
                        return Err(End::Closed);
                    }
                }
                if copies.is_early {
                    copies = Copies::of(&worker.node, &self.caller.session, &mut wanted);
                    hurry(&worker.node, &copies, &wanted);
                    continue;
                }
                copies.look_at_replicas(&wanted);
                copies.look_at_disk(&worker.node, &mut wanted);
                for seen in &mut copies.seen {
                    match group_replica(&worker.node, seen.target) {
                        Some(group_replica) => seen.look(&group_replica),
                        None if seen.is_complete() => {}
                        None => self.ask_for_copies(seen, deadline).await,
                    }
                }
            }
            self.caller.client.end_blocking();
        }
        let mut reply = Vec::new();
        let mut out = Encoder::new(&mut reply, self.caller.session.protocol);
        if unblocked {
            out.error("UNBLOCKED client unblocked via CLIENT UNBLOCK");
        } else {
            copies.note_reported(&mut self.caller.session.marks);
            wanted.reply(copies.local, copies.others(), &mut out);
        }
        self.caller
            .note_run(command, self.proposal.request.args(at), started);
        Ok(reply)
    }

    /// Asks a group of which this node has no group replica.
    async fn ask_for_copies(&self, seen: &mut KnownCopies, deadline: Option<WaitDeadline>) {
        let worker = self.caller.worker.clone();
        // Older nodes do not know this command, and refuse everything sent along with it.
        let host = worker.node.core.host();
        if host.is_some_and(|host| host.lowest_level().lacks(Feature::REMOTE_WAIT)) {
            // Do not wait for what cannot be known.
            seen.total = 0;
            return;
        }
        let entry = seen.entry.map(|entry| entry.0.to_string());
        let words = RequestBuf::of(
            [&b"_COPIES"[..]]
                .into_iter()
                .chain(entry.iter().map(String::as_bytes)),
        );
        let asked = ask_on(
            &worker,
            internal(&worker, seen.target, &words, self.caller.session.database),
        );
        let answered = match deadline {
            Some(deadline) => tokio::time::timeout(deadline.remaining(), asked).await.ok(),
            None => Some(asked.await),
        };
        if let Some(answered) = answered {
            seen.note(&answered.outcome.replies);
        }
    }
}
