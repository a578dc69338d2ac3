//! Random selection of members: SRANDMEMBER, and SPOP, which removes them.
//!
//! SPOP uses the random sequence of its log entry, and the order of members in the set, so all
//! replicas remove the same ones.

use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::{Elements, Member, Set};
use bailiwick_lua::next_random;

use super::set::{ROW, write_member, write_set};
use crate::commands::flags::{FAST, READONLY, WRITE};
use crate::commands::parse::integer;
use crate::commands::random::{self, SampleSize};
use crate::commands::{
    Change, Command, CommandError, EffectRule, Noop, NoopReply, Outcome, Pages, ReadContext,
    Returns, WriteContext, key_uses,
};

/// Maximum number of members up to which iterating over all is faster than looking up each chosen
/// one.
const PASSED_OVER: usize = 1024;

/// If the removed members outnumber the remaining ones by this factor, Redis builds a new set from
/// the remaining ones, which may be a small one.
const REBUILD_FACTOR: usize = 5;

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "spop",
        arity: -2,
        flags: WRITE | FAST,
        complexity: "O(N) where N is the number of members asked for",
        summary: "Takes members chosen at random out of a set.",
        syntax: "key [count]",
        noop: Noop::if_absent(NoopReply::Null),
        tips: &["nondeterministic_output"],
        key_uses: &[key_uses::REMOVE],
        effects: EffectRule::POPPED_MEMBERS,
        ..ROW.write(Change::Shrinks, Returns::Popped, Pages::SET_POP, spop)
    },
    Command {
        name: "srandmember",
        arity: -2,
        flags: READONLY,
        complexity: "O(N) where N is the number of members asked for",
        summary: "Picks members of a set at random.",
        syntax: "key [count]",
        tips: &["nondeterministic_output"],
        ..ROW.read(Returns::Part, Pages::SET_SAMPLE, srandmember)
    },
];

fn srandmember(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    if args.len() > 3 {
        return Err(CommandError::Syntax);
    }
    if args.len() == 2 {
        let set = ctx.object::<Set>(args.arg(1))?;
        match set.and_then(|set| set.nth(random::below(ctx.random(), set.len()))) {
            Some(member) => write_member(member, out),
            None => out.null(),
        }
        return Ok(());
    }
    let wanted = SampleSize::parse(args.arg(2))?;
    let Some(set) = ctx.object::<Set>(args.arg(1))? else {
        out.array(0);
        return Ok(());
    };
    if set.paged_tree().is_some() {
        out.array(wanted.of(set.len()));
        for number in wanted.draw(set.len(), || ctx.random()) {
            set.visit(number, 1, &mut |member| out.bulk(member));
        }
        return Ok(());
    }
    let numbers = match wanted {
        SampleSize::Different(count) => random::different(count, set.len(), || ctx.random()),
        SampleSize::Repeated(count) if count > set.len() => {
            out.array(count);
            let members = random::repeated(set.iter_from(0).collect(), count, || ctx.random());
            members.for_each(|member| write_member(member, out));
            return Ok(());
        }
        SampleSize::Repeated(count) => (0..count)
            .map(|_| random::below(ctx.random(), set.len()))
            .collect(),
    };
    out.array(numbers.len());
    for member in members_at(set, &numbers) {
        write_member(member, out);
    }
    Ok(())
}

fn members_at<'a>(set: &'a Set, numbers: &[usize]) -> Vec<Member<'a>> {
    if set.len() > PASSED_OVER && numbers.len() < set.len() / 4 {
        return numbers.iter().filter_map(|&at| set.nth(at)).collect();
    }
    let all: Vec<Member<'_>> = set.iter_from(0).collect();
    numbers.iter().map(|&at| all[at]).collect()
}

fn spop(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    match args.len() {
        2 => pop_one(ctx, args.arg(1), out),
        3 => pop_several(ctx, args.arg(1), positive_count(args.arg(2))?, out),
        _ => Err(CommandError::Syntax),
    }
}

/// Parses a count that is not negative. Redis has one error for everything else.
fn positive_count(arg: &[u8]) -> Result<usize, CommandError> {
    const WRONG: CommandError = CommandError::text("ERR value is out of range, must be positive");
    let count = integer(arg).ok();
    count.and_then(|count| count.try_into().ok()).ok_or(WRONG)
}

/// Returns the ranks of the members that SPOP takes, if its random sequence begins at `sequence`.
pub(crate) fn popped_ranks(
    set: &Set,
    count: Option<usize>,
    mut sequence: u64,
) -> Box<dyn Iterator<Item = usize>> {
    let mut next = || next_random(&mut sequence);
    match count {
        Some(count) => random::different_compactly(count, set.len(), &mut next),
        None => Box::new(std::iter::once(random::below(next(), set.len()))),
    }
}

fn take_nth(set: &mut Set, number: usize) -> Vec<u8> {
    let member = set.nth(number).expect("the number is below the length");
    let member = member.with_bytes(<[u8]>::to_vec);
    set.remove(Member::Bytes(&member));
    member
}

fn pop_one(ctx: &mut WriteContext<'_>, key: &[u8], out: &mut Encoder<'_>) -> Outcome {
    let random = ctx.next_random();
    let popped = ctx.edit(key, |set: &mut Set| {
        (take_nth(set, random::below(random, set.len())), 1)
    })?;
    match popped {
        Some(member) => out.bulk(&member),
        None => out.null(),
    }
    Ok(())
}

fn pop_several(
    ctx: &mut WriteContext<'_>,
    key: &[u8],
    count: usize,
    out: &mut Encoder<'_>,
) -> Outcome {
    let Some(set) = ctx.peek_object::<Set>(key)?.filter(|_| count > 0) else {
        out.set(0);
        return Ok(());
    };
    let len = set.len();
    if count >= len {
        write_set(set, out);
        ctx.remove_emptied(key);
        // One change has been counted already.
        ctx.note_changes(len as u64 - 1);
        return Ok(());
    }
    if set.paged_tree().is_some() {
        let numbers = random::different_compactly(count, len, &mut || ctx.next_random());
        return pop_with(ctx, key, count, |set| {
            out.set(count);
            for (taken, number) in numbers.enumerate() {
                out.bulk(&take_nth(set, number - taken));
            }
        });
    }
    let numbers = random::different(count, len, || ctx.next_random());
    pop_with(ctx, key, count, |set| {
        let chosen = members_at(set, &numbers).into_iter();
        let chosen: Vec<Vec<u8>> = chosen
            .map(|member| member.with_bytes(<[u8]>::to_vec))
            .collect();
        out.set(chosen.len());
        for member in &chosen {
            set.remove(Member::Bytes(member));
            out.bulk(member);
        }
    })
}

/// Lets `remove` take `count` members, which are not all.
fn pop_with(
    ctx: &mut WriteContext<'_>,
    key: &[u8],
    count: usize,
    remove: impl FnOnce(&mut Set),
) -> Outcome {
    let layout = ctx.layout();
    ctx.edit(key, |set: &mut Set| {
        remove(set);
        if set.len() * REBUILD_FACTOR <= count {
            set.rebuild(&layout);
        }
        ((), count as u64)
    })?;
    Ok(())
}
