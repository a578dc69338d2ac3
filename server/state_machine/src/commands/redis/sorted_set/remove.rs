//! Commands that remove members: ZREM, the ZREMRANGEBY family, ZPOPMIN, ZPOPMAX, ZMPOP.

use std::ops::Range;

use bailiwick_frame::{Args, Encoder, Protocol};
use bailiwick_ids::Feature;
use bailiwick_keyspace::{Elements, SortedSet, SortedSetRef};

use super::range_query::{By, RangeBounds};
use super::{ROW, write_head, write_member, write_ranks};
use crate::commands::context::is_absent_or;
use crate::commands::flags::{FAST, REPEATABLE, WRITE};
use crate::commands::parse::integer;
use crate::commands::{
    Change, Command, CommandError, Family, Keys, Noop, NoopReply, Outcome, Pages, Returns, Split,
    WriteContext, is_option, key_uses,
};

const LOG_N_M: &str =
    "O(log(N)*M) where N is the size of the sorted set and M the number of members removed";
const NEGATIVE: CommandError = CommandError::text("ERR value is out of range, must be positive");
const NO_KEYS: CommandError = CommandError::text("ERR numkeys should be greater than 0");
const NO_COUNT: CommandError = CommandError::text("ERR count should be greater than 0");

const REMOVAL: Family = Family {
    arity: 4,
    flags: WRITE | REPEATABLE,
    complexity: LOG_N_M,
    key_uses: &[key_uses::TRIM],
    ..ROW
};

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "zrem",
        arity: -3,
        flags: WRITE | FAST | REPEATABLE,
        since: "1.2.0",
        summary: "Removes members from a sorted set.",
        syntax: "key member [member ...]",
        noop: Some(Noop {
            may_be: Command::is_shortest,
            when: |entry, args| {
                is_absent_or::<SortedSet>(entry, |set| set.score(args.arg(2)).is_none())
            },
            reply: NoopReply::Zero,
        }),
        ..REMOVAL.write(Change::Shrinks, Returns::Short, Pages::ZSET_REMOVE, zrem)
    },
    Command {
        name: "zremrangebylex",
        since: "2.8.9",
        summary: "Removes the members between two members, where all scores are equal.",
        syntax: "key min max",
        ..REMOVAL.write(
            Change::Shrinks,
            Returns::Short,
            Pages::CUT_LEX,
            zremrangebylex,
        )
    },
    Command {
        name: "zremrangebyrank",
        since: "2.0.0",
        summary: "Removes the members in a range of ranks.",
        syntax: "key start stop",
        ..REMOVAL.write(
            Change::Shrinks,
            Returns::Short,
            Pages::CUT_RANKS,
            zremrangebyrank,
        )
    },
    Command {
        name: "zremrangebyscore",
        since: "1.2.0",
        summary: "Removes the members between two scores.",
        syntax: "key min max",
        ..REMOVAL.write(
            Change::Shrinks,
            Returns::Short,
            Pages::CUT_SCORES,
            zremrangebyscore,
        )
    },
    Command {
        name: "zpopmax",
        arity: -2,
        flags: WRITE | FAST | REPEATABLE,
        since: "5.0.0",
        summary: "Removes the members with the highest scores and replies with them.",
        syntax: "key [count]",
        noop: Noop::if_absent(NoopReply::EmptyArray),
        key_uses: &[key_uses::REMOVE],
        ..REMOVAL.write(
            Change::Shrinks,
            Returns::Popped,
            Pages::POP_HIGHEST,
            zpopmax,
        )
    },
    Command {
        name: "zpopmin",
        arity: -2,
        flags: WRITE | FAST | REPEATABLE,
        since: "5.0.0",
        summary: "Removes the members with the lowest scores and replies with them.",
        syntax: "key [count]",
        noop: Noop::if_absent(NoopReply::EmptyArray),
        key_uses: &[key_uses::REMOVE],
        ..REMOVAL.write(Change::Shrinks, Returns::Popped, Pages::POP_LOWEST, zpopmin)
    },
    Command {
        name: "zmpop",
        arity: -4,
        keys: Keys::counted(1),
        since: "7.0.0",
        complexity: "O(K)+O(M*log(N)) where K is the number of keys, N the size of the sorted set \
                     and M the number of members removed",
        summary: "Removes the lowest or highest members of the first sorted set that is there.",
        syntax: "numkeys key [key ...] <MIN | MAX> [COUNT count]",
        key_uses: &[key_uses::REMOVE],
        split: Split::Sources,
        ..REMOVAL.write(
            Change::Shrinks,
            Returns::Popped,
            Pages::ZSET_MULTI_POP,
            zmpop,
        )
    },
];

fn zrem(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    if ctx.prepare_member_undo(args.arg(1)) {
        ctx.keyspace
            .note_members(ctx.database, args.arg(1), args.iter().skip(2));
    }
    let removed = ctx.edit(args.arg(1), |set: &mut SortedSet| {
        let members = args.iter().skip(2);
        let removed = members
            .filter(|member| set.remove(member).is_some())
            .count();
        (removed, removed as u64)
    })?;
    out.integer(removed.unwrap_or(0) as i64);
    Ok(())
}

fn zremrangebylex(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    remove_range(ctx, args, By::Lex, out)
}

fn zremrangebyrank(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    remove_range(ctx, args, By::Rank, out)
}

fn zremrangebyscore(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    remove_range(ctx, args, By::Score, out)
}

fn remove_range(
    ctx: &mut WriteContext<'_>,
    args: Args<'_>,
    by: By,
    out: &mut Encoder<'_>,
) -> Outcome {
    let window = RangeBounds::parse(by, (args.arg(2), args.arg(3)))?;
    let key = args.arg(1);
    let Some(set) = ctx.peek_object::<SortedSet>(key)? else {
        out.integer(0);
        return Ok(());
    };
    let (ranks, len) = (window.ranks(set, ctx.level), set.len());
    let removed = ranks.len();
    if removed == len {
        // Removes the key with the whole set: the members of a large one are not freed here.
        match ctx.level.has(Feature::CREATION_AND_REMOVAL_EVENTS) {
            true => ctx.remove_emptied(key),
            false => _ = ctx.remove(key),
        }
        ctx.note_changes(removed as u64 - 1);
    } else if removed > 0 {
        if ctx.prepare_member_undo(key) {
            ctx.keyspace
                .note_ranks(ctx.database, key, |_| ranks.clone());
        }
        ctx.edit(key, |set: &mut SortedSet| {
            set.remove_ranks(ranks);
            ((), removed as u64)
        })?;
    }
    out.integer(removed as i64);
    Ok(())
}

/// The end from which members are removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    Lowest,
    Highest,
}

impl End {
    fn parse(args: Args<'_>, at: usize) -> Result<Self, CommandError> {
        match () {
            () if is_option(args, at, "min") => Ok(Self::Lowest),
            () if is_option(args, at, "max") => Ok(Self::Highest),
            () => Err(CommandError::Syntax),
        }
    }

    /// Returns the ranks of the first `count` members from this end.
    pub(super) fn ranks(self, set: SortedSetRef<'_>, count: usize) -> Range<usize> {
        let count = count.min(set.len());
        match self {
            Self::Lowest => 0..count,
            Self::Highest => set.len() - count..set.len(),
        }
    }
}

fn zpopmax(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    pop(ctx, args, End::Highest, out)
}

fn zpopmin(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    pop(ctx, args, End::Lowest, out)
}

fn pop(ctx: &mut WriteContext<'_>, args: Args<'_>, end: End, out: &mut Encoder<'_>) -> Outcome {
    if args.len() > 3 {
        return Err(CommandError::Syntax);
    }
    let count = args
        .get(2)
        .map(|arg| number(arg, 0, NEGATIVE))
        .transpose()?;
    if ctx.prepare_member_undo(args.arg(1)) {
        ctx.keyspace.note_ranks(ctx.database, args.arg(1), |set| {
            end.ranks(set, count.unwrap_or(1))
        });
    }
    let popped = ctx.edit(args.arg(1), |set: &mut SortedSet| {
        let ranks = end.ranks(set.view(), count.unwrap_or(1));
        let (len, reverse) = (ranks.len(), end == End::Highest);
        match count {
            Some(_) => {
                write_head(len, true, out);
                write_ranks(set.view(), ranks.clone(), reverse, true, out);
            }
            // The reply is a list of pairs only if there is a count.
            None => {
                out.array(2 * len);
                set.view()
                    .walk(ranks.clone(), reverse)
                    .for_each(|(member, score)| {
                        out.bulk(member);
                        out.double(score);
                    });
            }
        }
        set.remove_ranks(ranks);
        ((), len as u64)
    })?;
    if popped.is_none() {
        out.array(0);
    }
    Ok(())
}

fn zmpop(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    if !SortedSetMultiPop::parse(args, 1)?.run(ctx, out)? {
        out.null_array();
    }
    Ok(())
}

/// A request for members of the first existing sorted set.
pub(crate) struct SortedSetMultiPop<'a> {
    args: Args<'a>,
    keys: Range<usize>,
    pub(crate) end: End,
    pub(crate) count: usize,
}

impl<'a> SortedSetMultiPop<'a> {
    /// Parses the arguments from the number of keys on, which is at `numkeys_at`.
    pub(crate) fn parse(args: Args<'a>, numkeys_at: usize) -> Result<Self, CommandError> {
        let (keys, first) = (number(args.arg(numkeys_at), 1, NO_KEYS)?, numkeys_at + 1);
        let behind = keys.saturating_add(first);
        let end = End::parse(args, behind)?;
        let mut count = None;
        let mut at = behind + 1;
        while at < args.len() {
            if count.is_some() || !is_option(args, at, "count") || at + 1 == args.len() {
                return Err(CommandError::Syntax);
            }
            count = Some(number(args.arg(at + 1), 1, NO_COUNT)?);
            at += 2;
        }
        Ok(Self {
            args,
            keys: first..behind,
            end,
            count: count.unwrap_or(1),
        })
    }

    /// Returns the keys in order.
    pub(super) fn keys(&self) -> impl Iterator<Item = &'a [u8]> {
        self.args.iter().take(self.keys.end).skip(self.keys.start)
    }

    /// Removes the members and replies with them; returns false, without a reply, if there is no
    /// set.
    pub(super) fn run(
        &self,
        ctx: &mut WriteContext<'_>,
        out: &mut Encoder<'_>,
    ) -> Result<bool, CommandError> {
        for key in self.keys() {
            let popped = ctx.edit(key, |set: &mut SortedSet| {
                let ranks = self.end.ranks(set.view(), self.count);
                let len = ranks.len();
                out.array(2);
                out.bulk(key);
                out.array(len);
                set.view()
                    .visit_ranks(ranks.clone(), self.end == End::Highest, |member| {
                        // The reply has pairs in both versions of the protocol.
                        if out.protocol() == Protocol::Resp2 {
                            out.array(2);
                        }
                        write_member(member, true, out);
                        true
                    });
                set.remove_ranks(ranks);
                ((), len as u64)
            })?;
            if popped.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Parses an integer of at least `min`; returns `refusal` for everything else.
fn number(arg: &[u8], min: usize, refusal: CommandError) -> Result<usize, CommandError> {
    let number = integer(arg)
        .ok()
        .and_then(|number| usize::try_from(number).ok());
    number.filter(|&number| number >= min).ok_or(refusal)
}
