//! Queries of other nodes about a group's authority. They are internal; clients use PREFIX.

use bailiwick_authority::authority::{Holdings, NotServed, Refusal, Status};
use bailiwick_frame::{Args, Encoder};

use crate::commands::flags::{FOR_CLIENT, LEVEL_6, LEVEL_7, LEVEL_8};
use crate::commands::{Command, CommandError, DEFAULT, Outcome, ReadContext};

pub(crate) static COMMANDS: &[Command] = &[
    // prefix -> the epoch at which the group serves it; 0 if it does not, or an error if it has
    // cordoned itself off and so will not.
    DEFAULT.query("_owns", 2, owns),
    // prefix -> a line that `Status` parses.
    DEFAULT.query("_status", 2, status),
    // prefix -> everything that the group knows about it and those below it, as `Holdings`.
    DEFAULT.with(LEVEL_6 | FOR_CLIENT).query("_held", 2, held),
    // name -> the number of the group with this name, for the root group; -1 if there is none.
    DEFAULT.query("_named", 2, named),
    // -> the group's steady time, clock offset and fencing counter, separated by spaces.
    DEFAULT.with(LEVEL_8).query("_clock", 1, clock),
    // reason -> nothing: it stands in the log for a request that was not served for this reason.
    DEFAULT.with(LEVEL_7).query("_unserved", 2, unserved),
];

fn owns(context: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let owned = context
        .authority
        .domain(args.arg(1))
        .and_then(|domain| domain.owned);
    let own = context.authority.group();
    if owned.is_none() && context.authority.is_cordoned(own) {
        return Err(Refusal::Cordoned(own).into());
    }
    out.integer(owned.map_or(0, |owned| owned.epoch as i64));
    Ok(())
}

fn unserved(_: &ReadContext<'_>, args: Args<'_>, _: &mut Encoder<'_>) -> Outcome {
    let not_served = NotServed::decode(args.arg(1)).map_err(|_| CommandError::Syntax)?;
    Err(CommandError::NotServed(Box::new(not_served)))
}

fn status(context: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (keyspace, prefix) = (context.keyspace, args.arg(1));
    let size = (
        keyspace.partition_len(prefix) as u64,
        keyspace.partition_bytes(prefix) as u64,
    );
    let status = Status::of(context.authority, prefix, size);
    out.bulk(status.to_text().as_bytes());
    Ok(())
}

fn held(context: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    out.bulk(&Holdings::of(context.authority, args.arg(1)).encode());
    Ok(())
}

fn clock(context: &ReadContext<'_>, _: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (offset, fence) = (context.keyspace.clock_offset, context.keyspace.fence());
    out.bulk(format!("{} {} {fence}", context.now_ms, offset.0).as_bytes());
    Ok(())
}

fn named(context: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let mut groups = context.authority.groups();
    let found = groups.find(|(_, record)| *record.name == *args.arg(1));
    out.integer(found.map_or(-1, |(id, _)| i64::from(id.0)));
    Ok(())
}
