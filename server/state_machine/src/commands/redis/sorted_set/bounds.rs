//! Ranges of scores and of members: parsing, and conversion to ranks in a set.

use std::cmp::Ordering;
use std::ops::Range;

use bailiwick_ids::{Feature, Level};
use bailiwick_keyspace::{Elements, PageNeeds, Scored, SortedSetPages, SortedSetRef};

use crate::commands::CommandError;
use crate::commands::double::loose_double;

const NO_FLOAT: CommandError = CommandError::text("ERR min or max is not a float");
const NO_MEMBER: CommandError = CommandError::text("ERR min or max not valid string range item");

/// Scores between two ends: `1.5`, `(1.5` excluding the end itself, `-inf`, `+inf`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct ScoreRange {
    min: ScoreEnd,
    max: ScoreEnd,
}

#[derive(Clone, Copy, Debug, PartialEq)]
struct ScoreEnd {
    score: f64,
    exclusive: bool,
}

impl ScoreEnd {
    fn parse(arg: &[u8]) -> Result<Self, CommandError> {
        let (exclusive, number) = match arg {
            [b'(', number @ ..] => (true, number),
            number => (false, number),
        };
        let score = loose_double(number).ok_or(NO_FLOAT)?;
        Ok(Self { score, exclusive })
    }
}

impl ScoreRange {
    pub(super) fn parse(min: &[u8], max: &[u8]) -> Result<Self, CommandError> {
        Ok(Self {
            min: ScoreEnd::parse(min)?,
            max: ScoreEnd::parse(max)?,
        })
    }

    /// Returns the range from `low` up to but excluding `high`.
    pub(crate) fn below(low: f64, high: f64) -> Self {
        Self {
            min: ScoreEnd {
                score: low,
                exclusive: false,
            },
            max: ScoreEnd {
                score: high,
                exclusive: true,
            },
        }
    }

    /// Returns the ranks of the members with these scores.
    pub(crate) fn ranks(&self, set: SortedSetRef<'_>) -> Range<usize> {
        let (min, max) = (self.min, self.max);
        let excludes = min.exclusive || max.exclusive;
        if min.score > max.score || (min.score == max.score && excludes) {
            return 0..0;
        }
        set.partition_point(|it| self.is_before_start(it))
            ..set.partition_point(|it| self.is_before_end(it))
    }

    /// Adds the pages that [`ScoreRange::ranks`] reads. Returns whether all are held.
    pub(crate) fn need(&self, pages: SortedSetPages<'_>, needs: &mut PageNeeds) -> bool {
        let start = pages.need_partition_point(&|it| self.is_before_start(it), needs);
        let end = pages.need_partition_point(&|it| self.is_before_end(it), needs);
        start.is_some() && end.is_some()
    }

    fn is_before_start(&self, (_, score): Scored<'_>) -> bool {
        match self.min.exclusive {
            true => score <= self.min.score,
            false => score < self.min.score,
        }
    }

    fn is_before_end(&self, (_, score): Scored<'_>) -> bool {
        match self.max.exclusive {
            true => score < self.max.score,
            false => score <= self.max.score,
        }
    }
}

/// Members between two ends: `[a`, `(a` excluding the end itself, `-`, `+`. Only meaningful for
/// sets in which all scores are equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LexRange<'a> {
    min: LexEnd<'a>,
    max: LexEnd<'a>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LexEnd<'a> {
    Lowest,
    Highest,
    Including(&'a [u8]),
    Excluding(&'a [u8]),
}

impl<'a> LexEnd<'a> {
    fn parse(arg: &'a [u8]) -> Result<Self, CommandError> {
        match arg {
            b"-" => Ok(Self::Lowest),
            b"+" => Ok(Self::Highest),
            [b'[', member @ ..] => Ok(Self::Including(member)),
            [b'(', member @ ..] => Ok(Self::Excluding(member)),
            _ => Err(NO_MEMBER),
        }
    }

    /// An open end takes no search, which reads many pages if scores differ.
    fn rank(
        self,
        set: SortedSetRef<'_>,
        level: Level,
        before: impl Fn(Scored<'_>) -> bool,
    ) -> usize {
        match self {
            Self::Lowest => 0,
            Self::Highest => set.len(),
            _ if level.has(Feature::PAGING) => set.lex_point(before),
            _ => set.partition_point(before),
        }
    }

    fn need(
        self,
        pages: SortedSetPages<'_>,
        before: &dyn Fn(Scored<'_>) -> bool,
        needs: &mut PageNeeds,
    ) -> bool {
        matches!(self, Self::Lowest | Self::Highest)
            || pages.need_lex_point(before, needs).is_some()
    }

    /// Compares a member with this end.
    fn cmp(self, member: &[u8]) -> Ordering {
        match self {
            Self::Lowest => Ordering::Greater,
            Self::Highest => Ordering::Less,
            Self::Including(end) | Self::Excluding(end) => member.cmp(end),
        }
    }
}

impl<'a> LexRange<'a> {
    pub(super) fn parse(min: &'a [u8], max: &'a [u8]) -> Result<Self, CommandError> {
        Ok(Self {
            min: LexEnd::parse(min)?,
            max: LexEnd::parse(max)?,
        })
    }

    /// Returns the ranks of these members.
    pub(super) fn ranks(&self, set: SortedSetRef<'_>, level: Level) -> Range<usize> {
        let start = self.min.rank(set, level, |it| self.is_before_start(it));
        let end = self.max.rank(set, level, |it| self.is_before_end(it));
        // The ends may be in the wrong order.
        start..end.max(start)
    }

    /// Adds the pages that [`LexRange::ranks`] reads. Returns whether all are held.
    pub(super) fn need(&self, pages: SortedSetPages<'_>, needs: &mut PageNeeds) -> bool {
        let has_start = self.min.need(pages, &|it| self.is_before_start(it), needs);
        let has_end = self.max.need(pages, &|it| self.is_before_end(it), needs);
        has_start && has_end
    }

    fn is_before_start(&self, (member, _): Scored<'_>) -> bool {
        match self.min.cmp(member) {
            Ordering::Equal => matches!(self.min, LexEnd::Excluding(_)),
            order => order.is_lt(),
        }
    }

    fn is_before_end(&self, (member, _): Scored<'_>) -> bool {
        match self.max.cmp(member) {
            Ordering::Equal => matches!(self.max, LexEnd::Including(_)),
            order => order.is_lt(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bailiwick_keyspace::Layout;

    fn set(members: &[(&str, f64)]) -> bailiwick_keyspace::SortedSet {
        let mut set = bailiwick_keyspace::SortedSet::default();
        for (member, score) in members {
            set.set(member.as_bytes(), *score, &Layout::new(0));
        }
        set
    }

    #[test]
    fn the_ends_of_a_score_range_may_be_excluded() {
        let set = set(&[("a", 1.0), ("b", 2.0), ("c", 2.0), ("d", f64::INFINITY)]);
        for (min, max, expected) in [
            ("1", "2", 0..3),
            ("(1", "2", 1..3),
            ("1", "(2", 0..1),
            ("(1", "(2", 1..1),
            ("2", "2", 1..3),
            ("(2", "2", 0..0),
            ("3", "2", 0..0),
            ("-inf", "+inf", 0..4),
            ("-inf", "(inf", 0..3),
            ("5", "6", 3..3),
            ("", "(1e1", 0..3),
        ] {
            let range = ScoreRange::parse(min.as_bytes(), max.as_bytes()).expect("well formed");
            assert_eq!(range.ranks(set.view()), expected, "{min} {max}");
        }
        for bad in ["x", "((1", "nan", "(nan", "1 ", "[1"] {
            assert_eq!(ScoreRange::parse(bad.as_bytes(), b"1"), Err(NO_FLOAT));
        }
    }

    #[test]
    fn a_lex_range_compares_bytes() {
        let set = set(&["a", "ab", "b", "c"].map(|member| (member, 0.0)));
        for (min, max, expected) in [
            ("-", "+", 0..4),
            ("[a", "[b", 0..3),
            ("(a", "(b", 1..2),
            ("[aa", "[bb", 1..3),
            ("+", "-", 4..4),
            ("-", "-", 0..0),
            ("+", "+", 4..4),
            ("[c", "[a", 3..3),
            ("(b", "[b", 3..3),
            ("[", "(", 0..0),
        ] {
            let range = LexRange::parse(min.as_bytes(), max.as_bytes()).expect("well formed");
            assert_eq!(
                range.ranks(set.view(), Level::CURRENT),
                expected,
                "{min} {max}"
            );
        }
        for bad in ["", "a", "+x", "--", "]a"] {
            assert_eq!(LexRange::parse(bad.as_bytes(), b"+"), Err(NO_MEMBER));
        }
    }
}
