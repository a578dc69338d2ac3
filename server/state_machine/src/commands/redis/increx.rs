//! INCREX: an increment with bounds and an expiry, which makes a rate limiter of one command.
//!
//! `INCREX key UBOUND 100 EX 60 ENX` admits a hundred requests a minute. The reply is the counter
//! and what was added to it, so zero as the second number means that the request is over the limit.

use bailiwick_frame::{Args, Encoder, Protocol};
use bailiwick_keyspace::{Expiry, NewValue, parse_canonical_int};

use crate::commands::decimal::Decimal;
use crate::commands::flags::{DENYOOM, FAST, LEVEL_6, WRITE};
use crate::commands::key_change::class;
use crate::commands::{
    Category, Change, Command, CommandError, DEFAULT, Event, Group, Keys, Outcome, Pages, Returns,
    WriteContext, parse,
};

const CROSSED: CommandError = CommandError::text("ERR LBOUND can't be greater than UBOUND");
const TOO_FAR: CommandError = CommandError::text("ERR applied increment would overflow");

pub(crate) static COMMANDS: &[Command] = &[Command {
    name: "increx",
    arity: -2,
    flags: WRITE | DENYOOM | FAST | LEVEL_6,
    categories: Category::String as u32,
    keys: Keys::FIRST,
    group: Group::String,
    since: "8.8.0",
    summary: "Adds to the number at a key within bounds, and sets its expiry.",
    syntax: "key [BYFLOAT float | BYINT integer] [SATURATE] [LBOUND lowerbound] \
             [UBOUND upperbound] [EX seconds | PX milliseconds | EXAT unix-time-seconds | \
             PXAT unix-time-milliseconds | PERSIST] [ENX]",
    event: Event::InPlace("increx"),
    ..DEFAULT.write(Change::Any, Returns::Short, Pages::None, increx)
}];

/// The options; numbers are parsed when their type is known.
#[derive(Default)]
struct IncrexOptions<'a> {
    increment: Option<&'a [u8]>,
    is_float: bool,
    lower: Option<&'a [u8]>,
    upper: Option<&'a [u8]>,
    /// True if a sum beyond a bound becomes the bound, rather than being refused.
    saturates: bool,
    expiry: Option<Expiry>,
    /// True if a key that has an expiry keeps it (ENX).
    keeps_expiry: bool,
}

impl<'a> IncrexOptions<'a> {
    fn parse(args: Args<'a>, now_ms: i64) -> Result<Self, CommandError> {
        let (mut options, mut rest) = (Self::default(), args.from(2).iter());
        while let Some(option) = rest.next() {
            let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
            let mut value = || rest.next().ok_or(CommandError::Syntax);
            let is_repeated = if is("byint") || is("byfloat") {
                options.is_float = is("byfloat");
                options.increment.replace(value()?).is_some()
            } else if is("lbound") {
                options.lower.replace(value()?).is_some()
            } else if is("ubound") {
                options.upper.replace(value()?).is_some()
            } else if is("saturate") {
                std::mem::replace(&mut options.saturates, true)
            } else if is("enx") {
                std::mem::replace(&mut options.keeps_expiry, true)
            } else if is("persist") {
                options.expiry.replace(Expiry::None).is_some()
            } else {
                let (unit, base) =
                    parse::time_option(option, now_ms).ok_or(CommandError::Syntax)?;
                let at_ms = parse::positive_expiry_ms(value()?, unit, base, "increx")?;
                options.expiry.replace(Expiry::At(at_ms)).is_some()
            };
            if is_repeated {
                return Err(CommandError::Syntax);
            }
        }
        match (options.keeps_expiry, options.expiry) {
            (true, None) => Err(CommandError::text("ERR ENX flag requires an expiration")),
            (true, Some(Expiry::None)) => Err(CommandError::Syntax),
            _ => Ok(options),
        }
    }

    /// Parses the increment and the bounds; those that were not given stay as in `numbers`.
    fn numbers<N>(
        &self,
        mut numbers: [N; 3],
        parse: fn(&[u8]) -> Option<N>,
        expected: &str,
    ) -> Result<[N; 3], CommandError> {
        let given = [
            ("Increment", self.increment),
            ("LBOUND", self.lower),
            ("UBOUND", self.upper),
        ];
        for (number, (name, text)) in numbers.iter_mut().zip(given) {
            if let Some(text) = text {
                *number = parse(text).ok_or_else(|| {
                    CommandError::composed(format!("ERR {name} is not {expected}"))
                })?;
            }
        }
        Ok(numbers)
    }
}

fn increx(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let clock = ctx.client_clock();
    let mut options = IncrexOptions::parse(args, clock.unix_ms)?;
    options.expiry = options.expiry.map(|it| clock.stored(it));
    match options.is_float {
        true => add_float(ctx, args.arg(1), &options, out),
        false => add_integer(ctx, args.arg(1), &options, out),
    }
}

fn add_integer(
    ctx: &mut WriteContext<'_>,
    key: &[u8],
    options: &IncrexOptions<'_>,
    out: &mut Encoder<'_>,
) -> Outcome {
    let [increment, lower, upper] = options.numbers(
        [1, i64::MIN, i64::MAX],
        parse_canonical_int,
        "an integer or out of range",
    )?;
    if lower > upper {
        return Err(CROSSED);
    }
    let old = ctx
        .peek_string(key)?
        .map_or(Some(0), |held| held.number(|it| parse::integer(it).ok()))
        .ok_or(CommandError::NotInteger)?;
    let bounded = old.saturating_add(increment).clamp(lower, upper);
    let mut reply = [old, 0];
    if options.saturates || old.checked_add(increment) == Some(bounded) {
        reply = [bounded, bounded.checked_sub(old).ok_or(TOO_FAR)?];
        store(ctx, key, NewValue::Int(bounded), options);
    }
    out.array(2);
    reply.into_iter().for_each(|number| out.integer(number));
    Ok(())
}

fn add_float(
    ctx: &mut WriteContext<'_>,
    key: &[u8],
    options: &IncrexOptions<'_>,
    out: &mut Encoder<'_>,
) -> Outcome {
    let defaults = [0.0, f64::MIN, f64::MAX].map(Decimal::Rounded);
    let [increment, lower, upper] = options.numbers(defaults, Decimal::parse, "a valid float")?;
    if increment.is_infinite() {
        return Err(CommandError::text(
            "ERR BYFLOAT increment cannot be Infinity",
        ));
    }
    if upper.is_below(lower) {
        return Err(CROSSED);
    }
    let old = ctx
        .peek_string(key)?
        .map_or(Some(Decimal::ZERO), |held| held.number(Decimal::parse));
    let old = old.ok_or(CommandError::NotFloat)?;
    if old.is_infinite() {
        return Err(CommandError::text("ERR value cannot be Infinity"));
    }
    let (bounded, fits) = match old.checked_add(increment) {
        Some(sum) if sum.is_below(lower) => (lower, false),
        Some(sum) if upper.is_below(sum) => (upper, false),
        Some(sum) => (sum, true),
        None if increment.is_below(Decimal::ZERO) => (lower, false),
        None => (upper, false),
    };
    let mut reply = [old, Decimal::ZERO];
    if options.saturates || fits {
        reply = [bounded, bounded.checked_add(old.negated()).ok_or(TOO_FAR)?];
        store(
            ctx,
            key,
            NewValue::String(bounded.to_string().as_bytes()),
            options,
        );
    }
    out.array(2);
    for number in reply {
        match out.protocol() {
            Protocol::Resp2 => out.bulk_display(number),
            Protocol::Resp3 => out.double(number.to_f64()),
        }
    }
    Ok(())
}

fn store(ctx: &mut WriteContext<'_>, key: &[u8], value: NewValue<'_>, options: &IncrexOptions<'_>) {
    let expires = ctx
        .peek(key)
        .is_some_and(|entry| entry.expires_at_ms().is_some());
    let expiry = options
        .expiry
        .filter(|_| !(expires && options.keeps_expiry))
        .unwrap_or(Expiry::Keep);
    if ctx.has_passed(expiry) {
        ctx.remove(key);
        return;
    }
    ctx.set(key, value, expiry);
    let key_changes = &ctx.counters.key_changes;
    let event = if options.is_float {
        "incrbyfloat"
    } else {
        "incrby"
    };
    key_changes.name_last(key, (class::STRING, event));
    if expires && expiry == Expiry::None {
        key_changes.announce(ctx.database, key, (class::GENERIC, "persist"));
    }
}
