//! DUMP and RESTORE: serialization of a value for another server.
//!
//! The format is defined in `rdb`. RESTORE counts a relative expiry from log time; if the time has
//! passed, nothing is restored, as in Redis. The time and frequency of accesses are only used for
//! eviction, and are kept as far as the node's policy records them. Times within a dump are visible.

use bailiwick_frame::{Args, Encoder};
use bailiwick_ids::{Feature, Level};
use bailiwick_keyspace::rdb::{self, Edition, ListpackForm, Value, portable, stream_value};
use bailiwick_keyspace::{
    Entry, Expiry, Layout, NewValue, Object, Sketch, Stamp, Thresholds, TimeShift,
};

use crate::commands::flags::{CLAIMS, DENYOOM, READONLY, WRITE};
use crate::commands::{
    Category, Change, Command, CommandError, Counters, DEFAULT, Event, Keys, Outcome, Pages,
    ReadContext, Returns, WriteContext, is_option, key_uses, parse,
};

const BUSY_KEY: CommandError = CommandError::text("BUSYKEY Target key name already exists.");
const NEGATIVE_TTL: CommandError = CommandError::text("ERR Invalid TTL value, must be >= 0");
const NEGATIVE_IDLE: CommandError = CommandError::text("ERR Invalid IDLETIME value, must be >= 0");
const BAD_FREQUENCY: CommandError =
    CommandError::text("ERR Invalid FREQ value, must be >= 0 and <= 255");

const KEYSPACE: u32 = Category::Keyspace as u32;

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "dump",
        arity: 2,
        flags: READONLY,
        categories: KEYSPACE,
        keys: Keys::FIRST,
        since: "2.6.0",
        complexity: "O(N) where N is the size of the value",
        summary: "Replies with a value in the form in which RESTORE takes it.",
        syntax: "key",
        tips: &["nondeterministic_output"],
        ..DEFAULT.read(Returns::Whole, Pages::All, dump)
    },
    Command {
        name: "restore",
        arity: -4,
        flags: WRITE | DENYOOM | CLAIMS,
        categories: KEYSPACE | Category::Dangerous as u32,
        keys: Keys::FIRST,
        since: "2.6.0",
        complexity: "O(N) where N is the size of the value; O(N*log(N)) for a sorted set",
        summary: "Creates a key from a value in the form in which DUMP gives it.",
        syntax: "key ttl serialized-value [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]",
        key_uses: &[key_uses::OVERWRITE],
        event: Event::Replaces("restore"),
        ..DEFAULT.write(Change::Any, Returns::Short, Pages::Unread, restore)
    },
];

fn dump(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    match ctx.get(args.arg(1)) {
        Some(entry) if ctx.level.has(Feature::STEADY_TIME) => put_dump(
            &TimeShift(ctx.keyspace.clock_offset.0).entry(entry),
            Some(ListpackForm::of(&ctx.keyspace.thresholds)),
            out,
        ),
        Some(entry) if ctx.level.has(Feature::REDIS_8_REPLIES) => {
            out.bulk(&rdb::dump_with_active_times(entry))
        }
        Some(entry) => out.bulk(&rdb::dump(entry)),
        None => out.null(),
    }
    Ok(())
}

/// Replies with a dump, which is portable if it has a form. That of a paged value is made twice, so
/// that it takes only the memory that the reply is granted.
pub(crate) fn put_dump(entry: &Entry, form: Option<ListpackForm>, out: &mut Encoder<'_>) {
    if !entry.is_paged() {
        return out
            .bulk(&form.map_or_else(|| rdb::dump(entry), |form| portable::dump(entry, form)));
    }
    let mut len = 0;
    rdb::dump_in_pieces(entry, form, &mut |piece| len += piece.len());
    out.bulk_of_len(len, |out| {
        rdb::dump_in_pieces(entry, form, &mut |piece| out.raw(piece))
    });
}

/// The options after the value.
#[derive(Default)]
struct RestoreOptions {
    replace: bool,
    is_absolute: bool,
    idle_s: Option<u32>,
    frequency: Option<u8>,
}

impl RestoreOptions {
    fn parse(args: Args<'_>) -> Result<Self, CommandError> {
        let mut options = Self::default();
        let mut at = 4;
        while at < args.len() {
            let number = args.get(at + 1);
            if is_option(args, at, "replace") {
                options.replace = true;
            } else if is_option(args, at, "absttl") {
                options.is_absolute = true;
            } else if let Some(number) = number
                && is_option(args, at, "idletime")
                && options.frequency.is_none()
            {
                let idle_s = u64::try_from(parse::integer(number)?).map_err(|_| NEGATIVE_IDLE)?;
                options.idle_s = Some(u32::try_from(idle_s).unwrap_or(u32::MAX));
                at += 1;
            } else if let Some(number) = number
                && is_option(args, at, "freq")
                && options.idle_s.is_none()
            {
                let frequency = u8::try_from(parse::integer(number)?).map_err(|_| BAD_FREQUENCY)?;
                options.frequency = Some(frequency);
                at += 1;
            } else {
                return Err(CommandError::Syntax);
            }
            at += 1;
        }
        Ok(options)
    }
}

fn restore(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (key, options) = (args.arg(1), RestoreOptions::parse(args)?);
    if !options.replace && ctx.peek(key).is_some() {
        return Err(BUSY_KEY);
    }
    let ttl = u64::try_from(parse::integer(args.arg(2))?).map_err(|_| NEGATIVE_TTL)?;
    let value = decode(ctx, args.arg(3))?;
    // Its dump has only the centroids that are in use.
    if let Value::Object(Object::Sketch(digest @ Sketch::TDigest(_))) = &value {
        ctx.claim(digest.array_bytes())?;
    }
    let to_steady = TimeShift(ctx.keyspace.clock_offset.0).reversed();
    let at_ms = match options.is_absolute {
        true => to_steady.expiry(ttl.cast_signed()),
        // A time beyond the range never comes.
        false => ctx.now_ms.saturating_add_unsigned(ttl),
    };
    if ttl > 0 && at_ms <= ctx.now_ms {
        ctx.remove(key);
        Counters::add(&ctx.counters.expired, 1);
        Counters::add(&ctx.counters.expired_by_writes, 1);
        out.ok();
        return Ok(());
    }
    let expiry = if ttl > 0 {
        Expiry::At(at_ms)
    } else {
        Expiry::None
    };
    match &value {
        Value::String(bytes) => ctx.set(key, NewValue::from_bytes(bytes), expiry),
        Value::Object(_) | Value::Stream(_) => {
            let object = object_of(value, &ctx.keyspace.thresholds)?;
            ctx.set(key, to_steady.value(object), expiry)
        }
    }
    if let Some(entry) = ctx.peek(key) {
        entry.set_access(
            ctx.keyspace
                .clock_for(key, ctx.clock)
                .backdated(options.idle_s, options.frequency),
        );
    }
    out.ok();
    Ok(())
}

/// Returns the formats that all members of a group at this level can read.
pub(crate) fn edition_at(level: Level) -> Edition {
    match level {
        level if level.has(Feature::LATER_DUMP_VERSIONS) => Edition::LaterVersions,
        level if level.has(Feature::VALKEY_9_VALUES) => Edition::Templates,
        level if level.has(Feature::MODULE_TYPES) => Edition::Modules,
        level if level.has(Feature::FIELD_EXPIRY) => Edition::FieldExpiry,
        _ => Edition::Basic,
    }
}

/// Deserializes a dump, and claims the memory by which the value exceeds it.
pub(crate) fn decode(ctx: &mut WriteContext<'_>, dump: &[u8]) -> Result<Value, CommandError> {
    let (edition, mut claimed) = (edition_at(ctx.level), 0);
    if ctx.is_growth_limited() {
        // The earliest levels also claim memory for types that they then refuse.
        claimed = rdb::decompressed_bytes(edition.max(Edition::Modules), dump);
        ctx.claim(claimed)?;
    }
    let restored = rdb::restore_as(edition, dump, &ctx.layout());
    let value = restored.map_err(|error| CommandError::composed(format!("ERR {error}")))?;
    // The text of a document can be several times as long as its CBOR.
    if let Value::Object(Object::Json(document)) = &value
        && ctx.level.has(Feature::VALKEY_9_VALUES)
    {
        ctx.claim(
            document
                .view()
                .text_len()
                .saturating_sub(dump.len() + claimed),
        )?;
    }
    Ok(value)
}

/// Returns the key that a RESTORE describes, and whether it may replace one; for open prefixes.
///
/// # Errors
/// The options or the value are invalid.
pub fn restored_entry(args: Args<'_>, now_ms: i64) -> Result<(Entry, bool), CommandError> {
    let options = RestoreOptions::parse(args)?;
    let ttl = u64::try_from(parse::integer(args.arg(2))?).map_err(|_| NEGATIVE_TTL)?;
    let restored = rdb::restore(args.arg(3), &Layout::new(0));
    let value = restored.map_err(|error| CommandError::composed(format!("ERR {error}")))?;
    let base_ms = if options.is_absolute { 0 } else { now_ms };
    let at_ms = (ttl > 0).then(|| base_ms.saturating_add_unsigned(ttl));
    let entry = |value: NewValue<'_>| Entry::new(args.arg(1), value, at_ms, Stamp::default());
    let entry = match value {
        Value::String(bytes) => entry(NewValue::from_bytes(&bytes)),
        other => entry(object_of(other, &Thresholds::default())?),
    };
    Ok((entry, options.replace))
}

/// Converts a value that is not a string to the keyspace's representation.
pub(crate) fn object_of(
    value: Value,
    thresholds: &Thresholds,
) -> Result<NewValue<'static>, CommandError> {
    match value {
        Value::Object(object) => Ok(NewValue::Object(object)),
        Value::Stream(parsed) => {
            let stream = stream_value::from_rdb(&parsed, thresholds);
            let stream = stream.ok_or(CommandError::text("ERR Bad data format"))?;
            Ok(NewValue::Object(Object::Stream(stream)))
        }
        Value::String(_) => unreachable!("strings are stored as they are"),
    }
}

#[cfg(test)]
mod tests {
    mod clocks;
    mod levels;

    use crate::commands::testing::{Fixture, START_MS, check, run};

    /// Returns a dump in the form of an argument for redis-cli.
    fn dumped(fixture: &mut Fixture, key: &str) -> String {
        run(fixture, &format!("DUMP {key}"))
    }

    #[test]
    fn a_value_comes_back_with_the_expiry_that_is_asked_for() {
        let mut fixture = Fixture::default();
        run(&mut fixture, "RPUSH l a 1 b");
        let dump = dumped(&mut fixture, "l");
        let restore = |key: &str, rest: &str| format!("RESTORE {key} {rest}").replace("@", &dump);
        let later = START_MS + 5000;
        check(
            &mut fixture,
            &[
                ("DUMP nope", "nil"),
                (
                    &restore("l", "0 @"),
                    "-BUSYKEY Target key name already exists.",
                ),
                (&restore("m", "0 @"), "+OK"),
                ("LRANGE m 0 -1", "[\"a\" \"1\" \"b\"]"),
                ("PTTL m", "-1"),
                (&restore("m", "5000 @ REPLACE"), "+OK"),
                ("PTTL m", "5000"),
                (&restore("m", &format!("{later} @ absttl replace")), "+OK"),
                ("PTTL m", "5000"),
                (&restore("m", "7 @ ABSTTL REPLACE"), "+OK"),
                ("EXISTS m", "0"),
                (&restore("m", "0 @ IDLETIME 100"), "+OK"),
                ("OBJECT IDLETIME m", "100"),
                (&restore("n", "0 @ FREQ 100"), "+OK"),
                ("OBJECT IDLETIME n", "0"),
            ],
        );
    }

    #[test]
    fn what_a_later_redis_dumped_is_restored() {
        let mut fixture = Fixture::default();
        let restore = |value: &[u8]| {
            let mut dump = [value, &12u16.to_le_bytes()].concat();
            let crc = bailiwick_keyspace::rdb::Crc::of(&dump);
            dump.extend(crc.to_le_bytes());
            let escaped: String = dump.iter().map(|byte| format!("\\x{byte:02x}")).collect();
            format!("RESTORE k 0 \"{escaped}\" REPLACE")
        };
        let restore = restore(b"\0\x05value");
        check(&mut fixture, &[(&restore, "+OK"), ("GET k", "\"value\"")]);
    }

    #[test]
    fn refusals_come_in_the_order_of_redis() {
        let mut fixture = Fixture::default();
        run(&mut fixture, "SET k v");
        let dump = dumped(&mut fixture, "k");
        let line = |rest: &str| format!("RESTORE {rest}").replace("@", &dump);
        let footer = "-ERR DUMP payload version or checksum are wrong";
        check(
            &mut fixture,
            &[
                (&line("k x bad NOPE"), "-ERR syntax error"),
                (&line("k x bad IDLETIME"), "-ERR syntax error"),
                (&line("k x bad FREQ 1 IDLETIME 1"), "-ERR syntax error"),
                (
                    &line("k x bad IDLETIME -1"),
                    "-ERR Invalid IDLETIME value, must be >= 0",
                ),
                (
                    &line("k x bad FREQ 256"),
                    "-ERR Invalid FREQ value, must be >= 0 and <= 255",
                ),
                (
                    &line("k x bad FREQ x"),
                    "-ERR value is not an integer or out of range",
                ),
                (&line("k x bad"), "-BUSYKEY Target key name already exists."),
                (
                    &line("n x bad"),
                    "-ERR value is not an integer or out of range",
                ),
                (&line("n -1 bad"), "-ERR Invalid TTL value, must be >= 0"),
                (&line("n 0 bad"), footer),
                (&line("n 0 \"\""), footer),
            ],
        );
    }
}
