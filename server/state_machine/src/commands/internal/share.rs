//! One group's part of commands on the keys of all groups: `_SCAN`, `_COUNT`, `_RANDOMKEY` and
//! `_FLUSH`.
//!
//! Nodes send these to each other; clients cannot use them (`Flag::Internal`). Replies are bulk
//! strings that begin with the group's [`Share`], by which the requesting node sees whether the
//! answers of all groups fit together. The commands have no keys, so the fence lets them pass; the
//! share says which prefixes the group does not serve.
//!
//! A client has its reply to a transaction across groups before all groups have applied it. So a
//! listing that may concern locked keys ends with [`ListingLocks`], and `_FLUSH` is not served while
//! any key is locked.

use std::borrow::Cow;

use bailiwick_authority::authority::{NotServed, Share};
use bailiwick_authority::transactions::DatabaseChange;
use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::Entry;
use bailiwick_keyspace::codec::{DecodeError, Reader, put_bytes, put_varint};
use bailiwick_keyspace::injected_bug::{self, InjectedBug};

use crate::commands::flags::{FOR_CLIENT, INTERNAL, READONLY, WRITE};
use crate::commands::redis::listing;
use crate::commands::scan::{ScanOptions, Walk, parse_cursor};
use crate::commands::{
    Change, Command, CommandError, DEFAULT, Family, Flag, Group, Outcome, Pages, ReadContext,
    Returns, WriteContext,
};

/// Number of keys visited per step, so that a page ends soon after it has become large.
const STEP: usize = 512;
/// Total size of keys in bytes at which a page ends.
const PAGE_TARGET_BYTES: usize = 1 << 20;

const ROW: Family = Family {
    arity: 1,
    flags: READONLY | INTERNAL | FOR_CLIENT,
    group: Group::Cluster,
    since: "0.1.0",
    ..DEFAULT
};

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "_scan",
        arity: -2,
        flags: ROW.flags | Flag::Share as u64,
        complexity: "O(N) where N is COUNT",
        summary: "Lists some of the group's keys with their positions.",
        syntax: "position [MATCH pattern] [COUNT count] [TYPE type]",
        ..ROW.read(Returns::Part, Pages::None, scan)
    },
    Command {
        name: "_count",
        summary: "Counts the group's keys in the database.",
        ..ROW.read(Returns::Part, Pages::None, count)
    },
    Command {
        name: "_randomkey",
        summary: "Picks one of the group's keys at random.",
        ..ROW.read(Returns::Part, Pages::None, listing::randomkey)
    },
    Command {
        name: "_flush",
        arity: 2,
        flags: WRITE | INTERNAL | FOR_CLIENT | Flag::Share as u64,
        summary: "Removes the group's keys of one database or of all, unless some are frozen or locked.",
        syntax: "DB | ALL",
        ..ROW.write(Change::Removes, Returns::Short, Pages::None, flush)
    },
];

/// Keys of a group, starting at a position.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// Position of the next page; 0 if there is none.
    pub next: u64,
    /// The keys with their positions, which are below `next` unless that is 0.
    pub keys: Vec<(u64, Vec<u8>)>,
}

impl Page {
    /// Encodes the page for the requesting node.
    pub fn put(&self, out: &mut Vec<u8>) {
        put_varint(out, self.next);
        put_varint(out, self.keys.len() as u64);
        for (position, key) in &self.keys {
            put_varint(out, *position);
            put_bytes(out, key);
        }
    }

    /// Decodes the output of [`Page::put`], leaving the bytes after it.
    ///
    /// # Errors
    /// Fails if the bytes are anything else.
    pub fn take(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut page = Self {
            next: reader.varint()?,
            keys: Vec::new(),
        };
        for _ in 0..reader.length()? {
            let position = reader.varint()?;
            page.keys.push((position, reader.string()?.to_vec()));
        }
        Ok(page)
    }
}

/// The locked keys that the answer to `_SCAN` or `_COUNT` may be wrong about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListingLocks {
    /// Log time of the oldest lock on such a key.
    pub oldest_ms: u64,
    /// That key.
    pub key: Vec<u8>,
    /// Log time of the group's newest lock. No later one belongs to an attempt that is prepared now.
    pub newest_ms: u64,
}

impl ListingLocks {
    pub(crate) fn of(ctx: &ReadContext<'_>, is_listed: impl Fn(&[u8]) -> bool) -> Option<Self> {
        let parts = || ctx.authority.transactions.prepared().map(|it| it.1);
        let found = parts().filter_map(|it| Some((it.since_ms, it.find_key(&is_listed)?)));
        let (oldest_ms, key) = found.min()?;
        Some(Self {
            oldest_ms: oldest_ms.unsigned_abs(),
            key: key.to_vec(),
            newest_ms: parts().map(|it| it.since_ms).max()?.unsigned_abs(),
        })
    }

    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        put_varint(out, self.oldest_ms);
        put_bytes(out, &self.key);
        put_varint(out, self.newest_ms);
    }

    /// Finds them in what follows the share of an answer: behind the number of keys and a page.
    #[must_use]
    pub fn find(answer: &[u8]) -> Option<Self> {
        let mut reader = Reader::new(answer);
        let (_keys, _next) = (reader.varint().ok()?, reader.varint().ok()?);
        for _ in 0..reader.length().ok()? {
            let (_position, _key) = (reader.varint().ok()?, reader.string().ok()?);
        }
        Some(Self {
            oldest_ms: reader.varint().ok()?,
            key: reader.string().ok()?.to_vec(),
            newest_ms: reader.varint().ok()?,
        })
    }
}

/// The arguments of a SCAN.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScanRequest<'a> {
    /// Position to start from.
    pub cursor: u64,
    /// Approximate number of keys to return.
    pub count: usize,
    /// Common beginning of all matching keys; empty if unknown.
    pub head: &'a [u8],
}

/// Parses the arguments of SCAN.
///
/// # Errors
/// Returns the errors of SCAN.
pub fn scan_request(args: Args<'_>) -> Result<ScanRequest<'_>, CommandError> {
    let cursor = parse_cursor(args.arg(1))?;
    let options = ScanOptions::parse(args, 2, Walk::Keys)?;
    Ok(ScanRequest {
        cursor,
        count: options.count,
        head: options.head(),
    })
}

fn scan(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let options = ScanOptions::parse(args, 2, Walk::Keys)?;
    let mut reply = share_of(ctx, options.head());
    let first = parse_cursor(args.arg(1))?;
    let mut page = Page {
        next: first,
        keys: Vec::new(),
    };
    let (mut left, mut bytes) = (options.count, 0);
    loop {
        let step = left.min(STEP);
        let visit = |entry: Cow<'_, Entry>| {
            if options.wants(&entry) && !entry.is_expired(ctx.now_ms) {
                let key = entry.key();
                bytes += key.len();
                page.keys
                    .push((ctx.keyspace.position_of(key), key.to_vec()));
            }
        };
        let from = page.next;
        page.next = ctx
            .keyspace
            .scan(ctx.database, from, step, options.head(), visit);
        left -= step;
        if page.next == 0 || left == 0 || bytes >= PAGE_TARGET_BYTES {
            break;
        }
    }
    put_varint(&mut reply, ctx.keyspace.len_of(ctx.database) as u64);
    page.put(&mut reply);
    let positions = first..=page.next.wrapping_sub(1);
    let is_listed =
        |key: &[u8]| options.matches(key) && positions.contains(&ctx.keyspace.position_of(key));
    if let Some(locks) = ListingLocks::of(ctx, is_listed) {
        locks.put(&mut reply);
    }
    out.bulk(&reply);
    Ok(())
}

fn count(ctx: &ReadContext<'_>, _: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let mut reply = share_of(ctx, b"");
    put_varint(&mut reply, ctx.keyspace.len_of(ctx.database) as u64);
    if let Some(locks) = ListingLocks::of(ctx, |_| true) {
        Page::default().put(&mut reply);
        locks.put(&mut reply);
    }
    out.bulk(&reply);
    Ok(())
}

fn flush(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let share = Share::of(ctx.authority, b"");
    if share.frozen.is_none() && !injected_bug::is_on(InjectedBug::FlushForgotten) {
        // A prepared write would come back after the flush. No new ones come until this is repeated.
        if !ctx.authority.transactions.drain(b"", ctx.now_ms) {
            let locks = ListingLocks::of(&ctx.reader(), |_| true);
            let key = locks.map(|it| it.key).unwrap_or_default();
            return Err(CommandError::NotServed(Box::new(NotServed::Locked { key })));
        }
        let change = match args.arg(1) {
            b"ALL" => DatabaseChange::ClearAll,
            _ => DatabaseChange::Clear(ctx.database),
        };
        crate::commands::redis::flush::apply(ctx, change);
    }
    out.bulk(&share.encode());
    Ok(())
}

fn share_of(ctx: &ReadContext<'_>, head: &[u8]) -> Vec<u8> {
    Share::of(ctx.authority, head).encode()
}

#[cfg(test)]
mod tests {
    use bailiwick_frame::ReplyRef;
    use bailiwick_frame::{Limits, Parser, Requests};
    use proptest::prelude::*;

    use super::*;
    use crate::commands::testing::{Fixture, run, run_raw};

    fn page_of(reply: &[u8]) -> (Share, u64, Page) {
        let mut reader = Reader::new(ReplyRef::bulk(reply).expect("a bulk string"));
        let share = Share::take(&mut reader).expect("a share");
        let keys = reader.varint().expect("a number");
        let page = Page::take(&mut reader).expect("a page");
        assert!(reader.is_done());
        (share, keys, page)
    }

    #[test]
    fn pages_follow_one_another_in_the_order_of_positions() {
        let mut fixture = Fixture::default();
        for i in 0..500 {
            run(
                &mut fixture,
                &format!("SET {}:{i} x", if i % 5 == 0 { "eu" } else { "us" }),
            );
        }
        let (mut from, mut seen) = (0, Vec::new());
        loop {
            let reply = run_raw(&mut fixture, &format!("_SCAN {from} MATCH eu:* COUNT 9"));
            let (share, keys, page) = page_of(&reply);
            assert_eq!(
                (share.head, keys),
                (bailiwick_authority::authority::Head::Here, 500)
            );
            let limit = if page.next == 0 { u64::MAX } else { page.next };
            assert!(page.keys.iter().all(|(at, _)| (from..limit).contains(at)));
            seen.extend(page.keys.into_iter().map(|(_, key)| key));
            if page.next == 0 {
                break;
            }
            from = page.next;
        }
        seen.sort();
        seen.dedup();
        assert_eq!(seen.len(), 100);
        assert!(seen.iter().all(|key| key.starts_with(b"eu:")));
    }

    #[test]
    fn a_page_of_long_keys_ends_early() {
        let mut fixture = Fixture::default();
        let long = "x".repeat(4000);
        for i in 0..2000 {
            run(&mut fixture, &format!("SET {long}{i} x"));
        }
        let (_, _, page) = page_of(&run_raw(&mut fixture, "_SCAN 0 COUNT 100000"));
        assert_ne!(page.next, 0);
        assert!(page.keys.len() < 1500, "{} keys", page.keys.len());
    }

    #[test]
    fn a_flush_says_what_was_served() {
        let mut fixture = Fixture::default();
        for database in [0, 1] {
            fixture.database = database;
            run(&mut fixture, "MSET a 1 b 2");
        }
        let reply = run_raw(&mut fixture, "_FLUSH DB");
        let mut reader = Reader::new(ReplyRef::bulk(&reply).expect("a bulk string"));
        assert!(Share::take(&mut reader).is_ok() && reader.is_done());
        assert_eq!(fixture.keyspace.len(), 2);
        run(&mut fixture, "_FLUSH ALL");
        assert!(fixture.keyspace.is_empty());
    }

    #[test]
    fn the_request_of_a_scan_has_a_head_where_its_pattern_has_one() {
        let heads = [
            ("SCAN 5 COUNT 7", &b""[..], 7),
            ("SCAN 5 MATCH *eu", b"", 10),
            ("SCAN 5 MATCH eu:[ab]*", b"eu:", 10),
            ("SCAN 5 MATCH {eu}* TYPE string", b"{eu}", 10),
        ];
        for (line, head, count) in heads {
            let mut buffer = format!("{line}\r\n").into_bytes();
            let mut requests = Requests::default();
            let limits = Limits::default();
            let parsed = Parser::default().parse(&mut buffer, &limits, 1, &mut requests);
            parsed.expect("a request");
            let cursor = 5;
            let expected = ScanRequest {
                cursor,
                count,
                head,
            };
            assert_eq!(
                scan_request(requests.args(0, &buffer)),
                Ok(expected),
                "{line}"
            );
        }
    }

    proptest! {
        #[test]
        fn a_page_survives_the_way_to_another_node(
            next in any::<u64>(),
            keys in prop::collection::vec((any::<u64>(), prop::collection::vec(any::<u8>(), 0..9)), 0..9),
            cut in any::<usize>(),
        ) {
            let page = Page { next, keys };
            let mut bytes = Vec::new();
            page.put(&mut bytes);
            let mut reader = Reader::new(&bytes);
            prop_assert_eq!(Page::take(&mut reader), Ok(page));
            prop_assert!(reader.is_done());
            prop_assert!(Page::take(&mut Reader::new(&bytes[..cut % bytes.len()])).is_err());
        }

        #[test]
        fn no_bytes_make_the_reader_of_pages_panic(bytes in prop::collection::vec(any::<u8>(), 0..60)) {
            let _ = Page::take(&mut Reader::new(&bytes));
        }
    }
}
