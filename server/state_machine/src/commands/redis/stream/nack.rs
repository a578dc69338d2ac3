//! XNACK: gives pending entries back to their group, so that any consumer can claim them at once.

use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::StreamId;
use bailiwick_keyspace::stream::{Entries, Group, Stream};

use super::claim::{MAX_DELIVERIES, check_group};
use super::{ROW, id, text};
use crate::commands::flags::{FAST, LEVEL_8, WRITE};
use crate::commands::parse::integer;
use crate::commands::{
    Change, Command, CommandError, EffectRule, Outcome, Pages, Returns, WriteContext, is_option,
    key_uses,
};

const BAD_MODE: CommandError = CommandError::text("ERR mode must be SILENT, FAIL, or FATAL");
const BAD_COUNT: CommandError = CommandError::text("ERR numids must be a positive integer");
const TOO_FEW: CommandError = CommandError::text("ERR number of IDs doesn't match numids");
const NO_IDS: CommandError = CommandError::text("ERR syntax error, expected IDS keyword");
const NEGATIVE: CommandError = CommandError::text("ERR Invalid RETRYCOUNT value, must be >= 0");

/// The rows of this module.
pub(crate) static COMMANDS: &[Command] = &[Command {
    name: "xnack",
    arity: -7,
    flags: WRITE | FAST | LEVEL_8,
    since: "8.8.0",
    complexity: "O(log N) for each entry, N being the number of pending ones.",
    summary: "Gives pending entries back to their group, for another delivery.",
    syntax: "key group <SILENT | FAIL | FATAL> IDS numids id [id ...] [RETRYCOUNT count] [FORCE]",
    key_uses: &[key_uses::UPDATE],
    effects: EffectRule::RETURNED,
    ..ROW.write(Change::Any, Returns::Short, Pages::RETURNED, xnack)
}];

/// What becomes of an entry's number of deliveries.
enum DeliveryCount {
    Decrement,
    Keep,
    Set(u64),
}

/// The arguments of XNACK.
pub(crate) struct NackRequest {
    pub(crate) ids: Vec<StreamId>,
    deliveries: DeliveryCount,
    pub(crate) force: bool,
}

impl NackRequest {
    pub(crate) fn parse(args: Args<'_>) -> Result<Self, CommandError> {
        let mut deliveries = match () {
            () if is_option(args, 3, "silent") => DeliveryCount::Decrement,
            () if is_option(args, 3, "fail") => DeliveryCount::Keep,
            () if is_option(args, 3, "fatal") => DeliveryCount::Set(MAX_DELIVERIES),
            () => return Err(BAD_MODE),
        };
        let (mut rest, mut ids, mut force) = (args.from(4), None, false);
        while !rest.is_empty() {
            let used = if rest.len() > 1 && is_option(rest, 0, "ids") {
                let count = integer(rest.arg(1)).ok().filter(|count| *count > 0);
                let count = usize::try_from(count.ok_or(BAD_COUNT)?).ok();
                let count = count.filter(|it| *it <= rest.len() - 2).ok_or(TOO_FEW)?;
                ids = Some(rest.iter().skip(2).take(count));
                2 + count
            } else if rest.len() > 1 && is_option(rest, 0, "retrycount") {
                let count = u64::try_from(integer(rest.arg(1))?);
                deliveries = DeliveryCount::Set(count.map_err(|_| NEGATIVE)?);
                2
            } else if is_option(rest, 0, "force") {
                force = true;
                1
            } else {
                let option = text(rest.arg(0));
                return Err(CommandError::composed(format!(
                    "ERR Unrecognized XNACK option '{option}'"
                )));
            };
            rest = rest.from(used);
        }
        let ids = ids.ok_or(NO_IDS)?.map(|word| id::strict(word, 0));
        Ok(Self {
            ids: ids.collect::<Result<_, _>>()?,
            deliveries,
            force,
        })
    }

    /// Returns the number of entries given back.
    fn run(&self, group: &mut Group, entries: &Entries<'_>) -> u64 {
        let mut count = 0;
        for &id in &self.ids {
            let before = match group.pending(id) {
                Some(pending) => pending.deliveries,
                None if self.force && entries.has(id) => 0,
                None => continue,
            };
            let deliveries = match self.deliveries {
                DeliveryCount::Decrement => before.saturating_sub(1),
                DeliveryCount::Keep => before,
                DeliveryCount::Set(deliveries) => deliveries,
            };
            group.disown(id, deliveries);
            count += 1;
        }
        count
    }
}

fn xnack(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (key, name) = (args.arg(1), args.arg(2));
    check_group(ctx, key, name)?;
    let request = NackRequest::parse(args)?;
    // As in Redis, WATCH does not notice changes within a group.
    let count = ctx.edit(key, |stream: &mut Stream| {
        let count = stream.edit_group(name, |group, entries| request.run(group, entries));
        (count, 0)
    })?;
    let count = count.flatten().unwrap_or(0);
    if count > 0 {
        ctx.note_changes(count);
        // For consumers that wait with CLAIM.
        ctx.keyspace.awaited.note_change(ctx.database, key);
    }
    out.integer(count as i64);
    Ok(())
}
