//! The pages that the commands of streams read.

use std::ops::RangeInclusive;

use bailiwick_frame::Args;
use bailiwick_ids::Level;
use bailiwick_keyspace::stream::{EntryRange, Group, Kept, ProducerRecord, References, Slot};
use bailiwick_keyspace::{PageNeeds, Stream, StreamId};

use super::{AHEAD_BYTES, Consumed, PageRequest, Pages};
use crate::commands::redis::stream::nack::NackRequest;
use crate::commands::redis::stream::pending::PendingQuery;
use crate::commands::redis::stream::read::ReadRequest;
use crate::commands::redis::stream::reply::at_most;
use crate::commands::redis::stream::{add, claim, delete, id, info, range};

/// The most entries that are loaded for the option CLAIM. Perhaps none of them is idle yet.
const CLAIMED_MAX: usize = 128;

/// The most pending entries that are loaded for a listing, or for the removal of their consumer.
const LISTED_MAX: usize = 1 << 16;

const ALL_IDS: RangeInclusive<StreamId> = StreamId::MIN..=StreamId::MAX;

impl Pages {
    pub(crate) const STREAM_ENDS: Self = Self::Stream(|it| it.ends().map(drop));
    pub(crate) const STREAM_INFO: Self = Self::Stream(|it| it.info());
    pub(crate) const STREAM_GROUPS: Self =
        Self::Stream(|it| it.ends()?.need_groups(it.needs).then_some(()));
    pub(crate) const STREAM_RANGE: Self = Self::Stream(|it| it.range(false));
    pub(crate) const STREAM_RANGE_DOWN: Self = Self::Stream(|it| it.range(true));
    pub(crate) const STREAM_READ: Self = Self::Stream(|it| it.read(false));
    pub(crate) const GROUP_READ: Self = Self::Stream(|it| it.read(true));

    pub(crate) const STREAM_ADD: Self = Self::Stream(|it| {
        it.consumed.added += 1;
        if let Some(producers) = it.stream.producers() {
            // A probe has no clock. In a steady flow, one record expires for each new one.
            producers.need_expiry(it.consumed.added, it.needs);
            if let Some(record) = add::record_of(it.args) {
                producers.need_record(&record, it.needs);
            }
        }
        it.trim(true)
    });
    pub(crate) const STREAM_TRIM: Self = Self::Stream(|it| it.trim(false));
    pub(crate) const STREAM_DELETE: Self =
        Self::Stream(|it| it.delete((References::Keep, it.args.iter().skip(2).collect())));
    pub(crate) const STREAM_DELETE_EX: Self =
        Self::Stream(|it| it.delete(delete::parse(it.args.from(2)).ok()?));
    pub(crate) const STREAM_ACK_DELETE: Self = Self::Stream(|it| {
        let (references, words) = delete::parse(it.args.from(3)).ok()?;
        it.delete((references, words.clone()));
        it.pending(&ids_in(words.into_iter()))
    });

    pub(crate) const EXPIRED_RECORDS: Self = Self::Stream(|it| {
        (it.stream.producers()).map(|producers| producers.need_expiry(usize::MAX, it.needs))
    });
    pub(crate) const PRODUCER_RECORD: Self = Self::Stream(|it| {
        let id = id::strict(it.args.arg(4), 0).ok()?;
        it.stream.need_entry(id, it.needs);
        let record = ProducerRecord::new(id, it.args.arg(2).into(), it.args.arg(3).into());
        (it.stream.producers()).map(|producers| producers.need_record(&record, it.needs))
    });

    pub(crate) const GROUP: Self = Self::Stream(|it| it.group(3).map(drop));
    pub(crate) const CONSUMERS: Self =
        Self::Stream(|it| it.group(3)?.need_consumers(it.needs).then_some(()));
    pub(crate) const CONSUMER: Self = Self::Stream(|it| it.consumer().map(drop));
    pub(crate) const CONSUMER_PENDING: Self = Self::Stream(|it| {
        let (group, owner) = it.consumer()?;
        it.listed(group, Some(owner), ALL_IDS, usize::MAX);
        Some(())
    });
    pub(crate) const GROUP_SUPPLY: Self = Self::Stream(|it| it.ends().and(it.group(3)).map(drop));
    pub(crate) const GROUP_INSPECTION: Self = Self::Stream(|it| {
        it.ends()?.need_entry(it.group(3)?.last_id, it.needs);
        it.consumer().map(drop)
    });

    pub(crate) const PENDING: Self = Self::Stream(|it| it.listing());
    pub(crate) const ACKNOWLEDGED: Self =
        Self::Stream(|it| it.pending(&ids_in(it.args.iter().skip(3))));
    pub(crate) const RETURNED: Self = Self::Stream(|it| {
        let nack = NackRequest::parse(it.args).ok()?;
        it.pending(&nack.ids)?;
        nack.force.then(|| it.entries(nack.ids))
    });
    pub(crate) const CLAIMED: Self = Self::Stream(|it| {
        (it.group(2)).map(|group| it.claims(group, it.args.arg(3), ids_in(it.args.iter().skip(5))))
    });
    pub(crate) const SWEPT: Self = Self::Stream(|it| {
        let (group, (start, count)) = (it.group(2)?, claim::reach_of_sweep(it.args)?);
        let (ids, count) = (start..=StreamId::MAX, at_most(count));
        // One more is the cursor.
        let mut ids = group.need_pending_ids(None, ids, count.saturating_add(1), it.needs);
        ids.truncate(count);
        it.claims(group, it.args.arg(3), ids);
        Some(())
    });
}

pub(super) fn need(
    stream: &Stream,
    request: PageRequest<'_>,
    consumed: &mut Consumed,
    needs: &mut PageNeeds,
) {
    if let Pages::Stream(run) = request.pages {
        let PageRequest { args, key_at, .. } = request;
        run(&mut StreamProbe {
            stream,
            args,
            key_at,
            consumed,
            needs,
        });
    }
}

/// The IDs at the beginning of some words.
fn ids_in<'w>(words: impl Iterator<Item = &'w [u8]>) -> Vec<StreamId> {
    words.map_while(|it| id::strict(it, 0).ok()).collect()
}

/// Finds the pages of one request on a stream.
pub(crate) struct StreamProbe<'a> {
    stream: &'a Stream,
    args: Args<'a>,
    key_at: usize,
    consumed: &'a mut Consumed,
    needs: &'a mut PageNeeds,
}

impl<'a> StreamProbe<'a> {
    /// The first and the last ID. With the ID `+`, the reply has the entry.
    #[expect(
        clippy::unnecessary_wraps,
        reason = "probes chain it with steps that can fail"
    )]
    fn ends(&mut self) -> Option<&'a Stream> {
        match self.args.iter().any(|it| it == b"+") {
            true => self.stream.need_ends(self.needs),
            false => self.stream.need_end_ids(self.needs),
        }
        Some(self.stream)
    }

    fn info(&mut self) -> Option<()> {
        let stream = self.stream;
        stream.need_ends(self.needs);
        if info::has_few_pages(stream) {
            stream.entry_tree().need_all(self.needs);
        }
        let count = at_most(info::parse_full(self.args).ok()??);
        stream.need_range(EntryRange::ALL, count, 0, self.needs);
        stream.need_groups(self.needs).then_some(())?;
        for (_, group) in stream.groups() {
            self.listed(group, None, ALL_IDS, count);
            group.need_consumers(self.needs).then_some(())?;
            for consumer in group.consumers_with(1) {
                self.listed(group, group.slot(consumer.name()), ALL_IDS, count);
            }
        }
        Some(())
    }

    fn range(&mut self, is_reverse: bool) -> Option<()> {
        let (range, count) = range::parse(self.args, is_reverse).ok()?;
        let count = count.map_or(usize::MAX, |it| it as usize);
        // A look at one end is seldom continued.
        let is_at_end = matches!(self.args.arg(2), b"-" | b"+");
        let ahead_bytes = if is_at_end { 0 } else { AHEAD_BYTES };
        (self.stream).need_range(range, count, ahead_bytes, self.needs);
        Some(())
    }

    /// One trim of the present entries that goes as far as the batch does up to here.
    fn trim(&mut self, is_add: bool) -> Option<()> {
        let (mut trim, references) = add::trim_of(self.args, is_add)?;
        if let Kept::Latest(kept) = &mut trim.kept {
            *kept = kept.saturating_sub(self.consumed.added as u64);
        }
        if trim.limit > 0 {
            trim.limit += self.consumed.front as u64;
        }
        let removed = (self.stream).need_trim(trim, references, AHEAD_BYTES, self.needs);
        self.consumed.front = self.consumed.front.max(removed);
        Some(())
    }

    fn delete(&mut self, (references, words): (References, Vec<&[u8]>)) -> Option<()> {
        let stream = self.stream;
        self.consumed.front += words.len();
        let asks_groups = references != References::Keep && stream.need_groups(self.needs);
        for word in words {
            let id = id::strict(word, 0).ok()?;
            stream.need_deletion(id, self.consumed.front, self.needs);
            if asks_groups {
                stream.need_references(id, self.needs);
            }
        }
        Some(())
    }

    fn read(&mut self, is_of_group: bool) -> Option<()> {
        let stream = self.ends()?;
        let read = ReadRequest::parse(self.args, is_of_group, 0, Level::CURRENT).ok()?;
        let (word, mut count) = (read.id_for(self.key_at)?, at_most(read.count));
        let behind = match read.group {
            // `$` and `+` read at most the last entry.
            None => id::strict(word, 0).ok()?,
            Some((name, consumer)) if word != b">" => {
                let group = stream.need_group(name, self.needs)?;
                let owner = group.need_consumer(consumer, self.needs)?;
                let ids = id::strict(word, 0).ok()?.next()?..=StreamId::MAX;
                let ids = group.need_pending_ids(Some(owner), ids, count, self.needs);
                self.claims(group, consumer, ids);
                return Some(());
            }
            Some((name, consumer)) => {
                let group = stream.need_group(name, self.needs)?;
                let idle = (read.min_idle_ms)
                    .map(|_| group.need_idle_ids(count.min(CLAIMED_MAX), self.needs));
                self.claims(group, consumer, idle.unwrap_or_default());
                // Earlier deliveries may have gone to this group or to others.
                count = count.saturating_add(self.consumed.delivered);
                self.consumed.delivered = count;
                group.last_id
            }
        };
        let range = EntryRange::starting_at(behind.next()?);
        stream.need_range(range, count, AHEAD_BYTES, self.needs);
        Some(())
    }

    /// The group that this argument names.
    fn group(&mut self, at: usize) -> Option<&'a Group> {
        self.stream.need_group(self.args.get(at)?, self.needs)
    }

    /// The group and the consumer of a subcommand.
    fn consumer(&mut self) -> Option<(&'a Group, Slot)> {
        let group = self.group(3)?;
        Some((group, group.need_consumer(self.args.get(4)?, self.needs)?))
    }

    /// These pending entries of the group behind the key.
    fn pending(&mut self, ids: &[StreamId]) -> Option<()> {
        let group = self.group(2)?;
        (ids.iter()).for_each(|id| group.need_pending(*id, self.needs));
        Some(())
    }

    /// For XPENDING.
    fn listing(&mut self) -> Option<()> {
        let group = self.group(2)?;
        let Some(query) = PendingQuery::parse(self.args).ok()? else {
            return group.need_consumers(self.needs).then_some(());
        };
        let owner = match query.consumer {
            Some(name) => Some(group.need_consumer(name, self.needs)?),
            None => None,
        };
        self.listed(group, owner, query.start..=query.end, query.count as usize);
        Some(())
    }

    fn listed(
        &mut self,
        group: &Group,
        owner: Option<Slot>,
        ids: RangeInclusive<StreamId>,
        count: usize,
    ) {
        for id in group.need_pending_ids(owner, ids, count.min(LISTED_MAX), self.needs) {
            group.need_pending(id, self.needs);
        }
    }

    /// Adds the pages for delivering pending entries to a consumer.
    fn claims(&mut self, group: &Group, consumer: &[u8], ids: Vec<StreamId>) {
        let slot = group.need_consumer(consumer, self.needs);
        for &id in &ids {
            group.need_pending(id, self.needs);
            if let Some(slot) = slot {
                group.need_ownership(slot, id, self.needs);
            }
        }
        self.entries(ids);
    }

    fn entries(&mut self, ids: Vec<StreamId>) {
        for id in ids {
            if !self.stream.need_entry(id, self.needs) && self.needs.is_full() {
                break;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering::Relaxed;

    use bailiwick_frame::Encoder;
    use bailiwick_keyspace::{AccessClock, MemoryStore};

    use super::*;
    use crate::commands::context::held;
    use crate::commands::lookup_logged;
    use crate::commands::testing::{Fixture, execute, with_args};

    /// Unlike `testing::run`, it reads nothing besides.
    fn run(fixture: &mut Fixture, line: &str) -> Vec<u8> {
        let mut reply = Vec::new();
        let out = &mut Encoder::new(&mut reply, fixture.protocol);
        with_args(line, |args| {
            execute(fixture, &lookup_logged(args).unwrap(), args, out)
        })
        .unwrap();
        reply
    }

    /// Leaves out the start of XINFO STREAM, up to `radix-tree-nodes`.
    fn behind_estimate(reply: &[u8]) -> &str {
        let reply = std::str::from_utf8(reply).unwrap();
        &reply[reply.find("last-generated-id").unwrap_or(0)..]
    }

    fn stream(fixture: &Fixture) -> &Stream {
        held::<Stream>(fixture.keyspace.entry(0, b"s").unwrap()).unwrap()
    }

    fn probe(stream: &Stream, batch: &str, mut needs: PageNeeds) -> PageNeeds {
        let mut consumed = Consumed::default();
        for line in batch.split(';') {
            with_args(line, |args| {
                let key_at = args.iter().position(|it| it == b"s").unwrap();
                need(
                    stream,
                    PageRequest::of(&lookup_logged(args).unwrap(), args, key_at),
                    &mut consumed,
                    &mut needs,
                );
            });
        }
        needs
    }

    #[test]
    fn commands_read_few_pages_and_only_those_that_were_found() {
        // Each node has two entries, and is a page.
        let value = "v".repeat(1500);
        let setup = Vec::from_iter((1..=800).map(|ms| format!("XADD s {ms} f {value}")));
        let batches = [
            ("XGROUP CREATE s g 300;XINFO STREAM s;XINFO GROUPS s", 0),
            (
                "XADD s 801 f v;XREVRANGE s + - COUNT 1;XREAD STREAMS s +",
                0,
            ),
            ("XINFO STREAM s FULL", 4),
            ("XRANGE s 50 50;XREVRANGE s 61 - COUNT 4", 4),
            ("XREAD COUNT 3 STREAMS other s 0 70", 3),
            (
                "XREADGROUP GROUP g c COUNT 20 STREAMS s >;XREADGROUP GROUP g d COUNT 20 STREAMS s >",
                21,
            ),
            ("XREADGROUP GROUP g d COUNT 3 STREAMS s 0", 2),
            ("XREADGROUP GROUP g c COUNT 2 CLAIM 0 STREAMS s >", 3),
            ("XCLAIM s g e 0 310;XAUTOCLAIM s g e 0 331 COUNT 2", 2),
            ("XNACK s g FAIL IDS 1 500 FORCE;XIDMPRECORD s p m 600-0", 2),
            ("XDEL s 1 2 3;XDELEX s IDS 1 4;XACKDEL s g IDS 1 305", 3),
            ("XDEL s 799 800 801", 1),
            ("XTRIM s MINID ~ 20;XTRIM s MINID ~ 700 LIMIT 30", 3),
            ("XADD s MAXLEN 700 802 f v;XADD s MAXLEN 700 803 f v", 2),
            ("XTRIM s MINID 200 DELREF", 2),
            ("XTRIM s MAXLEN 0 ACKED", 21),
            ("XTRIM s MAXLEN 0 ACKED", 2),
            ("XACK s g 320", 0),
            ("XTRIM s MAXLEN 0 ACKED", 4),
            ("XTRIM s MAXLEN 0", 0),
        ];
        check_reads(&setup, &batches);
    }

    #[test]
    fn so_do_commands_on_many_groups_consumers_and_pending_entries() {
        let mut setup = Vec::from_iter((1..=3000).map(|ms| format!("XADD s {ms} f v")));
        setup.extend((0..40).map(|it| format!("XGROUP CREATE s g{it} 0")));
        setup.push("XREADGROUP GROUP g2 large COUNT 2000 STREAMS s >".to_owned());
        setup.extend((0..40).map(|it| format!("XREADGROUP GROUP g2 c{it} COUNT 20 STREAMS s >")));
        let batches = [
            ("XREADGROUP GROUP g3 c COUNT 1 STREAMS s >", 1),
            ("XGROUP CREATECONSUMER s g4 c;XGROUP DESTROY s g5", 2),
            ("XREADGROUP GROUP g2 c7 COUNT 1 STREAMS s >", 3),
            ("XACK s g2 1000 2210", 6),
            ("XPENDING s g2 700 + 2 large", 3),
            ("XCLAIM s g2 c9 0 1200", 5),
            ("XAUTOCLAIM s g2 c9 0 1450 COUNT 2", 5),
            ("XNACK s g2 FAIL IDS 1 900", 3),
            ("XGROUP DELCONSUMER s g2 absent;XACKDEL s g2 IDS 1 1750", 4),
            ("XPENDING s g2;XDELEX s DELREF IDS 1 650", 84),
        ];
        check_reads(&setup, &batches);
    }

    /// Runs each batch on a stream whose items are all pages, with at most so many reads.
    fn check_reads(setup: &[String], batches: &[(&str, usize)]) {
        let store = MemoryStore::new(1);
        let [mut hot, mut cold] = [Fixture::default(), Fixture::default()];
        for line in setup {
            assert_eq!(run(&mut cold, line), run(&mut hot, line));
        }
        for &(batch, max_reads) in batches {
            let _ = cold.keyspace.edit(
                0,
                b"s",
                &AccessClock::default(),
                |_| true,
                |object| {
                    let value = object.paged_mut().unwrap();
                    value.end_loans();
                    (value.spill_all(&store.handle()).unwrap(), false)
                },
            );
            store.reads.store(0, Relaxed);
            probe(stream(&cold), batch, PageNeeds::looking(usize::MAX));
            assert_eq!(store.reads.load(Relaxed), 0, "{batch}");
            let _held = probe(stream(&cold), batch, PageNeeds::reading(usize::MAX));
            assert!(store.reads.swap(0, Relaxed) <= max_reads, "{batch}");
            for line in batch.split(';') {
                let [ours, theirs] = [&mut cold, &mut hot].map(|it| run(it, line));
                assert_eq!(behind_estimate(&ours), behind_estimate(&theirs), "{line}");
                assert_eq!(store.reads.load(Relaxed), 0, "{line}");
            }
            if batch.starts_with("XINFO") {
                let script = "EVAL \"return redis.call('xinfo', 'stream', 's')\" 0";
                assert_eq!(run(&mut cold, script), run(&mut hot, "XINFO STREAM s"));
            }
        }
        assert_eq!(stream(&cold), stream(&hot));
    }
}
