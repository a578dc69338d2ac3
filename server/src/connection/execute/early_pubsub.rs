//! Holds back subscriptions and messages until a starting node can exchange messages with others.

use std::time::{Duration, Instant};

use bailiwick_group::attention::Condition;
use bailiwick_state_machine::commands::{Handler, NodeCommand, lookup};

use crate::connection::{Connection, End};
use crate::pubsub::STARTUP_POLL;

impl Connection {
    /// Waits if the batch subscribes or publishes. After the timeout, the connection is closed, since
    /// libraries repeat a subscription after that, but not after an error.
    pub(super) async fn await_pubsub(&mut self) -> Result<(), End> {
        use NodeCommand::{Psubscribe, Publish, Spublish, Ssubscribe, Subscribe};
        let (mut subscribes, mut publishes) = (false, false);
        let request = &self.proposal().request;
        for command in (0..request.requests.len()).flat_map(|it| lookup(request.args(it))) {
            subscribes |= matches!(
                command.handler,
                Handler::Node(Subscribe | Psubscribe | Ssubscribe)
            );
            publishes |= matches!(command.handler, Handler::Node(Publish | Spublish));
        }
        let node = self.guard.worker.node.clone();
        let deadline =
            Instant::now() + Duration::from_millis(node.settings.load().request_timeout_ms);
        while subscribes && node.pubsub.is_starting() || publishes && node.pubsub.holds_publishers()
        {
            if Instant::now() > deadline || node.attention.has(Condition::Closing) {
                let mut proposal = self.proposal.take().expect("nothing is under way");
                self.refuse(
                    &node.why_not_ready(),
                    proposal.request.args(0),
                    &mut proposal.outcome.replies,
                );
                self.proposal = Some(proposal);
                self.flush().await?;
                return Err(End::Closed);
            }
            tokio::time::sleep(STARTUP_POLL).await;
        }
        Ok(())
    }
}
