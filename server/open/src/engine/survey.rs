//! One page of a listing: what the members have in some ranges, and what follows from that.

use std::collections::BTreeMap;
use std::ops::Range;

use bailiwick_state_machine::commands::glob_matches;

use super::Engine;
use super::losses::Standing;
use crate::codec::{Input, put_bytes, put_fixed, put_numbers};
use crate::config::NodeId;
use crate::key::Key;
use crate::state::Kind;
use crate::wire::Message;

/// What a member has in one range.
pub(super) struct Inventory {
    standing: Standing,
    digest: u64,
    /// Of all entries, whether they are listed or not.
    entries: usize,
    /// Only earlier builds use the size of a range.
    _bytes: usize,
    count: usize,
    /// Keys with their digests and types, encoded. Tombstones are among them.
    keys: Vec<u8>,
}

/// A question to the members, with their answers.
#[derive(Default)]
pub(super) struct MemberInquiry {
    pub ranges: Range<usize>,
    pub with_keys: bool,
    /// The number of complete copies that are needed.
    pub quorum: usize,
    pub answers: BTreeMap<NodeId, Vec<Inventory>>,
    /// The answers of a first pass. As with reads, a second one finds strays that were under way.
    pub earlier: Option<BTreeMap<NodeId, Vec<Inventory>>>,
}

#[derive(Default)]
pub(super) struct Page {
    pub entries: usize,
    /// Keys that were counted, and are in neither list.
    pub count: usize,
    pub certain: Vec<(Key, Kind)>,
    /// Keys whose copies differ.
    pub doubtful: Vec<Key>,
}

impl MemberInquiry {
    pub(super) fn question(&self, db: Option<u32>, pattern: Option<&[u8]>) -> Vec<u8> {
        let mut body = vec![self.with_keys.into()];
        let db = db.map_or(0, |db| u64::from(db) + 1);
        put_numbers(
            &mut body,
            &[self.ranges.start as u64, self.ranges.end as u64, db],
        );
        body.extend_from_slice(pattern.unwrap_or(b"*"));
        body
    }

    pub(super) fn add(&mut self, from: NodeId, mut body: Input<'_>) -> Option<()> {
        let answer = body.repeated(|it| {
            Some(Inventory {
                standing: Standing::decode(it)?,
                digest: it.fixed()?,
                entries: it.size()?,
                _bytes: it.size()?,
                count: it.size()?,
                keys: it.bytes()?.to_vec(),
            })
        });
        self.answers
            .insert(from, answer.filter(|it| it.len() == self.ranges.len())?);
        Some(())
    }

    /// The number of members that have answered in every pass so far, and whose answers count.
    pub(super) fn counted(&self, members: usize) -> usize {
        let earlier = self.earlier.as_ref().unwrap_or(&self.answers);
        let answers = || self.answers.iter().filter(|it| earlier.contains_key(it.0));
        if answers().count() >= members {
            return members;
        }
        answers()
            .filter(|(_, ranges)| ranges.iter().all(|it| it.standing != Standing::Lost))
            .count()
    }

    pub(super) fn has_quorum(&self) -> bool {
        let complete = |at: usize| {
            self.answers
                .values()
                .filter(|it| it[at].standing == Standing::Complete)
                .count()
        };
        (0..self.ranges.len()).all(|at| complete(at) >= self.quorum)
    }

    /// Returns `None` if the copies differ and the keys were not asked for.
    pub(super) fn page(&self, seed: u64) -> Option<Page> {
        let mut page = Page::default();
        for at in 0..self.ranges.len() {
            let all = self
                .answers
                .values()
                .chain(self.earlier.iter().flat_map(BTreeMap::values));
            let mut copies: Vec<&Inventory> =
                all.map(|it| &it[at]).filter(|it| it.digest != 0).collect();
            copies.dedup_by_key(|it| it.digest);
            page.entries += copies.iter().map(|it| it.entries).max().unwrap_or(0);
            match copies[..] {
                [] => {}
                _ if self.with_keys => page.add_keys(&copies, seed)?,
                [only] => page.count += only.count,
                _ => return None,
            }
        }
        Some(page)
    }
}

impl Page {
    fn add_keys(&mut self, copies: &[&Inventory], seed: u64) -> Option<()> {
        let mut rows = Vec::new();
        for copy in copies {
            rows.extend(
                Input(&copy.keys)
                    .repeated(|it| Some((Key::decode(it, seed)?, it.fixed()?, it.byte()?)))?,
            );
        }
        rows.sort_unstable();
        rows.dedup();
        for same_key in rows.chunk_by(|a, b| a.0 == b.0) {
            match same_key {
                [(key, _, kind)] => self
                    .certain
                    .extend(Kind::numbered(*kind).map(|it| (key.clone(), it))),
                _ => self.doubtful.push(same_key[0].0.clone()),
            }
        }
        Some(())
    }
}

impl Engine {
    pub(super) fn on_list(&mut self, from: NodeId, id: u64, mut body: Input<'_>) -> Option<()> {
        let (with_keys, ranges, db) = (body.flag()?, body.size()?..body.size()?, body.number()?);
        let is_wanted =
            |key: &Key| (db == 0 || db == u64::from(key.db) + 1) && glob_matches(body.0, &key.name);
        let (mut answer, mut keys) = (Vec::new(), Vec::new());
        for (range, index) in self.store.ranges.get(ranges.clone())?.iter().zip(ranges) {
            let Some(standing) = self
                .standing_for(from, index)
                .filter(|_| !self.awaits_clocks())
            else {
                return Some(());
            };
            let mut count = 0;
            keys.clear();
            for entry in range.entries.iter().filter(|it| is_wanted(&it.key)) {
                let kind = entry.state.kind_at(self.now.unix_ms);
                count += u64::from(kind.is_some());
                if with_keys {
                    entry.key.encode(&mut keys);
                    put_fixed(&mut keys, entry.digest);
                    keys.push(kind.map_or(u8::MAX, |it| it as u8));
                }
            }
            answer.push(standing as u8);
            put_fixed(&mut answer, range.digest);
            put_numbers(
                &mut answer,
                &[range.entries.len() as u64, range.totals.bytes as u64, count],
            );
            put_bytes(&mut answer, &keys);
        }
        self.send(from, Message::Listed, id, &answer);
        Some(())
    }
}
