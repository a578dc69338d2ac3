//! The commands by which prefixes change hands. They only occur in logs: nodes submit them.
//!
//! Each command is one step of one group, decided by the group's
//! [`Authority`](bailiwick_authority::authority::Authority) and applied to its keyspace. Repeating a step that
//! has taken effect returns OK. `epoch` is always that of the move: the epoch at which the
//! destination will serve the prefix, one above that of the source. Numbers are decimal.
//!
//! - Root group: `_GROUP name member..`, `_MEMBERS group configuration member..` (each member is
//!   `node:disk`), `_FOUNDED`
//! - Owner of the parent prefix: `_DELEGATE prefix to`, `_MOVE prefix to`, `_DROP prefix`,
//!   `_SETTLE prefix epoch group`
//! - Source: `_LEAVE prefix epoch to`, `_FREEZE prefix epoch [attempt]`,
//!   `_THAW prefix epoch [attempt]`, `_DEPART prefix epoch to`
//! - Owner of the parent prefix, then `group`:
//!   `_RECLAIM prefix epoch group decider fence delegations`
//! - Destination: `_ARRIVE prefix epoch from attempt`,
//!   `_IMPORT prefix epoch attempt chunk payload`,
//!   `_COMMIT prefix epoch attempt count digest delegations [fence [stage-id [feeds full..]]]`,
//!   `_ABORT prefix epoch attempt`; for a small child all in one:
//!   `_RECEIVE child epoch from attempt payload count digest fence [stage-id [feeds full..]]`
//!
//! From level 8, `feeds` is a digest of the feeds under which the source has frozen the keys, and
//! `full` names their prefixes that are over their `MAXMEMORY`. `_RECEIVE` then also takes a range
//! of slots, with `delegations` after `digest`. In `_RECLAIM`, an empty string as `delegations`
//! means that the group keeps its own; it refuses if it no longer has the prefix.
//!
//! From level 9, `fence` may be followed by `@` and the source's [`TimeFloor`].
//!
//! `_GROUP` returns the group's number. From level 8, `_ARRIVE` returns GUARDED, because the commit
//! will refuse outdated neighbors. All others return OK. Refusals are those of [`Refusal`].

use bailiwick_authority::authority::is_child_epoch;
use bailiwick_authority::authority::{Delegations, Effect, Phase, Place, Refusal};
use bailiwick_authority::record::{DecodedChunk, ImportRules};
use bailiwick_authority::transactions::TimeFloor;
use bailiwick_frame::RequestBuf;
use bailiwick_frame::{Args, Encoder};
use bailiwick_ids::Member;
use bailiwick_ids::{Feature, GroupId, Level, NodeId};
use bailiwick_keyspace::injected_bug::{self, InjectedBug};
use bailiwick_keyspace::slot_range::covers;
use bailiwick_keyspace::{Fullness, Keyspace, Layout, SlotRange, Visibility};

use super::cross_group::raise_floor;
use super::spread::{self, drop_staged};
use crate::commands::effects::MoveAttempt;
use crate::commands::flags::{INTERNAL, KEEPS_KEYS, LEVEL_6, LEVEL_7, OWNERSHIP, UNSYNCED, WRITE};
use crate::commands::key_change::ChangeKind;
use crate::commands::{
    Change, Command, CommandError, DEFAULT, Family, Flag, Group, Outcome, WriteContext,
    WriteHandler,
};

const ROW: Family = Family {
    flags: WRITE | INTERNAL,
    group: Group::Cluster,
    ..DEFAULT
};
/// A step that changes who owns keys, but no key that the group shows.
const ORDER: Family = Family {
    flags: ROW.flags | KEEPS_KEYS | OWNERSHIP,
    ..ROW
};

pub(crate) static COMMANDS: &[Command] = &[
    ORDER.step("_group", -3, Change::Any, group),
    ORDER.step("_members", -4, Change::Any, members),
    ORDER.step("_founded", 1, Change::Any, founded),
    ORDER.step("_delegate", 3, Change::Removes, delegate),
    ORDER.step("_move", 3, Change::Removes, relocate),
    ORDER.step("_drop", 2, Change::Removes, drop_prefix),
    ORDER.step("_settle", 4, Change::Removes, settle),
    ORDER.step("_leave", 4, Change::Removes, leave),
    ROW.with(Flag::Surrenders as u64 | OWNERSHIP)
        .step("_freeze", -3, Change::Removes, freeze),
    ORDER.step("_thaw", -3, Change::Removes, thaw),
    ORDER.step("_depart", 4, Change::Removes, depart),
    ROW.with(LEVEL_6 | OWNERSHIP)
        .step("_reclaim", 7, Change::Any, reclaim),
    ROW.with(KEEPS_KEYS | Flag::BringsKeys as u64)
        .step("_arrive", 5, Change::Any, arrive),
    ROW.with(KEEPS_KEYS | UNSYNCED | Flag::BringsKeys as u64)
        .step("_import", 6, Change::Any, import),
    ORDER.step("_commit", -7, Change::Removes, commit),
    ROW.with(LEVEL_7 | OWNERSHIP)
        .step("_receive", -9, Change::Any, receive),
    ORDER.step("_abort", 4, Change::Removes, abort),
];

fn group(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let members = parse_members(args.from(2))?;
    let id = ctx.authority.create_group(args.arg(1), &members)?;
    ctx.authority.note_change();
    out.integer(i64::from(id.0));
    Ok(())
}

fn members(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let members = parse_members(args.from(3))?;
    let configuration = number(args, 2)?;
    ctx.authority
        .set_members(group_at(args, 1)?, configuration, &members)?;
    ctx.authority.note_change();
    out.ok();
    Ok(())
}

fn founded(ctx: &mut WriteContext<'_>, _: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    ctx.authority.found()?;
    out.ok();
    Ok(())
}

fn delegate(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let effect = ctx.authority.delegate(args.arg(1), group_at(args, 2)?)?;
    carry_out(ctx, args, effect, out)
}

fn relocate(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    if is_child(ctx, args.arg(1)) {
        return move_child(ctx, args, (group_at(args, 2)?, false), out);
    }
    let effect = ctx.authority.relocate(args.arg(1), group_at(args, 2)?)?;
    carry_out(ctx, args, effect, out)
}

fn drop_prefix(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    if is_child(ctx, args.arg(1)) {
        return move_child(ctx, args, (ctx.authority.group(), true), out);
    }
    let effect = ctx.authority.drop_prefix(args.arg(1))?;
    carry_out(ctx, args, effect, out)
}

fn is_child(ctx: &WriteContext<'_>, prefix: &[u8]) -> bool {
    let delegated = ctx.authority.domain(prefix).and_then(|it| it.delegated);
    delegated.is_some_and(|it| is_child_epoch(it.epoch))
}

fn move_child(
    ctx: &mut WriteContext<'_>,
    args: Args<'_>,
    goal: (GroupId, bool),
    out: &mut Encoder<'_>,
) -> Outcome {
    let epoch = super::children::next_epoch(ctx, args.arg(1));
    let effect = ctx.authority.move_child(args.arg(1), goal, epoch)?;
    carry_out(ctx, args, effect, out)
}

fn settle(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (epoch, group) = (number(args, 2)?, group_at(args, 3)?);
    let effect = ctx.authority.settle(args.arg(1), epoch, group)?;
    carry_out(ctx, args, effect, out)
}

fn leave(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (epoch, to) = (number(args, 2)?, group_at(args, 3)?);
    let effect = ctx.authority.leave(args.arg(1), epoch, to)?;
    carry_out(ctx, args, effect, out)
}

fn freeze(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let attempt = attempt_or(args, 0)?;
    // Without an attempt, the prefix was reclaimed, and its keys are given up with their locks.
    if attempt > 0 && !injected_bug::is_on(InjectedBug::FrozenWhileLocked) {
        drain_locks(ctx, args.arg(1))?;
    }
    let (prefix, epoch) = (args.arg(1), number(args, 2)?);
    let effect = ctx.authority.freeze(prefix, epoch, attempt)?;
    let owned = ctx.authority.domain(prefix).and_then(|it| it.owned);
    if attempt == 0 {
        ctx.counters.effects.lose();
    } else if let Some(Phase::Frozen { to, .. }) = owned.map(|it| it.phase) {
        ctx.counters.effects.note_frozen(MoveAttempt {
            prefix: prefix.to_vec(),
            epoch,
            attempt,
            to,
        });
    }
    carry_out(ctx, args, effect, out)
}

fn thaw(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let attempt = attempt_or(args, u64::MAX)?;
    let effect = ctx.authority.thaw(args.arg(1), number(args, 2)?, attempt)?;
    carry_out(ctx, args, effect, out)
}

fn depart(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (epoch, to) = (number(args, 2)?, group_at(args, 3)?);
    let effect = ctx.authority.depart(args.arg(1), epoch, to)?;
    carry_out(ctx, args, effect, out)
}

fn reclaim(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (epoch, fence) = (number(args, 2)?, number(args, 5)?);
    let groups = (group_at(args, 3)?, group_at(args, 4)?);
    let below = if args.arg(6).is_empty() && ctx.level.has(Feature::HANDOFF_BATCHES) {
        let domain = ctx.authority.domain(args.arg(1));
        if domain.is_none_or(|it| it.owned.is_none()) {
            return Err(Refusal::Changed(args.arg(1).to_vec()).into());
        }
        ctx.authority.delegations_of(args.arg(1))
    } else {
        Delegations::decode(args.arg(6)).map_err(|_| MALFORMED)?
    };
    // Parts that the lost group had delegated: their keys are in other groups by now.
    let is_new = |part: &[u8]| {
        let domain = ctx.authority.domain(part);
        domain.is_none_or(|domain| domain.delegated.is_none())
    };
    let parts = below.live.iter().map(|(part, _)| part);
    let parts: Vec<_> = parts.filter(|part| is_new(part)).collect();
    let effect = ctx.authority.reclaim(args.arg(1), epoch, groups, &below)?;
    // A Redis replica may have the keys that are given up.
    ctx.counters.effects.lose();
    if effect == Effect::Thaw {
        for part in parts {
            ctx.keyspace.drop_old_copies(part);
        }
    }
    // The lost group may have given out fencing tokens.
    ctx.keyspace.raise_fence(fence);
    carry_out(ctx, args, effect, out)
}

fn arrive(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (epoch, from, attempt) = (number(args, 2)?, group_at(args, 3)?, number(args, 4)?);
    // The prefix was reclaimed while it had locks here. Their commit must not hit the new keys.
    let is_stale = |key: &[u8]| covers(args.arg(1), key) && ctx.authority.place(key) != Place::Here;
    if (ctx.authority.transactions.prepared()).any(|it| it.1.keys.iter().any(|key| is_stale(key))) {
        return Err(Refusal::Locked(args.arg(1).to_vec()).into());
    }
    let effect = ctx.authority.arrive(args.arg(1), epoch, from, attempt)?;
    let start = out.position();
    carry_out(ctx, args, effect, out)?;
    if ctx.level.has(Feature::GUARDED_HANDOFFS) {
        out.rewind(start);
        out.simple("GUARDED");
    }
    Ok(())
}

fn import(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let prefix = args.arg(1);
    let (epoch, attempt, chunk) = (number(args, 2)?, number(args, 3)?, number(args, 4)?);
    if ctx.authority.expects_chunk(prefix, epoch, attempt, chunk)? {
        let is_lost = chunk == 0 && injected_bug::is_on(InjectedBug::DigestNotCompared);
        let payload = if is_lost { b"" } else { args.arg(5) };
        // A label with another number stays, which makes the chunk malformed.
        let rest = payload.strip_prefix(&ctx.keyspace.databases_label());
        let payload = rest
            .filter(|_| ctx.level.has(Feature::GROWING_DATABASES))
            .unwrap_or(payload);
        // Members whose build does not support thresholds only accept values within the defaults.
        let layout = match ctx.level {
            level if level.lacks(Feature::ENCODING_THRESHOLDS) => Layout::new(ctx.keyspace.seed()),
            _ => Layout::of_anything(ctx.keyspace.seed()),
        };
        let rules = ImportRules {
            layout,
            patches: Some(ctx.level),
            clock: ctx.clock,
        };
        let decoded = DecodedChunk::new(ctx.keyspace, prefix, payload, &rules);
        let (decoded, damage) = (decoded.map_err(|_| MALFORMED)?, &ctx.counters.damage);
        damage.check(|| decoded.verify(ctx.keyspace, damage.is_thorough()))?;
        let imported = decoded.import(ctx.keyspace, ctx.clock);
        ctx.authority
            .note_chunk(prefix, imported.added, imported.removed, imported.digest);
        ctx.note_changes(imported.added + imported.removed);
    }
    out.ok();
    Ok(())
}

fn commit(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (epoch, attempt) = (number(args, 2)?, number(args, 3)?);
    let sums = (number(args, 4)?, number(args, 5)?);
    let delegations = Delegations::decode(args.arg(6)).map_err(|_| MALFORMED)?;
    let (fence, floor) = fence_and_floor(args.get(7).unwrap_or(b"0"), ctx.level)?;
    let stage_id = args.get(8).map_or(Ok(0), |_| number(args, 8))?;
    // The source may have applied a flush and taken writes since, which this group's flush would hit.
    let domain = ctx.authority.domain(args.arg(1));
    let is_arriving = domain.is_some_and(|it| it.arriving.is_some());
    if is_arriving && ctx.authority.transactions.is_whole_group_locked() {
        return Err(Refusal::Locked(args.arg(1).to_vec()).into());
    }
    // Their streams would miss the marks of the change, which only one of the groups has logged.
    if is_arriving
        && ctx.level.has(Feature::GUARDED_HANDOFFS)
        && args.len() > 9
        && ctx.authority.feeds_digest(args.arg(1)) != number::<u64>(args, 9)?
    {
        return Err(Refusal::FeedsChanging(args.arg(1).to_vec()).into());
    }
    if is_arriving && ctx.level.has(Feature::GUARDED_HANDOFFS) {
        ctx.authority
            .refuse_outdated_neighbor(args.arg(1), &delegations)?;
    }
    let effect = ctx
        .authority
        .commit(args.arg(1), epoch, attempt, sums, delegations)?;
    if effect == Effect::Admit {
        ctx.counters.effects.note_admitted(MoveAttempt {
            prefix: args.arg(1).to_vec(),
            epoch,
            attempt,
            to: ctx.authority.group(),
        });
    }
    ctx.keyspace.raise_stage_id(stage_id);
    ctx.keyspace.raise_fence(fence);
    if let Some(floor) = floor {
        raise_floor(ctx, floor);
    }
    mark_full(ctx, args.iter().skip(10));
    carry_out(ctx, args, effect, out)
}

/// Parses `fence[@floor]`. Below level 9, every build refuses a floor here, whereas it would take a
/// further argument for a full prefix.
fn fence_and_floor(arg: &[u8], level: Level) -> Result<(u64, Option<TimeFloor>), CommandError> {
    match arg.iter().position(|&byte| byte == b'@') {
        Some(at) if level.has(Feature::TIME_FLOORS) => {
            let floor = TimeFloor(parse_number(&arg[at + 1..])?);
            Ok((parse_number(&arg[..at])?, Some(floor)))
        }
        _ => Ok((parse_number(arg)?, None)),
    }
}

/// Keeps arriving prefixes full until this group has counted their keys.
fn mark_full<'a>(ctx: &mut WriteContext<'_>, prefixes: impl Iterator<Item = &'a [u8]>) {
    if ctx.level.has(Feature::GUARDED_HANDOFFS) {
        let ledger = &mut ctx.keyspace.ledger;
        for prefix in prefixes {
            let mark = ledger.full().get(prefix).copied();
            ledger.mark(prefix, mark.or(Some(Fullness::Full)));
        }
    }
}

/// Takes the steps of a whole attempt. If one fails, the source aborts it as usual.
fn receive(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let [child, epoch, from, attempt, payload, count, digest] =
        std::array::from_fn(|at| args.arg(at + 1));
    let (start, none) = (out.position(), Delegations::default().encode());
    let mut commit_words = vec![b"_COMMIT", child, epoch, attempt, count, digest];
    let has_delegations = ctx.level.has(Feature::HANDOFF_BATCHES)
        && SlotRange::parse(child).is_some()
        && !is_child_epoch(number(args, 2)?);
    commit_words.extend((!has_delegations).then_some(&none[..]));
    commit_words.extend(args.iter().skip(8));
    let steps: [(WriteHandler, &[&[u8]]); 3] = [
        (arrive, &[b"_ARRIVE", child, epoch, from, attempt]),
        (import, &[b"_IMPORT", child, epoch, attempt, b"0", payload]),
        (commit, &commit_words),
    ];
    steps.into_iter().try_for_each(|(handler, words)| {
        out.rewind(start);
        handler(ctx, RequestBuf::of(words.iter().copied()).get(0), out)
    })
}

fn abort(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (epoch, attempt) = (number(args, 2)?, number(args, 3)?);
    let effect = ctx.authority.abort(args.arg(1), epoch, attempt)?;
    carry_out(ctx, args, effect, out)
}

/// Refuses a step while transactions have locked keys of a prefix or range, and keeps new ones away
/// until the step is repeated.
pub(crate) fn drain_locks(ctx: &mut WriteContext<'_>, name: &[u8]) -> Outcome {
    match ctx.authority.transactions.drain(name, ctx.now_ms) {
        true => Ok(()),
        false => Err(Refusal::Locked(name.to_vec()).into()),
    }
}

pub(crate) const MALFORMED: CommandError =
    CommandError::text("ERR malformed argument of an internal command");

/// Applies the effect of a change of authority to the keyspace.
pub(crate) fn carry_out(
    ctx: &mut WriteContext<'_>,
    args: Args<'_>,
    effect: Effect,
    out: &mut Encoder<'_>,
) -> Outcome {
    apply_effect(ctx, args.arg(1), effect);
    if effect != Effect::None {
        ctx.note_changes(1);
    }
    out.ok();
    Ok(())
}

/// Like [`carry_out`], without a reply, and without counting a change of keys.
pub(crate) fn apply_effect(ctx: &mut WriteContext<'_>, prefix: &[u8], effect: Effect) {
    ctx.authority.note_change();
    if matches!(effect, Effect::Freeze | Effect::Release | Effect::Vacate) {
        // From now on another group may write these keys without this one knowing.
        ctx.note(0, prefix, ChangeKind::HandedOut);
    }
    if matches!(effect, Effect::Release | Effect::Unstage) {
        ctx.authority.note_residue(prefix, ctx.now_ms);
    }
    let keyspace = &mut *ctx.keyspace;
    let is_gentle = ctx.level.has(Feature::HANDOFF_PATCHES);
    // Keys that are absent here may have existed in another group.
    let admit = |keyspace: &mut Keyspace| {
        keyspace.show_partition(prefix, Visibility::Served);
        match is_gentle {
            true => keyspace.note_arrival(prefix),
            false => keyspace.forget_absences(),
        }
    };
    match effect {
        Effect::None => {}
        Effect::Split if is_gentle => {
            let source = keyspace.partition_above(prefix).unwrap_or_default();
            spread::split(ctx, &[(prefix.to_vec(), source.to_vec())]);
        }
        Effect::Split => {
            drop_staged(keyspace, prefix);
            keyspace.split_partition(prefix);
        }
        Effect::Merge => keyspace.merge_partition(prefix),
        Effect::Stage => {
            drop_staged(keyspace, prefix);
            keyspace.add_partition(prefix, Visibility::Staged);
        }
        Effect::Unstage => keyspace.drop_partition(prefix),
        Effect::Admit => {
            keyspace.drop_old_copies(prefix);
            admit(keyspace);
        }
        Effect::Found => {
            drop_staged(keyspace, prefix);
            keyspace.add_partition(prefix, Visibility::Staged);
            admit(keyspace);
        }
        Effect::Thaw => keyspace.show_partition(prefix, Visibility::Served),
        Effect::Freeze => keyspace.show_partition(prefix, Visibility::Frozen),
        Effect::Vacate | Effect::Release => {
            keyspace.drop_partition(prefix);
            if effect == Effect::Vacate {
                keyspace.add_partition(prefix, Visibility::Staged);
            }
            if !is_gentle {
                keyspace.forget_absences();
            }
        }
    }
    super::feeds::mark_thawed(ctx);
}

impl From<Refusal> for CommandError {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            // The client's node may ask another group.
            Refusal::NotServed(not_served) => Self::NotServed(Box::new(not_served)),
            refusal => Self::composed(refusal.to_string()),
        }
    }
}

pub(crate) fn number<T: std::str::FromStr>(
    args: Args<'_>,
    index: usize,
) -> Result<T, CommandError> {
    parse_number(args.arg(index))
}

fn parse_number<T: std::str::FromStr>(arg: &[u8]) -> Result<T, CommandError> {
    let text = std::str::from_utf8(arg).map_err(|_| CommandError::NotInteger)?;
    text.parse().map_err(|_| CommandError::NotInteger)
}

pub(crate) fn group_at(args: Args<'_>, index: usize) -> Result<GroupId, CommandError> {
    number(args, index).map(GroupId)
}

fn attempt_or(args: Args<'_>, default: u64) -> Result<u64, CommandError> {
    args.get(3).map_or(Ok(default), parse_number)
}

pub(crate) fn parse_members(args: Args<'_>) -> Result<Vec<Member>, CommandError> {
    let parse = |arg: &[u8]| {
        let colon = arg.iter().position(|&byte| byte == b':');
        let colon = colon.ok_or(CommandError::Syntax)?;
        Ok(Member {
            node: NodeId(parse_number(&arg[..colon])?),
            disk: parse_number(&arg[colon + 1..])?,
        })
    };
    args.iter().map(parse).collect()
}
