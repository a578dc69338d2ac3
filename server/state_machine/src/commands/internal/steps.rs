//! Many steps of the authority in one request, so that a thousand children change hands for the
//! price of one. The steps are independent: each has its own reply, and one may fail alone.
//!
//! ```text
//! request = name | (number of words | word...)...
//! reply   = (0 u8 | reply in RESP2, or 1 u8 | why it was not served)*, each after its length
//! ```

use bailiwick_authority::authority::NotServed;
use bailiwick_frame::{Args, Encoder, Protocol, RequestBuf};
use bailiwick_ids::{Feature, Level};
use bailiwick_keyspace::codec::{Reader, put_bytes};

use super::authority::{MALFORMED, number};
use crate::commands::flags::{INTERNAL, KEEPS_KEYS, LEVEL_7, READONLY, WRITE};
use crate::commands::{
    Change, Command, CommandError, DEFAULT, EffectRule, Flag, Group, Handler, Outcome, Pages,
    ReadContext, Returns, WriteCaller, WriteContext, lookup_logged,
};

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "_steps",
        arity: -3,
        flags: INTERNAL | LEVEL_7 | WRITE,
        group: Group::Cluster,
        ..DEFAULT.write(Change::Removes, Returns::Carried, Pages::None, write_steps)
    },
    // These must not use the reserve of the disk, and take no keys away from waiters.
    Command {
        name: "_arrivals",
        arity: -3,
        flags: INTERNAL | LEVEL_7 | WRITE | KEEPS_KEYS,
        effects: EffectRule::None,
        ..DEFAULT.write(Change::Any, Returns::Carried, Pages::None, write_steps)
    },
    Command {
        name: "_questions",
        arity: -3,
        flags: INTERNAL | LEVEL_7 | READONLY,
        ..DEFAULT.read(Returns::Carried, Pages::None, read_steps)
    },
];

/// Returns the command that carries steps of this name; `None` if they travel alone.
#[must_use]
pub fn carrier_of(step: &[u8]) -> Option<&'static [u8]> {
    Some(match step {
        b"_HOMEOF" | b"_OWNS" | b"_STATUS" => b"_QUESTIONS",
        b"_CLAIM" | b"_ADOPT" | b"_RECEIVE" | b"_LEVEL8" => b"_ARRIVALS",
        b"_MOVE" | b"_DROP" | b"_VACATE" | b"_RELEASECHILD" | b"_SETTLECHILD" | b"_LEAVE"
        | b"_FREEZE" | b"_THAW" | b"_ABORT" | b"_DEPART" | b"_RECLAIM" | b"_YIELDCHILD"
        | b"_ENDCHILD" | b"_SETTLE" => b"_STEPS",
        _ => return None,
    })
}

/// The prefixes whose serving a request ends.
pub(crate) fn surrendered_prefixes<'a>(command: &Command, args: Args<'a>) -> Option<Vec<&'a [u8]>> {
    match command.name {
        // Children have no readers, except while they return to a parent that has lost its rule.
        "_steps" => Some(prefixes_of_steps(args, &[b"_FREEZE", b"_RELEASECHILD"])),
        _ => command.has(Flag::Surrenders).then(|| vec![args.arg(1)]),
    }
}

/// The prefixes whose keys a request brings to its group.
#[must_use]
pub fn arriving_prefixes<'a>(command: &Command, args: Args<'a>) -> Option<Vec<&'a [u8]>> {
    match command.name {
        "_arrivals" => Some(prefixes_of_steps(args, &[b"_RECEIVE"])),
        _ => command.has(Flag::BringsKeys).then(|| vec![args.arg(1)]),
    }
}

fn prefixes_of_steps<'a>(args: Args<'a>, names: &[&[u8]]) -> Vec<&'a [u8]> {
    let steps = (2..args.len() - 1).filter(|at| names.contains(&args.arg(*at)));
    steps.map(|at| args.arg(at + 1)).collect()
}

/// Splits the reply to many steps; `None` if it is malformed.
#[must_use]
pub fn step_replies(bytes: &[u8]) -> Option<Vec<Result<&[u8], NotServed>>> {
    let (mut reader, mut replies) = (Reader::new(bytes), Vec::new());
    while !reader.is_done() {
        replies.push(match (reader.array().ok()?, reader.string().ok()?) {
            ([0], reply) => Ok(reply),
            (_, reason) => Err(NotServed::decode(reason).ok()?),
        });
    }
    Some(replies)
}

fn write_steps(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    run_steps(ctx.level, args, out, |command, step, out| {
        match command.handler {
            Handler::Write(handler) => WriteCaller::Handoff.run(ctx, command, handler, step, out),
            _ => Err(MALFORMED),
        }
    })
}

fn read_steps(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    run_steps(ctx.level, args, out, |command, step, out| {
        match command.handler {
            Handler::Read(handler) => handler(ctx, step, out),
            _ => Err(MALFORMED),
        }
    })
}

fn run_steps(
    level: Level,
    args: Args<'_>,
    out: &mut Encoder<'_>,
    mut run: impl FnMut(&Command, Args<'_>, &mut Encoder<'_>) -> Outcome,
) -> Outcome {
    let (mut steps, mut at) = (Vec::new(), 1);
    while at < args.len() {
        let words: usize = number(args, at)?;
        let fits = (1..args.len() - at).contains(&words);
        if !fits || carrier_of(args.arg(at + 1)) != Some(args.arg(0)) {
            return Err(MALFORMED);
        }
        // No leader has examined the steps, and members of an older build reject unknown ones.
        let step = lookup_logged(args.from(at + 1).before(words));
        let travels_alone = level.lacks(Feature::HANDOFF_BATCHES) && args.arg(at + 1) == b"_SETTLE";
        if travels_alone
            || step.is_ok_and(|it| it.since() > level.max(Feature::LEVEL_7_COMMANDS.level()))
        {
            return Err(MALFORMED);
        }
        steps.push((at + 1, words));
        at += 1 + words;
    }
    let (mut replies, mut reply) = (Vec::new(), Vec::new());
    for (at, words) in steps {
        let step = RequestBuf::of(args.from(at).iter().take(words));
        reply.clear();
        let ran = lookup_logged(step.get(0)).and_then(|command| {
            let out = &mut Encoder::new(&mut reply, Protocol::Resp2);
            run(&command, step.get(0), out)
        });
        replies.push(matches!(ran, Err(CommandError::NotServed(_))).into());
        if let Err(error) = ran {
            reply.clear();
            match error {
                CommandError::NotServed(not_served) => not_served.put(&mut reply),
                error => Encoder::new(&mut reply, Protocol::Resp2).error(&error.to_string()),
            }
        }
        put_bytes(&mut replies, &reply);
    }
    out.bulk(&replies);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::testing::{Fixture, run};

    #[test]
    fn a_step_runs_only_in_an_entry_of_its_level() {
        for (level, fence) in [(Level::V7, 0), (Level::V8, 99)] {
            let mut fixture = Fixture {
                level,
                ..Fixture::default()
            };
            let reply = run(&mut fixture, "_STEPS 4 _ENDCHILD room:1: 2 99");
            assert_eq!(reply.contains("malformed"), level == Level::V7, "{reply}");
            assert_eq!(fixture.keyspace.fence(), fence);
            let reply = run(&mut fixture, "_ARRIVALS 1 _LEVEL8");
            assert_eq!(reply.contains("malformed"), level == Level::V7, "{reply}");
            let reply = run(&mut fixture, "_STEPS 4 _SETTLE eu: 2 1");
            assert_eq!(reply.contains("malformed"), level == Level::V7, "{reply}");
        }
    }
}
