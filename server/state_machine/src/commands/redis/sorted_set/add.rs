//! Commands that add members and change scores: ZADD, ZINCRBY.

use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::{Entry, Layout, SortedSet};

use super::{ROW, write_score};
use crate::commands::context::held;
use crate::commands::double::double;
use crate::commands::flags::{DENYOOM, FAST, REPEATABLE, WRITE};
use crate::commands::{
    Change, Command, CommandError, Event, Noop, NoopReply, Outcome, Pages, Returns, WriteContext,
    is_option, key_uses,
};

const NX_WITH_XX: CommandError =
    CommandError::text("ERR XX and NX options at the same time are not compatible");
const CONTRADICTION: CommandError =
    CommandError::text("ERR GT, LT, and/or NX options at the same time are not compatible");
const INCR_ONE: CommandError =
    CommandError::text("ERR INCR option supports a single increment-element pair");
const NAN: CommandError = CommandError::text("ERR resulting score is not a number (NaN)");

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "zadd",
        arity: -4,
        flags: WRITE | DENYOOM | FAST | REPEATABLE,
        since: "1.2.0",
        complexity: "O(log(N)) for each member, N being the size of the sorted set",
        summary: "Adds members to a sorted set, or gives those that are there other scores.",
        syntax: "key [NX | XX] [GT | LT] [CH] [INCR] score member [score member ...]",
        noop: Some(Noop {
            may_be: Command::is_shortest,
            when: has_score,
            reply: NoopReply::Zero,
        }),
        key_uses: &[key_uses::UPDATE],
        event: Event::By(|args, _| if increments(args) { "zincr" } else { "zadd" }),
        ..ROW.write(Change::Scores, Returns::Short, Pages::ZSET_ADD, zadd)
    },
    Command {
        name: "zincrby",
        arity: 4,
        flags: WRITE | DENYOOM | FAST | REPEATABLE,
        since: "1.2.0",
        complexity: "O(log(N)) where N is the size of the sorted set",
        summary: "Adds to the score of a member, an absent member counting as 0.",
        syntax: "key increment member",
        event: Event::As("zincr"),
        ..ROW.write(
            Change::Scores,
            Returns::Short,
            Pages::ZSET_INCREMENT,
            zincrby,
        )
    },
];

/// The options of ZADD, some of which GEOADD has as well.
#[derive(Clone, Copy, Default)]
pub struct ZaddOptions {
    pub(crate) only_new: bool,
    pub(crate) only_present: bool,
    only_greater: bool,
    only_less: bool,
    pub count_changed: bool,
    pub increment: bool,
}

impl ZaddOptions {
    /// Parses options from argument 2 on; returns the index of the first score.
    fn read(args: Args<'_>) -> (Self, usize) {
        let mut options = Self::default();
        let mut at = 2;
        while at < args.len() && args.arg(at).first().is_some_and(u8::is_ascii_alphabetic) {
            let option = match () {
                () if is_option(args, at, "nx") => &mut options.only_new,
                () if is_option(args, at, "xx") => &mut options.only_present,
                () if is_option(args, at, "gt") => &mut options.only_greater,
                () if is_option(args, at, "lt") => &mut options.only_less,
                () if is_option(args, at, "ch") => &mut options.count_changed,
                () if is_option(args, at, "incr") => &mut options.increment,
                () => break,
            };
            *option = true;
            at += 1;
        }
        (options, at)
    }

    /// Parses the options of ZADD, and checks them against the pairs behind them. Returns the index
    /// of the first score too.
    pub fn parse(args: Args<'_>) -> Result<(Self, usize), CommandError> {
        let (options, first) = Self::read(args);
        options.check(args.len() - first).map(|()| (options, first))
    }

    /// `rest` is the number of arguments behind the options.
    fn check(&self, rest: usize) -> Outcome {
        if rest == 0 || !rest.is_multiple_of(2) {
            return Err(CommandError::Syntax);
        }
        if self.only_new && self.only_present {
            return Err(NX_WITH_XX);
        }
        let conditions = [self.only_new, self.only_greater, self.only_less];
        if conditions.into_iter().filter(|&given| given).count() > 1 {
            return Err(CONTRADICTION);
        }
        if self.increment && rest > 2 {
            return Err(INCR_ONE);
        }
        Ok(())
    }

    /// Returns the new score of a member; `None` if it does not change.
    pub fn decide(&self, present: Option<f64>, given: f64) -> Result<Option<f64>, CommandError> {
        let Some(present) = present else {
            return Ok((!self.only_present).then_some(given));
        };
        if self.only_new {
            return Ok(None);
        }
        let score = if self.increment {
            present + given
        } else {
            given
        };
        if score.is_nan() {
            return Err(NAN);
        }
        let refused =
            (self.only_less && score >= present) || (self.only_greater && score <= present);
        Ok((!refused).then_some(score))
    }
}

/// Results for all members of a command.
#[derive(Default)]
pub(crate) struct Tally {
    added: u64,
    updated: u64,
    /// Score of the last member, unless the options prevented a change.
    score: Option<f64>,
}

impl Tally {
    /// Returns the number that ZADD replies with.
    pub(crate) fn count(&self, options: ZaddOptions) -> u64 {
        if options.count_changed {
            self.added + self.updated
        } else {
            self.added
        }
    }
}

/// Whether the only member of a ZADD without options has its score already.
fn has_score(entry: Option<&Entry>, args: Args<'_>) -> bool {
    let set = entry.and_then(|entry| held::<SortedSet>(entry).ok());
    let score = set.and_then(|set| set.score(args.arg(3)));
    score.is_some_and(|score| double(args.arg(2)) == Ok(score))
}

/// Whether ZADD has the option INCR.
fn increments(args: Args<'_>) -> bool {
    ZaddOptions::parse(args).is_ok_and(|(options, _)| options.increment)
}

fn zadd(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (options, first) = ZaddOptions::parse(args)?;
    let tally = add(ctx, args, first, options)?;
    if options.increment {
        write_score(tally.score, out);
    } else {
        out.integer(tally.count(options) as i64);
    }
    Ok(())
}

fn zincrby(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    // As in Redis, the name of a ZADD option is parsed as one, and then a score is missing.
    let (mut options, first) = ZaddOptions::read(args);
    options.increment = true;
    options.check(args.len() - first)?;
    let tally = add(ctx, args, first, options)?;
    write_score(tally.score, out);
    Ok(())
}

fn add(
    ctx: &mut WriteContext<'_>,
    args: Args<'_>,
    first: usize,
    options: ZaddOptions,
) -> Result<Tally, CommandError> {
    let rest = args.len() - first;
    if rest == 2 {
        let pair = (double(args.arg(first))?, args.arg(first + 1));
        return add_members(ctx, args.arg(1), &[pair], options);
    }
    let mut pairs = Vec::with_capacity(rest / 2);
    for at in (first..args.len()).step_by(2) {
        pairs.push((double(args.arg(at))?, args.arg(at + 1)));
    }
    add_members(ctx, args.arg(1), &pairs, options)
}

/// Sets the scores of members according to the options. Fails only if the key has the wrong type,
/// or a sum is not a number.
pub(crate) fn add_members(
    ctx: &mut WriteContext<'_>,
    key: &[u8],
    pairs: &[(f64, &[u8])],
    options: ZaddOptions,
) -> Result<Tally, CommandError> {
    let layout = ctx.layout();
    let change = |set: &mut SortedSet| {
        set.expect(pairs.len(), &layout);
        let tally = add_pairs(set, pairs, options, &layout);
        let changes = tally
            .as_ref()
            .map_or(0, |tally| tally.added + tally.updated);
        (tally, changes)
    };
    if ctx.prepare_member_undo(key) {
        ctx.keyspace
            .note_members(ctx.database, key, pairs.iter().map(|pair| pair.1));
    }
    if options.only_present {
        ctx.edit(key, change)?
            .unwrap_or_else(|| Ok(Tally::default()))
    } else {
        ctx.edit_or_create(key, change)?
    }
}

/// An error can only occur if there is a single pair, so nothing has changed then.
fn add_pairs(
    set: &mut SortedSet,
    pairs: &[(f64, &[u8])],
    options: ZaddOptions,
    layout: &Layout,
) -> Result<Tally, CommandError> {
    let mut tally = Tally::default();
    for &(given, member) in pairs {
        let present = set.view().score(member);
        tally.score = options.decide(present, given)?;
        let Some(score) = tally.score else {
            continue;
        };
        match present {
            Some(present) if present == score => continue,
            Some(_) => tally.updated += 1,
            None => tally.added += 1,
        }
        set.replace(member, present, score, layout);
    }
    Ok(tally)
}
