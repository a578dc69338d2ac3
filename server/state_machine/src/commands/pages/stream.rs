//! The pages that the commands of streams read.

use bailiwick_ids::Level;
use bailiwick_keyspace::stream::{EntryRange, Kept};
use bailiwick_keyspace::{PageNeeds, Paged, Stream, StreamId};

use super::{AHEAD_BYTES, Consumed, PageRequest};
use crate::commands::stream::nack::NackRequest;
use crate::commands::stream::read::ReadRequest;
use crate::commands::stream::reply::at_most;
use crate::commands::stream::{add, claim, delete, id, info, range};

/// The most entries that are loaded for the option CLAIM. Perhaps none of them is idle yet.
const CLAIMED_MAX: usize = 128;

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
        stream.need_ends(needs);
    }
    need_named(stream, request, consumed, needs);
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
            let words = match name {
                "xdel" => Vec::from_iter(args.iter().skip(2)),
                "xdelex" => delete::parse(args.from(2)).ok()?.1,
                _ => delete::parse(args.from(3)).ok()?.1,
            };
            consumed.front += words.len();
            for word in words {
                stream.need_deletion(id::strict(word, 0).ok()?, consumed.front, needs);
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
        "xclaim" => {
            let ids = args.iter().skip(5).map_while(|it| id::strict(it, 0).ok());
            need_each(stream, ids, needs);
        }
        "xautoclaim" => {
            let (start, count) = claim::reach_of_sweep(args)?;
            let pending = stream.group(args.arg(2))?.pending_from(start);
            need_each(stream, pending.map(|it| it.0).take(at_most(count)), needs);
        }
        "xnack" => {
            let nack = NackRequest::parse(args).ok().filter(|it| it.force)?;
            need_each(stream, nack.ids, needs);
        }
        "xidmprecord" => need_each(stream, id::strict(args.arg(4), 0), needs),
        "_inspect" => need_each(stream, [stream.group(args.arg(3))?.last_id], needs),
        // XINFO STREAM.
        "stream" if info::has_few_pages(stream) => stream.need_all(needs),
        "stream" => {
            let count = at_most(info::parse_full(args).ok()??);
            stream.need_range(EntryRange::ALL, count, 0, needs);
        }
        _ => {}
    }
    Some(())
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
            let (group, start) = (stream.group(name)?, id::strict(word, 0).ok()?.next()?);
            let pending = group.consumer(group.slot(consumer)?).pending_ids(start);
            need_each(stream, pending.take(count), needs);
            return Some(());
        }
        Some((name, _)) => {
            let group = stream.group(name)?;
            if read.min_idle_ms.is_some() {
                need_each(
                    stream,
                    group.longest_idle_ids().take(count.min(CLAIMED_MAX)),
                    needs,
                );
            }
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
        let (store, value) = (MemoryStore::new(1), "v".repeat(1500));
        let [mut hot, mut cold] = [Fixture::default(), Fixture::default()];
        for fixture in [&mut hot, &mut cold] {
            for ms in 1..=800 {
                run(fixture, &format!("XADD s {ms} f {value}"));
            }
        }
        for (batch, max_reads) in [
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
        ] {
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
