//! The part of open prefixes in listings. Their answers take the form of a group's.
//!
//! A home group leaves its open prefixes out of its share, so the claim of the parent stays
//! unmatched until the prefix itself has answered. A node that has not heard of an open prefix, or of
//! its end, therefore repeats the listing instead of returning a wrong one.

use std::collections::BTreeSet;

use bailiwick_authority::authority::{Head, Share, served_hash};
use bailiwick_cluster::routing::fan_out::UNEXPECTED_REPLY;
use bailiwick_cluster::routing::listing::{ListingAnswer, parse_scan_reply};
use bailiwick_control::open::OpenSettings;
use bailiwick_directory::directory::OpenPrefixId;
use bailiwick_frame::{Args, ErrorCode, ReplyRef, RequestBuf, error_reason};
use bailiwick_group::proposal::Target;
use bailiwick_keyspace::KeyHash;
use bailiwick_keyspace::codec::put_varint;
use bailiwick_state_machine::commands::{CommandError, Page, scan_request};

use super::fan_out::{FanOutRequest, targets};

/// The cursor of an open prefix is a range: the upper bits of a key's hash. That of a client is a
/// position, which has more of them.
const RANGE_BITS: u32 = 12;
const POSITION_BITS: u32 = 46;
const RANGES: u64 = 1 << RANGE_BITS;

impl FanOutRequest {
    /// Returns the groups and open prefixes that this node lists for a head.
    pub(super) fn parts_with(&self, head: &[u8]) -> BTreeSet<Target> {
        let mut parts = targets(self.only.clone().unwrap_or_else(|| self.groups_with(head)));
        let Some(routes) = self.worker.node.core.routes() else {
            return parts;
        };
        let view = routes.view();
        let above = view.open().route(head);
        if above.is_some() {
            // No group is needed, so this works in a region that is cut off.
            parts.clear();
        }
        for (prefix, route) in view.open().under(head).chain(above) {
            let home = view.owner(prefix).1.group;
            if self.only.as_ref().is_none_or(|only| only.contains(&home)) {
                parts.insert(Target::Open(route));
            }
        }
        parts
    }

    /// The prefix of a part of a listing, if it is open.
    pub(super) fn open_prefix(&self, part: Target) -> Option<Box<[u8]>> {
        let view = self.worker.node.core.cluster_node()?.directory.view();
        let (_, record) = view
            .open()
            .records()
            .find(|(id, _)| Target::Open(*id) == part)?;
        Some(record.prefix[..].into())
    }

    /// Has an open prefix answer what a group is asked by `_SCAN`, `_COUNT` or `_FLUSH`.
    pub(super) async fn ask_open(
        &self,
        route: OpenPrefixId,
        head: &[u8],
        args: Args<'_>,
    ) -> Result<ListingAnswer, CommandError> {
        let (prefix, mut share, seed) = self.share_of(route, head).ok_or(UNEXPECTED_REPLY)?;
        let ask = async |name: &[u8]| self.ask(Target::Open(route), &RequestBuf::of([name])).await;
        let rest = match (args.arg(0), args.get(1)) {
            (b"_SCAN", _) => self.open_page(route, args, seed).await,
            // It has no staged keys, so only its share is needed.
            (b"_STAGED", _) => Ok(Vec::new()),
            (b"_FLUSH", Some(b"ALL")) => ask(b"FLUSHALL").await,
            (b"_FLUSH", _) => ask(b"FLUSHDB").await,
            _ => ask(b"DBSIZE").await.and_then(|reply| {
                let mut rest = Vec::new();
                put_varint(
                    &mut rest,
                    ReplyRef::integer(&reply)
                        .ok_or(UNEXPECTED_REPLY)?
                        .unsigned_abs(),
                );
                Ok(rest)
            }),
        };
        let rest = rest.or_else(|error| match error.code() {
            ErrorCode::TryAgain => {
                share.frozen = Some(prefix);
                Ok(Vec::new())
            }
            ErrorCode::ClusterDown => Err(CommandError::composed(format!(
                "CLUSTERDOWN Prefix '{}' has too few nodes within reach, so {}: {}",
                prefix.escape_ascii(),
                self.shortfall,
                error_reason(&error.to_string())
            ))),
            _ => Err(error),
        })?;
        Ok(ListingAnswer { share, rest })
    }

    /// Returns a key of an open prefix, from the first range with keys behind a random one.
    pub(super) async fn random_open_key(
        &self,
        route: OpenPrefixId,
        draw: u64,
    ) -> Result<Option<Vec<u8>>, CommandError> {
        for start in [draw % RANGES, 0] {
            let mut range = Some(start);
            while let Some(from) = range {
                let words = RequestBuf::of([&b"SCAN"[..], from.to_string().as_bytes()]);
                let reply = self.ask(Target::Open(route), &words).await?;
                let (next, keys) = parse_scan_reply(&reply).ok_or(UNEXPECTED_REPLY)?;
                if let Some(at) = ((draw / RANGES) as usize).checked_rem(keys.len()) {
                    return Ok(Some(keys[at].to_vec()));
                }
                range = (next != 0).then_some(next);
            }
        }
        Ok(None)
    }

    /// Returns the name of an open prefix, its share and the seed of its hashes.
    fn share_of(&self, route: OpenPrefixId, head: &[u8]) -> Option<(Vec<u8>, Share, u64)> {
        let view = self.worker.node.core.cluster_node()?.directory.view();
        let (_, record) = view.open().records().find(|(id, _)| *id == route)?;
        let (prefix, settings) = (record.prefix.clone(), OpenSettings::of(record));
        let mut share = Share {
            head: Head::Here,
            served: 0,
            claims: Vec::new(),
            child_moves: None,
            frozen: settings.is_none().then(|| prefix.clone()),
        };
        if !head.starts_with(&prefix) {
            let (_, home) = view.owner(&prefix);
            share.head = Head::Gone { group: None };
            share.claims = vec![(home.group, served_hash(&prefix, home.epoch).wrapping_neg())];
        }
        Some((prefix, share, settings.unwrap_or_default().hash_seed))
    }

    async fn open_page(
        &self,
        route: OpenPrefixId,
        args: Args<'_>,
        seed: u64,
    ) -> Result<Vec<u8>, CommandError> {
        let request = scan_request(args)?;
        let first = (request.cursor >> (POSITION_BITS - RANGE_BITS)).min(RANGES - 1);
        let cursor = first.to_string();
        let words = [&b"SCAN"[..], cursor.as_bytes()].into_iter();
        let reply = self
            .ask(
                Target::Open(route),
                &RequestBuf::of(words.chain(args.from(2).iter())),
            )
            .await?;
        let (next, keys) = parse_scan_reply(&reply).ok_or(UNEXPECTED_REPLY)?;
        let ranges = if next > first { next } else { RANGES } - first;
        let mut rest = Vec::new();
        // An estimate of all keys, by which the next step divides COUNT.
        put_varint(
            &mut rest,
            keys.len().max(request.count) as u64 * RANGES / ranges,
        );
        let placed = keys.iter().map(|key| {
            (
                KeyHash::of(key, seed).0 >> (u64::BITS - POSITION_BITS),
                key.to_vec(),
            )
        });
        let page = Page {
            next: next << (POSITION_BITS - RANGE_BITS),
            keys: placed
                .filter(|(position, _)| *position >= request.cursor)
                .collect(),
        };
        page.put(&mut rest);
        Ok(rest)
    }
}
