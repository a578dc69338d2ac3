//! `bailiwick follow`: tells a node to follow all masters of a Redis Cluster, and reports until it
//! has their data. The node does the work, and goes on after this program has ended.

use std::time::Duration;

use anyhow::Result;
use bailiwick_frame::reply::Resp2Frame;
use bailiwick_runtime::wait;
use bailiwick_services::node_client::{NodeClient, NodeError, split_address};
use bailiwick_settings::config::FollowArgs;

use super::Completion;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Number of polls in a row with an error after which the program stops waiting.
const FAILED_POLLS_MAX: u32 = 150;

/// Starts following, and reports on standard error.
///
/// # Errors
/// The node refuses, or cannot reach a master for half a minute.
pub fn follow(args: &FollowArgs) -> Result<Completion> {
    let invalid = |source| NodeError::Connection {
        address: args.from.clone(),
        source,
    };
    let from = match split_address(&args.from).map_err(invalid)? {
        (host, port) if host.contains(':') => format!("[{host}]:{port}"),
        (host, port) => format!("{host}:{port}"),
    };
    let mut node = NodeClient::log_in(&args.node)?;
    let mut order = vec![&b"REPLICAOF"[..], b"CLUSTER", from.as_bytes()];
    order.extend(args.is_forced.then_some(&b"FORCE"[..]));
    node.expect_ok("REPLICAOF", &order)?;
    let (mut said, mut failed_polls) = (String::new(), 0);
    loop {
        let info = match node.call(&[b"INFO", b"replication"])? {
            Resp2Frame::BulkString(info) => String::from_utf8_lossy(&info).into_owned(),
            Resp2Frame::Error(reply) => return Err(node.refused("INFO", reply).into()),
            other => return Err(node.refused("INFO", format!("{other:?}")).into()),
        };
        let field = |name: &str| {
            info.lines()
                .find_map(|it| it.strip_prefix(name)?.strip_prefix(':'))
                .unwrap_or_default()
        };
        let (count, error) = (field("followed_masters"), field("master_last_error"));
        if count.is_empty() {
            return Err(node
                .refused("INFO", "it has been told to stop following")
                .into());
        }
        let line = format!(
            "{} of {count} masters copied. {error}",
            info.matches("state=connected").count()
        );
        if line != said {
            eprintln!("{}", line.trim_end());
            said = line;
        }
        if field("master_link_status") == "up" {
            return Ok(conclude(
                &args.node.address,
                field("master_failed_commands"),
                field("master_skipped_values"),
            ));
        }
        let is_stuck = !error.is_empty() && field("master_sync_in_progress") == "0";
        failed_polls = if is_stuck { failed_polls + 1 } else { 0 };
        if failed_polls > FAILED_POLLS_MAX {
            return Err(node
                .refused(
                    "INFO",
                    format!("{error}. It keeps trying until REPLICAOF NO ONE"),
                )
                .into());
        }
        wait::pause(POLL_INTERVAL);
    }
}

fn conclude(node: &str, failed: &str, skipped: &str) -> Completion {
    eprintln!("{node} follows their writes until REPLICAOF NO ONE");
    if failed == "0" && skipped == "0" {
        return Completion::Whole;
    }
    eprintln!("{failed} commands failed and {skipped} values were left out; see the node's log");
    Completion::Partial
}
