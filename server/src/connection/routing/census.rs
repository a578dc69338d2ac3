//! Transactions about all keys: FLUSHALL, FLUSHDB and SWAPDB, also in a MULTI, and listings in a MULTI
//! or a script.
//!
//! They lock whole groups, so they begin with a listing that locks nothing, the *census*. It finds the
//! groups that have keys, and fails if one of them is lost or has a transaction in doubt.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Instant;

use bailiwick_cluster::transaction::{
    self, Census, Conclusion, Distance, GroupAccess, HAS_OPEN_KEYS,
};
use bailiwick_frame::RequestBuf;
use bailiwick_group::proposal::{Item, Proposal};
use bailiwick_state_machine::commands::{CommandError, CommandRef, FanOut};

use super::fan_out::FanOutRequest;
use super::listing::{LONGEST_PAUSE, flush_words};
use crate::worker::Worker;

/// Calls [`transaction::run`] with a way to take a census, which any script may turn out to need.
pub(super) async fn run<G: GroupAccess>(
    worker: &Rc<Worker>,
    groups: &G,
    proposal: &mut Proposal,
    met: Option<Vec<u8>>,
) -> Conclusion<G::Sent> {
    let asking = FanOutRequest::for_census(worker, &proposal.request);
    let flush = match proposal.request.items[0] {
        Item::Command { command, .. } if command.fan_out == FanOut::Flush => Some(command),
        _ => None,
    };
    let (has_census, has_flushed) = (Cell::new(false), Cell::new(false));
    let stage = match proposal.request.items[0] {
        Item::Command {
            command, request, ..
        } if command.fan_out == FanOut::Stage => Some((
            command,
            RequestBuf::of(proposal.request.args(request).iter()),
        )),
        _ => None,
    };
    let take_census = async || {
        has_census.set(true);
        match &stage {
            Some((command, words)) => Box::pin(asking.stage_census(*command, words.get(0))).await,
            None => Box::pin(asking.census(flush, &has_flushed)).await,
        }
    };
    let mut conclusion = transaction::run(groups, proposal, met, take_census).await;
    if !has_census.get() {
        return conclusion;
    }
    if has_flushed.get()
        && let Some((_, error)) = proposal.outcome.failures.pop()
    {
        proposal.outcome.replies.clear();
        proposal.outcome.answered = 0;
        let text = format!("{error}. But open prefixes may have been flushed");
        proposal.fail(&CommandError::composed(text));
    }
    // INFO and client tracking do not wait for locks. Within a region it costs little that they see
    // the change before the client has its reply.
    let mut involved = proposal.outcome.involved.iter();
    let is_near = involved.all(|it| groups.distance(*it) != Distance::Far);
    if let Some(releases) = conclusion.releases.take_if(|_| is_near) {
        releases.finish(groups, drop).await;
    }
    conclusion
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
