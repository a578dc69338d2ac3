//! The commands by which a restore replaces all keys of a prefix at one moment.
//! `docs/internals/staging.md` has the protocol and its invariants.
//!
//! The handlers of the commands without keys run only in a group that has all keys. Otherwise
//! STAGEID and STAGECOUNT are listings of `_STAGED`, and STAGEBEGIN and STAGECOMMIT are transactions
//! that lock whole groups. Both ways end in [`apply`].

use bailiwick_authority::authority::Share;
use bailiwick_authority::transactions::{DatabaseChange, StageChange};
use bailiwick_frame::{Args, Encoder};
use bailiwick_ids::Feature;
use bailiwick_keyspace::codec::put_varint;
use bailiwick_keyspace::rdb::Value;
use bailiwick_keyspace::{Expiry, NewValue, Patch, TimeShift};

use super::dump::object_of;
use crate::commands::flags::{
    CLAIMS, DENYOOM, FOR_CLIENT, INTERNAL, KEEPS_KEYS, LEVEL_7, NO_MULTI, NOSCRIPT, ORDERED,
    READONLY, WRITE,
};
use crate::commands::key_change::ChangeKind;
use crate::commands::{
    Change, Command, CommandError, DEFAULT, Family, FanOut, Flag, Group, Keys, ListingLocks,
    Outcome, Page, Pages, ReadContext, Returns, WriteContext, key_uses, parse,
};

/// The epochs of children are made of twice the fencing counter, and have to stay within an `i64`.
const MAX_FENCE: u64 = 1 << 61;

/// From level 8, the first byte of the values by which STAGEKEY takes a large collection in patches.
/// No dump begins with it. Alone, it gets `OK` if the key is complete. If not, it removes the key, and
/// gets the group's clock offset. Otherwise a [`Patch`] with the group's steady times follows:
///
/// ```text
/// 0xff | 1 if it is the last, or 0 | attempt u32 | that offset i64 | patch
/// ```
pub const STAGE_PATCH: u8 = 0xff;
/// The reply to a patch after which its key has to be sent again from the start.
pub const STAGE_PATCH_MISFIT: &str = "ERR the patch does not fit the staged key";

const BAD_PATCH: CommandError = CommandError::text("ERR the patch is malformed");
const BAD_ID: CommandError = CommandError::text("ERR the stage id must be even and positive");
const BAD_FENCE: CommandError = CommandError::text("ERR the fencing token is out of range");
const BAD_EXPIRY: CommandError = CommandError::text("ERR the expiry must not be negative");
const HAS_MASTER: CommandError = CommandError::text(
    "READONLY Keys cannot be restored while following Redis; see REPLICAOF NO ONE",
);

const FLAGS: u64 = Flag::Admin as u64 | NOSCRIPT | NO_MULTI | LEVEL_7;

const ROW: Family = Family {
    flags: FLAGS | WRITE,
    group: Group::Server,
    since: "0.2.0",
    fan_out: FanOut::Stage,
    ..DEFAULT
};

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "stageid",
        arity: -1,
        flags: FLAGS | READONLY,
        summary: "Returns the highest stage id of the groups that have keys of a prefix.",
        syntax: "[prefix]",
        ..ROW.read(Returns::Short, Pages::None, stage_id)
    },
    Command {
        name: "stagebegin",
        arity: -3,
        complexity: "O(N) where N is the number of prefixes",
        summary: "Begins a restore, and drops the staged keys of earlier ones.",
        syntax: "id fence [prefix]",
        ..ROW.write(
            Change::Removes,
            Returns::Short,
            Pages::None,
            |ctx, args, out| run_alone("stagebegin", ctx, args, out),
        )
    },
    Command {
        name: "stagekey",
        arity: 5,
        flags: FLAGS | WRITE | DENYOOM | CLAIMS | KEEPS_KEYS | ORDERED,
        keys: Keys::Range {
            first: 2,
            last: 2,
            step: 1,
        },
        complexity: "O(N) where N is the size of the value; O(N*log(N)) for a sorted set",
        summary: "Stores a key that stays hidden until its restore is committed.",
        syntax: "id key expires-at-ms serialized-value",
        key_uses: &[key_uses::OVERWRITE],
        fan_out: FanOut::Refused,
        ..ROW.write(Change::Any, Returns::Short, Pages::Unread, stage_key)
    },
    Command {
        name: "stagecount",
        arity: -1,
        flags: FLAGS | READONLY,
        complexity: "O(N) where N is the number of staged keys",
        summary: "Counts the staged keys of a prefix in all databases.",
        syntax: "[prefix]",
        ..ROW.read(Returns::Short, Pages::None, stage_count)
    },
    Command {
        name: "stagecommit",
        arity: 3,
        complexity: "O(N) where N is the number of keys that share a partition with the prefix",
        summary: "Replaces all keys of a prefix by the staged ones, atomically.",
        syntax: "id prefix",
        ..ROW.write(
            Change::Removes,
            Returns::Short,
            Pages::None,
            |ctx, args, out| run_alone("stagecommit", ctx, args, out),
        )
    },
    // prefix ID | COUNT -> that number of this group, in the form of the reply to `_COUNT`.
    Command {
        name: "_staged",
        arity: 3,
        flags: READONLY | INTERNAL | LEVEL_7 | FOR_CLIENT,
        group: Group::Cluster,
        ..DEFAULT.read(Returns::Part, Pages::None, staged)
    },
];

/// A request of one of the commands with [`FanOut::Stage`].
#[derive(Clone, Copy, Debug)]
pub struct StageRequest<'a> {
    /// Only the groups with keys of this prefix take part.
    pub prefix: &'a [u8],
    id: u64,
    fence: u64,
    is_commit: bool,
}

impl<'a> StageRequest<'a> {
    /// Parses a request of the command with this name, whose arity has been checked.
    ///
    /// # Errors
    /// A number is out of range, or there are too many arguments.
    pub fn parse(name: &str, args: Args<'a>) -> Result<Self, CommandError> {
        let (id, fence, prefix_at) = match name {
            "stagebegin" => (parse_id(args)?, parse::integer(args.arg(2))?, 3),
            "stagecommit" => (parse_id(args)?, 0, 2),
            _ => (0, 0, 1),
        };
        if args.len() > prefix_at + 1 {
            return Err(CommandError::Syntax);
        }
        let fence = u64::try_from(fence).ok().filter(|it| *it <= MAX_FENCE);
        Ok(Self {
            prefix: args.get(prefix_at).unwrap_or_default(),
            id,
            fence: fence.ok_or(BAD_FENCE)?,
            is_commit: name == "stagecommit",
        })
    }

    /// Checks STAGEBEGIN or STAGECOMMIT against the highest id of all groups that take part.
    ///
    /// # Errors
    /// The request is stale.
    pub fn check_highest(&self, highest: u64) -> Outcome {
        match self.is_commit && highest < self.id {
            true => Err(stale(self.id, highest)),
            false => self.check_group(highest),
        }
    }

    /// A single group may be behind at the commit, if it has become the home of a child since the
    /// beginning.
    fn check_group(&self, present: u64) -> Outcome {
        match present < self.id || present == self.id && self.is_commit {
            true => Ok(()),
            false => Err(stale(self.id, present)),
        }
    }

    /// Returns what STAGEBEGIN or STAGECOMMIT is to change in a group with this id.
    pub(crate) fn change(
        &self,
        ctx: &WriteContext<'_>,
        present: u64,
    ) -> Result<StageChange, CommandError> {
        check_no_master(ctx)?;
        self.check_group(present)?;
        Ok(match self.is_commit {
            true => StageChange::Commit(self.id, self.prefix.into()),
            false => StageChange::Begin(self.id, self.fence),
        })
    }
}

/// Whether a command is STAGEBEGIN or STAGECOMMIT.
#[must_use]
pub fn changes_stage(command: &Command) -> bool {
    command.fan_out == FanOut::Stage && command.is_write()
}

/// Begins or commits a restore in this group.
pub(crate) fn apply(ctx: &mut WriteContext<'_>, change: &StageChange) {
    match change {
        StageChange::Begin(id, fence) => {
            ctx.keyspace.drop_shadows();
            ctx.keyspace.raise_stage_id(*id);
            ctx.keyspace.raise_fence(*fence);
        }
        StageChange::Commit(id, prefix) => {
            // Counted changes that name no key make Redis replicas start again from a snapshot.
            ctx.note_changes(1 + ctx.keyspace.shadow_len() as u64);
            ctx.note(0, b"", ChangeKind::Cleared);
            ctx.keyspace.promote_shadows(prefix);
            ctx.keyspace.raise_stage_id(id.saturating_add(1));
        }
    }
}

/// Whether this is `STAGEID`.
#[must_use]
pub fn is_stage_id(command: &Command) -> bool {
    command.name == "stageid"
}

/// Whether this is `STAGECOMMIT`.
#[must_use]
pub fn is_stage_commit(command: &Command) -> bool {
    command.name == "stagecommit"
}

/// Whether this is `STAGEKEY`.
#[must_use]
pub fn is_staged_key(command: &Command) -> bool {
    command.name == "stagekey"
}

fn run_alone(
    name: &str,
    ctx: &mut WriteContext<'_>,
    args: Args<'_>,
    out: &mut Encoder<'_>,
) -> Outcome {
    let (request, present) = (StageRequest::parse(name, args)?, ctx.keyspace.stage_id());
    let change = request.change(ctx, present)?;
    request.check_highest(present)?;
    super::flush::apply(ctx, DatabaseChange::Stage(change));
    out.ok();
    Ok(())
}

fn stage_key(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    check_no_master(ctx)?;
    let (id, key, payload) = (parse_id(args)?, args.arg(2), args.arg(4));
    if ctx.keyspace.stage_id() > id {
        return Err(stale(id, ctx.keyspace.stage_id()));
    }
    match payload {
        [STAGE_PATCH] if ctx.level.has(Feature::STAGE_PATCHES) => {
            join_restore(ctx, id);
            begin_patches(ctx, key, out);
            Ok(())
        }
        [STAGE_PATCH, rest @ ..] if ctx.level.has(Feature::STAGE_PATCHES) => {
            stage_patch(ctx, id, key, rest, out)
        }
        _ => stage_dump(ctx, id, args, out),
    }
}

/// A group that has not seen the beginning would keep the keys of an earlier restore, and let that
/// go on changing them.
fn join_restore(ctx: &mut WriteContext<'_>, id: u64) {
    if ctx.level.has(Feature::STAGE_PATCHES) && ctx.keyspace.stage_id() < id {
        apply(ctx, &StageChange::Begin(id, 0));
    }
}

fn stage_dump(
    ctx: &mut WriteContext<'_>,
    id: u64,
    args: Args<'_>,
    out: &mut Encoder<'_>,
) -> Outcome {
    let (key, payload) = (args.arg(2), args.arg(4));
    let to_steady = TimeShift(ctx.keyspace.clock_offset.0).reversed();
    let expiry = match parse::integer(args.arg(3))? {
        ..0 => return Err(BAD_EXPIRY),
        0 => Expiry::None,
        at_ms => Expiry::At(to_steady.expiry(at_ms)),
    };
    let restored = super::dump::decode(ctx, payload)?;
    let value = match restored {
        Value::String(ref bytes) => NewValue::from_bytes(bytes),
        other => to_steady.value(object_of(other, &ctx.keyspace.thresholds)?),
    };
    let access = ctx.fresh_access(key);
    join_restore(ctx, id);
    (ctx.keyspace).set_shadow(ctx.database, key, value, expiry, access);
    out.ok();
    Ok(())
}

fn begin_patches(ctx: &mut WriteContext<'_>, key: &[u8], out: &mut Encoder<'_>) {
    let staged = ctx.keyspace.shadow(ctx.database, key);
    if staged.is_some_and(|it| it.expires_at_ms().is_none_or(|at_ms| at_ms >= ctx.now_ms)) {
        out.ok();
    } else {
        ctx.keyspace.remove_shadow(ctx.database, key);
        out.integer(ctx.keyspace.clock_offset.0);
    }
}

/// *Invariant: a partial key has an expiry in the past, which names the attempt that may extend it.*
fn stage_patch(
    ctx: &mut WriteContext<'_>,
    id: u64,
    key: &[u8],
    payload: &[u8],
    out: &mut Encoder<'_>,
) -> Outcome {
    let &[last @ (0 | 1), ref rest @ ..] = payload else {
        return Err(BAD_PATCH);
    };
    let (attempt, rest) = rest.split_first_chunk().ok_or(BAD_PATCH)?;
    let (assumed, patch) = rest.split_first_chunk().ok_or(BAD_PATCH)?;
    // A client may commit after any patch, and half a document or sketch would be invalid.
    let patch = Patch::decode(patch)
        .filter(Patch::is_of_collection)
        .ok_or(BAD_PATCH)?;
    join_restore(ctx, id);
    let partial_ms = (1 + i64::from(u32::from_le_bytes(*attempt))).min(ctx.now_ms - 1);
    let access = ctx.fresh_access(key);
    if i64::from_le_bytes(*assumed) != ctx.keyspace.clock_offset.0
        || !(ctx.keyspace).patch_shadow(ctx.database, key, &patch, last == 1, partial_ms, access)
    {
        return Err(CommandError::text(STAGE_PATCH_MISFIT));
    }
    out.ok();
    Ok(())
}

fn stage_id(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    StageRequest::parse("stageid", args)?;
    out.integer(ctx.keyspace.stage_id() as i64);
    Ok(())
}

fn stage_count(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let prefix = StageRequest::parse("stagecount", args)?.prefix;
    out.integer(ctx.keyspace.shadow_len_with(prefix) as i64);
    Ok(())
}

fn staged(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let mut reply = Share::of(ctx.authority, args.arg(1)).encode();
    let number = match args.arg(2) {
        b"ID" => ctx.keyspace.stage_id(),
        _ => ctx.keyspace.shadow_len_with(args.arg(1)) as u64,
    };
    put_varint(&mut reply, number);
    if let Some(locks) = ListingLocks::of(ctx, |_| true) {
        Page::default().put(&mut reply);
        locks.put(&mut reply);
    }
    out.bulk(&reply);
    Ok(())
}

fn parse_id(args: Args<'_>) -> Result<u64, CommandError> {
    let id = u64::try_from(parse::integer(args.arg(1))?).ok();
    id.filter(|it| *it > 0 && it.is_multiple_of(2))
        .ok_or(BAD_ID)
}

/// Even a writable replica refuses: its master's commands rely on the keys that it has sent.
fn check_no_master(ctx: &WriteContext<'_>) -> Outcome {
    match ctx.upstream.is_following() {
        true => Err(HAS_MASTER),
        false => Ok(()),
    }
}

fn stale(id: u64, present: u64) -> CommandError {
    CommandError::composed(format!(
        "STALE The stage id is {present}, which does not allow this step of restore {id}. Nothing \
         was done"
    ))
}

#[cfg(test)]
mod tests;
