//! XPENDING: lists or summarizes entries that were delivered and not acknowledged.

use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::stream::{Group, Pending, Stream};
use bailiwick_keyspace::{ClockOffset, StreamId};

use super::reply::write_id;
use super::{ROW, id, no_group};
use crate::commands::flags::READONLY;
use crate::commands::parse::integer;
use crate::commands::{Command, CommandError, Outcome, Pages, ReadContext, Returns, is_option};

/// The rows of this module.
pub(crate) static COMMANDS: &[Command] = &[Command {
    name: "xpending",
    arity: -3,
    flags: READONLY,
    complexity: "O(N), N being the number of entries looked at, or of consumers.",
    summary: "Tells what has been delivered to whom and not acknowledged.",
    syntax: "key group [[IDLE min-idle-time] start end count [consumer]]",
    tips: &["nondeterministic_output"],
    ..ROW.read(Returns::Part, Pages::PENDING, xpending)
}];

/// Selection of pending entries.
pub(crate) struct PendingQuery<'a> {
    min_idle_ms: i64,
    pub(crate) start: StreamId,
    pub(crate) end: StreamId,
    pub(crate) count: u64,
    pub(crate) consumer: Option<&'a [u8]>,
}

impl<'a> PendingQuery<'a> {
    /// Parses a selection; `None` if only a summary is requested.
    pub(crate) fn parse(args: Args<'a>) -> Result<Option<Self>, CommandError> {
        match args.len() {
            3 => return Ok(None),
            6..=9 => {}
            _ => return Err(CommandError::Syntax),
        }
        let (mut first, mut min_idle_ms) = (3, 0);
        if is_option(args, 3, "idle") {
            min_idle_ms = integer(args.arg(4))?;
            if args.len() < 8 {
                return Err(CommandError::Syntax);
            }
            first = 5;
        }
        let count = integer(args.arg(first + 2))?;
        Ok(Some(Self {
            min_idle_ms,
            start: id::start(args.arg(first))?,
            end: id::end(args.arg(first + 1))?,
            count: u64::try_from(count).unwrap_or(0),
            consumer: args.get(first + 3),
        }))
    }
}

fn xpending(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let query = PendingQuery::parse(args)?;
    let (key, name) = (args.arg(1), args.arg(2));
    let stream = ctx.object::<Stream>(key)?;
    let group = stream.and_then(|stream| stream.group(name));
    let group = group.ok_or_else(|| no_group(key, name, ""))?;
    match query {
        None => write_sum(group, out),
        Some(query) => write_list(group, &query, ctx.now_ms, out),
    }
    Ok(())
}

fn write_sum(group: &Group, out: &mut Encoder<'_>) {
    out.array(4);
    out.integer(group.pending_len() as i64);
    let Some((first, last)) = group.pending_ends() else {
        out.null();
        out.null();
        out.null_array();
        return;
    };
    write_id(first, out);
    write_id(last, out);
    let busy = group.consumers_with(1);
    out.array(busy.len());
    for consumer in busy {
        out.array(2);
        out.bulk(consumer.name());
        out.bulk(
            itoa::Buffer::new()
                .format(consumer.pending_len())
                .as_bytes(),
        );
    }
}

fn write_list(group: &Group, query: &PendingQuery<'_>, now_ms: i64, out: &mut Encoder<'_>) {
    let Some(name) = query.consumer else {
        return write_pending(group, group.pending_from(query.start), query, now_ms, out);
    };
    let Some(slot) = group.slot(name) else {
        out.array(0);
        return;
    };
    let consumer = group.consumer(slot);
    let ids = consumer.pending_ids(query.start);
    let found = ids.filter_map(|id| Some((id, group.pending(id)?)));
    write_pending(group, found, query, now_ms, out);
}

fn write_pending(
    group: &Group,
    mut found: impl Iterator<Item = (StreamId, Pending)>,
    query: &PendingQuery<'_>,
    now_ms: i64,
    out: &mut Encoder<'_>,
) {
    let (list, mut count) = (out.deferred_array(), 0_usize);
    let (mut slot, mut owner) = (None, None);
    while (count as u64) < query.count
        && let Some((id, pending)) = found.next()
        && id <= query.end
    {
        let idle_ms = now_ms.wrapping_sub(pending.delivered_ms);
        if query.min_idle_ms != 0 && pending.is_owned() && idle_ms < query.min_idle_ms {
            continue;
        }
        if slot.replace(pending.consumer) != Some(pending.consumer) {
            owner = group.owner(pending);
        }
        out.array(4);
        write_id(id, out);
        out.bulk(owner.as_deref().unwrap_or_default());
        out.integer(match pending.is_owned() {
            true => idle_ms.max(0),
            false => -1,
        });
        out.integer(pending.deliveries as i64);
        count += 1;
    }
    out.finish_array(list, count);
}

/// Returns the Unix time of the last delivery in milliseconds; as in Redis, 0 if the entry is unowned.
pub(super) fn delivery_time(pending: Pending, offset: ClockOffset) -> i64 {
    match pending.is_owned() {
        true => offset.visible(pending.delivered_ms),
        false => 0,
    }
}
