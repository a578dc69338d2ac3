//! The pages that commands on sorted sets read.
//!
//! As with sets, nothing is loaded beforehand of one that is intersected or subtracted.

use std::ops::Range;

use bailiwick_frame::Args;
use bailiwick_ids::Level;
use bailiwick_keyspace::list::End;
use bailiwick_keyspace::{Elements, PageNeeds, Paged, SortedSet, SortedSetPages, SortedSetRef};

use super::hash::TableProbe;
use super::{AHEAD_BYTES, Consumed, PageRequest, Pages};
use crate::commands::Group;
use crate::commands::double::double;
use crate::commands::random::SampleSize;
use crate::commands::redis::geo::place::parse_geoadd;
use crate::commands::redis::sorted_set::add::ZaddOptions;
use crate::commands::redis::sorted_set::range_query::{By, RangeBounds, RangeQuery, RangeSyntax};
use crate::commands::scan::Walk;

impl Pages {
    pub(crate) const SCORES: Self = Self::SortedSet(|it| it.scores(usize::MAX));
    pub(crate) const TWO_SCORES: Self = Self::SortedSet(|it| it.scores(2));
    pub(crate) const RANK: Self = Self::SortedSet(|it| it.rank(it.args.arg(2)).map(drop));
    pub(crate) const ZSET_SCAN: Self = Self::SortedSet(|it| {
        it.members().scan(Walk::Members);
        Some(())
    });
    /// Random members are not known beforehand, but enough of them are in most pages.
    pub(crate) const ZSET_SAMPLE: Self = Self::SortedSet(|it| {
        let wanted = SampleSize::parse(it.args.get(2)?).ok()?.of(it.set.len());
        (wanted >= it.value.page_usage().pages)
            .then(|| it.pages.need_ranks(0..it.set.len(), it.needs))
    });

    pub(crate) const ZSET_ADD: Self = Self::SortedSet(|it| it.add_pairs(false));
    pub(crate) const ZSET_INCREMENT: Self = Self::SortedSet(|it| it.add_pairs(true));
    pub(crate) const PLACES: Self = Self::SortedSet(|it| {
        let (options, places) = parse_geoadd(it.args).ok()?;
        it.each(places, |it, (score, member)| it.add(score, member, options))
    });
    pub(crate) const ZSET_REMOVE: Self =
        Self::SortedSet(|it| it.each(it.args.iter().skip(2), SortedSetProbe::remove));

    pub(crate) const SCORE_BOUNDS: Self = Self::SortedSet(|it| it.bounds(By::Score).map(drop));
    pub(crate) const LEX_BOUNDS: Self = Self::SortedSet(|it| it.bounds(By::Lex).map(drop));
    pub(crate) const CUT_RANKS: Self = Self::SortedSet(|it| it.remove_range(By::Rank));
    pub(crate) const CUT_SCORES: Self = Self::SortedSet(|it| it.remove_range(By::Score));
    pub(crate) const CUT_LEX: Self = Self::SortedSet(|it| it.remove_range(By::Lex));

    pub(crate) const ZSET_RANGE: Self = Self::SortedSet(|it| it.range(2, None));
    pub(crate) const STORED_RANGE: Self = Self::SortedSet(|it| it.range(3, None));
    pub(crate) const BY_SCORE: Self = Self::SortedSet(|it| it.range(2, Some((By::Score, false))));
    pub(crate) const BY_LEX: Self = Self::SortedSet(|it| it.range(2, Some((By::Lex, false))));
    pub(crate) const BY_RANK_DOWN: Self = Self::SortedSet(|it| it.range(2, Some((By::Rank, true))));
    pub(crate) const BY_SCORE_DOWN: Self =
        Self::SortedSet(|it| it.range(2, Some((By::Score, true))));
    pub(crate) const BY_LEX_DOWN: Self = Self::SortedSet(|it| it.range(2, Some((By::Lex, true))));
}

pub(super) fn need(
    value: &SortedSet,
    request: PageRequest<'_>,
    consumed: &mut Consumed,
    needs: &mut PageNeeds,
) {
    let (set, args, key_at) = (value.view(), request.args, request.key_at);
    let Some(pages) = set.pages() else {
        return;
    };
    let mut probe = SortedSetProbe {
        value,
        set,
        pages,
        args,
        key_at,
        needs,
    };
    match (request.pages, request.pop(Group::SortedSet)) {
        (Pages::SortedSet(run), _) => _ = run(&mut probe),
        (_, Some(pop)) => _ = probe.pop(pop.from, pop.count as usize, consumed),
        _ if request.reads_members() => pages.need_members(probe.needs),
        _ => {}
    }
}

/// Finds the pages of one request on a sorted set, in stages.
pub(crate) struct SortedSetProbe<'a> {
    value: &'a SortedSet,
    pub(crate) set: SortedSetRef<'a>,
    pub(crate) pages: SortedSetPages<'a>,
    pub(crate) args: Args<'a>,
    pub(crate) key_at: usize,
    pub(crate) needs: &'a mut PageNeeds,
}

impl SortedSetProbe<'_> {
    fn members(&mut self) -> TableProbe<'_> {
        TableProbe::new(self.value, self.pages.members(), self.args, self.needs)
    }

    /// The scores of at most so many members behind the key.
    fn scores(&mut self, count: usize) -> Option<()> {
        let names = self.args.iter().skip(2).take(count);
        self.each(names, |it, name| it.score(name).map(drop))
    }

    fn add_pairs(&mut self, increments: bool) -> Option<()> {
        let args = self.args;
        let (mut options, first) = ZaddOptions::parse(args).ok()?;
        options.increment |= increments;
        self.each((first..args.len()).step_by(2), |probe, at| {
            probe.add(double(args.arg(at)).ok()?, args.arg(at + 1), options)
        })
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

    /// The range at the argument `first`, behind this key. The command may fix its kind and direction.
    fn range(&mut self, first: usize, fixed: Option<(By, bool)>) -> Option<()> {
        (self.key_at == first - 1).then_some(())?;
        let (by, reverse) = fixed.unzip();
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
            End::Front => (consumed.front, &mut consumed.front),
            End::Back => (len - consumed.back - count, &mut consumed.back),
        };
        *taken += count;
        let ranks = start..start + count;
        self.pages.need_ranks(ranks.clone(), self.needs);
        self.pages.need_removal(ranks.clone(), self.needs);
        self.pages
            .expect_behind(ranks, end == End::Back, AHEAD_BYTES, self.needs);
        Some(())
    }
}

#[cfg(test)]
mod tests;
