//! [`Sources`]: the keys from which a pop, a move or a read of streams takes what it replies with.
//!
//! With these, a node divides such a request among groups, so that no long list or stream is copied,
//! and finds out without the log which of its keys have something (`supplied`).

use std::ops::Range;

use bailiwick_frame::{Args, RequestBuf};
use bailiwick_ids::Level;
use bailiwick_keyspace::list::End;

use super::internal::block::{TOO_LONG, is_too_long};
use super::pop::Pop;
use super::redis::stream::id;
use super::redis::stream::read::ReadRequest;
use super::{Command, Group, Keys, Outcome, Split, timeout_of};
use bailiwick_ids::Feature;

/// Maximum size of all copies of the options, if a request is repeated for each of its streams.
const MAX_REPEATED_BYTES: usize = 4 << 20;
/// What a word takes beside its bytes.
const WORD_BYTES: usize = 16;

/// What a request does with its sources.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourceUse<'a> {
    /// It pops from the first list that exists.
    PopList,
    /// It pops from the first sorted set that exists.
    PopSortedSet,
    /// It moves an element of its only source to another list.
    Move { from: End, to: End },
    /// XREAD.
    Read,
    /// XREADGROUP.
    ReadGroup {
        group: &'a [u8],
        consumer: &'a [u8],
        /// False if it has a reply or an effect even without new entries.
        only_waits: bool,
        /// True if it has the option CLAIM.
        claims: bool,
    },
}

/// The sources of a request without errors in its syntax, numbered from 0.
#[derive(Clone)]
pub struct Sources<'a> {
    pub usage: SourceUse<'a>,
    args: Args<'a>,
    keys: Range<usize>,
    /// True if the argument before the keys is their number.
    is_counted: bool,
}

impl<'a> Sources<'a> {
    /// `None` for other commands, and for requests that fail whatever their keys hold.
    #[must_use]
    pub fn of(command: &Command, args: Args<'a>, now_ms: i64) -> Option<Self> {
        let usage = match (command.split, command.group) {
            (Split::Sources, Group::Stream) => use_of_streams(args, command.is_write(), now_ms)?,
            (Split::Sources, group) => match Pop::of(command, args)? {
                Pop {
                    from, to: Some(to), ..
                } => SourceUse::Move { from, to },
                _ if group == Group::List => SourceUse::PopList,
                _ => SourceUse::PopSortedSet,
            },
            _ => return None,
        };
        timeout_of(command, args, now_ms).transpose().ok()?;
        let mut indexes = command.keys.indexes(args);
        let first = indexes.next()?;
        let last = match usage {
            SourceUse::Move { .. } => first,
            _ => indexes.last().unwrap_or(first),
        };
        Some(Self {
            usage,
            args,
            keys: first..last + 1,
            is_counted: matches!(command.keys, Keys::Counted { .. }),
        })
    }

    /// The number of the last source.
    #[must_use]
    pub fn last(&self) -> usize {
        self.keys.len() - 1
    }

    /// The number of the source whose key is the argument at `index`.
    #[must_use]
    pub fn number_at(&self, index: usize) -> usize {
        index - self.keys.start
    }

    /// The key of a source.
    #[must_use]
    pub fn key(&self, number: usize) -> &'a [u8] {
        self.args.arg(self.keys.start + number)
    }

    /// Whether the request is short enough to be repeated for each source.
    #[must_use]
    pub fn is_divisible(&self) -> bool {
        let options = self.args.before(self.keys.start).iter();
        let bytes: usize = options.map(|word| word.len() + WORD_BYTES).sum();
        bytes.saturating_mul(self.keys.len()) <= MAX_REPEATED_BYTES
    }

    /// Checks that the request may wait.
    ///
    /// # Errors
    /// It is too long.
    pub fn check_waiting(&self) -> Outcome {
        match self.is_divisible() && !is_too_long(self.args) {
            true => Ok(()),
            false => Err(TOO_LONG),
        }
    }

    /// The words of XREAD or XREADGROUP for one of its streams.
    pub fn words_for_stream(&self, number: usize) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let options = self.args.before(self.keys.start).iter();
        options.chain([self.key(number), self.args.arg(self.keys.end + number)])
    }

    /// A request that does the same as this one, unless the sources up to `last` are all empty.
    #[must_use]
    pub fn request_up_to(&self, last: usize) -> RequestBuf {
        self.request_between(0, last)
    }

    /// Likewise, if the sources before `first` are empty.
    pub(super) fn request_between(&self, first: usize, last: usize) -> RequestBuf {
        let (args, keys) = (self.args, &self.keys);
        let word = |end| match end {
            End::Front => &b"LEFT"[..],
            End::Back => b"RIGHT",
        };
        match self.usage {
            SourceUse::Read | SourceUse::ReadGroup { .. } => RequestBuf::of(args.iter()),
            SourceUse::Move { from, to } => {
                RequestBuf::of([b"LMOVE", args.arg(1), args.arg(2), word(from), word(to)])
            }
            SourceUse::PopList | SourceUse::PopSortedSet => {
                let count = (last + 1 - first).to_string();
                let mut words: Vec<&[u8]> = args.before(keys.start).iter().collect();
                words.extend((first..=last).map(|number| self.key(number)));
                if self.is_counted {
                    words[keys.start - 1] = count.as_bytes();
                }
                words.extend(args.from(keys.end).iter());
                RequestBuf::of(words)
            }
        }
    }

    /// The request of XREAD with these IDs in place of its own.
    #[must_use]
    pub fn request_behind(&self, ids: &[&[u8]]) -> RequestBuf {
        let mut words: Vec<&[u8]> = self.args.before(self.keys.end).iter().collect();
        words.extend(ids);
        RequestBuf::of(words)
    }

    /// The `_SUPPLIED` that asks how many such requests a source can serve.
    #[must_use]
    pub fn supplied(&self, number: usize) -> [&'a [u8]; 4] {
        let (kind, argument): (&[u8], &[u8]) = match self.usage {
            SourceUse::PopList | SourceUse::Move { .. } => (b"list", b""),
            SourceUse::PopSortedSet => (b"zset", b""),
            SourceUse::Read => (b"stream", self.args.arg(self.keys.end + number)),
            SourceUse::ReadGroup { group, .. } => (b"group", group),
        };
        [b"_SUPPLIED", self.key(number), kind, argument]
    }

    /// The `_SUPPLIED` by which the request waits for a source, in a cluster of this level. One that
    /// claims also waits for entries that are given back.
    #[must_use]
    pub fn awaited(&self, number: usize, level: Level) -> [&'a [u8]; 4] {
        let [name, key, kind, argument] = self.supplied(number);
        let claims = matches!(self.usage, SourceUse::ReadGroup { claims: true, .. })
            && level.has(Feature::RETURNED_ENTRY_SUPPLY);
        [name, key, if claims { b"claim" } else { kind }, argument]
    }

    /// The `_INSPECT` that asks whether the request would pass over a source.
    #[must_use]
    pub fn inspection(&self, number: usize) -> RequestBuf {
        let [_, key, kind, argument] = self.supplied(number);
        let consumer: &[u8] = match self.usage {
            SourceUse::ReadGroup { consumer, .. } => consumer,
            _ => b"",
        };
        RequestBuf::of([b"_INSPECT", key, kind, argument, consumer])
    }
}

fn use_of_streams(args: Args<'_>, is_group: bool, now_ms: i64) -> Option<SourceUse<'_>> {
    let request = ReadRequest::parse(args, is_group, now_ms, Level::CURRENT).ok()?;
    let is_valid = |word: &[u8]| match word {
        b">" => is_group,
        b"$" | b"+" => !is_group,
        _ => id::strict(word, 0).is_ok(),
    };
    if !request.streams().all(|(_, word)| is_valid(word)) {
        return None;
    }
    let Some((group, consumer)) = request.group else {
        return Some(SourceUse::Read);
    };
    Some(SourceUse::ReadGroup {
        group,
        consumer,
        claims: request.min_idle_ms.is_some(),
        only_waits: request.may_block
            && request.min_idle_ms.is_none()
            && request.streams().all(|(_, word)| word == b">"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::lookup;
    use crate::commands::testing::with_args;

    /// The request up to its second source, or its only one.
    fn shortened(line: &str) -> Option<String> {
        with_args(line, |args| {
            let sources = Sources::of(&lookup(args).unwrap(), args, 0)?;
            let request = sources.request_up_to(sources.last().min(1));
            let words: Vec<_> = request.get(0).iter().map(String::from_utf8_lossy).collect();
            Some(words.join(" "))
        })
    }

    #[test]
    fn a_pop_loses_its_later_keys_and_nothing_else() {
        for (line, short) in [
            ("BRPOP a b c 1.5", "BRPOP a b 1.5"),
            ("LMPOP 3 a b c LEFT COUNT 7", "LMPOP 2 a b LEFT COUNT 7"),
            ("BZMPOP 0 3 a b c MAX", "BZMPOP 0 2 a b MAX"),
            ("BRPOPLPUSH a b 0", "LMOVE a b RIGHT LEFT"),
            ("XREAD STREAMS a b c 0 $ +", "XREAD STREAMS a b c 0 $ +"),
        ] {
            assert_eq!(shortened(line).as_deref(), Some(short));
        }
    }

    #[test]
    fn a_request_that_fails_anyway_has_no_sources() {
        for line in [
            "BLPOP a b -1",
            "LMPOP 2 a b UP",
            "ZMPOP 3 a b MIN",
            "BLMOVE a b LEFT DOWN 0",
            "XREAD STREAMS a b 0 >",
            "XREADGROUP GROUP g c STREAMS a b > $",
            "MGET a b",
        ] {
            assert_eq!(shortened(line), None, "{line}");
        }
    }
}
