//! XCLAIM and XAUTOCLAIM: transfer of pending entries to another consumer.

use bailiwick_frame::{Args, Encoder};
use bailiwick_ids::{Feature, Level};
use bailiwick_keyspace::StreamId;
use bailiwick_keyspace::stream::{Entries, Group, Pending, Slot, Stream};

use super::group::{CONSUMER_CREATED, announce};
use super::reply::{write_entry, write_id};
use super::{ROW, id, no_group};
use crate::commands::client_clock::ClientClock;
use crate::commands::flags::{FAST, REPEATS_VALUES, WRITE};
use crate::commands::parse::integer;
use crate::commands::{
    Change, Command, CommandError, EffectRule, Outcome, Pages, Returns, WriteContext, is_option,
    key_uses,
};

/// Number of pending entries that XAUTOCLAIM checks for each requested one.
const ATTEMPTS_FACTOR: u64 = 10;

/// Default maximum number of entries claimed by XAUTOCLAIM.
const DEFAULT_COUNT: u64 = 100;

/// Maximum number of entries that Redis considers to fit into memory.
const MAX_COUNT: u64 = i64::MAX as u64 / 16;

/// The number of deliveries that marks an entry as failed for good.
pub(super) const MAX_DELIVERIES: u64 = i64::MAX as u64;

/// The rows of this module.
pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "xclaim",
        arity: -6,
        flags: WRITE | FAST | REPEATS_VALUES,
        complexity: "O(log N) for each entry, N being the number of pending ones.",
        summary: "Makes a consumer the owner of pending entries.",
        syntax: "key group consumer min-idle-time id [id ...] [IDLE ms] \
                 [TIME unix-time-milliseconds] [RETRYCOUNT count] [FORCE] [JUSTID] \
                 [LASTID lastid]",
        tips: &["nondeterministic_output"],
        key_uses: &[key_uses::UPDATE],
        effects: EffectRule::CLAIMED,
        ..ROW.write(Change::Edits, Returns::Named, Pages::CLAIMED, xclaim)
    },
    Command {
        name: "xautoclaim",
        arity: -6,
        flags: WRITE | FAST,
        since: "6.2.0",
        complexity: "O(N), N being COUNT.",
        summary: "Makes a consumer the owner of entries that have been pending for long.",
        syntax: "key group consumer min-idle-time start [COUNT count] [JUSTID]",
        tips: &["nondeterministic_output"],
        key_uses: &[key_uses::TRIM],
        effects: EffectRule::CLAIMED,
        ..ROW.write(Change::Edits, Returns::Part, Pages::SWEPT, xautoclaim)
    },
];

/// Returns the number of deliveries after another one.
pub(super) fn redelivered(deliveries: u64, level: Level) -> u64 {
    deliveries.wrapping_add(u64::from(
        deliveries != MAX_DELIVERIES || level.lacks(Feature::REDIS_8_EVENTS),
    ))
}

/// Parameters of a claim.
struct Claim {
    min_idle_ms: i64,
    delivered_ms: i64,
    /// New number of deliveries, if it is set explicitly.
    deliveries: Option<u64>,
    force: bool,
    just_id: bool,
    now_ms: i64,
    level: Level,
}

impl Claim {
    /// Makes the consumer the owner of an entry that exists and has been idle for long enough.
    fn take(&self, group: &mut Group, slot: Slot, id: StreamId) -> bool {
        let deliveries = match group.pending(id) {
            Some(held) => {
                let idle_ms = self.now_ms.wrapping_sub(held.delivered_ms);
                if held.is_owned() && self.min_idle_ms != 0 && idle_ms < self.min_idle_ms {
                    return false;
                }
                held.deliveries
            }
            None if self.force => 1,
            None => return false,
        };
        let counted = match self.just_id {
            true => deliveries,
            false => redelivered(deliveries, self.level),
        };
        let pending = Pending {
            consumer: slot,
            delivered_ms: self.delivered_ms,
            deliveries: self.deliveries.unwrap_or(counted),
        };
        group.set_pending(id, pending);
        true
    }

    /// Writes the reply for an entry that was taken.
    fn write(&self, entries: &Entries<'_>, id: StreamId, out: &mut Encoder<'_>) {
        if self.just_id || !entries.visit_one(id, |entry| write_entry(entry, out)) {
            write_id(id, out);
        }
    }
}

/// The options of XCLAIM.
struct ClaimOptions {
    ids: Vec<StreamId>,
    last_id: StreamId,
    claim: Claim,
}

impl ClaimOptions {
    fn parse(args: Args<'_>, ctx: &WriteContext<'_>) -> Result<Self, CommandError> {
        let (now_ms, level) = (ctx.now_ms, ctx.level);
        let words = args.iter().skip(5);
        let ids: Vec<_> = words.map_while(|arg| id::strict(arg, 0).ok()).collect();
        let mut options = Self {
            last_id: StreamId::MIN,
            claim: Claim {
                min_idle_ms: min_idle(args, "XCLAIM")?,
                delivered_ms: now_ms,
                deliveries: None,
                force: false,
                just_id: false,
                now_ms,
                level,
            },
            ids,
        };
        let mut at = 5 + options.ids.len();
        while at < args.len() {
            at += options.take_option(args, at, ctx.client_clock())?;
        }
        Ok(options)
    }

    /// Parses an option and returns its number of arguments.
    fn take_option(
        &mut self,
        args: Args<'_>,
        at: usize,
        clock: ClientClock,
    ) -> Result<usize, CommandError> {
        let claim = &mut self.claim;
        let number = |option: &str| {
            integer(args.arg(at + 1)).map_err(|_| {
                CommandError::composed(format!("ERR Invalid {option} option argument for XCLAIM"))
            })
        };
        let has_value = at + 1 < args.len();
        match () {
            () if is_option(args, at, "force") => claim.force = true,
            () if is_option(args, at, "justid") => claim.just_id = true,
            () if has_value && is_option(args, at, "idle") => {
                let delivered_ms = clock.unix_ms.wrapping_sub(number("IDLE")?);
                claim.delivered_ms = sane(delivered_ms, clock);
            }
            () if has_value && is_option(args, at, "time") => {
                claim.delivered_ms = sane(number("TIME")?, clock);
            }
            () if has_value && is_option(args, at, "retrycount") => {
                claim.deliveries = u64::try_from(number("RETRYCOUNT")?).ok();
            }
            () if has_value && is_option(args, at, "lastid") => {
                self.last_id = id::strict(args.arg(at + 1), 0)?;
            }
            () => {
                let option = super::text(args.arg(at));
                return Err(CommandError::composed(format!(
                    "ERR Unrecognized XCLAIM option '{option}'"
                )));
            }
        }
        let is_flag = is_option(args, at, "force") || is_option(args, at, "justid");
        Ok(if is_flag { 1 } else { 2 })
    }
}

/// Returns the steady time of a delivery if it is in the past, otherwise the current time.
fn sane(unix_ms: i64, clock: ClientClock) -> i64 {
    match (0..=clock.unix_ms).contains(&unix_ms) {
        true => clock.offset.steady(unix_ms),
        false => clock.offset.steady(clock.unix_ms),
    }
}

fn min_idle(args: Args<'_>, command: &str) -> Result<i64, CommandError> {
    let idle_ms = integer(args.arg(4)).map_err(|_| {
        CommandError::composed(format!("ERR Invalid min-idle-time argument for {command}"))
    })?;
    Ok(idle_ms.max(0))
}

/// Refuses a group that does not exist.
pub(super) fn check_group(ctx: &WriteContext<'_>, key: &[u8], name: &[u8]) -> Outcome {
    let stream = ctx.object::<Stream>(key)?;
    match stream.and_then(|stream| stream.group(name)) {
        Some(_) => Ok(()),
        None => Err(no_group(key, name, "")),
    }
}

fn xclaim(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (key, name, consumer) = (args.arg(1), args.arg(2), args.arg(3));
    check_group(ctx, key, name)?;
    let options = ClaimOptions::parse(args, ctx)?;
    let claim = &options.claim;
    let mut is_new = false;
    let run = |group: &mut Group, entries: &Entries<'_>| {
        group.last_id = group.last_id.max(options.last_id);
        let known = group.consumer_count();
        let slot = group.see_consumer(consumer, claim.now_ms);
        is_new = group.consumer_count() > known;
        let (list, mut claimed, mut changes) = (out.deferred_array(), 0, 0);
        for &id in &options.ids {
            if !entries.has(id) {
                changes += u64::from(group.remove_pending(id));
            } else if claim.take(group, slot, id) {
                claim.write(entries, id, out);
                claimed += 1;
            }
        }
        if claimed > 0 {
            group.note_active(slot, claim.now_ms);
        }
        out.finish_array(list, claimed);
        changes + claimed as u64
    };
    // As in Redis, WATCH does not notice changes within a group.
    let changes = ctx.edit(key, |stream: &mut Stream| (stream.edit_group(name, run), 0))?;
    if is_new {
        announce(ctx, key, CONSUMER_CREATED);
    }
    ctx.note_changes(changes.flatten().unwrap_or(0));
    Ok(())
}

fn xautoclaim(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (key, name, consumer) = (args.arg(1), args.arg(2), args.arg(3));
    let mut claim = Claim {
        min_idle_ms: min_idle(args, "XAUTOCLAIM")?,
        delivered_ms: ctx.now_ms,
        deliveries: None,
        force: false,
        just_id: false,
        now_ms: ctx.now_ms,
        level: ctx.level,
    };
    let start = id::start(args.arg(5))?;
    let mut count = DEFAULT_COUNT;
    let mut at = 6;
    while at < args.len() {
        if is_option(args, at, "count") && at + 1 < args.len() {
            count = parse_count(args.arg(at + 1))?;
            at += 2;
        } else if is_option(args, at, "justid") {
            claim.just_id = true;
            at += 1;
        } else {
            return Err(CommandError::Syntax);
        }
    }
    check_group(ctx, key, name)?;
    let mut is_new = false;
    let run = |group: &mut Group, entries: &Entries<'_>| {
        let known = group.consumer_count();
        let slot = group.see_consumer(consumer, claim.now_ms);
        is_new = group.consumer_count() > known;
        sweep(&claim, group, entries, slot, (start, count), out)
    };
    // As in Redis, WATCH does not notice changes within a group.
    let changes = ctx.edit(key, |stream: &mut Stream| (stream.edit_group(name, run), 0))?;
    if is_new {
        announce(ctx, key, CONSUMER_CREATED);
    }
    ctx.note_changes(changes.flatten().unwrap_or(0));
    Ok(())
}

/// Returns the ID at which an XAUTOCLAIM starts, and how many pending entries it may look up.
pub(crate) fn reach_of_sweep(args: Args<'_>) -> Option<(StreamId, u64)> {
    let count = match (6..args.len()).rfind(|&at| is_option(args, at, "count")) {
        Some(at) => parse_count(args.get(at + 1)?).ok()?,
        None => DEFAULT_COUNT,
    };
    let takes_all = integer(args.arg(4)).ok()? <= 0;
    let attempts = count * if takes_all { 1 } else { ATTEMPTS_FACTOR };
    Some((id::start(args.arg(5)).ok()?, attempts))
}

fn parse_count(arg: &[u8]) -> Result<u64, CommandError> {
    let count = integer(arg)
        .ok()
        .and_then(|count| u64::try_from(count).ok());
    let count = count.filter(|count| (1..=MAX_COUNT).contains(count));
    count.ok_or(CommandError::text("ERR COUNT must be > 0"))
}

/// Claims idle entries from an ID on. Replies with the ID to continue from, the claimed entries,
/// and the pending ones that do not exist any more. Returns the number of changes.
fn sweep(
    claim: &Claim,
    group: &mut Group,
    entries: &Entries<'_>,
    slot: Slot,
    (start, mut count): (StreamId, u64),
    out: &mut Encoder<'_>,
) -> u64 {
    let mut attempts = count * ATTEMPTS_FACTOR;
    let (mut gone, mut claimed, mut next) = (Vec::new(), Vec::new(), Some(start));
    let cursor = loop {
        let found = next.and_then(|next| group.pending_from(next).next());
        let Some((id, _)) = found else {
            break StreamId::MIN;
        };
        if attempts == 0 || count == 0 {
            break id;
        }
        attempts -= 1;
        next = id.next();
        if !entries.has(id) {
            group.remove_pending(id);
            gone.push(id);
            count -= 1;
        } else if claim.take(group, slot, id) {
            claimed.push(id);
            count -= 1;
        }
    };
    if !claimed.is_empty() {
        group.note_active(slot, claim.now_ms);
    }
    out.array(3);
    write_id(cursor, out);
    out.array(claimed.len());
    claimed.iter().for_each(|&id| claim.write(entries, id, out));
    out.array(gone.len());
    gone.iter().for_each(|&id| write_id(id, out));
    (claimed.len() + gone.len()) as u64
}
