//! `bailiwick stop`.

use std::time::Duration;

use bailiwick_runtime::Wait;
use bailiwick_services::node_client::{NodeClient, NodeError};
use bailiwick_settings::config::StopArgs;
use bailiwick_tools::Completion;

use super::{REPLY_TIMEOUT, ToolError, print};
use crate::status::snapshot::ClusterStatus;

/// Maximum wait for the end of the node, which writes a checkpoint first, and the interval between looks.
const END_TIMEOUT: Duration = Duration::from_mins(5);
const LOOK_AGAIN: Duration = Duration::from_millis(200);

pub(super) fn run(args: &StopArgs) -> Result<Completion, ToolError> {
    let mut node = NodeClient::open(&args.node, REPLY_TIMEOUT)?;
    let id = match args.id {
        Some(id) => id,
        None => status(&mut node)?.node,
    };
    let number = id.to_string();
    let mut words = vec![&b"CLUSTER"[..], b"STOP", number.as_bytes()];
    words.extend(args.is_forced.then_some(&b"FORCE"[..]));
    node.expect_ok("CLUSTER STOP", &words)?;
    print(&match await_end(args, id) {
        true => format!("Node {id} has stopped.\n"),
        false => {
            format!("Node {id} is stopping. Its process ends when it has written a checkpoint.\n")
        }
    })?;
    Ok(Completion::Whole)
}

/// Returns whether another node has seen the end.
fn await_end(args: &StopArgs, id: u64) -> bool {
    let wait = Wait::at_most(END_TIMEOUT).every(LOOK_AGAIN);
    while wait.again() {
        let Ok(mut node) = NodeClient::open(&args.node, REPLY_TIMEOUT) else {
            return false;
        };
        let status = match status(&mut node) {
            Ok(status) => status,
            Err(error) if error.is_refusal() => return false,
            // That was the node itself.
            Err(_) => continue,
        };
        let report = status.find_node(id).and_then(|it| it.report.as_ref());
        // Its supervisor may have started it again.
        if !status.is_connected(id) || report.is_some_and(|it| !it.intends_to_stop) {
            return true;
        }
    }
    false
}

fn status(node: &mut NodeClient) -> Result<ClusterStatus, NodeError> {
    node.expect_json(&[b"CLUSTER", b"STATUS"])
}
