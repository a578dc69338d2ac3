//! XREAD, the rows of XREAD and XREADGROUP, and the arguments that both share.

use bailiwick_frame::{Args, Encoder, Protocol};
use bailiwick_ids::{Feature, Level};
use bailiwick_keyspace::StreamId;
use bailiwick_keyspace::stream::{EntryRange, Stream};

use super::read_group::xreadgroup;
use super::reply::write_entries;
use super::{ROW, id};
use crate::commands::flags::{BLOCKING, READONLY, REPEATS_VALUES, WRITE};
use crate::commands::internal::block::{milliseconds, nothing_there};
use crate::commands::internal::feeds;
use crate::commands::parse::integer;
use crate::commands::{
    Change, Command, CommandError, EffectRule, Keys, Outcome, Pages, ReadContext, Returns, Split,
    Timeout, is_option, key_uses,
};
use crate::waiters::{AwaitedType, Awaits};

const NEW_ONLY: CommandError = CommandError::text(
    "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> \
     option.",
);

/// The rows of this module and of `read_group`.
pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "xread",
        arity: -4,
        flags: READONLY | BLOCKING,
        keys: Keys::Streams { from: 1 },
        complexity: "O(N), N being the number of entries returned.",
        summary: "Replies with the entries of one stream or several behind given IDs.",
        syntax: "[COUNT count] [BLOCK milliseconds] STREAMS key [key ...] id [id ...]",
        timeout: Timeout::Option,
        split: Split::Sources,
        ..ROW.read(Returns::Part, Pages::STREAM_READ, xread)
    },
    Command {
        name: "xreadgroup",
        arity: -7,
        flags: WRITE | BLOCKING | REPEATS_VALUES,
        keys: Keys::Streams { from: 4 },
        complexity: "O(N log M), N being the number of entries returned and M that of pending ones.",
        summary: "Delivers new entries to a consumer of a group, or repeats what is pending.",
        syntax: "GROUP group consumer [COUNT count] [BLOCK milliseconds] [CLAIM min-idle-time] \
                 [NOACK] STREAMS key [key ...] id [id ...]",
        timeout: Timeout::Option,
        key_uses: &[key_uses::READ],
        effects: EffectRule::GroupRead,
        split: Split::Sources,
        ..ROW.write(
            Change::Edits,
            Returns::NewEntries,
            Pages::GROUP_READ,
            xreadgroup,
        )
    },
];

/// The arguments of XREAD or XREADGROUP.
pub(crate) struct ReadRequest<'a> {
    args: Args<'a>,
    /// Group and consumer, for XREADGROUP.
    pub(crate) group: Option<(&'a [u8], &'a [u8])>,
    pub(super) no_ack: bool,
    /// The argument of CLAIM.
    pub(crate) min_idle_ms: Option<i64>,
    /// Maximum number of entries from each stream; 0 for all.
    pub(crate) count: u64,
    /// True if the client is willing to wait for an entry; the time-out is handled by its node.
    pub(crate) may_block: bool,
    /// Index of the first key.
    first: usize,
}

impl<'a> ReadRequest<'a> {
    pub(crate) fn parse(
        args: Args<'a>,
        is_group: bool,
        now_ms: i64,
        level: Level,
    ) -> Result<Self, CommandError> {
        let mut request = Self {
            args,
            group: None,
            no_ack: false,
            min_idle_ms: None,
            count: 0,
            may_block: false,
            first: 0,
        };
        let mut at = 1;
        while at < args.len() && request.first == 0 {
            let behind = args.len() - at - 1;
            at += match () {
                () if behind > 0 && is_option(args, at, "block") => {
                    milliseconds(args.arg(at + 1), now_ms)?;
                    request.may_block = true;
                    2
                }
                () if behind > 0 && is_option(args, at, "count") => {
                    request.count = u64::try_from(integer(args.arg(at + 1))?).unwrap_or(0);
                    2
                }
                () if behind > 0 && is_option(args, at, "streams") => {
                    if behind % 2 == 1 {
                        return Err(unbalanced(is_group, level));
                    }
                    request.first = at + 1;
                    1
                }
                () if behind > 1 && is_option(args, at, "group") => {
                    if !is_group {
                        return Err(only_in_group("GROUP"));
                    }
                    request.group = Some((args.arg(at + 1), args.arg(at + 2)));
                    3
                }
                () if behind > 0
                    && is_option(args, at, "claim")
                    && level.has(Feature::REDIS_8_OPTIONS) =>
                {
                    request.min_idle_ms = Some(min_idle_ms(args.arg(at + 1), is_group)?);
                    2
                }
                () if is_option(args, at, "noack") => {
                    if !is_group {
                        return Err(only_in_group("NOACK"));
                    }
                    request.no_ack = true;
                    1
                }
                () => return Err(CommandError::Syntax),
            };
        }
        if request.first == 0 {
            return Err(CommandError::Syntax);
        }
        if is_group && request.group.is_none() {
            let text = "ERR Missing GROUP option for XREADGROUP";
            return Err(CommandError::text(text));
        }
        Ok(request)
    }

    /// Returns each key with the text of its ID.
    pub(crate) fn streams(&self) -> impl Iterator<Item = (&'a [u8], &'a [u8])> + use<'a> {
        let (args, first) = (self.args, self.first);
        let count = (args.len() - first) / 2;
        (first..first + count).map(move |at| (args.arg(at), args.arg(at + count)))
    }

    /// Returns the text of the ID for the key at this index of the arguments.
    pub(crate) fn id_for(&self, key_at: usize) -> Option<&'a [u8]> {
        self.args.get(key_at + (self.args.len() - self.first) / 2)
    }

    /// Returns the condition to wait for if there are no entries after `ids`, in which `$` has been
    /// replaced. A consumer must learn if its stream or group is removed.
    pub(super) fn awaits(&self, ids: &[StreamId]) -> Awaits {
        Awaits {
            kind: AwaitedType::Stream,
            or_absent: self.group.is_some(),
            keys: self.streams().map(|(key, _)| key.into()).collect(),
            request: self.group.is_none().then(|| self.pinned(ids)),
        }
    }

    /// Returns the same request with `$` and `+` replaced by the IDs that they stood for on arrival.
    fn pinned(&self, ids: &[StreamId]) -> Vec<Vec<u8>> {
        let first_id = self.args.len() - ids.len();
        let words = self.args.iter().enumerate().map(|(at, word)| match word {
            b"$" | b"+" if at >= first_id => ids[at - first_id].to_string().into_bytes(),
            word => word.to_vec(),
        });
        words.collect()
    }
}

fn min_idle_ms(word: &[u8], is_group: bool) -> Result<i64, CommandError> {
    match integer(word) {
        _ if !is_group => Err(only_in_group("CLAIM")),
        Ok(ms @ 0..) => Ok(ms),
        Ok(_) => Err(CommandError::text(
            "ERR min-idle-time must be a positive integer",
        )),
        Err(_) => Err(CommandError::text(
            "ERR min-idle-time is not an integer or out of range",
        )),
    }
}

fn only_in_group(option: &str) -> CommandError {
    CommandError::composed(format!(
        "ERR The {option} option is only supported by XREADGROUP. You called XREAD instead."
    ))
}

fn unbalanced(is_group: bool, level: Level) -> CommandError {
    let (name, marks) = match is_group {
        true => ("xreadgroup", " or '>'"),
        false if level.has(Feature::REDIS_8_REPLIES) => ("xread", ", '+', or '$'"),
        false => ("xread", " or '$'"),
    };
    CommandError::composed(format!(
        "ERR Unbalanced '{name}' list of streams: for each stream key an ID{marks} must be \
         specified."
    ))
}

/// Handles a request that has found nothing. With BLOCK it waits, if it may, until there is an
/// entry after one of `ids`, in which `$` has been replaced, or, for XREADGROUP, until its group is
/// gone.
pub(super) fn nothing_new(
    may_wait: bool,
    request: &ReadRequest<'_>,
    ids: &[StreamId],
    out: &mut Encoder<'_>,
) -> Outcome {
    let may_wait = may_wait && request.may_block;
    nothing_there(may_wait, || request.awaits(ids), || out.null_array())
}

/// Writes the header of a reply with `count` streams.
pub(super) fn write_streams_header(count: usize, out: &mut Encoder<'_>) {
    match out.protocol() {
        Protocol::Resp2 => out.array(count),
        Protocol::Resp3 => out.map(count),
    }
}

/// Writes the part of the reply that precedes the entries of a stream.
pub(super) fn write_stream_header(key: &[u8], out: &mut Encoder<'_>) {
    if out.protocol() == Protocol::Resp2 {
        out.array(2);
    }
    out.bulk(key);
}

/// Returns the ID behind which XREAD reads.
pub(crate) fn position_in(
    stream: Option<&Stream>,
    word: &[u8],
    level: Level,
) -> Result<StreamId, CommandError> {
    match word {
        b"$" => Ok(stream.map_or(StreamId::MIN, Stream::last_id)),
        b"+" if level.has(Feature::REDIS_8_OPTIONS) => Ok(stream
            .and_then(|it| it.top_id().previous())
            .unwrap_or(StreamId::MIN)),
        b">" => Err(NEW_ONLY),
        _ => id::strict(word, 0),
    }
}

fn xread(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let request = ReadRequest::parse(args, false, ctx.now_ms, ctx.level)?;
    let (mut ids, mut served) = (Vec::new(), Vec::new());
    for (key, word) in request.streams() {
        let stream = ctx.object::<Stream>(key)?;
        let behind = position_in(stream, word, ctx.level)?;
        stream.map_or(Ok(()), |it| feeds::check_position(ctx, key, it, behind))?;
        ids.push(behind);
        if let (Some(stream), Some(start)) = (stream, behind.next())
            && stream.top_id() > behind
        {
            served.push((key, stream, start));
        }
    }
    if served.is_empty() {
        return nothing_new(ctx.may_wait, &request, &ids, out);
    }
    write_streams_header(served.len(), out);
    for (key, stream, start) in served {
        write_stream_header(key, out);
        write_entries(stream, EntryRange::starting_at(start), request.count, out);
    }
    Ok(())
}
