//! The internal commands that bring the commands of a Redis master into a group.
//!
//! Invariants: a batch is run at most once, as its sequence must exceed all earlier ones. For the
//! master's commands no key has expired: the master sends a DEL when one does.

use std::collections::BTreeSet;

use bailiwick_frame::{Args, Encoder, Protocol, ReplyRef};
use bailiwick_ids::{Feature, Level};
use bailiwick_keyspace::codec::{DecodeError, Reader, put_varint};
use bailiwick_keyspace::hash_slot::slot_of;
use bailiwick_keyspace::{ClockOffset, LOOK_AHEAD, TimeShift, rdb};
use bytes::Bytes;

use crate::commands::flags::{KEEPS_KEYS, ORDERED};
use crate::commands::table::levels::known_at;
use crate::commands::{
    Change, Command, CommandError, DEFAULT, Flag, Group, Handler, Keys, Outcome, Pages,
    ReadContext, Returns, WriteCaller, WriteContext, events, is_option, lookup_logged,
    may_create_path, not_served_of, parse,
};
use crate::upstream::{BatchReader, FollowMode, MasterTime, Receipt, likely_keys, put_command};

const INTERNAL: u64 = Flag::Internal as u64 | Flag::Level6 as u64;
const WRITE: u64 = INTERNAL | Flag::Write as u64;

/// Maximum number of bytes of a command's name and key in a receipt.
const SHOWN_BYTES: usize = 80;

const FENCED: CommandError = CommandError::text("FENCED another REPLICAOF has taken over");
const READ_ONLY: CommandError =
    CommandError::text("READONLY You can't write against a read only replica.");
const NO_DATABASE: CommandError =
    CommandError::text("ERR DB index is out of range; the setting 'databases' is too low");

pub(crate) static COMMANDS: &[Command] = &[
    // CLAIM | SHOW -> upstream, ids of groups. CLAIM issues a new token.
    Command {
        name: "_upstream",
        arity: 2,
        flags: WRITE | KEEPS_KEYS,
        ..DEFAULT.write(Change::Any, Returns::Short, Pages::None, upstream)
    },
    // token sequence mode progress batch -> receipt, ids of groups. The master's time may be
    // appended to the mode, where builds below level 8 do not look.
    Command {
        name: "_follow",
        arity: 6,
        flags: WRITE | ORDERED,
        ..DEFAULT.write(Change::Any, Returns::Short, Pages::None, follow)
    },
    // -> bytes that change with the group's keys and functions.
    Command {
        name: "_fingerprint",
        arity: 1,
        flags: Flag::Internal as u64 | Flag::Level7 as u64 | Flag::Write as u64 | KEEPS_KEYS,
        ..DEFAULT.write(Change::Any, Returns::Short, Pages::None, fingerprint)
    },
    // bitmap DB | ALL. Removes the keys of these hash slots; only within a batch.
    Command {
        name: "_flushslots",
        arity: 3,
        flags: WRITE | Flag::Share as u64,
        ..DEFAULT.write(Change::Any, Returns::Short, Pages::None, flush_slots)
    },
    // key database [master's time] -> a batch that recreates the key, even if it has expired.
    Command {
        name: "_recreate",
        arity: -3,
        flags: INTERNAL,
        keys: Keys::FIRST,
        ..DEFAULT.read(Returns::Whole, Pages::All, recreate)
    },
];

/// Whether a request has commands of a master that is followed.
#[must_use]
pub fn follows_master(command: &Command, args: Args<'_>) -> bool {
    command.name == "_follow" && args.arg(3) != [FollowMode::Off as u8]
}

/// Refuses a command of a client that would change the data of a read-only replica. Commands that
/// run other commands pass; those are checked in turn.
#[inline]
pub(crate) fn check_writable(mode: FollowMode, command: &Command) -> Outcome {
    let changes_data = || {
        command.has(Flag::Write)
            && (!command.has(Flag::Internal) || matches!(command.name, "_flush" | "_deldumped"))
    };
    match mode == FollowMode::ReadOnly && changes_data() {
        true => Err(READ_ONLY),
        false => Ok(()),
    }
}

fn upstream(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    if args.arg(1) == b"CLAIM" {
        // Sequences continue from the token. It follows the time, so that none is used twice even
        // if this group loses the end of its log.
        let last = ctx.upstream.token.max(ctx.upstream.receipt.sequence);
        ctx.upstream.token = (last + 1).max(ctx.now_ms.unsigned_abs() * 1000);
    }
    reply_with_groups(ctx, ctx.upstream.encode(), out);
    Ok(())
}

fn follow(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let number = |at| parse::integer(args.arg(at)).map(i64::unsigned_abs);
    let (token, sequence) = (number(1)?, number(2)?);
    let mode = FollowMode::take(&mut Reader::new(args.arg(3))).map_err(|_| CommandError::Syntax)?;
    if token < ctx.upstream.token {
        return Err(FENCED);
    }
    let previous = ctx.upstream.receipt.sequence;
    if sequence > previous {
        let mut receipt = Receipt {
            sequence,
            previous,
            ..Receipt::default()
        };
        // The master's scripts may write.
        ctx.upstream.mode = FollowMode::Writable;
        ctx.keyspace.ignores_expiry = true;
        let (own, time) = (ctx.keyspace.clock_offset, args.arg(3).get(1..));
        ctx.keyspace.clock_offset = master_offset(time, own, ctx.now_ms, ctx.level);
        if let Err(error) = run_batch(ctx, args.arg(5), &mut receipt) {
            receipt.failed += 1;
            receipt.error = format!("the batch is {error}");
        }
        ctx.keyspace.clock_offset = own;
        ctx.keyspace.ignores_expiry = false;
        ctx.upstream.mode = mode;
        ctx.upstream.progress = Bytes::copy_from_slice(args.arg(4));
        ctx.upstream.receipt = receipt;
    }
    let mut reply = Vec::new();
    ctx.upstream.receipt.put(&mut reply);
    reply_with_groups(ctx, reply, out);
    Ok(())
}

/// Returns the offset for a master's absolute times. The group's `own` would store an error of its
/// clocks in each deadline, where the correction does not reach it.
fn master_offset(time: Option<&[u8]>, own: ClockOffset, now_ms: i64, level: Level) -> ClockOffset {
    match time.and_then(MasterTime::decode) {
        Some(time) if level.has(Feature::STEADY_TIME) => time.offset(own, now_ms),
        _ => own,
    }
}

fn fingerprint(ctx: &mut WriteContext<'_>, _: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let mut reply = Vec::new();
    // Every write raises this counter, except one that only removes keys.
    put_varint(&mut reply, ctx.keyspace.watch_counters().0.into());
    for database in 0..ctx.keyspace.databases() {
        put_varint(&mut reply, ctx.keyspace.len_of(database) as u64);
    }
    put_varint(&mut reply, ctx.scripts.digest());
    out.bulk(&reply);
    Ok(())
}

/// Replies, adding the groups that exist. Unlike a node's directory, the root group knows them all.
fn reply_with_groups(ctx: &WriteContext<'_>, mut reply: Vec<u8>, out: &mut Encoder<'_>) {
    for (group, _) in ctx.authority.groups() {
        put_varint(&mut reply, group.0.into());
    }
    out.bulk(&reply);
}

fn run_batch(
    ctx: &mut WriteContext<'_>,
    batch: &[u8],
    receipt: &mut Receipt,
) -> Result<(), DecodeError> {
    let (mut commands, mut reply) = (BatchReader::new(batch), Vec::new());
    let (databases, mut done) = (ctx.keyspace.databases(), 0usize);
    let mut unmatched = BTreeSet::new();
    while let Some(next) = commands.read()? {
        if done.is_multiple_of(LOOK_AHEAD) {
            let keys = likely_keys(&batch[next.range.start..]).take(LOOK_AHEAD);
            ctx.keyspace
                .prefetch(keys.filter(|(database, _)| *database < databases));
        }
        done += 1;
        let found = lookup_logged(next.args).and_then(|it| known_at(ctx.level, it));
        if found
            .as_ref()
            .is_ok_and(|command| must_wait(ctx, command, next.args))
        {
            receipt.rest = Bytes::copy_from_slice(&batch[next.range.start..]);
            break;
        }
        ctx.database = next.database;
        let outcome = found.and_then(|command| {
            let changes_before = ctx.counters.changes.get();
            let outcome = run(ctx, &command, next.args, &mut reply);
            if command.group != Group::Json || ctx.level.lacks(Feature::UNMATCHED_KEYS) {
                return outcome;
            }
            let changes = ctx.counters.changes.get() - changes_before;
            let keys = unmatched_keys(&command, next.args, changes);
            unmatched.extend(keys.iter().map(|key| (next.database, key.to_vec())));
            for key in keys {
                put_command(&mut receipt.unmatched, next.database, [key]);
            }
            // The master's value replaces whatever the commands make of such a key.
            let key = next.args.get(1).unwrap_or_default();
            outcome.or_else(|error| {
                let is_replaced = unmatched.contains(&(next.database, key.to_vec()));
                if is_replaced { Ok(()) } else { Err(error) }
            })
        });
        if let Err(error) = outcome {
            note_failure(receipt, next.args, &error);
        }
    }
    Ok(())
}

/// A master sends only commands that have changed something. So if a JSON command has left one of its
/// keys as it was, the master may have created the path, and all its keys have to be fetched again.
fn unmatched_keys<'a>(command: &Command, args: Args<'a>, changes: u64) -> Vec<&'a [u8]> {
    let is_creating = may_create_path(command.name.as_bytes(), args);
    let keys = Vec::from_iter(command.keys.indexes(args).map(|at| args.arg(at)));
    match is_creating && changes < keys.len() as u64 {
        true => keys,
        false => Vec::new(),
    }
}

fn must_wait(ctx: &mut WriteContext<'_>, command: &Command, args: Args<'_>) -> bool {
    if command.keys == Keys::None && !command.runs_script() {
        // A flush could miss the keys of a prefix that is between two groups, and the writes that
        // wait beside locks.
        let is_flush = command.concerns_all_keys() || command.name == "_flushslots";
        return ctx.authority.unsettled().next().is_some()
            || is_flush && !ctx.authority.transactions.drain(b"", ctx.now_ms);
    }
    !ctx.authority.serves_all() && not_served_of(ctx.authority, command, args).is_some()
}

fn run(
    ctx: &mut WriteContext<'_>,
    command: &Command,
    args: Args<'_>,
    reply: &mut Vec<u8>,
) -> Outcome {
    let is_allowed = !command.has(Flag::Internal) || command.name == "_flushslots";
    let (Handler::Write(handler), true) = (command.handler, is_allowed) else {
        return Err(CommandError::text("ERR not a command that changes data"));
    };
    if ctx.database >= ctx.keyspace.databases() {
        return Err(NO_DATABASE);
    }
    let key_changes = &ctx.counters.key_changes;
    let first_change = key_changes.is_on().then(|| key_changes.len());
    let now_ms = ctx.now_ms;
    if has_absolute_times(command, args) {
        ctx.now_ms = 0;
    }
    reply.clear();
    let outcome = WriteCaller::Master.run(
        ctx,
        command,
        handler,
        args,
        &mut Encoder::new(reply, Protocol::Resp2),
    );
    ctx.now_ms = now_ms;
    if let Some(first_change) = first_change {
        events::name(command, args, key_changes, first_change);
    }
    outcome?;
    match command
        .runs_script()
        .then(|| ReplyRef::error(reply))
        .flatten()
    {
        Some(text) => Err(CommandError::composed(
            String::from_utf8_lossy(text).into_owned(),
        )),
        None => Ok(()),
    }
}

/// Whether a master's command needs the time only to drop what has expired, such as the fields of
/// a hash. It then runs at time 0.
fn has_absolute_times(command: &Command, args: Args<'_>) -> bool {
    let is_absttl = |option: &[u8]| option.eq_ignore_ascii_case(b"absttl");
    match command.name {
        "restore" => args.arg(2) == b"0" || args.from(4).iter().any(is_absttl),
        "hexpire" | "hpexpire" => false,
        "hsetex" | "hgetex" => {
            let mut options = (2..args.len()).take_while(|at| !is_option(args, *at, "fields"));
            !options.any(|at| is_option(args, at, "ex") || is_option(args, at, "px"))
        }
        _ => command.group == Group::Hash,
    }
}

fn note_failure(receipt: &mut Receipt, args: Args<'_>, error: &CommandError) {
    receipt.failed += 1;
    if receipt.failed == 1 {
        let [name, key] = [0, 1].map(|at| {
            let word = args.get(at).unwrap_or_default();
            word[..word.len().min(SHOWN_BYTES)].escape_ascii()
        });
        receipt.error = format!("{name} {key}: {error}");
    }
}

fn flush_slots(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let is_meant = |key: &&[u8]| {
        let slot = usize::from(slot_of(key));
        args.arg(1)
            .get(slot / 8)
            .is_some_and(|bits| bits >> (slot % 8) & 1 == 1)
    };
    let databases = match args.arg(2) {
        b"ALL" => 0..ctx.keyspace.databases(),
        _ => ctx.database..ctx.database + 1,
    };
    for database in databases {
        ctx.database = database;
        let keys = ctx
            .keyspace
            .iter(database)
            .filter(|entry| is_meant(&entry.key()));
        let mut keys: Vec<Box<[u8]>> = keys.map(|it| it.key().into()).collect();
        // Replicas need not iterate in the same order.
        keys.sort_unstable();
        ctx.counters.effects.account_for(keys.len() as u64);
        for key in &keys {
            ctx.remove(key);
            ctx.counters.effects.delete(database, key);
        }
    }
    out.ok();
    Ok(())
}

fn recreate(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let database = usize::try_from(parse::integer(args.arg(2))?).map_err(|_| NO_DATABASE)?;
    let mut batch = Vec::new();
    if let Some(entry) = ctx.keyspace.entry(database, args.arg(1)) {
        if !entry.fits_in_memory() {
            return Err(CommandError::text(
                "ERR the value is too large to be copied to another group; raise maxmemory above \
                 its size, or keep the keys of the command in one group",
            ));
        }
        // The probe verifies only the first pages.
        entry
            .verify()
            .map_err(|it| crate::commands::damage_refusal(&it))?;
        let own = ctx.keyspace.clock_offset;
        let offset = master_offset(args.get(3), own, ctx.now_ms, ctx.level);
        let entry = TimeShift(offset.0).entry(entry);
        put_restore(
            &mut batch,
            database,
            entry.key(),
            entry.expires_at_ms(),
            &rdb::dump(&entry),
        );
    }
    out.bulk(&batch);
    Ok(())
}

/// Appends a command to a batch that gives a key this value and expiry.
pub fn put_restore(
    batch: &mut Vec<u8>,
    database: usize,
    key: &[u8],
    expires_at_ms: Option<i64>,
    dump: &[u8],
) {
    let mut digits = itoa::Buffer::new();
    let at_ms = digits.format(expires_at_ms.map_or(0, |at_ms| at_ms.max(1)));
    let words = [
        b"RESTORE",
        key,
        at_ms.as_bytes(),
        dump,
        b"REPLACE",
        b"ABSTTL",
    ];
    let count = words.len() - usize::from(expires_at_ms.is_none());
    put_command(batch, database, words.into_iter().take(count));
}
