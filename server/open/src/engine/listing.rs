//! Walking the ranges in pages, for the commands about all keys.
//!
//! Every range needs R copies, or the listing fails. A key whose copies differ is read like any
//! other, which also repairs it.

use std::ops::Range;
use std::sync::Arc;

use bailiwick_frame::{Encoder, Protocol, ReplyRef};

use super::limits::TOO_MANY;
use super::requests::Origin;
use super::survey::{MemberInquiry, Page};
use super::{Engine, TOO_FEW};
use crate::codec::Input;
use crate::config::{Conflicts, NodeId};
use crate::export::ExportHashes;
use crate::key::Key;
use crate::wire::Message;

/// Keys that a page should have, and the same when only counting.
const PAGE_KEYS: usize = 4096;
const COUNTED_PAGE_KEYS: usize = 1 << 16;

/// A request about all keys. Its reply is in RESP2. A cursor is the number of a range.
#[derive(Clone, Debug)]
pub enum Listing {
    /// As `DBSIZE`.
    Count { db: u32 },
    /// As `KEYS`.
    Keys { db: u32, pattern: Option<Vec<u8>> },
    /// As `SCAN`.
    Scan {
        db: u32,
        cursor: u64,
        count: usize,
        pattern: Option<Vec<u8>>,
        kind: Option<Vec<u8>>,
    },
    /// Removes the keys of one database, or of all.
    Flush { db: Option<u32> },
    /// Like one page of a `SCAN` of all databases, with an encoded
    /// [`ExportedKey`](crate::ExportedKey) for each key. In a sealed prefix it needs all copies.
    Export {
        ranges: Range<usize>,
        rule: Conflicts,
        /// What an earlier export has brought.
        known: Arc<ExportHashes>,
    },
}

/// A listing in progress. It gets a new number for each survey, so that late answers find nothing.
pub(super) struct Walk {
    ticket: u64,
    listing: Listing,
    survey: MemberInquiry,
    deadline_ms: u64,
    retry_at_ms: u64,
    /// The keys of the page for which commands were submitted, and how many replies are missing.
    keys: Vec<Key>,
    missing: usize,
    examined_keys: usize,
    count: usize,
    /// Encoded.
    elements: Vec<u8>,
}

impl Walk {
    fn add(&mut self, element: &[u8], kind: &[u8]) {
        match &self.listing {
            Listing::Scan {
                kind: Some(wanted), ..
            } if !wanted.eq_ignore_ascii_case(kind) => return,
            Listing::Count { .. } => {}
            _ => Encoder::new(&mut self.elements, Protocol::Resp2).bulk(element),
        }
        self.count += 1;
    }

    fn question(&self) -> Vec<u8> {
        match &self.listing {
            Listing::Keys { db, pattern } | Listing::Scan { db, pattern, .. } => {
                self.survey.question(Some(*db), pattern.as_deref())
            }
            Listing::Count { db } => self.survey.question(Some(*db), None),
            Listing::Flush { db } => self.survey.question(*db, None),
            Listing::Export { .. } => self.survey.question(None, None),
        }
    }

    /// How many keys the next page should have; 0 if the reply is due.
    fn wanted_keys(&self) -> usize {
        match self.listing {
            Listing::Count { .. } => COUNTED_PAGE_KEYS,
            Listing::Scan { count, .. } if self.examined_keys >= count.max(1) => 0,
            Listing::Scan { count, .. } => count.clamp(1, PAGE_KEYS),
            _ => PAGE_KEYS,
        }
    }

    fn reply(&self, cursor: usize) -> Vec<u8> {
        let mut reply = Vec::new();
        let mut out = Encoder::new(&mut reply, Protocol::Resp2);
        match self.listing {
            Listing::Count { .. } => out.integer(self.count as i64),
            Listing::Flush { .. } => out.ok(),
            Listing::Keys { .. } => out.array(self.count),
            Listing::Scan { .. } | Listing::Export { .. } => {
                out.array(2);
                out.bulk_display(cursor);
                out.array(self.count);
            }
        }
        reply.extend_from_slice(&self.elements);
        reply
    }
}

impl Engine {
    /// Starts a listing. It is not ordered with commands that have no reply yet.
    pub fn list(&mut self, ticket: u64, listing: Listing) {
        if self.has_too_many_waiting() {
            return self.refuse(Origin::Client(ticket), TOO_MANY);
        }
        let start = match listing {
            Listing::Scan { cursor, .. } => cursor as usize,
            Listing::Export { ref ranges, .. } => ranges.start,
            _ => 0,
        };
        let start = start.min(self.store.ranges.len());
        self.next_page(Walk {
            ticket,
            listing,
            survey: MemberInquiry {
                ranges: start..start,
                ..MemberInquiry::default()
            },
            deadline_ms: 0,
            retry_at_ms: 0,
            keys: Vec::new(),
            missing: 0,
            examined_keys: 0,
            count: 0,
            elements: Vec::new(),
        });
        self.pump();
    }

    pub(super) fn retry_listings(&mut self) {
        for (id, mut walk) in std::mem::take(&mut self.listings) {
            if walk.missing == 0 && self.is_overdue(walk.retry_at_ms) {
                self.ask_members(id, &mut walk);
            }
            self.advance_listing(id, walk);
        }
    }

    pub(super) fn restart_listings(&mut self) {
        for mut walk in super::take_where(&mut self.listings, |it| it.missing == 0) {
            walk.survey.earlier = None;
            self.begin_survey(walk);
        }
    }

    pub(super) fn on_listed(&mut self, from: NodeId, id: u64, body: Input<'_>) -> Option<()> {
        let Some(mut walk) = self.listings.remove(&id) else {
            return Some(());
        };
        let added = walk.survey.add(from, body);
        self.advance_listing(id, walk);
        added
    }

    pub(super) fn on_key_listed(&mut self, id: u64, index: usize, reply: &[u8]) {
        let Some(mut walk) = self.listings.remove(&id) else {
            return;
        };
        match ReplyRef::only(reply) {
            Some(ReplyRef::Error(_)) => return self.reply(Origin::Client(walk.ticket), reply),
            Some(ReplyRef::Simple(kind)) if kind != b"none" => {
                walk.add(&walk.keys[index].name.clone(), kind)
            }
            Some(ReplyRef::Bulk(exported)) => walk.add(exported, b""),
            _ => {}
        }
        walk.missing -= 1;
        self.await_keys(id, walk);
    }

    /// The ranges from `start` on that have about this many keys; none behind the last range.
    pub fn page_from(&self, start: usize, wanted_keys: usize) -> Range<usize> {
        let reported: u64 = self
            .members()
            .filter_map(|it| self.report_of(it))
            .map(|it| it.keys)
            .sum();
        let keys = (reported as usize / self.config.copies)
            .max(self.store.len)
            .max(1);
        let all = self.store.ranges.len();
        start..all.min(start + (wanted_keys * all).div_ceil(keys))
    }

    fn next_page(&mut self, mut walk: Walk) {
        let (start, all) = (walk.survey.ranges.end, self.store.ranges.len());
        let ranges = match &walk.listing {
            Listing::Export { ranges, .. } => start..ranges.end.min(all),
            _ => self.page_from(start, walk.wanted_keys()),
        };
        if ranges.is_empty() {
            return self.reply(Origin::Client(walk.ticket), &walk.reply(start % all));
        }
        let needs_all = self.config.sealed && matches!(walk.listing, Listing::Export { .. });
        walk.survey = MemberInquiry {
            ranges,
            with_keys: !matches!(walk.listing, Listing::Count { .. }),
            quorum: if needs_all {
                self.config.copies
            } else {
                self.config.read
            },
            ..MemberInquiry::default()
        };
        walk.deadline_ms = self.deadline_ms();
        self.begin_survey(walk);
    }

    fn begin_survey(&mut self, mut walk: Walk) {
        let id = self.new_id();
        walk.survey.answers.clear();
        self.ask_members(id, &mut walk);
        self.listings.insert(id, walk);
    }

    fn ask_members(&mut self, id: u64, walk: &mut Walk) {
        let survey = &walk.survey;
        let is_local = survey.quorum == 1
            && self.store.ranges[survey.ranges.clone()]
                .iter()
                .all(|it| it.is_complete);
        let is_asked =
            |it: &NodeId| !survey.answers.contains_key(it) && (!is_local || *it == self.me());
        for node in self
            .reachable_members()
            .filter(is_asked)
            .collect::<Vec<_>>()
        {
            self.send(node, Message::List, id, &walk.question());
        }
        walk.retry_at_ms = self.retry_at_ms(4);
    }

    fn advance_listing(&mut self, id: u64, mut walk: Walk) {
        let survey = &mut walk.survey;
        let has_quorum = survey.has_quorum();
        let has_too_few = !has_quorum
            && !self.covers_quorum(survey.counted(self.config.members.len()), survey.quorum);
        let is_waiting = has_too_few && self.expects_link()
            || !has_quorum
                && self
                    .reachable_members()
                    .any(|it| !survey.answers.contains_key(&it));
        if walk.missing > 0 || is_waiting && !self.is_overdue(walk.deadline_ms) {
            self.listings.insert(id, walk);
        } else if has_too_few {
            self.refuse(Origin::Client(walk.ticket), TOO_FEW);
        } else if !has_quorum && survey.earlier.is_none() {
            survey.earlier = Some(std::mem::take(&mut survey.answers));
            self.begin_survey(walk);
        } else if let Some(page) = survey.page(self.config.id) {
            self.take_page(id, walk, page);
        } else if survey.with_keys {
            self.refuse(
                Origin::Client(walk.ticket),
                "ERR a node has sent a malformed list of keys",
            );
        } else {
            (survey.with_keys, survey.earlier) = (true, None);
            self.begin_survey(walk);
        }
    }

    fn take_page(&mut self, id: u64, mut walk: Walk, page: Page) {
        walk.examined_keys += page.entries;
        walk.count += page.count;
        walk.keys = page.doubtful;
        for (key, kind) in page.certain {
            match walk.listing {
                Listing::Flush { .. } | Listing::Export { .. } => walk.keys.push(key),
                _ => walk.add(&key.name, kind.name().as_bytes()),
            }
        }
        walk.missing = walk.keys.len();
        for (index, key) in walk.keys.iter().enumerate() {
            let origin = Origin::Listing(id, index);
            match &walk.listing {
                Listing::Export { rule, known, .. } => {
                    self.submit_export(origin, key, *rule, known)
                }
                Listing::Flush { .. } => self.submit_own(origin, key.db, "del", &[&key.name]),
                _ => self.submit_own(origin, key.db, "type", &[&key.name]),
            }
        }
        self.await_keys(id, walk);
    }

    fn await_keys(&mut self, id: u64, walk: Walk) {
        if walk.missing == 0 {
            self.next_page(walk);
        } else {
            self.listings.insert(id, walk);
        }
    }
}
