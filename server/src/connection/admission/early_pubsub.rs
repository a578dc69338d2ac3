//! Holds back subscriptions and messages until a starting node can exchange messages with others.

use std::time::{Duration, Instant};

use bailiwick_group::attention::Condition;
use bailiwick_group::proposal::ProposalRequest;
use bailiwick_state_machine::commands::{Handler, NodeCommand, Outcome, lookup};

use crate::node::Node;
use crate::pubsub::STARTUP_POLL;

/// Waits if the pipeline subscribes or publishes. After the timeout, the connection is to be closed, since
/// libraries repeat a subscription after that, but not after an error.
pub(crate) async fn await_pubsub(node: &Node, request: &ProposalRequest) -> Outcome {
    use NodeCommand::{Psubscribe, Publish, Spublish, Ssubscribe, Subscribe};
    let (mut subscribes, mut publishes) = (false, false);

    for command in (0..request.requests.len()).flat_map(|it| lookup(request.args(it))) {
        subscribes |= matches!(
            command.handler,
            Handler::Node(Subscribe | Psubscribe | Ssubscribe)
        );
        publishes |= matches!(command.handler, Handler::Node(Publish | Spublish));
    }

    let deadline = Instant::now() + Duration::from_millis(node.settings.load().request_timeout_ms);
    while subscribes && node.pubsub.is_starting() || publishes && node.pubsub.holds_publishers() {
        if Instant::now() > deadline || node.attention.has(Condition::Closing) {
            return Err(node.why_not_ready());
        }
        tokio::time::sleep(STARTUP_POLL).await;
    }
    Ok(())
}
