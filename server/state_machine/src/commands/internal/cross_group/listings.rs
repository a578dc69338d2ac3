//! KEYS, SCAN, DBSIZE and RANDOMKEY over all groups, as calls.
//!
//! Groups answer from their keyspace before the transaction, and the keys that it may have written
//! are examined one by one. The calls are not in the command table:
//!
//! - `_RANGE from to option..` lists the living keys at these positions, with the options of SCAN.
//! - `_OTHERS key..` counts all keys but these.

use std::collections::BTreeSet;
use std::ops::Range;

use bailiwick_authority::transactions::{CallReply, Key, KeyCall};
use bailiwick_frame::{Args, Encoder, Protocol, ReplyRef, RequestBuf};
use bailiwick_ids::GroupId;
use bailiwick_keyspace::Keyspace;

use super::router::{RoutedCommand, RoutedReply};
use crate::commands::glob::Glob;
use crate::commands::internal::authority::{MALFORMED, number};
use crate::commands::scan::{POSITIONS, ScanOptions, Walk, parse_cursor, write_head};
use crate::commands::{Command, CommandError, FanOut};

const RANGE: &[u8] = b"_RANGE";
const OTHERS: &[u8] = b"_OTHERS";

/// A page of SCAN examines a segment of every table, and a spread prefix has hundreds of tables. So it
/// has at least this fraction of all keys, up to a size that Lua can still `unpack`.
const LEAST_PAGE_DIVISOR: u64 = 32;
const MAX_WIDENED_PAGE_KEYS: u64 = 2048;

/// Keys in the order of their positions.
type ListedKeys = BTreeSet<(u64, Key)>;

/// Whether a command lists, counts or samples the keys of a database.
#[must_use]
pub fn is_listing(command: &Command) -> bool {
    matches!(
        command.fan_out,
        FanOut::Keys | FanOut::Scan | FanOut::Count | FanOut::Random
    )
}

/// What all keys begin with that a command about all keys can concern.
#[must_use]
pub fn listed_head<'a>(command: &Command, args: Args<'a>) -> &'a [u8] {
    match command.fan_out {
        FanOut::Keys => Glob::new(args.arg(1)).head(),
        FanOut::Scan => ScanOptions::parse(args, 2, Walk::Keys).map_or(b"", |it| it.head()),
        _ => b"",
    }
}

/// Whether a key that begins with `head` can be under one of these prefixes.
#[must_use]
pub fn reaches_any(head: &[u8], prefixes: &[Key]) -> bool {
    (prefixes.iter()).any(|it| it.starts_with(head) || head.starts_with(it))
}

pub(super) fn is_listing_call(call: &KeyCall) -> bool {
    matches!(call.words.first().map(Vec::as_slice), Some(RANGE | OTHERS))
}

pub(super) fn names_in(reply: &[u8]) -> impl Iterator<Item = &[u8]> {
    let elements = ReplyRef::elements(reply).unwrap_or_default();
    elements.into_iter().filter_map(ReplyRef::bulk)
}

/// The keys that the listings among these calls have found.
pub(super) fn listed_keys<'a>(
    calls: &'a [KeyCall],
    replies: &'a [CallReply],
) -> impl Iterator<Item = &'a [u8]> {
    let listings = calls.iter().zip(replies).filter(|it| is_listing_call(it.0));
    listings.flat_map(|(_, answer)| names_in(&answer.reply))
}

/// Answers `_RANGE` or `_OTHERS`.
pub(super) fn run_listing(
    group: &Keyspace,
    now_ms: i64,
    call: &KeyCall,
) -> Result<CallReply, CommandError> {
    let request = RequestBuf::of(call.words.iter().map(Vec::as_slice));
    let (args, database, mut answer) = (request.get(0), call.database, CallReply::default());
    // The group may have missed an increase of the number of databases.
    let has_database = database < group.databases();
    let mut out = Encoder::new(&mut answer.reply, Protocol::Resp2);
    match args.get(0) {
        Some(OTHERS) if !has_database => out.integer(0),
        Some(OTHERS) => {
            let named = args
                .from(1)
                .iter()
                .filter_map(|key| group.entry(database, key));
            out.integer(group.len_of(database).saturating_sub(named.count()) as i64);
        }
        Some(RANGE) if args.len() >= 3 => {
            let positions: Range<u64> = number(args, 1)?..number(args, 2)?;
            let (options, mut found) =
                (ScanOptions::parse(args, 3, Walk::Keys)?, ListedKeys::new());
            for table in group
                .tables_of(database)
                .filter(|it| has_database && !it.is_empty())
            {
                table.visit_positions(positions.clone(), |position, entry| {
                    if options.wants(&entry) && !entry.is_expired(now_ms) {
                        found.insert((position, entry.key().into()));
                    }
                });
            }
            out.array(found.len());
            found.iter().for_each(|it| out.bulk(&it.1));
        }
        _ => return Err(MALFORMED),
    }
    Ok(answer)
}

/// The number of positions that have about `wanted` of `all` keys. A page of fixed positions keeps
/// its cursor when other keys come and go.
fn width_for(wanted: usize, all: u64) -> u64 {
    let width = (u128::from(POSITIONS) * wanted as u128).div_ceil(all.max(1).into());
    width.min(POSITIONS.into()) as u64
}

impl RoutedCommand<'_, '_> {
    pub(super) fn list(&mut self, command: &Command, args: Args<'_>) -> RoutedReply {
        let census = self
            .router
            .source
            .listing(self.template.database, listed_head(command, args));
        let (groups, all) = census.map_err(|it| self.router.stop(it))?;
        let (cursor, found) = match command.fan_out {
            FanOut::Count => return self.count_keys(&groups),
            FanOut::Random => return self.random_key(&groups, all),
            FanOut::Keys => (
                None,
                self.keys_in(&groups, 0..POSITIONS, &[b"MATCH", args.arg(1)])?,
            ),
            _ => {
                let from = parse_cursor(args.arg(1))?.min(POSITIONS);
                let count = ScanOptions::parse(args, 2, Walk::Keys)?.count;
                let least = MAX_WIDENED_PAGE_KEYS.min(all / LEAST_PAGE_DIVISOR);
                let width = width_for(count.max(least as usize), all);
                let (to, options) = (
                    POSITIONS.min(from + width),
                    Vec::from_iter(args.from(2).iter()),
                );
                (
                    Some(to % POSITIONS),
                    self.keys_in(&groups, from..to, &options)?,
                )
            }
        };
        Ok(self.encode(|out| {
            match cursor {
                Some(cursor) => write_head(cursor, found.len(), out),
                None => out.array(found.len()),
            }
            found.iter().for_each(|it| out.bulk(&it.1));
        }))
    }

    /// `None` if the key is absent now.
    fn type_of(&mut self, key: &[u8]) -> Result<Option<Vec<u8>>, CommandError> {
        let reply = self.piece(&[b"TYPE", key])?;
        Ok(match ReplyRef::only(&reply) {
            Some(ReplyRef::Simple(name)) if name != b"none" => Some(name.to_vec()),
            _ => None,
        })
    }

    fn count_keys(&mut self, groups: &[GroupId]) -> RoutedReply {
        let (written, mut count) = (self.router.written_in(&(0..POSITIONS)), 0);
        for group in groups {
            let words = std::iter::once(OTHERS).chain(written.iter().map(|it| &*it.1));
            count += ReplyRef::integer(&self.call(*group, words)?).unwrap_or(0);
        }
        for (_, key) in &written {
            count += i64::from(self.type_of(key)?.is_some());
        }
        Ok(self.encode(|out| out.integer(count)))
    }

    fn keys_in(
        &mut self,
        groups: &[GroupId],
        positions: Range<u64>,
        options: &[&[u8]],
    ) -> Result<ListedKeys, CommandError> {
        let (from, to) = (positions.start.to_string(), positions.end.to_string());
        let head = [RANGE, from.as_bytes(), to.as_bytes()];
        let request = RequestBuf::of(head.iter().chain(options).copied());
        let options = ScanOptions::parse(request.get(0), head.len(), Walk::Keys)?;
        let mut found = ListedKeys::new();
        for group in groups {
            let reply = self.call(*group, request.get(0).iter())?;
            let placed =
                names_in(&reply).map(|key| (self.ctx.keyspace.position_of(key), Key::from(key)));
            found.extend(placed);
        }
        // A lent key may have expired since its group listed it.
        found.retain(|(_, key)| {
            let entry = self.ctx.keyspace.entry(self.template.database, key);
            entry.is_none_or(|it| !it.is_expired(self.ctx.now_ms))
        });
        for written in self.router.written_in(&positions) {
            let key = &*written.1;
            match options.matches(key)
                && self.type_of(key)?.is_some_and(|it| options.wants_type(&it))
            {
                true => found.insert(written),
                false => found.remove(&written),
            };
        }
        Ok(found)
    }

    fn random_key(&mut self, groups: &[GroupId], all: u64) -> RoutedReply {
        let (start, mut width) = (self.template.seed % POSITIONS, width_for(1, all));
        for (mut from, end) in [(start, POSITIONS), (0, start)] {
            while from < end {
                let to = end.min(from + width);
                if let Some((_, key)) = self.keys_in(groups, from..to, &[])?.pop_first() {
                    return Ok(self.encode(|out| out.bulk(&key)));
                }
                (from, width) = (to, width * 2);
            }
        }
        Ok(self.encode(|out| out.null()))
    }
}
