//! `_CALLS head numkeys key.. word..`: the calls that joint steps have made in one shard.
//!
//! It replies with a digest of their replies, by which its sender checks that they are those of the run.

use bailiwick_authority::transactions::{
    CallReply, CallingItem, CallsHead, Key, KeyCall, TransactionId,
};
use bailiwick_frame::{Args, Encoder, RequestBuf};
use bailiwick_keyspace::codec::Reader;
use bailiwick_keyspace::{Entry, Keyspace};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::ShardCalls;
use crate::commands::internal::authority::{MALFORMED, number};
use crate::commands::internal::cross_group::calls::{callable, run_like};
use crate::commands::internal::cross_group::part::KEYS_AT;
use crate::commands::internal::feeds::{self, NewStates};
use crate::commands::pages::{PageRequest, visit_requests};
use crate::commands::{CommandError, CommandRef, Outcome, WriteContext};
use crate::waiters::WaiterId;

/// The calls that a shard is going to log.
#[derive(Default)]
pub(super) struct CallLog {
    head: CallsHead,
    words: Vec<Vec<u8>>,
    digest: u64,
    /// The number of calls that belong to no item yet.
    open_calls: usize,
}

/// A call of `_CALLS`, checked.
struct ParsedCall<'a> {
    /// Without words.
    template: KeyCall,
    command: CommandRef,
    args: Args<'a>,
}

impl CallLog {
    pub(super) fn add(&mut self, mut call: KeyCall, answer: &CallReply) {
        let count = call.words.len();
        self.words.append(&mut call.words);
        self.head.calls.push((call, count));
        self.open_calls += 1;
        self.digest = xxh3_64_with_seed(&answer.reply, self.digest);
    }

    /// Makes an item of the calls since the last one.
    pub(super) fn end_item(
        &mut self,
        serial: usize,
        across: Option<TransactionId>,
        served: Option<WaiterId>,
    ) {
        if let calls @ 1.. = std::mem::take(&mut self.open_calls) {
            let waiter = served.map(|id| {
                let mut encoded = Vec::new();
                id.put(&mut encoded);
                encoded
            });
            self.head.items.push(CallingItem {
                serial,
                calls,
                across,
                waiter,
            });
        }
    }

    pub(super) fn finish(mut self, mut keys: Vec<Key>, told_us: Option<i64>) -> ShardCalls {
        keys.sort_unstable();
        self.head.told_us = told_us;
        let (head, count) = (self.head.encode(), keys.len().to_string());
        let first: [&[u8]; 3] = [b"_CALLS", &head, count.as_bytes()];
        let words = (first.into_iter())
            .chain(keys.iter().map(|it| &**it))
            .chain(self.words.iter().map(Vec::as_slice));
        ShardCalls {
            request: RequestBuf::of(words),
            keys,
            digest: self.digest as i64,
        }
    }
}

/// Returns the calls, and the rest of the head.
fn parse<'a>(
    args: Args<'a>,
    keyspace: &Keyspace,
) -> Result<(Vec<ParsedCall<'a>>, CallsHead), CommandError> {
    let mut head = CallsHead::decode(args.arg(1)).ok_or(MALFORMED)?;
    let mut start = KEYS_AT.saturating_add(number(args, 2)?);
    let mut calls = Vec::with_capacity(head.calls.len());
    for (template, count) in std::mem::take(&mut head.calls) {
        let end = start.saturating_add(count);
        if count == 0 || end > args.len() || template.database >= keyspace.databases() {
            return Err(MALFORMED);
        }
        let args = args.from(std::mem::replace(&mut start, end)).before(count);
        calls.push(ParsedCall {
            template,
            command: callable(args)?,
            args,
        });
    }
    Ok((calls, head))
}

pub(in crate::commands::internal::cross_group) fn apply_calls(
    ctx: &mut WriteContext<'_>,
    args: Args<'_>,
    out: &mut Encoder<'_>,
) -> Outcome {
    let (calls, head) = parse(args, ctx.keyspace)?;
    if let Some(told_us) = head.told_us {
        ctx.scripts.untell_time(told_us);
    }
    // The run has bounded their growth, and the other shards apply their calls in any case.
    let growth_left = std::mem::replace(ctx.growth_left, u64::MAX);
    let digest = run_items(ctx, &calls, &head.items);
    *ctx.growth_left = growth_left;
    out.integer(digest? as i64);
    Ok(())
}

/// Runs all calls, and returns the digest of their replies. Below level 9, no call belongs to an item.
fn run_items(
    ctx: &mut WriteContext<'_>,
    mut calls: &[ParsedCall<'_>],
    items: &[CallingItem],
) -> Result<u64, CommandError> {
    let (counters, mut digest) = (ctx.counters, 0);
    let mut run = |ctx: &mut WriteContext<'_>, calls: &[ParsedCall<'_>]| {
        calls.iter().try_fold(Vec::new(), |_, call| {
            let answer = run_like(ctx, &call.template, &call.command, call.args)?;
            digest = xxh3_64_with_seed(&answer.reply, digest);
            Ok::<_, CommandError>(answer.reply)
        })
    };
    for item in items {
        let own = calls.split_off(..item.calls).ok_or(MALFORMED)?;
        let waiter = item
            .waiter
            .as_deref()
            .map(|it| WaiterId::take(&mut Reader::new(it)));
        let waiter = waiter.transpose().map_err(|_| MALFORMED)?;
        counters.begin_item(item.serial);
        let author = counters.key_changes.author();
        (counters.key_changes).set_author(waiter.map_or(author, WaiterId::author));
        let last_reply = run(ctx, own);
        counters.key_changes.set_author(author);
        let last_reply = last_reply?;
        if let Some(id) = waiter {
            (ctx.waiters).finish(id, last_reply.into(), &mut ctx.keyspace.awaited);
        }
        feeds::append_item(ctx, item.across, NewStates::new());
        counters.effects.end_item();
    }
    run(ctx, calls)?;
    Ok(digest)
}

/// Like [`visit_requests`], for the calls of `_CALLS`.
pub(crate) fn visit_logged_calls(
    keyspace: &Keyspace,
    args: Args<'_>,
    visit: &mut dyn FnMut(&Entry, PageRequest<'_>),
) {
    for call in parse(args, keyspace).into_iter().flat_map(|it| it.0) {
        let database = call.template.database;
        visit_requests(keyspace, database, &call.command, call.args, visit);
    }
}
