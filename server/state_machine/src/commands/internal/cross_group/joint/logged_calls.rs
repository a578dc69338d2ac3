//! `_CALLS head numkeys key.. word..`: the calls that joint steps have made in one shard.
//!
//! It replies with a digest of their replies, by which its sender checks that they are those of the run.

use bailiwick_authority::transactions::{CallReply, CallsHead, Key, KeyCall};
use bailiwick_frame::{Args, Encoder, RequestBuf};
use bailiwick_keyspace::{Entry, Keyspace};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::ShardCalls;
use crate::commands::internal::authority::{MALFORMED, number};
use crate::commands::internal::cross_group::calls::{callable, run_like};
use crate::commands::internal::cross_group::part::KEYS_AT;
use crate::commands::pages::{PageRequest, visit_requests};
use crate::commands::{CommandError, CommandRef, Outcome, WriteContext};

/// The calls that a shard is going to log.
#[derive(Default)]
pub(super) struct CallLog {
    head: CallsHead,
    words: Vec<Vec<u8>>,
    digest: u64,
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
        self.digest = xxh3_64_with_seed(&answer.reply, self.digest);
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

/// Returns the calls, and the time that their scripts have read.
fn parse<'a>(
    args: Args<'a>,
    keyspace: &Keyspace,
) -> Result<(Vec<ParsedCall<'a>>, Option<i64>), CommandError> {
    let head = CallsHead::decode(args.arg(1)).ok_or(MALFORMED)?;
    let mut start = KEYS_AT.saturating_add(number(args, 2)?);
    let mut calls = Vec::with_capacity(head.calls.len());
    for (template, count) in head.calls {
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
    Ok((calls, head.told_us))
}

pub(in crate::commands::internal::cross_group) fn apply_calls(
    ctx: &mut WriteContext<'_>,
    args: Args<'_>,
    out: &mut Encoder<'_>,
) -> Outcome {
    let (calls, told_us) = parse(args, ctx.keyspace)?;
    if let Some(told_us) = told_us {
        ctx.scripts.untell_time(told_us);
    }
    // The run has bounded their growth, and the other shards apply their calls in any case.
    let growth_left = std::mem::replace(ctx.growth_left, u64::MAX);
    let digest = calls.iter().try_fold(0, |digest, call| {
        let answer = run_like(ctx, &call.template, &call.command, call.args)?;
        Ok::<_, CommandError>(xxh3_64_with_seed(&answer.reply, digest))
    });
    *ctx.growth_left = growth_left;
    out.integer(digest? as i64);
    Ok(())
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
