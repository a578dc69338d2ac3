//! Queries of the ZRANGE family: range, direction and limit.

use std::ops::Range;

use bailiwick_frame::Args;
use bailiwick_ids::Level;
use bailiwick_keyspace::{Elements, PageNeeds, SortedSetPages, SortedSetRef};

use super::bounds::{LexRange, ScoreRange};
use crate::commands::parse::integer;
use crate::commands::{CommandError, is_option};

const LIMIT_BY_RANK: CommandError = CommandError::text(
    "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
);
const SCORES_BY_LEX: CommandError =
    CommandError::text("ERR syntax error, WITHSCORES not supported in combination with BYLEX");

/// Kind of range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum By {
    Rank,
    Score,
    Lex,
}

/// The part of a query that is fixed by the command's name; options determine the rest.
#[derive(Clone, Copy, Debug)]
pub struct RangeSyntax {
    /// Index of the first end of the range, which is followed by the other end and the options.
    pub first: usize,
    pub by: Option<By>,
    pub reverse: Option<bool>,
    /// True if the members are stored, which always includes their scores.
    pub stores: bool,
}

/// A parsed query.
pub(crate) struct RangeQuery<'a> {
    pub(crate) window: RangeBounds<'a>,
    pub(crate) options: RangeOptions,
}

/// A query without the ends of its range.
pub struct RangeOptions {
    pub by: By,
    pub reverse: bool,
    pub offset: i64,
    /// Maximum number of members; negative for all.
    pub limit: i64,
    pub with_scores: bool,
}

/// The range, before LIMIT is applied.
#[derive(Clone, Copy)]
pub(crate) enum RangeBounds<'a> {
    Ranks(i64, i64),
    Scores(ScoreRange),
    Members(LexRange<'a>),
}

impl RangeOptions {
    /// Parses the options behind the ends.
    pub fn parse(args: Args<'_>, form: RangeSyntax) -> Result<Self, CommandError> {
        let (mut by, mut reverse) = (form.by, form.reverse);
        let (mut offset, mut limit, mut with_scores) = (0, -1, false);
        let mut at = form.first + 2;
        while at < args.len() {
            if !form.stores && is_option(args, at, "withscores") {
                with_scores = true;
            } else if is_option(args, at, "limit") && at + 2 < args.len() {
                offset = integer(args.arg(at + 1))?;
                limit = integer(args.arg(at + 2))?;
                at += 2;
            } else if reverse.is_none() && is_option(args, at, "rev") {
                reverse = Some(true);
            } else if by.is_none() && is_option(args, at, "bylex") {
                by = Some(By::Lex);
            } else if by.is_none() && is_option(args, at, "byscore") {
                by = Some(By::Score);
            } else {
                return Err(CommandError::Syntax);
            }
            at += 1;
        }
        let (by, reverse) = (by.unwrap_or(By::Rank), reverse.unwrap_or(false));
        if limit != -1 && by == By::Rank {
            return Err(LIMIT_BY_RANK);
        }
        if with_scores && by == By::Lex {
            return Err(SCORES_BY_LEX);
        }
        Ok(Self {
            by,
            reverse,
            offset,
            limit,
            with_scores,
        })
    }
}

impl<'a> RangeQuery<'a> {
    pub(crate) fn parse(args: Args<'a>, form: RangeSyntax) -> Result<Self, CommandError> {
        let options = RangeOptions::parse(args, form)?;
        let ends = (args.arg(form.first), args.arg(form.first + 1));
        let window = match (options.by, options.reverse) {
            // The higher end comes first.
            (By::Score | By::Lex, true) => RangeBounds::parse(options.by, (ends.1, ends.0))?,
            _ => RangeBounds::parse(options.by, ends)?,
        };
        Ok(Self { window, options })
    }

    /// Returns the ranks of the requested members.
    pub(crate) fn ranks(&self, set: SortedSetRef<'_>, level: Level) -> Range<usize> {
        let window = match self.window {
            RangeBounds::Ranks(start, end) if self.options.reverse => {
                let ranks = absolute(start, end, set.len());
                set.len() - ranks.end..set.len() - ranks.start
            }
            window => window.ranks(set, level),
        };
        let skipped = match usize::try_from(self.options.offset) {
            Ok(offset) => offset.min(window.len()),
            // Redis counts a negative offset down forever, so it skips all members.
            Err(_) => window.len(),
        };
        let left = window.len() - skipped;
        let taken = usize::try_from(self.options.limit)
            .unwrap_or(left)
            .min(left);
        if self.options.reverse {
            let end = window.end - skipped;
            end - taken..end
        } else {
            let start = window.start + skipped;
            start..start + taken
        }
    }
}

impl<'a> RangeBounds<'a> {
    /// Parses the lower and the higher end of a range.
    pub(crate) fn parse(by: By, (min, max): (&'a [u8], &'a [u8])) -> Result<Self, CommandError> {
        Ok(match by {
            By::Rank => Self::Ranks(integer(min)?, integer(max)?),
            By::Score => Self::Scores(ScoreRange::parse(min, max)?),
            By::Lex => Self::Members(LexRange::parse(min, max)?),
        })
    }

    /// Adds the pages that [`RangeBounds::ranks`] reads. Returns whether all are held.
    pub(crate) fn need(&self, pages: SortedSetPages<'_>, needs: &mut PageNeeds) -> bool {
        match self {
            Self::Ranks(..) => true,
            Self::Scores(range) => range.need(pages, needs),
            Self::Members(range) => range.need(pages, needs),
        }
    }

    /// Returns the ranks of the members in this range.
    pub(crate) fn ranks(&self, set: SortedSetRef<'_>, level: Level) -> Range<usize> {
        match self {
            Self::Ranks(start, end) => absolute(*start, *end, set.len()),
            Self::Scores(range) => range.ranks(set),
            Self::Members(range) => range.ranks(set, level),
        }
    }
}

/// Returns the ranks from `start` to `end`, both included; negative ones count from the end.
fn absolute(start: i64, end: i64, len: usize) -> Range<usize> {
    let len = len as i64;
    let from_start = |rank: i64| {
        if rank < 0 {
            rank.saturating_add(len)
        } else {
            rank
        }
    };
    let start = from_start(start).max(0);
    let end = from_start(end).min(len - 1);
    if start > end {
        return 0..0;
    }
    start as usize..end as usize + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranks_count_from_either_end() {
        for (start, end, len, expected) in [
            (0, -1, 3, 0..3),
            (1, 1, 3, 1..2),
            (-2, 5, 3, 1..3),
            (-9, -3, 3, 0..1),
            (-9, -4, 3, 0..0),
            (2, 1, 3, 0..0),
            (3, 9, 3, 0..0),
            (0, -1, 0, 0..0),
            (i64::MIN, i64::MAX, 3, 0..3),
        ] {
            assert_eq!(
                absolute(start, end, len),
                expected,
                "{start} {end} of {len}"
            );
        }
    }
}
