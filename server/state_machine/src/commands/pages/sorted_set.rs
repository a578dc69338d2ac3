//! The pages that commands on sorted sets read.
//!
//! As with sets, nothing is loaded beforehand of one that is intersected or subtracted.

use std::ops::Range;

use bailiwick_frame::Args;
use bailiwick_ids::Level;
use bailiwick_keyspace::{Elements, PageNeeds, Paged, SortedSet, SortedSetPages, SortedSetRef};

use super::hash::{need_keys, need_scan};
use super::{AHEAD_BYTES, Consumed, PageRequest};
use crate::commands::double::double;
use crate::commands::geo::pages::need_search;
use crate::commands::geo::place::parse_geoadd;
use crate::commands::parse::integer;
use crate::commands::random::SampleSize;
use crate::commands::scan::Walk;
use crate::commands::sorted_set::add::ZaddOptions;
use crate::commands::sorted_set::range_query::{By, RangeBounds, RangeQuery, RangeSyntax};
use crate::commands::sorted_set::remove::{End, SortedSetMultiPop};

pub(super) fn need(
    value: &SortedSet,
    request: PageRequest<'_>,
    consumed: &mut Consumed,
    needs: &mut PageNeeds,
) {
    let (set, args) = (value.view(), request.args);
    let Some(pages) = set.pages() else {
        return;
    };
    let names = args.iter().skip(2);
    match (request.name, request.key_at) {
        ("zscore" | "zmscore" | "geopos" | "geohash", _) => {
            need_keys(pages.members(), names, needs)
        }
        ("geodist", _) => need_keys(pages.members(), names.take(2), needs),
        ("zscan", _) => need_scan(pages.members(), args, Walk::Members, needs),
        ("zrandmember", _) => {
            // Random members are not known beforehand, but enough of them are in most pages.
            if let Some(Ok(wanted)) = args.get(2).map(SampleSize::parse)
                && wanted.of(set.len()) >= value.page_usage().pages
            {
                pages.need_ranks(0..set.len(), needs);
            }
        }
        ("zunion", _) | ("zunionstore", 3..) | ("zdiff", 2) | ("zdiffstore", 3) => {
            pages.need_members(needs)
        }
        _ => {
            _ = SortedSetProbe {
                set,
                pages,
                args,
                needs,
            }
            .run(request, consumed)
        }
    }
}

/// Finds pages in stages. A method returns `None` where nothing further can be known: an argument
/// is invalid, a page is missing, or there is no such member.
struct SortedSetProbe<'a> {
    set: SortedSetRef<'a>,
    pages: SortedSetPages<'a>,
    args: Args<'a>,
    needs: &'a mut PageNeeds,
}

impl SortedSetProbe<'_> {
    fn run(&mut self, request: PageRequest<'_>, consumed: &mut Consumed) -> Option<()> {
        let args = self.args;
        let count = || usize::try_from(args.get(2).map_or(Ok(1), integer).ok()?).ok();
        match request.name {
            "zadd" | "zincrby" => {
                let (mut options, first) = ZaddOptions::parse(args).ok()?;
                options.increment |= request.name == "zincrby";
                self.each((first..args.len()).step_by(2), |probe, at| {
                    probe.add(double(args.arg(at)).ok()?, args.arg(at + 1), options)
                })
            }
            "geoadd" => {
                let (options, places) = parse_geoadd(args).ok()?;
                self.each(places, |probe, (score, member)| {
                    probe.add(score, member, options)
                })
            }
            "zrem" => self.each(args.iter().skip(2), |probe, member| probe.remove(member)),
            "zrank" | "zrevrank" => self.rank(args.arg(2)).map(drop),
            "zcount" => self.bounds(By::Score).map(drop),
            "zlexcount" => self.bounds(By::Lex).map(drop),
            "zremrangebyrank" => self.remove_range(By::Rank),
            "zremrangebyscore" => self.remove_range(By::Score),
            "zremrangebylex" => self.remove_range(By::Lex),
            "zrange" => self.range(2, None, None),
            "zrangestore" if request.key_at == 2 => self.range(3, None, None),
            "zrangebyscore" => self.range(2, Some(By::Score), Some(false)),
            "zrangebylex" => self.range(2, Some(By::Lex), Some(false)),
            "zrevrange" => self.range(2, Some(By::Rank), Some(true)),
            "zrevrangebyscore" => self.range(2, Some(By::Score), Some(true)),
            "zrevrangebylex" => self.range(2, Some(By::Lex), Some(true)),
            "zpopmin" => self.pop(End::Lowest, count()?, consumed),
            "zpopmax" => self.pop(End::Highest, count()?, consumed),
            "bzpopmin" => self.pop(End::Lowest, 1, consumed),
            "bzpopmax" => self.pop(End::Highest, 1, consumed),
            "zmpop" | "bzmpop" => {
                let numkeys_at = 1 + usize::from(request.name == "bzmpop");
                let pop = SortedSetMultiPop::parse(args, numkeys_at).ok()?;
                self.pop(pop.end, pop.count, consumed)
            }
            _ => need_search(self.set, request, self.needs),
        }
    }

    /// Members are independent, so one that ends early does not stop the others.
    fn each<T>(
        &mut self,
        members: impl IntoIterator<Item = T>,
        need: impl Fn(&mut Self, T) -> Option<()>,
    ) -> Option<()> {
        members.into_iter().try_for_each(|member| {
            need(self, member);
            (!self.needs.has_ended()).then_some(())
        })
    }

    fn score(&mut self, member: &[u8]) -> Option<Option<f64>> {
        let is_held = self.pages.members().need_key(member, self.needs);
        is_held.then(|| self.set.score(member))
    }

    fn rank(&mut self, member: &[u8]) -> Option<usize> {
        let score = self.score(member)??;
        self.pages.need_place((member, score), self.needs)
    }

    fn add(&mut self, given: f64, member: &[u8], options: ZaddOptions) -> Option<()> {
        let present = self.score(member)?;
        let score = options
            .decide(present, given)
            .ok()?
            .filter(|it| Some(*it) != present)?;
        self.pages.need_place((member, score), self.needs);
        present.and_then(|_| self.remove(member))
    }

    fn remove(&mut self, member: &[u8]) -> Option<()> {
        let rank = self.rank(member)?;
        self.pages.need_removal(rank..rank + 1, self.needs);
        Some(())
    }

    fn bounds(&mut self, by: By) -> Option<Range<usize>> {
        let bounds = RangeBounds::parse(by, (self.args.arg(2), self.args.arg(3))).ok()?;
        bounds
            .need(self.pages, self.needs)
            .then(|| bounds.ranks(self.set, Level::CURRENT))
    }

    fn remove_range(&mut self, by: By) -> Option<()> {
        // A whole set is dropped without being read.
        let ranks = self.bounds(by).filter(|it| it.len() < self.set.len())?;
        self.pages.need_removal(ranks, self.needs);
        Some(())
    }

    fn range(&mut self, first: usize, by: Option<By>, reverse: Option<bool>) -> Option<()> {
        let form = RangeSyntax {
            first,
            by,
            reverse,
            stores: false,
        };
        let query = RangeQuery::parse(self.args, form).ok()?;
        query.window.need(self.pages, self.needs).then_some(())?;
        let (ranks, options) = (query.ranks(self.set, Level::CURRENT), &query.options);
        self.pages.need_ranks(ranks.clone(), self.needs);
        // Most readers of an end, of one member, or of all members within bounds do not go on.
        let is_partial = options.by == By::Rank || options.limit == ranks.len() as i64;
        if is_partial && ranks.len() > 1 && ranks.start > 0 && ranks.end < self.set.len() {
            self.pages
                .expect_behind(ranks, options.reverse, AHEAD_BYTES, self.needs);
        }
        Some(())
    }

    fn pop(&mut self, end: End, count: usize, consumed: &mut Consumed) -> Option<()> {
        let len = self.set.len();
        let count = count.min(len.checked_sub(consumed.front + consumed.back)?);
        let (start, taken) = match end {
            End::Lowest => (consumed.front, &mut consumed.front),
            End::Highest => (len - consumed.back - count, &mut consumed.back),
        };
        *taken += count;
        let ranks = start..start + count;
        self.pages.need_ranks(ranks.clone(), self.needs);
        self.pages.need_removal(ranks.clone(), self.needs);
        self.pages
            .expect_behind(ranks, end == End::Highest, AHEAD_BYTES, self.needs);
        Some(())
    }
}

#[cfg(test)]
mod tests;
