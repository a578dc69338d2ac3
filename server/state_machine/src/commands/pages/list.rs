//! The pages that commands on lists read. Pushes read none.

use std::ops::Range;

use bailiwick_frame::Args;
use bailiwick_keyspace::PageNeeds;
use bailiwick_keyspace::list::{End, List};

use super::{AHEAD_BYTES, Consumed, PageRequest, Pages};
use crate::commands::Group;
use crate::commands::parse::integer;
use crate::commands::redis::list::{outermost, resolve, span};
use crate::commands::redis::list_edit::PositionSearch;

impl Pages {
    pub(crate) const LIST_TRIM: Self = Self::List(|it| it.trim(it.number(2)?, it.number(3)?));
    pub(crate) const LIST_RANGE: Self = Self::List(|it| it.range(it.number(2)?, it.number(3)?));
    pub(crate) const LIST_PIVOT: Self = Self::List(|it| it.edit_matches(1));
    pub(crate) const LIST_MATCHES: Self = Self::List(|it| it.edit_matches(it.number(2)?));
    pub(crate) const LIST_INDEX: Self = Self::List(|it| {
        it.list.need_range(it.element()?, it.needs);
        Some(())
    });
    pub(crate) const LIST_REPLACE: Self = Self::List(|it| {
        it.list.need_unless_bulky(it.element()?, it.needs);
        Some(())
    });
    pub(crate) const LIST_SEARCH: Self = Self::List(|it| {
        let search = PositionSearch::parse(it.args).ok()?;
        let indexes = outermost(it.rest.clone(), search.from, search.max_len);
        let wanted = (it.args.arg(2), search.max_matches());
        (it.list.need_search(indexes, search.from, wanted, it.needs)).map(drop)
    });
}

pub(super) fn need(
    list: &List,
    request: PageRequest<'_>,
    consumed: &mut Consumed,
    needs: &mut PageNeeds,
) {
    let rest = consumed.front..list.len().saturating_sub(consumed.back);
    let args = request.args;
    let mut probe = ListProbe {
        list,
        args,
        rest,
        consumed,
        needs,
    };
    match (request.pages, request.pop(Group::List)) {
        _ if probe.rest.is_empty() => return,
        (Pages::List(run), _) => _ = run(&mut probe),
        (_, Some(pop)) => probe.pop(pop.from, pop.count),
        _ => {}
    }
    (probe.consumed.front, probe.consumed.back) = (probe.rest.start, list.len() - probe.rest.end);
}

/// Finds the pages of one request on a list.
pub(crate) struct ListProbe<'a> {
    list: &'a List,
    args: Args<'a>,
    /// The elements that the commands so far leave.
    rest: Range<usize>,
    consumed: &'a mut Consumed,
    needs: &'a mut PageNeeds,
}

impl ListProbe<'_> {
    fn number(&self, at: usize) -> Option<i64> {
        integer(self.args.arg(at)).ok()
    }

    /// The element at the index behind the key.
    fn element(&self) -> Option<Range<usize>> {
        let index = self.rest.start + resolve(self.number(2)?, self.rest.len())?;
        Some(index..index + 1)
    }

    fn pop(&mut self, from: End, count: u64) {
        // The element behind the popped ones becomes an end, which is in memory unless it is bulky.
        let read = outermost(self.rest.clone(), from, count + 1);
        let taken = outermost(self.rest.clone(), from, count);
        let len = self.list.len();
        let (next, depth, probed) = match from {
            End::Front => {
                self.rest.start = taken.end;
                (read.end - 1, read.end, &mut self.consumed.probed_front)
            }
            End::Back => {
                self.rest.end = taken.start;
                (read.start, len - read.start, &mut self.consumed.probed_back)
            }
        };
        // Within a batch, it is enough to look once for each page.
        if depth > *probed || self.rest.is_empty() {
            let together = self.list.stored_with(next);
            *probed = match from {
                End::Front => together.end,
                End::Back => len - together.start,
            };
            self.list.need_range(taken, self.needs);
            self.list.need_unless_bulky(next..next + 1, self.needs);
            self.expect_behind(next, from);
        }
    }

    /// Also looks ahead at an end that loses nothing now, since pushes may come first.
    fn trim(&mut self, start: i64, stop: i64) -> Option<()> {
        self.rest = self.indexes(start, stop);
        let last = self.rest.clone().next_back()?;
        if start != 0 {
            let first = self.rest.start;
            self.list.need_unless_bulky(first..first + 1, self.needs);
            self.expect_behind(first, End::Front);
        }
        if stop != -1 {
            self.list.need_unless_bulky(last..last + 2, self.needs);
            self.expect_behind(last, End::Back);
        }
        Some(())
    }

    /// A client that reads in portions moves away from the end from which it counts.
    fn range(&mut self, start: i64, stop: i64) -> Option<()> {
        let indexes = self.indexes(start, stop);
        self.list.need_range(indexes.clone(), self.needs);
        match (indexes.len(), start, stop) {
            (2.., 1.., _) => self.expect_behind(indexes.end - 1, End::Front),
            (2.., ..=-1, ..-1) => self.expect_behind(indexes.start, End::Back),
            _ => return None,
        }
        Some(())
    }

    /// `count` is that of LREM.
    fn edit_matches(&mut self, count: i64) -> Option<()> {
        let from = if count < 0 { End::Back } else { End::Front };
        let (rest, wanted) = (self.rest.clone(), (self.args.arg(3), count.unsigned_abs()));
        if count == 0 {
            self.list.need_range(rest, self.needs);
        } else {
            let last = self.list.need_search(rest, from, wanted, self.needs)?;
            self.list.need_around(last, self.needs);
        }
        Some(())
    }

    fn indexes(&self, start: i64, stop: i64) -> Range<usize> {
        let (offset, count) = span(start, stop, self.rest.len());
        self.rest.start + offset..self.rest.start + offset + count
    }

    fn expect_behind(&mut self, index: usize, from: End) {
        self.list
            .expect_behind(index, from, AHEAD_BYTES, self.needs);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering::Relaxed;

    use bailiwick_frame::{Encoder, Protocol};
    use bailiwick_keyspace::list::PackLimit;
    use bailiwick_keyspace::{Expiry, MemoryStore, NewValue, Object, Paged, Thresholds};

    use super::*;
    use crate::commands::lookup_logged;
    use crate::commands::testing::{Fixture, execute, with_args};

    /// Commands on the numbers from 1000 to 1199, the most pages that they may read, and whether
    /// they look ahead.
    const BATCHES: [(&str, usize, bool); 15] = [
        (
            "LPUSH l a; RPUSH l b; LLEN l; LMOVE m l LEFT LEFT",
            0,
            false,
        ),
        (
            "LPOP l x; LINDEX l 200; LRANGE l 9 8; LTRIM l 1 0",
            0,
            false,
        ),
        (
            "LPOP l; BLPOP m l 0; LMOVE l m LEFT LEFT; LPOP l 7",
            2,
            true,
        ),
        ("RPOP l 3; BRPOP l 0; RPOPLPUSH l m", 1, true),
        (
            "LMPOP 1 l RIGHT COUNT 20; BLMPOP 0 1 l LEFT COUNT 5",
            5,
            true,
        ),
        ("RPOP l 999; LPOP l", 38, false),
        ("LTRIM l 50 149; LINDEX l 50", 4, true),
        ("LINDEX l 77; LSET l -33 x", 2, false),
        ("LRANGE l 52 61", 3, true),
        ("LRANGE l -20 -11", 2, true),
        ("LPOS l 1188 RANK -1; LPOS l x MAXLEN 10", 3, false),
        ("LPOS l 1001 COUNT 0", 38, false),
        ("LINSERT l AFTER 1022 x", 6, false),
        ("LREM l -1 1188", 4, false),
        ("LREM l 0 1100", 38, false),
    ];

    fn probe(list: &List, batch: &str, mut needs: PageNeeds) -> PageNeeds {
        let mut consumed = Consumed::default();
        for line in batch.split("; ") {
            with_args(line, |args| {
                let key_at = args.iter().position(|arg| arg == b"l").unwrap();
                need(
                    list,
                    PageRequest::of(&lookup_logged(args).unwrap(), args, key_at),
                    &mut consumed,
                    &mut needs,
                );
            });
        }
        needs
    }

    fn replies(list: &List, batch: &str) -> Vec<u8> {
        let (mut fixture, mut replies) = (Fixture::default(), Vec::new());
        let value = NewValue::Object(Object::List(list.clone()));
        fixture.keyspace.set(0, b"l", value, Expiry::None, 0);
        for line in batch.split("; ") {
            with_args(line, |args| {
                let out = &mut Encoder::new(&mut replies, Protocol::Resp2);
                if let Err(error) = execute(&mut fixture, &lookup_logged(args).unwrap(), args, out)
                {
                    out.error(&error.to_string());
                }
            });
        }
        replies
    }

    #[test]
    fn commands_read_only_the_pages_that_were_found() {
        let (mut hot, mut thresholds) = (List::new(), Thresholds::DEFAULT);
        assert!(thresholds.set("list-max-listpack-size", 5));
        let limit = PackLimit::of(&thresholds);
        hot.expect(200, 0, limit);
        for number in 1000..1200 {
            hot.push(End::Back, number.to_string().as_bytes(), limit);
        }
        let (mut paged, store) = (hot.clone(), MemoryStore::new(1));
        paged.spill_all(&store.handle()).unwrap();
        for (batch, most, looks_ahead) in BATCHES {
            let found = probe(&paged, batch, PageNeeds::looking(usize::MAX));
            assert_eq!(store.reads.load(Relaxed), 0, "{batch}");
            assert_eq!(found.missing.is_empty(), most == 0, "{batch}");
            let held = probe(&paged.clone(), batch, PageNeeds::reading(usize::MAX));
            assert_eq!(!held.ahead.is_empty(), looks_ahead, "{batch}");
            assert!(store.reads.swap(0, Relaxed) <= most, "{batch}");
            assert_eq!(replies(&paged, batch), replies(&hot, batch), "{batch}");
            assert_eq!(store.reads.load(Relaxed), 0, "{batch}");
        }
    }
}
