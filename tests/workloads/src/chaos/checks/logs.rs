//! No node has reported a bug of its own. A fault may have restarted it since, so it is not enough
//! that all nodes run.

use std::fs;

use anyhow::{Context as _, Result, bail};

use super::{number_in, on_each_node};
use crate::chaos::context::Context;

/// What nodes write when an invariant is broken. No fault changes the bytes on a link.
const SIGNS_OF_BUGS: [&str; 9] = [
    "panicked at",
    "fatal runtime error",
    "differs from the leader's",
    "does not fit the log before it",
    "malformed request from another node",
    "malformed reply from another node",
    "malformed message",
    "malformed heartbeat",
    "malformed table",
];

pub(super) fn check(context: &Context) -> Result<()> {
    let check_node = |node| {
        let process = number_in(
            &context.insist(node, &["INFO", "server"])?.text(),
            "process_id",
        )?;
        // All processes of a node append their standard error to the same file.
        let path = fs::read_link(format!("/proc/{process}/fd/2"))?;
        let log = fs::read(&path).with_context(|| format!("reading {}", path.display()))?;
        judge(&String::from_utf8_lossy(&log))
    };
    on_each_node(context, check_node).map(drop)
}

fn judge(log: &str) -> Result<()> {
    let mut lines = log.lines();
    match lines.find(|line| SIGNS_OF_BUGS.iter().any(|it| line.contains(it))) {
        // The message of a panic is on the next line.
        Some(line) => bail!("its log says: {line}\n{}", lines.next().unwrap_or_default()),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_before_a_restart_is_found() {
        judge("ERROR the log is damaged\nINFO ready\n").unwrap();
        let error =
            judge("thread 'worker-0' panicked at x.rs:1:1:\nthe cause\nINFO ready\n").unwrap_err();
        assert!(error.to_string().ends_with("the cause"));
    }
}
