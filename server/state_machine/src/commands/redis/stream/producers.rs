//! Idempotent producers: XCFGSET, XIDMPRECORD, and the options IDMP and IDMPAUTO of XADD.
//!
//! As in Redis, WATCH does not notice changes of their limits, records and counts.

use std::ops::RangeInclusive;

use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::stream::{Pairs, ProducerLimits, ProducerRecord, Producers, Stream};
use bailiwick_keyspace::{Entry, StreamId};
use xxhash_rust::xxh3::Xxh3Default;

use super::ROW;
use super::id::{self, NewId};
use crate::commands::flags::{DENYOOM, FAST, INTERNAL, LEVEL_8, LEVEL_9, WRITE};
use crate::commands::parse::integer;
use crate::commands::{
    Change, Command, CommandError, EffectRule, Outcome, Pages, Returns, WriteContext, is_option,
    key_uses,
};

const NO_PARAMETER: CommandError =
    CommandError::text("ERR At least one parameter must be specified");
const OTHER_ENTRY: CommandError =
    CommandError::text("ERR IID already exists for this producer with a different stream ID");

/// The rows of this module.
pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "xcfgset",
        arity: -2,
        flags: WRITE | FAST | LEVEL_8,
        since: "8.6.0",
        summary: "Sets how long, and how many, messages of each producer a stream remembers.",
        syntax: "key [IDMP-DURATION duration] [IDMP-MAXSIZE maxsize]",
        key_uses: &[key_uses::UPDATE],
        effects: EffectRule::PRODUCERS,
        ..ROW.write(Change::Any, Returns::Short, Pages::None, xcfgset)
    },
    Command {
        name: "xidmprecord",
        arity: 5,
        flags: WRITE | DENYOOM | FAST | LEVEL_8,
        since: "8.6.2",
        summary: "Records which message of a producer an existing entry came from.",
        syntax: "key pid iid stream-id",
        key_uses: &[key_uses::UPDATE],
        effects: EffectRule::PRODUCER_RECORD,
        ..ROW.write(
            Change::Any,
            Returns::Short,
            Pages::PRODUCER_RECORD,
            xidmprecord,
        )
    },
    // key -> OK. Removes some expired records, if the key holds a stream.
    Command {
        name: "_expirerecords",
        arity: 2,
        flags: INTERNAL | WRITE | LEVEL_9,
        ..ROW.write(
            Change::Any,
            Returns::Short,
            Pages::EXPIRED_RECORDS,
            expire_records,
        )
    },
];

/// The option IDMP or IDMPAUTO.
#[derive(Clone, Copy)]
pub(super) struct ProducerOption<'a> {
    producer: &'a [u8],
    /// `None` if the content identifies the message.
    message: Option<&'a [u8]>,
}

impl<'a> ProducerOption<'a> {
    /// Returns the option at this position, if there is one with all its arguments.
    pub(super) fn at(args: Args<'a>, at: usize) -> Option<Self> {
        let message = match () {
            () if is_option(args, at, "idmp") => Some(args.get(at + 2)?),
            () if is_option(args, at, "idmpauto") => None,
            () => return None,
        };
        let producer = args.get(at + 1)?;
        Some(Self { producer, message })
    }

    /// Refuses empty names, and returns the number of arguments.
    pub(super) fn check(self) -> Result<usize, CommandError> {
        let (option, name) = match (self.producer, self.message) {
            ([], None) => ("IDMPAUTO", "producer"),
            ([], Some(_)) => ("IDMP", "producer"),
            (_, Some([])) => ("IDMP", "idempotent"),
            (_, message) => return Ok(1 + usize::from(message.is_some())),
        };
        Err(CommandError::composed(format!(
            "ERR syntax error, {option} requires a non-empty {name} ID"
        )))
    }

    /// Returns the record of a message with this content, which has no entry yet.
    pub(super) fn record(self, pairs: Pairs<'_>) -> ProducerRecord {
        let message = self
            .message
            .map_or_else(|| content_digest(pairs), Box::from);
        ProducerRecord::new(StreamId::MIN, self.producer.into(), message)
    }
}

/// Identifies a message by its pairs in any order. It has to be Redis's digest, because records
/// come from Redis and go there.
fn content_digest(pairs: Pairs<'_>) -> Box<[u8]> {
    let (mut low_sum, mut high_sum, mut parity) = (0_u64, 0_u64, 0);
    for (name, value) in pairs {
        let mut hasher = Xxh3Default::new();
        hasher.update(name);
        hasher.update(&(name.len() as u64).to_le_bytes());
        hasher.update(value);
        let digest = hasher.digest128();
        low_sum = low_sum.wrapping_add(digest as u64);
        high_sum = high_sum.wrapping_add((digest >> 64) as u64);
        parity ^= digest;
    }
    let halves = [(low_sum, parity >> 64), (high_sum, parity)];
    let halves = halves.map(|(sum, other)| (sum ^ (other as u64).rotate_left(1)).to_le_bytes());
    halves.as_flattened().into()
}

/// Whether the command comes from a Redis master. Its clock and its limits have then decided which
/// messages are new.
pub(super) fn is_from_master(ctx: &WriteContext<'_>) -> bool {
    ctx.keyspace.ignores_expiry
}

/// If a message is a duplicate, counts that and returns the ID of the original.
pub(super) fn note_duplicate(
    ctx: &mut WriteContext<'_>,
    key: &[u8],
    record: &ProducerRecord,
    wanted: NewId,
) -> Result<Option<StreamId>, CommandError> {
    let producers = ctx.peek_object::<Stream>(key)?.and_then(Stream::producers);
    let found = producers.and_then(|it| it.find(&record.producer, &record.message, ctx.now_ms));
    // A master sends a new message with its ID, and a duplicate with `*`.
    let original = match is_from_master(ctx) {
        true => (wanted == NewId::Auto).then(|| found.unwrap_or_default()),
        false => found,
    };
    if original.is_some() {
        edit(ctx, key, |it| {
            it.head.duplicates = it.head.duplicates.wrapping_add(1)
        })?;
    }
    Ok(original)
}

fn edit(ctx: &mut WriteContext<'_>, key: &[u8], change: impl FnOnce(&mut Producers)) -> Outcome {
    let (settings, now_ms) = (ctx.keyspace.thresholds, ctx.now_ms);
    ctx.edit(key, |stream: &mut Stream| {
        stream.remove_expired_records(now_ms);
        (change(stream.producers_mut(&settings)), 0)
    })?;
    Ok(())
}

fn expire_records(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let key = args.arg(1);
    let producers = ctx.peek_object::<Stream>(key)?.and_then(Stream::producers);
    if producers.is_some() {
        // Expiry is not an access, and must not affect eviction.
        let access = ctx.peek(key).map_or(0, Entry::access);
        edit(ctx, key, |_| {})?;
        if let Some(entry) = ctx.peek(key) {
            entry.set_access(access);
        }
    }
    out.ok();
    Ok(())
}

fn xcfgset(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let key = args.arg(1);
    ctx.peek_object::<Stream>(key)?
        .ok_or(CommandError::NoSuchKey)?;
    if args.len() == 2 {
        return Err(NO_PARAMETER);
    }
    let (mut duration_s, mut max_records) = (None, None);
    for at in (2..args.len()).step_by(2) {
        let word = args.get(at + 1).ok_or(CommandError::Syntax)?;
        if is_option(args, at, "idmp-duration") {
            let range = ProducerLimits::DURATIONS;
            parse_limit(word, "IDMP-DURATION", range, "seconds", &mut duration_s)?;
        } else if is_option(args, at, "idmp-maxsize") {
            let range = ProducerLimits::SIZES;
            parse_limit(word, "IDMP-MAXSIZE", range, "entries", &mut max_records)?;
        } else {
            return Err(CommandError::Syntax);
        }
    }
    edit(ctx, key, |producers| {
        let before = producers.head.limits;
        producers.set_limits(ProducerLimits {
            duration_s: duration_s.unwrap_or(before.duration_s),
            max_records: max_records.unwrap_or(before.max_records),
        });
    })?;
    ctx.note_changes(1);
    out.ok();
    Ok(())
}

fn parse_limit(
    word: &[u8],
    name: &str,
    range: RangeInclusive<u64>,
    unit: &str,
    limit: &mut Option<u64>,
) -> Outcome {
    if limit.is_some() {
        return Err(CommandError::composed(format!(
            "ERR {name} specified multiple times"
        )));
    }
    *limit = u64::try_from(integer(word)?)
        .ok()
        .filter(|it| range.contains(it));
    if limit.is_none() {
        let (min, max) = range.into_inner();
        return Err(CommandError::composed(format!(
            "ERR {name} must be between {min} and {max} {unit}"
        )));
    }
    Ok(())
}

fn xidmprecord(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (key, producer, message) = (args.arg(1), args.arg(2), args.arg(3));
    let id = id::strict(args.arg(4), 0)?;
    if producer.is_empty() {
        return Err(CommandError::text("ERR producer ID must be non-empty"));
    }
    if message.is_empty() {
        return Err(CommandError::text("ERR idempotent ID must be non-empty"));
    }
    let stream = ctx.peek_object::<Stream>(key)?;
    let stream = stream.ok_or(CommandError::NoSuchKey)?;
    if !stream.has(id) && !is_from_master(ctx) {
        return Err(CommandError::text("ERR No such message in stream"));
    }
    let producers = stream.producers();
    match producers.and_then(|it| it.find(producer, message, ctx.now_ms)) {
        Some(known) if known == id => {}
        Some(_) if !is_from_master(ctx) => return Err(OTHER_ENTRY),
        _ => {
            let record = ProducerRecord::new(id, producer.into(), message.into());
            let (now_ms, offset) = (ctx.now_ms, ctx.keyspace.clock_offset);
            edit(ctx, key, |it| it.add_at(record, now_ms, offset))?;
            ctx.note_changes(1);
        }
    }
    out.ok();
    Ok(())
}
