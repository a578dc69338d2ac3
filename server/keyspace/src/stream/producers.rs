//! The records by which a stream recognizes a message that its producer sends again.
//!
//! A record expires in steady time. Invariant: expired records are removed only by logged commands,
//! so replicas hold the same ones, and commands treat them as absent until then.

use std::collections::BTreeMap;
use std::mem::size_of;
use std::ops::RangeInclusive;
use std::sync::Arc;

use bailiwick_tree::{PageNeeds, PageUsage, PagedTree};
use xxhash_rust::xxh3::xxh3_128;

use super::bytes::{SliceReader, put_id, put_number, put_signed, put_string};
use super::id::StreamId;
use super::id_map::IdMap;
use super::part::{StreamPart, part_of_fields};
use crate::{ClockOffset, Threshold, Thresholds, TimeShift};

/// How long, and how many, messages of each producer are remembered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerLimits {
    pub duration_s: u64,
    pub max_records: u64,
}

impl ProducerLimits {
    /// The valid durations.
    pub const DURATIONS: RangeInclusive<u64> = 1..=86_400;
    /// The valid numbers of records.
    pub const SIZES: RangeInclusive<u64> = 1..=10_000;

    /// Returns the limits of a stream that has none of its own.
    #[must_use]
    pub fn of(settings: &Thresholds) -> Self {
        Self {
            duration_s: settings.get(Threshold::StreamIdmpDuration).unsigned_abs(),
            max_records: settings.get(Threshold::StreamIdmpMaxSize).unsigned_abs(),
        }
    }

    fn has_expired(self, since_ms: i64, now_ms: i64) -> bool {
        since_ms.saturating_add_unsigned(self.duration_s.saturating_mul(1000)) <= now_ms
    }
}

impl Default for ProducerLimits {
    fn default() -> Self {
        Self::of(&Thresholds::DEFAULT)
    }
}

/// Everything about a stream's producers but their records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProducersHead {
    pub limits: ProducerLimits,
    /// Number of records ever added.
    pub added: u64,
    /// Number of repeated messages ever recognized.
    pub duplicates: u64,
    /// The highest Unix time at which an entry was added. Like the IDs, it is never shifted.
    pub top_unix_ms: i64,
}

impl ProducersHead {
    pub(super) fn put(self, out: &mut Vec<u8>) {
        put_number(out, self.limits.duration_s);
        put_number(out, self.limits.max_records);
        put_number(out, self.added);
        put_number(out, self.duplicates);
        put_signed(out, self.top_unix_ms);
    }

    pub(super) fn take(reader: &mut SliceReader<'_>) -> Option<Self> {
        Some(Self {
            limits: ProducerLimits {
                duration_s: reader.number()?,
                max_records: reader.number()?,
            },
            added: reader.number()?,
            duplicates: reader.number()?,
            top_unix_ms: reader.signed()?,
        })
    }
}

/// A message of a producer, and the entry that it became.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducerRecord {
    pub id: StreamId,
    pub producer: Arc<[u8]>,
    pub message: Box<[u8]>,
    /// The time from which its lifetime counts.
    since_ms: i64,
}

impl ProducerRecord {
    /// Creates a record that is as old as its ID, as in Redis. That is a Unix time, which
    /// [`Producers::add_at`] or a [`TimeShift`] makes steady.
    #[must_use]
    pub fn new(id: StreamId, producer: Arc<[u8]>, message: Box<[u8]>) -> Self {
        let since_ms = i64::try_from(id.ms).unwrap_or(i64::MAX);
        Self {
            id,
            producer,
            message,
            since_ms,
        }
    }

    pub(super) fn put(&self, shift: TimeShift, out: &mut Vec<u8>) {
        put_id(out, self.id);
        put_string(out, &self.producer);
        put_string(out, &self.message);
        put_signed(out, shift.time(self.since_ms));
    }

    pub(super) fn take(reader: &mut SliceReader<'_>) -> Option<Self> {
        Some(Self {
            id: reader.id()?,
            producer: reader.string()?.into(),
            message: reader.string()?.into(),
            since_ms: reader.signed()?,
        })
    }

    pub(super) fn key(&self) -> ProducerKey {
        ProducerKey {
            id: self.id,
            digest: digest_of(&self.producer, &self.message),
        }
    }

    fn name_bytes(&self) -> usize {
        self.producer.len() + self.message.len()
    }
}

/// A record with the length of its names, so that a leaf finds its size without following pointers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SizedRecord(pub(super) Arc<ProducerRecord>, usize);

impl SizedRecord {
    fn new(record: ProducerRecord) -> Self {
        let name_bytes = record.name_bytes();
        Self(Arc::new(record), name_bytes)
    }
}

impl StreamPart for SizedRecord {
    fn put_part(&self, out: &mut Vec<u8>) {
        self.0.put(TimeShift::ZERO, out);
    }

    fn take_part(reader: &mut SliceReader<'_>) -> Option<Self> {
        ProducerRecord::take(reader).map(Self::new)
    }

    fn heap_bytes(&self) -> usize {
        4 * size_of::<usize>() + size_of::<ProducerRecord>() + self.1
    }
}

/// Orders records by their entries. Several may refer to the same one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ProducerKey {
    id: StreamId,
    digest: u128,
}

impl ProducerKey {
    const MAX: Self = Self {
        id: StreamId::MAX,
        digest: u128::MAX,
    };
}

part_of_fields!(ProducerKey: id, digest);

/// The idempotent producers of a stream. The indexes have digests in place of names.
///
/// Invariant: the indexes and `name_bytes` follow from `records`.
#[derive(Clone, Debug, Default)]
pub struct Producers {
    pub head: ProducersHead,
    pub(super) records: IdMap<SizedRecord, ProducerKey>,
    by_message: IdMap<StreamId, u128>,
    by_producer: IdMap<(), (u128, ProducerKey)>,
    /// After a clock step, this order can differ from that of the IDs.
    by_age: IdMap<(), (i64, ProducerKey)>,
    /// Number of records of each producer that has any.
    counts: IdMap<u64, u128>,
    /// The length of the producers and messages of all records.
    pub(super) name_bytes: usize,
}

impl Producers {
    /// Maximum number of expired records that one command removes.
    pub const EXPIRED_AT_ONCE: usize = 256;

    /// Counts expired records, up to `limit`. Reads no pages: while some records are on disk, the
    /// count is 0, since the tier then bounds their memory.
    #[must_use]
    pub fn expired_len(&self, now_ms: i64, limit: usize) -> usize {
        if self.usage().pages > 0 {
            return 0;
        }
        let ages = self.by_age.skip(0).take(limit);
        ages.take_while(|((since_ms, _), ())| self.head.limits.has_expired(*since_ms, now_ms))
            .count()
    }

    /// Returns the entry that a message became, if that is still remembered.
    #[must_use]
    pub fn find(&self, producer: &[u8], message: &[u8], now_ms: i64) -> Option<StreamId> {
        let record = self.record(producer, message)?;
        (!self.head.limits.has_expired(record.since_ms, now_ms)).then_some(record.id)
    }

    /// Returns the record of a message, even if it has expired.
    #[must_use]
    pub fn record(&self, producer: &[u8], message: &[u8]) -> Option<Arc<ProducerRecord>> {
        let digest = digest_of(producer, message);
        let id = self.by_message.get(digest)?;
        self.records.get(ProducerKey { id, digest }).map(|it| it.0)
    }

    /// Like [`Self::add`], for a [new](ProducerRecord::new) record in a group with this clock.
    pub fn add_at(&mut self, mut record: ProducerRecord, now_ms: i64, offset: ClockOffset) {
        // An ID that the clock has reached before is ahead only because of a step back.
        let was_reached = record.since_ms <= self.head.top_unix_ms;
        record.since_ms = offset.steady(record.since_ms);
        if was_reached {
            record.since_ms = record.since_ms.min(now_ms);
        }
        self.add(record);
    }

    /// Remembers a message, and forgets the oldest one of a producer that then has too many.
    pub fn add(&mut self, record: ProducerRecord) {
        let producer = xxh3_128(&record.producer);
        self.insert(record);
        self.head.added = self.head.added.wrapping_add(1);
        if self.counts.get(producer) > Some(self.head.limits.max_records) {
            let oldest = self
                .by_producer
                .range((producer, ProducerKey::default()))
                .next();
            let ((_, key), ()) = oldest.expect("counted records are indexed");
            self.remove(key);
        }
    }

    /// Sets the limits. As in Redis, a change discards all records.
    pub fn set_limits(&mut self, limits: ProducerLimits) {
        if limits != self.head.limits {
            *self = Self {
                head: ProducersHead {
                    limits,
                    ..self.head
                },
                ..Self::default()
            };
        }
    }

    /// Returns the records of the entries from `start` on, including expired ones.
    pub fn records_from(&self, start: StreamId) -> impl Iterator<Item = Arc<ProducerRecord>> {
        let start = ProducerKey {
            id: start,
            digest: 0,
        };
        self.records.range(start).map(|(_, record)| record.0)
    }

    /// Returns the numbers of producers and of records, without expired ones.
    #[must_use]
    pub fn tracked(&self, now_ms: i64) -> (usize, usize) {
        let (mut counts, mut records) = (BTreeMap::<u128, u64>::new(), self.records.len());
        let ages = self.by_age.skip(0).map(|(age, ())| age);
        let expired = ages.take_while(|it| self.head.limits.has_expired(it.0, now_ms));
        for record in expired.filter_map(|(_, key)| self.records.get(key)) {
            *counts.entry(xxh3_128(&record.0.producer)).or_default() += 1;
            records -= 1;
        }
        counts.retain(|producer, expired| self.counts.get(*producer) == Some(*expired));
        (self.counts.len() - counts.len(), records)
    }

    pub(super) fn remove_expired(&mut self, now_ms: i64) {
        for _ in 0..Self::EXPIRED_AT_ONCE {
            match self.by_age.ends() {
                Some(((since_ms, key), _)) if self.head.limits.has_expired(since_ms, now_ms) => {
                    self.remove(key)
                }
                _ => return,
            };
        }
    }

    pub(super) fn shift_times(&mut self, shift: TimeShift) {
        let old = self.clone();
        for record in old.records_from(StreamId::MIN) {
            let mut record = Arc::unwrap_or_clone(record);
            record.since_ms = shift.time(record.since_ms);
            self.insert(record);
        }
    }

    /// Adds a record in place of any other for its message, whatever the limits are.
    pub(super) fn insert(&mut self, record: ProducerRecord) {
        let (key, producer) = (record.key(), xxh3_128(&record.producer));
        if let Some(id) = self.by_message.get(key.digest) {
            self.remove(ProducerKey { id, ..key });
        }
        self.by_message.insert(key.digest, key.id);
        self.by_producer.insert((producer, key), ());
        self.by_age.insert((record.since_ms, key), ());
        self.counts
            .insert(producer, self.counts.get(producer).unwrap_or(0) + 1);
        self.name_bytes += record.name_bytes();
        self.records.insert(key, SizedRecord::new(record));
    }

    /// Removes a record; false if there is none.
    pub(super) fn remove(&mut self, key: ProducerKey) -> bool {
        let Some(SizedRecord(record, _)) = self.records.remove(key) else {
            return false;
        };
        let producer = xxh3_128(&record.producer);
        self.by_message.remove(key.digest);
        self.by_producer.remove((producer, key));
        self.by_age.remove((record.since_ms, key));
        match self.counts.get(producer) {
            Some(count @ 2..) => self.counts.insert(producer, count - 1),
            _ => _ = self.counts.remove(producer),
        }
        self.name_bytes -= record.name_bytes();
        true
    }

    pub(super) fn heap_bytes(&self) -> usize {
        size_of::<Self>()
            + self.records.heap_bytes()
            + self.by_message.heap_bytes()
            + self.by_producer.heap_bytes()
            + self.by_age.heap_bytes()
            + self.counts.heap_bytes()
    }

    pub(super) fn usage(&self) -> PageUsage {
        let mut usage = self.records.usage();
        usage += self.by_message.usage();
        usage += self.by_producer.usage();
        usage += self.by_age.usage();
        usage += self.counts.usage();
        usage
    }

    pub(super) fn trees(&self, visit: &mut dyn FnMut(&dyn PagedTree)) {
        visit(&*self.records.tree());
        visit(&*self.by_message.tree());
        visit(&*self.by_producer.tree());
        visit(&*self.by_age.tree());
        visit(&*self.counts.tree());
    }

    pub(super) fn trees_mut(&mut self, visit: &mut dyn FnMut(&mut dyn PagedTree)) {
        self.records.tree_mut(visit);
        self.by_message.tree_mut(visit);
        self.by_producer.tree_mut(visit);
        self.by_age.tree_mut(visit);
        self.counts.tree_mut(visit);
    }

    /// Adds the pages for finding and adding a record.
    pub fn need_record(&self, record: &ProducerRecord, needs: &mut PageNeeds) {
        let (key, producer) = (record.key(), xxh3_128(&record.producer));
        self.need_indexes(record, needs);
        let known = self
            .by_message
            .need(key.digest, needs)
            .map(|id| ProducerKey { id, ..key });
        let is_full = self.counts.need(producer, needs) >= Some(self.head.limits.max_records);
        let own = (producer, ProducerKey::default())..=(producer, ProducerKey::MAX);
        let oldest = self.by_producer.need_range(own, is_full.into(), needs);
        for key in oldest.iter().map(|it| it.1).chain(known).chain([key]) {
            self.need_removal(key, needs);
        }
    }

    /// Adds the pages for the expiry of the last of so many oldest records.
    pub fn need_expiry(&self, count: usize, needs: &mut PageNeeds) {
        let all = (i64::MIN, ProducerKey::default())..=(i64::MAX, ProducerKey::MAX);
        if self.usage().pages > 0
            && let Some((_, key)) = self
                .by_age
                .need_range(all, count.min(Self::EXPIRED_AT_ONCE), needs)
                .pop()
        {
            self.need_removal(key, needs);
        }
    }

    fn need_removal(&self, key: ProducerKey, needs: &mut PageNeeds) {
        if let Some(record) = self.records.need(key, needs) {
            self.need_indexes(&record.0, needs);
        }
    }

    fn need_indexes(&self, record: &ProducerRecord, needs: &mut PageNeeds) {
        let (key, producer) = (record.key(), xxh3_128(&record.producer));
        self.by_message.need(key.digest, needs);
        self.by_producer.need((producer, key), needs);
        self.by_age.need((record.since_ms, key), needs);
        self.counts.need(producer, needs);
    }
}

fn digest_of(producer: &[u8], message: &[u8]) -> u128 {
    let digests = [producer, message].map(|name| xxh3_128(name).to_le_bytes());
    xxh3_128(digests.as_flattened())
}
