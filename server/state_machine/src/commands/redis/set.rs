//! Commands on members of sets: SADD, SMEMBERS and similar ones.
//!
//! Intersections, unions and differences are in `set_algebra`, random selection in `set_random`. A
//! set that loses its last member is removed with its key.

use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::{Elements, Member, Set};

use crate::commands::context::{held, is_absent_or};
use crate::commands::flags::{DENYOOM, FAST, MOVES, READONLY, REPEATABLE, WALKS, WRITE};
use crate::commands::scan::{self, ScanOptions, Walk};
use crate::commands::{
    Category, Change, Command, DEFAULT, Event, Family, Group, Keys, Noop, NoopReply, Outcome,
    Pages, ReadContext, Returns, Split, WriteContext, key_uses,
};

/// Common fields of all rows about sets.
pub(crate) const ROW: Family = Family {
    categories: Category::Set as u32,
    keys: Keys::FIRST,
    group: Group::Set,
    ..DEFAULT
};

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "sadd",
        arity: -3,
        flags: WRITE | FAST | DENYOOM | REPEATABLE,
        complexity: "O(N) where N is the number of members given",
        summary: "Adds members to a set and counts those that are new.",
        syntax: "key member [member ...]",
        noop: Some(Noop {
            may_be: Command::is_shortest,
            when: |entry, args| {
                let is_member = |set: &Set| set.contains(Member::Bytes(args.arg(2)));
                entry.is_some_and(|entry| held::<Set>(entry).is_ok_and(is_member))
            },
            reply: NoopReply::Zero,
        }),
        key_uses: &[key_uses::EXTEND],
        ..ROW.write(Change::Any, Returns::Short, Pages::SET_MEMBERS, sadd)
    },
    Command {
        name: "srem",
        arity: -3,
        flags: WRITE | FAST | REPEATABLE,
        complexity: "O(N) where N is the number of members given",
        summary: "Removes members from a set and counts those that were there.",
        syntax: "key member [member ...]",
        noop: Some(Noop {
            may_be: Command::is_shortest,
            when: |entry, args| {
                is_absent_or::<Set>(entry, |set| !set.contains(Member::Bytes(args.arg(2))))
            },
            reply: NoopReply::Zero,
        }),
        key_uses: &[key_uses::TRIM],
        ..ROW.write(Change::Shrinks, Returns::Short, Pages::SET_MEMBERS, srem)
    },
    Command {
        name: "smembers",
        arity: 2,
        flags: READONLY | WALKS,
        complexity: "O(N) where N is the number of members",
        summary: "Lists all members of a set.",
        syntax: "key",
        tips: &["nondeterministic_output_order"],
        ..ROW.read(Returns::All, Pages::Union(1), smembers)
    },
    Command {
        name: "sismember",
        arity: 3,
        flags: READONLY | FAST,
        summary: "Tells whether a set has a member.",
        syntax: "key member",
        key_uses: &[key_uses::INSPECT],
        ..ROW.read(Returns::Short, Pages::SET_MEMBERS, sismember)
    },
    Command {
        name: "smismember",
        arity: -3,
        flags: READONLY | FAST,
        since: "6.2.0",
        complexity: "O(N) where N is the number of members asked for",
        summary: "Tells for each of several members whether a set has it.",
        syntax: "key member [member ...]",
        ..ROW.read(Returns::Short, Pages::SET_MEMBERS, smismember)
    },
    Command {
        name: "scard",
        arity: 2,
        flags: READONLY | FAST,
        summary: "Counts the members of a set.",
        syntax: "key",
        key_uses: &[key_uses::INSPECT],
        ..ROW.read(Returns::Short, Pages::None, scard)
    },
    Command {
        name: "smove",
        arity: 4,
        flags: WRITE | FAST | REPEATABLE | MOVES,
        keys: Keys::Range {
            first: 1,
            last: 2,
            step: 1,
        },
        summary: "Moves a member from one set to another.",
        syntax: "source destination member",
        key_uses: &[key_uses::REMOVE, key_uses::EXTEND],
        event: Event::By(|_, is_source| if is_source { "srem" } else { "sadd" }),
        split: Split::Member,
        ..ROW.write(Change::Any, Returns::Short, Pages::SET_MOVED, smove)
    },
    Command {
        name: "sscan",
        arity: -3,
        flags: READONLY,
        since: "2.8.0",
        complexity: "O(1) for a call, O(N) for a whole iteration over N members",
        summary: "Lists members a few at a time, from a cursor to the next.",
        syntax: "key cursor [MATCH pattern] [COUNT count]",
        tips: &["nondeterministic_output"],
        ..ROW.read(Returns::Part, Pages::SET_SCAN, sscan)
    },
];

/// Writes a member as a string.
pub(crate) fn write_member(member: Member<'_>, out: &mut Encoder<'_>) {
    member.with_bytes(|bytes| out.bulk(bytes));
}

/// Writes a whole set.
pub(crate) fn write_set(set: &Set, out: &mut Encoder<'_>) {
    out.set(set.len());
    set.visit_while(0, set.len(), |member| {
        write_member(member, out);
        true
    });
}

fn sadd(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (layout, members) = (ctx.layout(), args.from(2));
    let added = ctx.edit_or_create(args.arg(1), |set: &mut Set| {
        set.prepare(members.arg(0), members.len(), &layout);
        let added = members
            .iter()
            .filter(|member| set.add(Member::Bytes(member), &layout))
            .count();
        (added, added as u64)
    })?;
    out.integer(added as i64);
    Ok(())
}

fn srem(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let removed = ctx.edit(args.arg(1), |set: &mut Set| {
        let members = args.iter().skip(2).map(Member::Bytes);
        let removed = members.filter(|member| set.remove(*member)).count();
        (removed, removed as u64)
    })?;
    out.integer(removed.unwrap_or(0) as i64);
    Ok(())
}

fn smembers(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    match ctx.object::<Set>(args.arg(1))? {
        Some(set) => write_set(set, out),
        None => out.set(0),
    }
    Ok(())
}

fn sismember(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let set = ctx.object::<Set>(args.arg(1))?;
    let member = Member::Bytes(args.arg(2));
    out.integer(set.is_some_and(|set| set.contains(member)).into());
    Ok(())
}

fn smismember(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let set = ctx.object::<Set>(args.arg(1))?;
    out.array(args.len() - 2);
    for member in args.iter().skip(2).map(Member::Bytes) {
        out.integer(set.is_some_and(|set| set.contains(member)).into());
    }
    Ok(())
}

fn scard(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let set = ctx.object::<Set>(args.arg(1))?;
    out.integer(set.map_or(0, Set::len) as i64);
    Ok(())
}

fn smove(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (source, target, member) = (args.arg(1), args.arg(2), Member::Bytes(args.arg(3)));
    let layout = ctx.layout();
    let Some(set) = ctx.peek_object::<Set>(source)? else {
        out.integer(0);
        return Ok(());
    };
    let is_there = set.contains(member);
    ctx.peek_object::<Set>(target)?;
    if is_there && source != target {
        ctx.edit(source, |set: &mut Set| (set.remove(member), 1))?;
        ctx.edit_or_create(target, |set: &mut Set| {
            let is_added = set.add(member, &layout);
            ((), is_added.into())
        })?;
    }
    out.integer(is_there.into());
    Ok(())
}

fn sscan(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let cursor = scan::parse_cursor(args.arg(2))?;
    let Some(set) = ctx.object::<Set>(args.arg(1))? else {
        scan::write_head(0, 0, out);
        return Ok(());
    };
    let options = ScanOptions::parse(args, 3, Walk::Elements)?;
    if let Some(tree) = set.paged_tree() {
        let (ranks, next) = tree.scan_ranks(cursor, options.count);
        scan::write_uncounted(next, out, |out| {
            let mut len = 0;
            set.visit(ranks.start, ranks.len(), &mut |member| {
                if options.matches(member) {
                    out.bulk(member);
                    len += 1;
                }
            });
            len
        });
        return Ok(());
    }
    let mut found = Vec::new();
    let next = set.scan(cursor, options.count, |member| {
        if member.with_bytes(|bytes| options.matches(bytes)) {
            found.push(member);
        }
    });
    scan::write_head(next, found.len(), out);
    for member in found {
        write_member(member, out);
    }
    Ok(())
}

#[cfg(test)]
mod tests;
