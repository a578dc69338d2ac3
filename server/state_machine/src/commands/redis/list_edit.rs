//! Commands on elements inside lists: LSET, LINSERT, LREM, LTRIM and LPOS.

use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::list::{Element, End, List, Side};

use super::list::{ROW, outermost, resolve, span};
use crate::commands::flags::{DENYOOM, READONLY, REPEATABLE, WALKS, WRITE};
use crate::commands::parse::{integer, integer_within};
use crate::commands::{
    Change, Command, CommandError, Outcome, Pages, ReadContext, Returns, WriteContext, is_option,
    key_uses,
};

const ZERO_RANK: CommandError = CommandError::text(
    "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use \
     negative to start from the end of the list",
);
const NEGATIVE_COUNT: &str = "ERR COUNT can't be negative";
const NEGATIVE_MAXLEN: &str = "ERR MAXLEN can't be negative";

/// The rows of this module.
pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "lset",
        arity: 4,
        flags: WRITE | DENYOOM | REPEATABLE,
        complexity: "O(N), N being the number of packs before the element or behind it, whichever \
                     is less.",
        summary: "Replaces the element at an index.",
        syntax: "key index element",
        key_uses: &[key_uses::UPDATE],
        ..ROW.write(Change::Any, Returns::Short, Pages::LIST_REPLACE, lset)
    },
    Command {
        name: "linsert",
        arity: 5,
        flags: WRITE | DENYOOM | REPEATABLE,
        since: "2.2.0",
        complexity: "O(N), N being the number of elements before the pivot.",
        summary: "Inserts an element before or after another one.",
        syntax: "key <BEFORE | AFTER> pivot element",
        key_uses: &[key_uses::EXTEND],
        ..ROW.write(Change::Any, Returns::Short, Pages::LIST_PIVOT, linsert)
    },
    Command {
        name: "lrem",
        arity: 4,
        flags: WRITE | REPEATABLE,
        complexity: "O(N), N being the length of the list.",
        summary: "Removes elements of a value, starting from the left or from the right.",
        syntax: "key count element",
        key_uses: &[key_uses::SHORTEN],
        ..ROW.write(Change::Shrinks, Returns::Short, Pages::LIST_MATCHES, lrem)
    },
    Command {
        name: "ltrim",
        arity: 4,
        flags: WRITE | REPEATABLE,
        complexity: "O(N), N being the number of elements removed.",
        summary: "Removes all elements but those from one index to another.",
        syntax: "key start stop",
        key_uses: &[key_uses::SHORTEN],
        ..ROW.write(Change::Shrinks, Returns::Short, Pages::LIST_TRIM, ltrim)
    },
    Command {
        name: "lpos",
        arity: -3,
        flags: READONLY | WALKS,
        since: "6.0.6",
        complexity: "O(N), N being the number of elements looked at.",
        summary: "Tells at which index, or indexes, an element stands.",
        syntax: "key element [RANK rank] [COUNT num-matches] [MAXLEN len]",
        ..ROW.read(Returns::Part, Pages::LIST_SEARCH, lpos)
    },
];

fn lset(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (key, element) = (args.arg(1), args.arg(3));
    let list = ctx.peek_object::<List>(key)?;
    let len = list.ok_or(CommandError::NoSuchKey)?.len();
    let index = resolve(integer(args.arg(2))?, len);
    let limit = ctx.pack_limit();
    ctx.edit(key, |list: &mut List| {
        // As in Redis, this may change the encoding even if there is nothing to replace.
        list.expect(1, element.len(), limit);
        let Some(index) = index else { return ((), 0) };
        list.set(index, element, limit);
        list.settle(limit);
        ((), 1)
    })?;
    index.ok_or(CommandError::IndexOutOfRange)?;
    out.ok();
    Ok(())
}

fn linsert(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (key, element) = (args.arg(1), args.arg(4));
    let side = match () {
        () if is_option(args, 2, "before") => Side::Before,
        () if is_option(args, 2, "after") => Side::After,
        () => return Err(CommandError::Syntax),
    };
    let Some(list) = ctx.peek_object::<List>(key)? else {
        out.integer(0);
        return Ok(());
    };
    let pivot = Element::of(args.arg(3));
    let (mut found, limit) = (None, ctx.pack_limit());
    list.walk(0..list.len(), End::Front, |index, held| {
        let is_pivot = held == pivot;
        if is_pivot {
            found = Some(index);
        }
        !is_pivot
    });
    if found.is_none() && !list.would_outgrow(1, element.len(), limit) {
        out.integer(-1);
        return Ok(());
    }
    let len = ctx.edit(key, |list: &mut List| {
        // As in Redis, this may change the encoding even if the pivot does not exist.
        list.expect(1, element.len(), limit);
        let Some(index) = found else { return (-1, 0) };
        list.insert(index, side, element, limit);
        (list.len() as i64, 1)
    })?;
    out.integer(len.expect("the list was just found"));
    Ok(())
}

fn lrem(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let count = integer(args.arg(2))?;
    let (from, limit) = match count {
        0 => (End::Front, usize::MAX),
        1.. => (End::Front, count as usize),
        ..0 => (End::Back, count.unsigned_abs() as usize),
    };
    let pack_limit = ctx.pack_limit();
    let removed = ctx.edit(args.arg(1), |list: &mut List| {
        let removed = list.remove_equal(args.arg(3), from, limit);
        if removed > 0 {
            list.settle(pack_limit);
        }
        (removed as i64, removed as u64)
    })?;
    out.integer(removed.unwrap_or(0));
    Ok(())
}

fn ltrim(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (start, stop) = (integer(args.arg(2))?, integer(args.arg(3))?);
    let limit = ctx.pack_limit();
    ctx.edit(args.arg(1), |list: &mut List| {
        let len = list.len();
        let (start, count) = span(start, stop, len);
        list.remove(start + count, len - start - count);
        list.remove(0, start);
        list.settle(limit);
        // For WATCH, Redis counts a trim as a change even if it removes nothing.
        ((), (len - count).max(1) as u64)
    })?;
    out.ok();
    Ok(())
}

/// A search by LPOS.
pub(crate) struct PositionSearch {
    pub(crate) from: End,
    /// Number of matches to skip.
    skipped: u64,
    /// Maximum number of matches, 0 for all; `None` for a single match, which is not returned as an
    /// array.
    count: Option<u64>,
    /// Maximum number of elements to compare.
    pub(crate) max_len: u64,
}

impl PositionSearch {
    pub(crate) fn parse(args: Args<'_>) -> Result<Self, CommandError> {
        let mut search = Self {
            from: End::Front,
            skipped: 0,
            count: None,
            max_len: u64::MAX,
        };
        for option in (3..args.len()).step_by(2) {
            let value = args.get(option + 1).ok_or(CommandError::Syntax)?;
            let positive = |refusal| {
                let number = integer(value).ok();
                let number = number.and_then(|number| u64::try_from(number).ok());
                number.ok_or(CommandError::text(refusal))
            };
            match () {
                () if is_option(args, option, "rank") => {
                    let rank = integer_within(value, -i64::MAX, i64::MAX)?;
                    let skipped = rank.unsigned_abs().checked_sub(1);
                    search.skipped = skipped.ok_or(ZERO_RANK)?;
                    search.from = if rank < 0 { End::Back } else { End::Front };
                }
                () if is_option(args, option, "count") => {
                    search.count = Some(positive(NEGATIVE_COUNT)?);
                }
                () if is_option(args, option, "maxlen") => {
                    search.max_len = match positive(NEGATIVE_MAXLEN)? {
                        0 => u64::MAX,
                        len => len,
                    };
                }
                () => return Err(CommandError::Syntax),
            }
        }
        Ok(search)
    }

    /// Returns the number of matches after which it stops, including the skipped ones.
    pub(crate) fn max_matches(&self) -> u64 {
        match self.count {
            Some(0) => u64::MAX,
            count => self.skipped + count.unwrap_or(1),
        }
    }

    /// Calls `found` with the index of each requested match.
    fn run(&self, list: &List, element: Element<'_>, mut found: impl FnMut(usize)) {
        let indexes = outermost(0..list.len(), self.from, self.max_len);
        let (mut matches, max_matches) = (0, self.max_matches());
        list.walk(indexes, self.from, move |index, held| {
            if held != element {
                return true;
            }
            matches += 1;
            if matches > self.skipped {
                found(index);
            }
            matches < max_matches
        });
    }
}

fn lpos(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let search = PositionSearch::parse(args)?;
    let list = ctx.object::<List>(args.arg(1))?;
    let element = Element::of(args.arg(2));
    if search.count.is_none() {
        let mut index = None;
        if let Some(list) = list {
            search.run(list, element, |found| index = Some(found));
        }
        match index {
            Some(index) => out.integer(index as i64),
            None => out.null(),
        }
        return Ok(());
    }
    let (indexes, mut count) = (out.deferred_array(), 0);
    if let Some(list) = list {
        search.run(list, element, |index| {
            out.integer(index as i64);
            count += 1;
        });
    }
    out.finish_array(indexes, count);
    Ok(())
}
