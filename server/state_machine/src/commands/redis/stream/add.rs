//! XADD and XTRIM: adding entries and trimming old ones.

use bailiwick_frame::{Args, Encoder};
use bailiwick_ids::{Feature, Level};
use bailiwick_keyspace::stream::{Kept, ProducerRecord, References, Stream, Trim, Trimmed};
use bailiwick_keyspace::{StreamId, Threshold, Thresholds};

use super::ROW;
use super::delete::references_at;
use super::group::announce;
use super::id::{self, NewId};
use super::producers::{ProducerOption, is_from_master, note_duplicate};
use super::reply::write_id;
use crate::commands::flags::{DENYOOM, FAST, WRITE};
use crate::commands::parse::integer;
use crate::commands::{
    Change, Command, CommandError, EffectRule, Outcome, Pages, Returns, WriteContext, is_option,
    key_uses,
};

const TOO_SMALL: CommandError = CommandError::text(
    "ERR The ID specified in XADD is equal or smaller than the target stream top item",
);
const ZERO: CommandError =
    CommandError::text("ERR The ID specified in XADD must be greater than 0-0");
const EXHAUSTED: CommandError = CommandError::text(
    "ERR The stream has exhausted the last possible ID, unable to add more items",
);
const TOO_LARGE: CommandError = CommandError::text("ERR Elements are too large to be stored");
const TWO_STRATEGIES: CommandError = CommandError::text(
    "ERR syntax error, MAXLEN and MINID options at the same time are not compatible",
);
const NO_STRATEGY: CommandError = CommandError::text(
    "ERR syntax error, LIMIT cannot be used without specifying a trimming strategy",
);
const EXACT_LIMIT: CommandError =
    CommandError::text("ERR syntax error, LIMIT cannot be used without the special ~ option");
const TWO_PRODUCERS: CommandError =
    CommandError::text("ERR syntax error, IDMP/IDMPAUTO specified multiple times");
const EXPLICIT_ID: CommandError =
    CommandError::text("ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs");
const NO_TRIM: CommandError =
    CommandError::text("ERR syntax error, XTRIM must be called with a trimming strategy");

/// Maximum total size of an entry's names and values, in bytes.
const ENTRY_MAX_BYTES: usize = 1 << 30;

/// Returns the default maximum number of entries removed by an approximate trim: a hundred full
/// nodes, within reason.
fn default_limit(thresholds: &Thresholds) -> u64 {
    match thresholds.get(Threshold::StreamNodeEntries) {
        ..=0 => 10_000,
        entries => entries.unsigned_abs().saturating_mul(100).min(1_000_000),
    }
}

/// The rows of this module.
pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "xadd",
        arity: -5,
        flags: WRITE | DENYOOM | FAST,
        complexity: "O(1), and O(N) where entries are trimmed, N being how many.",
        summary: "Adds an entry to the end of a stream.",
        syntax: "key [NOMKSTREAM] [KEEPREF | DELREF | ACKED] [IDMPAUTO pid | IDMP pid iid] \
                 [<MAXLEN | MINID> [= | ~] threshold [LIMIT count]] \
                 <* | id> field value [field value ...]",
        tips: &["nondeterministic_output"],
        key_uses: &[key_uses::UPDATE],
        effects: EffectRule::STREAM_ADD,
        ..ROW.write(Change::Any, Returns::Short, Pages::STREAM_ADD, xadd)
    },
    Command {
        name: "xtrim",
        arity: -4,
        flags: WRITE,
        complexity: "O(N), N being the number of entries removed, most of them by whole nodes.",
        summary: "Removes entries from the beginning of a stream.",
        syntax: "key <MAXLEN | MINID> [= | ~] threshold [LIMIT count] [KEEPREF | DELREF | ACKED]",
        tips: &["nondeterministic_output"],
        key_uses: &[key_uses::TRIM],
        effects: EffectRule::STREAM_TRIM,
        ..ROW.write(Change::Shrinks, Returns::Short, Pages::STREAM_TRIM, xtrim)
    },
];

/// The arguments of XADD and XTRIM.
struct AddOptions<'a> {
    producer: Option<ProducerOption<'a>>,
    trim: Option<Trim>,
    references: Option<References>,
    create: bool,
    /// ID of the new entry, for XADD.
    id: NewId,
    /// Index of the argument after the options, and for XADD after the ID.
    end: usize,
    default_limit: u64,
}

impl<'a> AddOptions<'a> {
    fn parse(args: Args<'a>, is_add: bool, ctx: &WriteContext<'_>) -> Result<Self, CommandError> {
        Self::parse_for(
            args,
            is_add,
            ctx.level,
            &ctx.keyspace.thresholds,
            is_from_master(ctx),
        )
    }

    fn parse_for(
        args: Args<'a>,
        is_add: bool,
        level: Level,
        thresholds: &Thresholds,
        is_from_master: bool,
    ) -> Result<Self, CommandError> {
        let mut options = Self {
            producer: None,
            trim: None,
            references: None,
            create: true,
            id: NewId::Auto,
            end: 2,
            default_limit: default_limit(thresholds),
        };
        let mut limit = None;
        while options.end < args.len() {
            let at = options.end;
            let has_value = at + 1 < args.len();
            options.end += 1;
            if is_add && args.arg(at) == b"*" {
                break;
            } else if has_value && (is_option(args, at, "maxlen") || is_option(args, at, "minid")) {
                if options.trim.is_some() {
                    return Err(TWO_STRATEGIES);
                }
                options.take_trim(args, is_option(args, at, "maxlen"))?;
            } else if has_value && is_option(args, at, "limit") {
                let value = u64::try_from(integer(args.arg(at + 1))?);
                let refusal = CommandError::text("ERR The LIMIT argument must be >= 0.");
                limit = Some(value.map_err(|_| refusal)?);
                options.end += 1;
            } else if is_add && is_option(args, at, "nomkstream") {
                options.create = false;
            } else if let (None, Some(given)) = (options.references, references_at(args, at))
                && level.has(Feature::REDIS_8_OPTIONS)
            {
                options.references = Some(given);
            } else if is_add
                && level.has(Feature::STREAM_PRODUCERS)
                && let Some(given) = ProducerOption::at(args, at)
            {
                if options.producer.replace(given).is_some() {
                    return Err(TWO_PRODUCERS);
                }
                options.end += given.check()?;
            } else if is_add {
                options.id = id::new_id(args.arg(at))?;
                if options.producer.is_some() && !is_from_master {
                    return Err(EXPLICIT_ID);
                }
                break;
            } else {
                return Err(CommandError::Syntax);
            }
        }
        options.apply_limit(limit, is_add)?;
        Ok(options)
    }

    /// Parses the arguments of MAXLEN or MINID.
    fn take_trim(&mut self, args: Args<'_>, is_maxlen: bool) -> Result<(), CommandError> {
        let has_two = self.end + 1 < args.len();
        let whole_nodes = has_two && args.arg(self.end) == b"~";
        if whole_nodes || has_two && args.arg(self.end) == b"=" {
            self.end += 1;
        }
        let threshold = args.arg(self.end);
        self.end += 1;
        let kept = if is_maxlen {
            let refusal = CommandError::text("ERR The MAXLEN argument must be >= 0.");
            Kept::Latest(u64::try_from(integer(threshold)?).map_err(|_| refusal)?)
        } else {
            Kept::From(id::strict(threshold, 0)?)
        };
        self.trim = Some(Trim {
            kept,
            whole_nodes,
            limit: if whole_nodes { self.default_limit } else { 0 },
        });
        Ok(())
    }

    fn apply_limit(&mut self, limit: Option<u64>, is_add: bool) -> Result<(), CommandError> {
        match (&mut self.trim, limit) {
            (None, Some(1..)) => Err(NO_STRATEGY),
            (None, _) if !is_add => Err(NO_TRIM),
            (Some(trim), Some(_)) if !trim.whole_nodes => Err(EXACT_LIMIT),
            // LIMIT is checked even if nothing is trimmed.
            (None, Some(_)) => Err(EXACT_LIMIT),
            (Some(trim), Some(limit)) => {
                trim.limit = limit;
                Ok(())
            }
            (_, None) => Ok(()),
        }
    }
}

/// Returns the trim of an XADD or XTRIM, as it is with the default size of nodes.
pub(crate) fn trim_of(args: Args<'_>, is_add: bool) -> Option<(Trim, References)> {
    let options =
        AddOptions::parse_for(args, is_add, Level::CURRENT, &Thresholds::DEFAULT, true).ok()?;
    Some((options.trim?, options.references.unwrap_or_default()))
}

/// Returns the record that an XADD looks for and adds, as that of the last entry.
pub(crate) fn record_of(args: Args<'_>) -> Option<ProducerRecord> {
    let options =
        AddOptions::parse_for(args, true, Level::CURRENT, &Thresholds::DEFAULT, true).ok()?;
    let (producer, names) = (options.producer?, (options.end..args.len() - 1).step_by(2));
    let record = producer.record(&Vec::from_iter(
        names.map(|at| (args.arg(at), args.arg(at + 1))),
    ));
    Some(ProducerRecord::new(
        StreamId::MAX,
        record.producer,
        record.message,
    ))
}

fn xadd(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let options = AddOptions::parse(args, true, ctx)?;
    let fields = args.len().saturating_sub(options.end);
    if fields < 2 || fields % 2 == 1 {
        return Err(CommandError::arity("xadd"));
    }
    if options.id == NewId::Full(StreamId::MIN) {
        return Err(ZERO);
    }
    let key = args.arg(1);
    let stream = ctx.peek_object::<Stream>(key)?;
    if stream.is_none() && !options.create {
        out.null();
        return Ok(());
    }
    let last_id = stream.map_or(StreamId::MIN, Stream::last_id);
    let words = args.from(options.end);
    let pairs: Vec<(&[u8], &[u8])> = (0..words.len())
        .step_by(2)
        .map(|at| (words.arg(at), words.arg(at + 1)))
        .collect();
    let record = options.producer.map(|it| it.record(&pairs));
    if let Some(record) = &record
        && let Some(original) = note_duplicate(ctx, key, record, options.id)?
    {
        write_id(original, out);
        return Ok(());
    }
    let (now_ms, clock) = (ctx.now_ms, ctx.client_clock());
    // A new ID does not precede the time that a script has read.
    let id_ms = match ctx.level.has(Feature::TIME_FLOORS) {
        true => clock
            .offset
            .visible(now_ms.max(ctx.scripts.told_us() / 1000)),
        false => clock.unix_ms,
    };
    let id = choose_id(options.id, last_id, id_ms)?;
    if words.iter().map(<[u8]>::len).sum::<usize>() > ENTRY_MAX_BYTES {
        return Err(TOO_LARGE);
    }
    let thresholds = ctx.keyspace.thresholds;
    let trimmed = ctx.edit_or_create(key, |stream: &mut Stream| {
        stream.append(id, &pairs, &thresholds);
        stream.remove_expired_records(now_ms);
        if let Some(record) = record {
            let record = ProducerRecord::new(id, record.producer, record.message);
            stream
                .producers_mut(&thresholds)
                .add_at(record, now_ms, clock.offset);
        }
        stream.note_clock(id_ms);
        let trimmed = options.trim.map_or_else(Trimmed::default, |trim| {
            stream.trim_with(trim, options.references.unwrap_or_default())
        });
        let changes = 1 + trimmed.count;
        (trimmed, changes)
    })?;
    if trimmed.count > 0 {
        ctx.counters.effects.note_trim(trimmed);
        announce(ctx, key, "xtrim");
    }
    write_id(id, out);
    Ok(())
}

/// Returns the ID of an entry after `last_id`.
fn choose_id(wanted: NewId, last_id: StreamId, unix_ms: i64) -> Result<StreamId, CommandError> {
    if last_id == StreamId::MAX {
        return Err(EXHAUSTED);
    }
    let id = match wanted {
        NewId::Full(id) => Some(id),
        NewId::AutoSeq(ms) if ms == last_id.ms => last_id.next().filter(|next| next.ms == ms),
        NewId::AutoSeq(ms) => Some(StreamId { ms, seq: 0 }),
        NewId::Auto => {
            let ms = u64::try_from(unix_ms).unwrap_or(0);
            if ms > last_id.ms {
                Some(StreamId { ms, seq: 0 })
            } else {
                last_id.next()
            }
        }
    };
    id.filter(|&id| id > last_id).ok_or(TOO_SMALL)
}

fn xtrim(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let options = AddOptions::parse(args, false, ctx)?;
    let trim = options
        .trim
        .expect("options without a strategy were refused");
    let now_ms = ctx.now_ms;
    let trimmed = ctx.edit(args.arg(1), |stream: &mut Stream| {
        stream.remove_expired_records(now_ms);
        let trimmed = stream.trim_with(trim, options.references.unwrap_or_default());
        let changes = trimmed.count;
        (trimmed, changes)
    })?;
    let trimmed = trimmed.unwrap_or_default();
    out.integer(trimmed.count as i64);
    ctx.counters.effects.note_trim(trimmed);
    Ok(())
}
