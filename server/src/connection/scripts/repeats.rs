//! Changes of libraries that a cluster client sends to every master, in turn or in parallel.
//!
//! In Redis Cluster each master has its own libraries. Here the first request changes them for all, and
//! the root group refuses the others. Those succeed nevertheless if they ask for what was done.

use bailiwick_cluster::routing::libraries;
use bailiwick_frame::{Args, KnownError, ReplyRef, RequestBuf};
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_replication::Feature;
use bailiwick_runtime::blocking;
use bailiwick_state_machine::commands::{CommandError, Scripts, is_option};

use crate::connection::routing::fan_out::FanOutRequest;

/// Whether the root group refuses a change of libraries in the way that it refuses a repeated one.
pub(super) fn may_be_repeat(error: &CommandError) -> bool {
    let text = error.to_string();
    KnownError::LibraryExists.matches(&text) || KnownError::LibraryNotFound.matches(&text)
}

impl FanOutRequest {
    /// Turns the root group's answer to a subcommand of `FUNCTION` into that for a cluster client.
    pub(super) async fn accept_repeat(
        &self,
        args: Args<'_>,
        answer: Result<Vec<u8>, CommandError>,
    ) -> Result<Vec<u8>, CommandError> {
        let failed_with = |it: KnownError| {
            answer
                .as_ref()
                .is_err_and(|error| it.matches(&error.to_string()))
        };
        if failed_with(KnownError::LibraryExists) {
            let core = self.worker.node.core.clone();
            let dump = blocking::run(move || libraries::root_dump(&core)).await;
            if let Ok(Ok(dump)) = dump
                && let Some(reply) = Scripts::reply_if_loaded(args, &dump)
            {
                return Ok(reply);
            }
        } else if is_option(args, 1, "delete")
            && (answer.is_ok() || failed_with(KnownError::LibraryNotFound))
            && self.confirm_deletion(args.arg(2)).await
        {
            return Ok(b"+OK\r\n".to_vec());
        }
        answer
    }

    /// Returns true once on each node for each deletion of a library.
    async fn confirm_deletion(&self, library: &[u8]) -> bool {
        let node = &self.worker.node;
        if !node.core.has(Feature::SCRIPT_CHANGES_ACROSS_GROUPS) {
            return false;
        }
        let request = RequestBuf::of([&b"_DELETEDAT"[..], library]);
        let reply = self.ask(ROOT_GROUP, &request).await.unwrap_or_default();
        ReplyRef::integer(&reply)
            .is_some_and(|time_ms| node.confirmed_deletions.lock().note(library, time_ms))
    }
}
