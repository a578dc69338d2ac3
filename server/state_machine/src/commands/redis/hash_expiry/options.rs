//! `FIELDS numfields field ...` and the options around it, with Redis's errors.

use std::ops::Range;

use bailiwick_frame::Args;
use bailiwick_keyspace::{Expiry, FIELD_EXPIRY_MAX_MS};

use crate::commands::client_clock::ClientClock;
use crate::commands::parse::{self, Base, TimeUnit};
use crate::commands::{CommandError, Outcome, is_option};

const TOO_FEW: CommandError = CommandError::text("ERR wrong number of arguments");
const REPEATED: CommandError = CommandError::text("ERR FIELDS keyword specified multiple times");

/// Parses the fields of a command without options.
pub(super) fn only_fields(args: Args<'_>) -> Result<Args<'_>, CommandError> {
    let text = match positive(args.arg(3)) {
        _ if !is_option(args, 2, "fields") => {
            "ERR Mandatory argument FIELDS is missing or not at the right position"
        }
        None => "ERR Number of fields must be a positive integer",
        Some(count) if count == args.len() - 4 => return Ok(args.from(4)),
        Some(_) => "ERR The `numfields` parameter must match the number of arguments",
    };
    Err(CommandError::text(text))
}

/// Parses the expiry of a field, which may be in the past, and returns the deadline to store.
pub(super) fn time_ms(
    arg: &[u8],
    (unit, base): (TimeUnit, Base),
    clock: ClientClock,
    command: &[u8],
) -> Result<i64, CommandError> {
    if parse::integer(arg)? < 0 {
        return Err(CommandError::text("ERR invalid expire time, must be >= 0"));
    }
    let at_ms = parse::expiry_ms(arg, unit, base, "").ok();
    at_ms
        .filter(|&at_ms| at_ms <= FIELD_EXPIRY_MAX_MS)
        .map(|at_ms| clock.deadline(at_ms).min(FIELD_EXPIRY_MAX_MS))
        .ok_or_else(|| {
            CommandError::invalid_expire(&String::from_utf8_lossy(command).to_ascii_lowercase())
        })
}

/// Condition on a field's present expiry, under which HEXPIRE sets another.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FieldCondition {
    Always,
    Nx,
    Xx,
    Gt,
    Lt,
}

impl FieldCondition {
    /// Parses the arguments after the time: the condition and the fields.
    pub(super) fn parse(args: Args<'_>) -> Result<(Self, Args<'_>), CommandError> {
        const NAMES: [(&str, FieldCondition); 4] = [
            ("nx", FieldCondition::Nx),
            ("xx", FieldCondition::Xx),
            ("gt", FieldCondition::Gt),
            ("lt", FieldCondition::Lt),
        ];
        let (mut condition, mut is_ambiguous, mut fields, mut at) = (Self::Always, false, None, 3);
        while at < args.len() {
            if let Some(&(_, named)) = NAMES.iter().find(|(name, _)| is_option(args, at, name)) {
                is_ambiguous |= condition != Self::Always && condition != named;
                (condition, at) = (named, at + 1);
            } else if !is_option(args, at, "fields") {
                return Err(unknown(args.arg(at)));
            } else if fields.is_some() {
                return Err(REPEATED);
            } else if at + 2 >= args.len() {
                let text = "ERR FIELDS requires at least numfields and one field argument";
                return Err(CommandError::text(text));
            } else {
                let invalid = "ERR Parameter `numFields` should be greater than 0";
                at = fields.insert(block(args, at, 1, invalid)?).end;
            }
        }
        let fields = required(args, fields)?;
        if is_ambiguous {
            return Err(CommandError::text("ERR Multiple condition flags specified"));
        }
        Ok((condition, fields))
    }

    /// No expiry counts as later than any other.
    pub(super) fn allows(self, old_ms: Option<i64>, new_ms: i64) -> bool {
        match self {
            Self::Always => true,
            Self::Nx => old_ms.is_none(),
            Self::Xx => old_ms.is_some(),
            Self::Gt => old_ms.is_some_and(|old_ms| new_ms > old_ms),
            Self::Lt => old_ms.is_none_or(|old_ms| new_ms < old_ms),
        }
    }
}

/// The options of HGETEX and HSETEX.
#[derive(Default)]
pub(super) struct FieldOptions {
    pub(super) expiry: Option<Expiry>,
    /// Whether all fields must exist (FXX), or none (FNX).
    pub(super) fields_exist: Option<bool>,
    /// The same for the key: XX and NX, which only Valkey has.
    pub(super) key_exists: Option<bool>,
}

impl FieldOptions {
    /// Parses the options and the fields of HSETEX if `sets`, otherwise those of HGETEX.
    pub(super) fn parse(
        args: Args<'_>,
        sets: bool,
        clock: ClientClock,
    ) -> Result<(Self, Args<'_>), CommandError> {
        let (mut options, mut fields, mut at) = (Self::default(), None, 2);
        while at < args.len() {
            if !is_option(args, at, "fields") {
                at += options.take(args, at, sets, clock)?;
            } else if fields.is_some() {
                return Err(REPEATED);
            } else if at + 2 >= args.len() {
                return Err(CommandError::arity(if sets { "hsetex" } else { "hgetex" }));
            } else {
                let invalid = "ERR invalid number of fields";
                at = fields
                    .insert(block(args, at, 1 + usize::from(sets), invalid)?)
                    .end;
            }
        }
        Ok((options, required(args, fields)?))
    }

    /// Parses one option and returns the number of its arguments.
    fn take(
        &mut self,
        args: Args<'_>,
        at: usize,
        sets: bool,
        clock: ClientClock,
    ) -> Result<usize, CommandError> {
        let is = |name| is_option(args, at, name);
        let (word, untimed, names) = match sets {
            true => ("keepttl", Expiry::Keep, "EX, PX, EXAT, PXAT or KEEPTTL"),
            false => ("persist", Expiry::None, "EX, PX, EXAT, PXAT or PERSIST"),
        };
        if let Some(scale) = parse::time_option(args.arg(at), clock.unix_ms) {
            once(&mut self.expiry, untimed, names)?;
            let time = args
                .get(at + 1)
                .ok_or(CommandError::text("ERR missing expire time"))?;
            self.expiry = Some(Expiry::At(time_ms(time, scale, clock, args.arg(0))?));
            return Ok(2);
        } else if is(word) {
            once(&mut self.expiry, untimed, names)?;
        } else if sets && (is("fxx") || is("fnx")) {
            once(&mut self.fields_exist, is("fxx"), "FXX or FNX")?;
        } else if sets && (is("xx") || is("nx")) {
            once(&mut self.key_exists, is("xx"), "XX or NX")?;
        } else {
            return Err(unknown(args.arg(at)));
        }
        Ok(1)
    }
}

fn once<T>(option: &mut Option<T>, value: T, names: &str) -> Outcome {
    match option.replace(value) {
        None => Ok(()),
        Some(_) => Err(CommandError::composed(format!(
            "ERR Only one of {names} arguments can be specified"
        ))),
    }
}

/// Returns the positions of the fields after the word FIELDS at `at`, of `width` arguments each.
fn block(
    args: Args<'_>,
    at: usize,
    width: usize,
    invalid: &'static str,
) -> Result<Range<usize>, CommandError> {
    let count = positive(args.arg(at + 1)).ok_or(CommandError::text(invalid))?;
    let first = at + 2;
    if count > (args.len() - first) / width {
        return Err(TOO_FEW);
    }
    Ok(first..first + count * width)
}

fn required(args: Args<'_>, fields: Option<Range<usize>>) -> Result<Args<'_>, CommandError> {
    let fields = fields.ok_or(CommandError::text("ERR missing FIELDS argument"))?;
    Ok(args.before(fields.end).from(fields.start))
}

fn positive(arg: &[u8]) -> Option<usize> {
    let count = usize::try_from(parse::int32(arg).ok()?).ok()?;
    (count > 0).then_some(count)
}

fn unknown(arg: &[u8]) -> CommandError {
    const SHOWN_BYTES: usize = 128;
    let shown = arg[..arg.len().min(SHOWN_BYTES)].escape_ascii();
    CommandError::composed(format!("ERR unknown argument: {shown}"))
}
