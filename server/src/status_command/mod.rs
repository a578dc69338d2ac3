//! `bailiwick status`: asks a node for `CLUSTER STATUS`, and prints it.
//!
//! **Invariant: nothing that a node sends reaches the terminal as a control character.**

mod from_gossip;
mod screen;
pub(crate) mod table;

use std::fmt::Write as _;
use std::io::{self, Write as _};
use std::time::Duration;

use bailiwick_frame::reply::Resp2Frame;
use bailiwick_frame::{ErrorCode, KnownError};
use bailiwick_runtime::wait;

pub use crate::status::problems::Verdict;

use crate::status::snapshot::ClusterStatus;
use crate::status::text::{is_hidden, printable};
use bailiwick_services::node_client::{NodeClient, NodeError};
use bailiwick_settings::config::StatusArgs;

/// Timeout for a reply. A node that works waits far less for the others.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// Each change of members is followed by an election. An outage counts only if it lasts longer.
const ELECTION: Duration = Duration::from_secs(1);

const COMMAND: &str = "CLUSTER STATUS";

/// Reason why the node cannot be asked.
#[derive(Debug, thiserror::Error)]
#[error("{}", printable(.0.to_string().as_bytes()))]
pub struct StatusError(#[from] NodeError);

/// Prints the status on standard output, and returns the verdict for the exit code.
///
/// # Errors
/// The node cannot be reached, or refuses.
pub fn run(args: &StatusArgs) -> Result<Verdict, StatusError> {
    let mut node = NodeClient::open(&args.node, REPLY_TIMEOUT)?;
    let mut read = || {
        let json = ask(&mut node)?;
        let status: ClusterStatus = serde_json::from_str(&json).map_err(|error| {
            node.refused(COMMAND, format!("something else than a status: {error}"))
        })?;
        Ok::<_, NodeError>((json, status))
    };
    let (mut json, mut status) = read()?;
    if status.health == Verdict::Outage {
        wait::pause(ELECTION);
        (json, status) = read()?;
    }
    let text = match args.is_json {
        true => escaped(&json) + "\n",
        false => screen::of(&status, args.shows_all),
    };
    // A reader that closes the pipe early, such as `head`, is not a failure.
    let _ = io::stdout().write_all(text.as_bytes());
    Ok(match status.health {
        Verdict::Healthy if args.is_strict && !status.problems.is_empty() => Verdict::Degraded,
        health => health,
    })
}

/// Returns the status as JSON, with the fields of a newer node that this build does not know.
fn ask(node: &mut NodeClient) -> Result<String, NodeError> {
    let address = node.address().to_owned();
    match node.call(&[b"CLUSTER", b"STATUS"])? {
        Resp2Frame::BulkString(json) => Ok(String::from_utf8_lossy(&json).into_owned()),
        Resp2Frame::Error(reply) if KnownError::UnknownSubcommand.matches(&reply) => {
            Ok(from_gossip::ask(node, &address)?.to_json())
        }
        Resp2Frame::Error(reply) if ErrorCode::of(&reply) == ErrorCode::NoPerm => {
            let advice = "allow it with ACL SETUSER name +cluster|status, or choose another --user";
            Err(node.refused(COMMAND, format!("{reply} ({advice})")))
        }
        Resp2Frame::Error(reply) => Err(node.refused(COMMAND, reply)),
        _ => Err(node.refused(COMMAND, "something else than a status")),
    }
}

/// Escapes the hidden characters that JSON allows in its strings.
pub(crate) fn escaped(json: &str) -> String {
    let mut text = String::with_capacity(json.len());
    for char in json.chars() {
        if matches!(char, '\t' | '\n' | '\r') {
            // Valid JSON has these only between its values.
            text.push(' ');
        } else if is_hidden(char) {
            for unit in char.encode_utf16(&mut [0; 2]) {
                write!(text, "\\u{unit:04x}").expect("writing to a String does not fail");
            }
        } else {
            text.push(char);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_keeps_its_meaning_without_hidden_characters() {
        let text = "é\u{9b}\u{e0001}\x7f\n\\";
        let json = escaped(&serde_json::to_string(text).unwrap());
        assert!(!json.contains(is_hidden), "{json:?}");
        assert_eq!(serde_json::from_str::<String>(&json).unwrap(), text);
    }
}
