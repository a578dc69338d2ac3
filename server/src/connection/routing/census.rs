//! Transactions about all keys: FLUSHALL, FLUSHDB and SWAPDB, also in a MULTI, and listings in a MULTI
//! or a script.
//!
//! They lock whole groups, so they begin with a listing that locks nothing, the *census*. It finds the
//! groups that have keys, and fails if one of them is lost or has a transaction in doubt.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Instant;

use bailiwick_frame::RequestBuf;
use bailiwick_group::proposal::{Item, ProposalRequest};
use bailiwick_state_machine::commands::{CommandError, CommandRef, FanOut};
use bailiwick_transaction::{Census, HAS_OPEN_KEYS};

use super::fan_out::FanOutRequest;
use super::listing::{LONGEST_PAUSE, flush_words};

/// Takes the census for the only item of a proposal.
pub(super) async fn take(
    asking: &FanOutRequest,
    asked: &ProposalRequest,
    has_flushed: &Cell<bool>,
) -> Result<Census, CommandError> {
    match asked.items[0] {
        Item::Command {
            command, request, ..
        } if command.fan_out == FanOut::Stage => {
            asking.stage_census(command, asked.args(request)).await
        }
        Item::Command { command, .. } if command.fan_out == FanOut::Flush => {
            asking.census(Some(command), has_flushed).await
        }
        _ => asking.census(None, has_flushed).await,
    }
}

impl FanOutRequest {
    /// Takes a census. Open prefixes have no locks: a `flush` is done in them now, and any other
    /// request has to avoid them. A prefix that is closed afterwards changes the share of its home group.
    async fn census(
        &self,
        flush: Option<CommandRef>,
        has_flushed: &Cell<bool>,
    ) -> Result<Census, CommandError> {
        loop {
            let count = |_: &_, _| RequestBuf::of([&b"_COUNT"[..]]);
            let answers = self.listing(b"", count).await?;
            let open = answers.keys().copied().filter(|it| it.group().is_none());
            let open: BTreeSet<_> = open.collect();
            if let Some(flush) = flush.filter(|_| !open.is_empty()) {
                has_flushed.set(true);
                let words = |_: &_, _| flush_words(flush);
                let flushed = self.ask_all(&open, b"", &words).await?;
                let changed = flushed
                    .iter()
                    .find(|(of, it)| it.share != answers[*of].share);
                if let Some((_, answer)) = changed {
                    if Instant::now() >= self.deadline {
                        let prefix = answer.share.frozen.as_deref();
                        return Err(self.moving(prefix.unwrap_or_default()));
                    }
                    tokio::time::sleep(LONGEST_PAUSE).await;
                    continue;
                }
            }
            let shares = answers.iter();
            let shares = shares.filter_map(|(of, it)| Some((of.group()?, it.share.encode())));
            let avoided = open.into_iter().filter(|_| flush.is_none());
            let open_prefixes: Option<_> = avoided.map(|it| self.open_prefix(it)).collect();
            return Ok(Census {
                shares: shares.collect(),
                open_prefixes: open_prefixes.ok_or(HAS_OPEN_KEYS)?,
            });
        }
    }
}
