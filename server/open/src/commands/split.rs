//! Commands with several keys: one command for each key, and a way to combine the replies.

use std::collections::BTreeSet;

use bailiwick_frame::{Encoder, ErrorCode, ReplyRef};

use Access::{LenientRead, Read, Write};

pub(crate) struct Split {
    pub name: &'static str,
    /// The command for each key. Its replies must be in RESP2.
    pub part: &'static str,
    /// The number of arguments for each key.
    pub step: usize,
    pub access: Access,
    combine: Combine,
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Access {
    Read,
    /// A read for which a key of another type is absent.
    LenientRead,
    Write,
}

type Combine = fn(&[Vec<u8>], &mut Encoder<'_>);
type Members<'a> = BTreeSet<&'a [u8]>;

pub(super) const COMMANDS: &[Split] = &[
    Split::new("mget", "get", 1, LenientRead, values),
    Split::new("mset", "set", 2, Write, |_, out| out.ok()),
    Split::new("del", "del", 1, Write, sum),
    Split::new("unlink", "del", 1, Write, sum),
    Split::new("exists", "exists", 1, Read, sum),
    Split::new("touch", "exists", 1, Read, sum),
    Split::new("sunion", "smembers", 1, Read, |all, out| {
        sets(all, |a, b| &a | &b, out)
    }),
    Split::new("sinter", "smembers", 1, Read, |all, out| {
        sets(all, |a, b| &a & &b, out)
    }),
    Split::new("sdiff", "smembers", 1, Read, |all, out| {
        sets(all, |a, b| &a - &b, out)
    }),
];

impl Split {
    const fn new(
        name: &'static str,
        part: &'static str,
        step: usize,
        access: Access,
        combine: Combine,
    ) -> Self {
        Self {
            name,
            part,
            step,
            access,
            combine,
        }
    }

    pub(crate) fn reply(&self, parts: &[Vec<u8>], out: &mut Encoder<'_>) {
        let is_failure = |part: &&Vec<u8>| {
            part.starts_with(b"-")
                && !(self.access == LenientRead
                    && ErrorCode::of_reply(part) == Some(ErrorCode::WrongType))
        };
        let Some(failure) = parts.iter().find(is_failure) else {
            return (self.combine)(parts, out);
        };
        if self.access == Write && parts.iter().any(|part| part != failure) {
            out.buffer()
                .extend_from_slice(b"-UNCERTAIN some keys may have been written; for another: ");
            out.buffer().extend_from_slice(&failure[1..]);
        } else {
            out.buffer().extend_from_slice(failure);
        }
    }
}

fn values(parts: &[Vec<u8>], out: &mut Encoder<'_>) {
    out.array(parts.len());
    for part in parts {
        match ReplyRef::bulk(part) {
            Some(value) => out.bulk(value),
            None => out.null(),
        }
    }
}

fn sum(parts: &[Vec<u8>], out: &mut Encoder<'_>) {
    out.integer(parts.iter().filter_map(|it| ReplyRef::integer(it)).sum());
}

fn sets<'a>(
    parts: &'a [Vec<u8>],
    operation: fn(Members<'a>, Members<'a>) -> Members<'a>,
    out: &mut Encoder<'_>,
) {
    let sets = parts
        .iter()
        .filter_map(|it| ReplyRef::elements(it))
        .map(Members::from_iter);
    let members = sets.reduce(operation).unwrap_or_default();
    out.set(members.len());
    for member in members {
        out.buffer().extend_from_slice(member);
    }
}
