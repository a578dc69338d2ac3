//! [`TriedCalls`]: what a group has replied, and the guesses that follow from it.

use std::collections::BTreeMap;

use bailiwick_authority::transactions::{CallReply, KeyCall};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::commands::find;

/// The last list of calls that a group has answered.
#[derive(Default)]
pub(super) struct TriedCalls {
    answered: Vec<(KeyCall, CallReply)>,
    /// Their indexes, by the [`likeness`] of one word and of two.
    alike: BTreeMap<u64, Vec<usize>>,
}

/// The position of one run in [`TriedCalls`].
#[derive(Default)]
pub(super) struct TriedCursor {
    next: usize,
    /// True once a call has differed, so that all further replies are guesses.
    pub(super) has_diverged: bool,
    /// By the [`likeness`] of two words.
    occurrences: BTreeMap<u64, usize>,
}

/// A hash of the protocol and the first words of a call.
fn likeness(call: &KeyCall, words: usize) -> u64 {
    let words = call.words.iter().take(words);
    words.fold(u64::from(call.is_resp3), |hash, it| {
        xxh3_64_with_seed(it, hash)
    })
}

impl TriedCalls {
    pub(super) fn new(answered: Vec<(KeyCall, CallReply)>) -> Self {
        let mut alike = BTreeMap::<u64, Vec<usize>>::new();
        for (at, (call, _)) in answered.iter().enumerate() {
            for words in [1, 2] {
                alike.entry(likeness(call, words)).or_default().push(at);
            }
        }
        Self { answered, alike }
    }

    /// The number of first calls that both have, and whether these have had other replies.
    pub(super) fn compare(&self, earlier: &Self) -> (usize, bool) {
        let pairs = self.answered.iter().zip(&earlier.answered);
        let mut common = pairs.take_while(|(new, old)| new.0 == old.0);
        let count = common.clone().count();
        (count, common.any(|(new, old)| new.1.reply != old.1.reply))
    }

    /// The reply to the next call of a run.
    pub(super) fn reply(&self, cursor: &mut TriedCursor, call: &KeyCall) -> CallReply {
        cursor.has_diverged |= self
            .answered
            .get(cursor.next)
            .is_none_or(|it| it.0 != *call);
        let with_key = likeness(call, 2);
        let occurrence = cursor.occurrences.entry(with_key).or_default();
        // Within the common prefix, this is the call itself.
        let same = self.alike.get(&with_key).and_then(|it| it.get(*occurrence));
        *occurrence += 1;
        cursor.next += 1;
        let similar = same.or_else(|| self.alike.get(&likeness(call, 1))?.last());
        similar.map_or_else(|| first_guess(call), |at| self.answered[*at].1.clone())
    }
}

/// A reply of the right type, with which most scripts go on.
pub(super) fn first_guess(call: &KeyCall) -> CallReply {
    let word = call.words.first().map_or(&[][..], Vec::as_slice);
    let reply: &[u8] = match find(word).map_or("", |it| it.name) {
        "get" | "hget" | "lindex" | "lmove" | "lmpop" | "lpop" | "lpos" | "rpop" | "rpoplpush"
        | "spop" | "xread" | "xreadgroup" | "zmpop" | "zrank" | "zscore" => match call.is_resp3 {
            true => b"_\r\n",
            false => b"$-1\r\n",
        },
        "hgetall" | "hkeys" | "hmget" | "hvals" | "lrange" | "mget" | "smembers" | "xpending"
        | "xrange" | "xrevrange" | "zpopmax" | "zpopmin" | "zrange" | "zrangebyscore"
        | "zrevrange" | "zrevrangebyscore" => b"*0\r\n",
        "type" => b"+none\r\n",

        _ => b":0\r\n",
    };
    CallReply {
        reply: reply.to_vec(),
        ..CallReply::default()
    }
}
