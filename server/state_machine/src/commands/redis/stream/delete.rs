//! XDELEX and XACKDEL: deleting entries with regard to consumer groups.

use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::StreamId;
use bailiwick_keyspace::stream::{References, Stream};

use super::{ROW, id};
use crate::commands::flags::{FAST, LEVEL_6, WRITE};
use crate::commands::parse::integer;
use crate::commands::{
    Change, Command, CommandError, EffectRule, Event, Family, Outcome, Pages, Returns,
    WriteContext, is_option, key_uses,
};

const BAD_COUNT: CommandError = CommandError::text("ERR Number of IDs must be a positive integer");
const TOO_FEW: CommandError =
    CommandError::text("ERR The `numids` parameter must match the number of arguments");

/// The replies for one ID.
const ABSENT: i64 = -1;
const DELETED: i64 = 1;
const REFERENCED: i64 = 2;

const DELETION: Family = Family {
    flags: WRITE | FAST | LEVEL_6,
    since: "8.2.0",
    complexity: "O(G) for each entry, G being the number of groups.",
    effects: EffectRule::DELETED_ENTRIES,
    event: Event::As("xdel"),
    ..ROW
};

/// The rows of this module.
pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "xdelex",
        arity: -5,
        summary: "Deletes entries of a stream, with regard to the groups that refer to them.",
        syntax: "key [KEEPREF | DELREF | ACKED] IDS numids id [id ...]",
        key_uses: &[key_uses::SHORTEN],
        ..DELETION.write(
            Change::Shrinks,
            Returns::Short,
            Pages::STREAM_DELETE_EX,
            |ctx, args, out| delete(ctx, args, None, out),
        )
    },
    Command {
        name: "xackdel",
        arity: -6,
        summary: "Acknowledges entries for a group, and deletes them.",
        syntax: "key group [KEEPREF | DELREF | ACKED] IDS numids id [id ...]",
        key_uses: &[&["RW", "update", "delete"]],
        ..DELETION.write(
            Change::Shrinks,
            Returns::Short,
            Pages::STREAM_ACK_DELETE,
            |ctx, args, out| delete(ctx, args, Some(args.arg(2)), out),
        )
    },
];

/// Parses KEEPREF, DELREF or ACKED.
pub(super) fn references_at(args: Args<'_>, at: usize) -> Option<References> {
    let options = [
        ("keepref", References::Keep),
        ("delref", References::Delete),
        ("acked", References::Acknowledged),
    ];
    options
        .into_iter()
        .find(|it| is_option(args, at, it.0))
        .map(|it| it.1)
}

/// Returns the option and the texts of the IDs.
pub(crate) fn parse(mut args: Args<'_>) -> Result<(References, Vec<&[u8]>), CommandError> {
    let (mut references, mut ids) = (None, None);
    while !args.is_empty() {
        if let (None, Some(given)) = (references, references_at(args, 0)) {
            (references, args) = (Some(given), args.from(1));
        } else if args.len() > 1 && is_option(args, 0, "ids") {
            let count = integer(args.arg(1))
                .ok()
                .filter(|count| *count > 0)
                .ok_or(BAD_COUNT)?;
            let count = usize::try_from(count)
                .ok()
                .filter(|it| *it <= args.len() - 2)
                .ok_or(TOO_FEW)?;
            ids = Some(args.iter().skip(2).take(count).collect());
            args = args.from(2 + count);
        } else {
            return Err(CommandError::Syntax);
        }
    }
    Ok((
        references.unwrap_or_default(),
        ids.ok_or(CommandError::Syntax)?,
    ))
}

/// Deletes entries; with a group, only those that it thereby acknowledges.
fn delete(
    ctx: &mut WriteContext<'_>,
    args: Args<'_>,
    group: Option<&[u8]>,
    out: &mut Encoder<'_>,
) -> Outcome {
    let stream = ctx.peek_object::<Stream>(args.arg(1))?;
    let (references, words) = parse(args.from(2 + usize::from(group.is_some())))?;
    let mut replies = vec![ABSENT; words.len()];
    if stream.is_some_and(|stream| group.is_none_or(|name| stream.group(name).is_some())) {
        let ids = words
            .iter()
            .map(|word| id::strict(word, 0))
            .collect::<Result<Vec<_>, _>>()?;
        let mut released = 0;
        ctx.edit(args.arg(1), |stream: &mut Stream| {
            let before = stream.len();
            for (reply, &id) in replies.iter_mut().zip(&ids) {
                *reply = delete_one(stream, id, group, references, &mut released);
            }
            ((), (before - stream.len()) as u64)
        })?;
        // As in Redis, WATCH does not notice changes within a group.
        ctx.note_changes(released);
    }
    out.array(replies.len());
    replies.into_iter().for_each(|reply| out.integer(reply));
    Ok(())
}

/// Returns the reply for one ID, and counts the pending entries that it ends in `released`.
fn delete_one(
    stream: &mut Stream,
    id: StreamId,
    group: Option<&[u8]>,
    references: References,
    released: &mut u64,
) -> i64 {
    if let Some(name) = group {
        if stream.edit_group(name, |group, _| group.remove_pending(id)) != Some(true) {
            return ABSENT;
        }
        *released += 1;
    }
    let Some(count) = stream.release(id, references) else {
        return REFERENCED;
    };
    *released += count;
    if stream.delete(id) || group.is_some() {
        DELETED
    } else {
        ABSENT
    }
}
