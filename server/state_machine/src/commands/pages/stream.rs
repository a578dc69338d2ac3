//! The pages that the commands of streams read.

use std::ops::RangeInclusive;

use bailiwick_ids::Level;
use bailiwick_keyspace::stream::{EntryRange, Group, Kept, ProducerRecord, References, Slot};
use bailiwick_keyspace::{PageNeeds, Stream, StreamId};

use super::{AHEAD_BYTES, Consumed, PageRequest};
use crate::commands::stream::nack::NackRequest;
use crate::commands::stream::pending::PendingQuery;
use crate::commands::stream::read::ReadRequest;
use crate::commands::stream::reply::at_most;
use crate::commands::stream::{add, claim, delete, id, info, range};

/// The most entries that are loaded for the option CLAIM. Perhaps none of them is idle yet.
const CLAIMED_MAX: usize = 128;

/// The most pending entries that are loaded for a listing, or for the removal of their consumer.
const LISTED_MAX: usize = 1 << 16;

const ALL_IDS: RangeInclusive<StreamId> = StreamId::MIN..=StreamId::MAX;

pub(super) fn need(
    stream: &Stream,
    request: PageRequest<'_>,
    consumed: &mut Consumed,
    needs: &mut PageNeeds,
) {
    if matches!(
        request.name,
        "xread"
            | "xreadgroup"
            | "xsetid"
            | "stream"
            | "groups"
            | "_supplied"
            | "_inspect"
            | "_recheck"
    ) {
        // XINFO STREAM and the ID `+` reply with the entries.
        match request.name == "stream" || request.args.iter().any(|it| it == b"+") {
            true => stream.need_ends(needs),
            false => stream.need_end_ids(needs),
        }
    }
    need_named(stream, request, consumed, needs);
    need_of_group(stream, request, needs);
}

/// Adds the pages that the arguments name; `None` if they name none, or are invalid.
fn need_named(
    stream: &Stream,
    request: PageRequest<'_>,
    consumed: &mut Consumed,
    needs: &mut PageNeeds,
) -> Option<()> {
    let PageRequest { name, args, .. } = request;
    match name {
        "xadd" | "xtrim" => {
            consumed.added += usize::from(name == "xadd");
            if let Some(producers) = stream.producers().filter(|_| name == "xadd") {
                // A probe has no clock. In a steady flow, one record expires for each new one.
                producers.need_expiry(consumed.added, needs);
                if let Some(record) = add::record_of(args) {
                    producers.need_record(&record, needs);
                }
            }
            // One trim of the present entries that goes as far as the batch does up to here.
            let (mut trim, references) = add::trim_of(args, name == "xadd")?;
            if let Kept::Latest(kept) = &mut trim.kept {
                *kept = kept.saturating_sub(consumed.added as u64);
            }
            if trim.limit > 0 {
                trim.limit += consumed.front as u64;
            }
            let removed = stream.need_trim(trim, references, AHEAD_BYTES, needs);
            consumed.front = consumed.front.max(removed);
        }
        "xdel" | "xdelex" | "xackdel" => {
            let (references, words) = match name {
                "xdel" => (References::Keep, Vec::from_iter(args.iter().skip(2))),
                "xdelex" => delete::parse(args.from(2)).ok()?,
                _ => delete::parse(args.from(3)).ok()?,
            };
            consumed.front += words.len();
            let asks_groups = references != References::Keep && stream.need_groups(needs);
            for word in words {
                let id = id::strict(word, 0).ok()?;
                stream.need_deletion(id, consumed.front, needs);
                if asks_groups {
                    stream.need_references(id, needs);
                }
            }
        }
        "xrange" | "xrevrange" => {
            let (range, count) = range::parse(args, name == "xrevrange").ok()?;
            let count = count.map_or(usize::MAX, |it| it as usize);
            // A look at one end is seldom continued.
            let is_at_end = matches!(args.arg(2), b"-" | b"+");
            stream.need_range(range, count, if is_at_end { 0 } else { AHEAD_BYTES }, needs);
        }
        "xread" | "xreadgroup" | "_recheck" => need_read(stream, request, consumed, needs)?,
        "_expirerecords" => stream.producers()?.need_expiry(usize::MAX, needs),
        "xidmprecord" => {
            let id = id::strict(args.arg(4), 0).ok()?;
            stream.need_entry(id, needs);
            let record = ProducerRecord::new(id, args.arg(2).into(), args.arg(3).into());
            stream.producers()?.need_record(&record, needs);
        }
        // XINFO GROUPS and XINFO STREAM.
        "groups" => stream.need_groups(needs).then_some(())?,
        "stream" => {
            if info::has_few_pages(stream) {
                stream.entry_tree().need_all(needs);
            }
            let count = at_most(info::parse_full(args).ok()??);
            stream.need_range(EntryRange::ALL, count, 0, needs);
            stream.need_groups(needs).then_some(())?;
            for (_, group) in stream.groups() {
                need_listed(group, None, ALL_IDS, count, needs);
                group.need_consumers(needs).then_some(())?;
                for consumer in group.consumers_with(1) {
                    need_listed(group, group.slot(consumer.name()), ALL_IDS, count, needs);
                }
            }
        }
        _ => {}
    }
    Some(())
}

/// Like [`need_named`], for the commands that name a group behind their key.
fn need_of_group(stream: &Stream, request: PageRequest<'_>, needs: &mut PageNeeds) -> Option<()> {
    let PageRequest { name, args, .. } = request;
    let group_at = match name {
        "xack" | "xackdel" | "xnack" | "xclaim" | "xautoclaim" | "xpending" => 2,
        "create" | "destroy" | "setid" | "createconsumer" | "delconsumer" | "consumers"
        | "_supplied" | "_inspect" => 3,
        _ => return None,
    };
    let group = stream.need_group(args.get(group_at)?, needs)?;
    let ids_from = |at: usize| args.iter().skip(at).map_while(|it| id::strict(it, 0).ok());
    match name {
        "xack" => ids_from(3).for_each(|id| group.need_pending(id, needs)),
        "xackdel" => {
            for word in delete::parse(args.from(3)).ok()?.1 {
                group.need_pending(id::strict(word, 0).ok()?, needs);
            }
        }
        "xnack" => {
            let nack = NackRequest::parse(args).ok()?;
            nack.ids
                .iter()
                .for_each(|id| group.need_pending(*id, needs));
            need_each(stream, nack.force.then_some(nack.ids)?, needs);
        }
        "xclaim" => need_claims(stream, group, args.arg(3), ids_from(5).collect(), needs),
        "xautoclaim" => {
            let (start, count) = claim::reach_of_sweep(args)?;
            let (ids, count) = (start..=StreamId::MAX, at_most(count));
            // One more is the cursor.
            let mut ids = group.need_pending_ids(None, ids, count.saturating_add(1), needs);
            ids.truncate(count);
            need_claims(stream, group, args.arg(3), ids, needs);
        }
        "xpending" if args.len() > 3 => {
            let query = PendingQuery::parse(args).ok()??;
            let owner = match query.consumer {
                Some(name) => Some(group.need_consumer(name, needs)?),
                None => None,
            };
            need_listed(
                group,
                owner,
                query.start..=query.end,
                query.count as usize,
                needs,
            );
        }
        "xpending" | "consumers" => _ = group.need_consumers(needs),
        "createconsumer" => _ = group.need_consumer(args.get(4)?, needs),
        "delconsumer" => {
            let owner = group.need_consumer(args.get(4)?, needs)?;
            need_listed(group, Some(owner), ALL_IDS, usize::MAX, needs);
        }
        "_inspect" => {
            stream.need_entry(group.last_id, needs);
            group.need_consumer(args.get(4)?, needs);
        }
        _ => {}
    }
    Some(())
}

fn need_listed(
    group: &Group,
    owner: Option<Slot>,
    ids: RangeInclusive<StreamId>,
    count: usize,
    needs: &mut PageNeeds,
) {
    for id in group.need_pending_ids(owner, ids, count.min(LISTED_MAX), needs) {
        group.need_pending(id, needs);
    }
}

/// Adds the pages for delivering pending entries to a consumer.
fn need_claims(
    stream: &Stream,
    group: &Group,
    consumer: &[u8],
    ids: Vec<StreamId>,
    needs: &mut PageNeeds,
) {
    let slot = group.need_consumer(consumer, needs);
    for &id in &ids {
        group.need_pending(id, needs);
        if let Some(slot) = slot {
            group.need_ownership(slot, id, needs);
        }
    }
    need_each(stream, ids, needs);
}

fn need_read(
    stream: &Stream,
    request: PageRequest<'_>,
    consumed: &mut Consumed,
    needs: &mut PageNeeds,
) -> Option<()> {
    let read = ReadRequest::parse(request.args, request.name != "xread", 0, Level::CURRENT).ok()?;
    let (word, mut count) = (read.id_for(request.key_at)?, at_most(read.count));
    let behind = match read.group {
        // `$` and `+` read at most the last entry.
        None => id::strict(word, 0).ok()?,
        Some((name, consumer)) if word != b">" => {
            let group = stream.need_group(name, needs)?;
            let owner = group.need_consumer(consumer, needs)?;
            let ids = id::strict(word, 0).ok()?.next()?..=StreamId::MAX;
            let ids = group.need_pending_ids(Some(owner), ids, count, needs);
            need_claims(stream, group, consumer, ids, needs);
            return Some(());
        }
        Some((name, consumer)) => {
            let group = stream.need_group(name, needs)?;
            let idle = read
                .min_idle_ms
                .map(|_| group.need_idle_ids(count.min(CLAIMED_MAX), needs));
            need_claims(stream, group, consumer, idle.unwrap_or_default(), needs);
            // Earlier deliveries may have gone to this group or to others.
            count = count.saturating_add(consumed.delivered);
            consumed.delivered = count;
            group.last_id
        }
    };
    stream.need_range(
        EntryRange::starting_at(behind.next()?),
        count,
        AHEAD_BYTES,
        needs,
    );
    Some(())
}

fn need_each(stream: &Stream, ids: impl IntoIterator<Item = StreamId>, needs: &mut PageNeeds) {
    for id in ids {
        if !stream.need_entry(id, needs) && needs.is_full() {
            break;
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
                let name = lookup_logged(args).unwrap().name;
                let key_at = args.iter().position(|it| it == b"s").unwrap();
                need(
                    stream,
                    PageRequest { name, args, key_at },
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
