//! `bailiwick events`, `top` and `stop`: clients of the commands that cover all nodes.
//!
//! **Invariant: nothing that a node sends reaches the terminal as a control character.**

mod events;
mod stop;
mod top;

use std::io::{self, Write as _};
use std::time::Duration;

use anyhow::{Result, anyhow};
use bailiwick_services::node_client::NodeError;
use bailiwick_settings::config::{EventsArgs, StopArgs, TopArgs};
use bailiwick_tools::Completion;

use crate::status::text::printable;

/// Timeout for a reply. A node that works waits far less for the others.
const REPLY_TIMEOUT: Duration = Duration::from_secs(20);

/// Prints events on standard output.
///
/// # Errors
/// The node cannot be reached, or refuses, or the output cannot be written.
pub fn events(args: &EventsArgs) -> Result<Completion> {
    finish(events::run(args))
}

/// Prints the activity of all nodes on standard output.
///
/// # Errors
/// As for [`events`].
pub fn top(args: &TopArgs) -> Result<Completion> {
    finish(top::run(args))
}

/// Stops a node.
///
/// # Errors
/// It cannot be reached, or refuses.
pub fn stop(args: &StopArgs) -> Result<Completion> {
    finish(stop::run(args))
}

/// Why a tool ends early.
#[derive(Debug, thiserror::Error)]
enum ToolError {
    #[error(transparent)]
    Node(#[from] NodeError),
    #[error("cannot write the output: {0}")]
    Output(#[from] io::Error),
}

fn finish(outcome: Result<Completion, ToolError>) -> Result<Completion> {
    match outcome {
        // A reader that closes the pipe early, such as `head`, is not a failure.
        Err(ToolError::Output(error)) if error.kind() == io::ErrorKind::BrokenPipe => {
            Ok(Completion::Whole)
        }
        outcome => outcome.map_err(|error| anyhow!(printable(error.to_string().as_bytes()))),
    }
}

fn print(text: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(text.as_bytes()).and_then(|()| out.flush())
}

/// Prints a line on standard error.
fn remark(text: &str) {
    // Nobody may be reading.
    let _ = writeln!(io::stderr(), "{}", printable(text.as_bytes()));
}

/// The completion of a listing that lacks these nodes, if any.
fn completion(missing: Option<&String>) -> Completion {
    missing.map_or(Completion::Whole, |_| Completion::Partial)
}
