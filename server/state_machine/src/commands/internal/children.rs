//! The internal commands by which the children of a prefix with `EACH` get homes and disappear.
//! Each can be repeated. They move by the commands of any [handoff](super::authority).

use std::collections::BTreeSet;

use bailiwick_authority::authority::{
    Adoption, CHILD_EPOCHS, ChildHome, Delegations, Effect, FamilyStage, NotServed, Refusal,
};
use bailiwick_frame::{Args, Encoder};
use bailiwick_ids::Feature;
use bailiwick_keyspace::codec::{put_bytes, put_varint};
use bailiwick_keyspace::injected_bug::{self, InjectedBug};

use super::authority::{MALFORMED, apply_effect, carry_out, drain_locks, group_at, number};
use super::placement::{HANDING, PLACING, RULING};
use super::spread;
use crate::commands::flags::LEVEL_8;
use crate::commands::key_change::ChangeKind;
use crate::commands::{Change, Command, Outcome, ReadContext, WriteContext};

/// Maximum number of departed children that one entry forgets.
const FORGOTTEN_AT_ONCE: usize = 4096;

pub(crate) static COMMANDS: &[Command] = &[
    // For the owner of the parent: prefix version delimiter -> OK. An empty delimiter ends the rule.
    Command {
        group: crate::commands::Group::Cluster,
        ..RULING.step("_each", 4, Change::Removes, each)
    },
    // prefix keys -> OK. Gives children to about so many keys from before the rule, or ends a
    // family that has gathered its children.
    RULING.step("_divide", 3, Change::Any, divide),
    // child group policies -> its home. The group was chosen by this version of the policies.
    PLACING.step("_claim", 4, Change::Any, claim),
    // child -> its home: `none`, `group`, or `group epoch policies` if it has yet to be adopted.
    PLACING.query("_homeof", 2, home_of),
    // child epoch -> OK.
    PLACING.step("_vacate", 3, Change::Any, vacate),
    // child epoch is-served -> OK.
    PLACING.step("_settlechild", 4, Change::Any, settle),
    // child epoch fence -> OK. Settles a child that its home has released with this fencing counter.
    PLACING.with(LEVEL_8).step("_endchild", 4, Change::Any, end),
    // head group -> the floor.
    PLACING.query("_floorof", 3, floor_of),
    // head first count -> (child | epoch | group)*.
    PLACING.query("_children", 4, children),
    // prefix -> the stage of its family, `none`, or an error if it could not have any.
    PLACING.query("_family", 2, family),
    // For the home: child epoch policies -> OK.
    HANDING.step("_adopt", 4, Change::Any, adopt),
    // child epoch -> 1 if it is still served. Otherwise the fencing counter as a simple string, or 0
    // below level 8.
    HANDING.step("_releasechild", 3, Change::Any, release),
    // child epoch -> OK. It was reclaimed, and its keys are dropped.
    HANDING.step("_yieldchild", 3, Change::Any, yield_child),
    // head floor -> 1 if there is more to forget, else 0.
    RULING.step("_floor", 3, Change::Removes, floor),
];

/// Returns the epoch for the next change of a child.
///
/// It comes from the counter of fencing tokens, which has what is needed: it never falls, follows
/// every prefix to its next owner, and leaps when one is reclaimed. Epochs are even, so that the
/// source of a move can take the one before.
pub(crate) fn next_epoch(ctx: &mut WriteContext<'_>, child: &[u8]) -> u64 {
    let delegated = ctx.authority.domain(child).and_then(|it| it.delegated);
    let present = delegated.map_or(0, |it| it.epoch.saturating_sub(CHILD_EPOCHS));
    ctx.keyspace.raise_fence(present.div_ceil(2));
    CHILD_EPOCHS + 2 * ctx.keyspace.next_fence()
}

fn each(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    (ctx.authority).set_each(args.arg(1), number(args, 2)?, args.arg(3))?;
    ctx.authority.note_change();
    out.ok();
    Ok(())
}

fn divide(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let prefix = args.arg(1);
    ctx.authority.check_decides(prefix)?;
    let mut children = ctx.authority.children_from(prefix, b"");
    let has_children = children.any(|(_, it)| it.delegated.is_some());
    drop(children);
    match ctx.authority.family(prefix).map(|it| it.stage) {
        Some(FamilyStage::Dividing(from)) => divide_from(ctx, prefix, from, number(args, 2)?)?,
        Some(FamilyStage::Gathering) if !has_children => {
            ctx.authority.set_family_stage(prefix, None)
        }
        _ => {}
    }
    ctx.authority.note_change();
    out.ok();
    Ok(())
}

/// Gives the keys from a position on their children, in this group.
fn divide_from(ctx: &mut WriteContext<'_>, prefix: &[u8], from: u64, keys: usize) -> Outcome {
    if from == 0 {
        if ctx.keyspace.lacks_keys_of(prefix) {
            return Err(Refusal::Phase(prefix.to_vec(), "has yet to get its keys").into());
        }
        // A write that was prepared before the rule could land behind the pass.
        drain_locks(ctx, prefix)?;
    }
    let mut found = BTreeSet::new();
    let next = ctx.keyspace.visit_partition(prefix, from, keys, |key| {
        found.extend(ctx.authority.homeless_child(key).map(<[u8]>::to_vec));
    });
    let mut splits = Vec::new();
    let claimed = found.into_iter().try_for_each(|child| {
        let (own, epoch) = (ctx.authority.group(), next_epoch(ctx, &child));
        if ctx.authority.claim(&child, own, epoch)? != Effect::None {
            splits.push((child, prefix.to_vec()));
        }
        Ok::<_, Refusal>(())
    });
    spread::split(ctx, &splits);
    ctx.authority.note_change();
    claimed?;
    let stage = next.map_or(FamilyStage::Founding, FamilyStage::Dividing);
    ctx.authority.set_family_stage(prefix, Some(stage));
    Ok(())
}

fn claim(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (child, to) = (args.arg(1), group_at(args, 2)?);
    if ctx.authority.home_of(child)? == ChildHome::None {
        // The child could begin in a group that a command about all keys has not counted.
        if ctx.authority.transactions.is_whole_group_locked() {
            return Err(Refusal::NotServed(NotServed::Locked { key: Vec::new() }).into());
        }
        // The node may not know the rule that keeps the child out of its region.
        if number::<u64>(args, 3)? < ctx.authority.binding_version(child) {
            return Err(
                Refusal::Phase(child.to_vec(), "has rules that are not known there yet").into(),
            );
        }
        let epoch = next_epoch(ctx, child);
        let effect = ctx.authority.claim(child, to, epoch)?;
        // Clients may have cached that its keys are absent.
        ctx.note(0, child, ChangeKind::HandedOut);
        apply_effect(ctx, child, effect);
    }
    home_of(&ctx.reader(), args, out)
}

fn home_of(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let delegated = ctx
        .authority
        .domain(args.arg(1))
        .and_then(|it| it.delegated);
    // Its record looks like a founding, but the child has keys, and must not be adopted empty.
    let is_reclaimed = ctx.level.has(Feature::GUARDED_HANDOFFS)
        && delegated.is_some_and(|it| it.is_being_reclaimed());
    out.simple(&match ctx.authority.home_of(args.arg(1))? {
        ChildHome::None => "none".to_owned(),
        ChildHome::At(group) => group.0.to_string(),
        ChildHome::Founded(group, _) if is_reclaimed => group.0.to_string(),
        ChildHome::Founded(group, it) => format!("{} {} {}", group.0, it.epoch, it.policies),
    });
    Ok(())
}

fn vacate(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (seen, epoch) = (number(args, 2)?, next_epoch(ctx, args.arg(1)));
    let effect = ctx.authority.vacate(args.arg(1), seen, epoch)?;
    apply_effect(ctx, args.arg(1), effect);
    out.ok();
    Ok(())
}

fn settle(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    settle_change(ctx, args.arg(1), number(args, 2)?, args.arg(3) != b"0")?;
    out.ok();
    Ok(())
}

fn end(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (epoch, fence) = (number(args, 2)?, number(args, 3)?);
    settle_change(ctx, args.arg(1), epoch, false)?;
    // The next home of the child takes its counter from this group.
    ctx.keyspace.raise_fence(fence);
    out.ok();
    Ok(())
}

fn settle_change(ctx: &mut WriteContext<'_>, child: &[u8], epoch: u64, is_served: bool) -> Outcome {
    let effect = ctx.authority.settle_child(child, epoch, is_served)?;
    if !is_served
        && ctx.authority.home_of(child) == Ok(ChildHome::None)
        && let Some(parent) = ctx.keyspace.partition_above(child)
    {
        // Keys that are absent here again may have existed meanwhile.
        ctx.keyspace.note_arrival(parent);
    }
    apply_effect(ctx, child, effect);
    Ok(())
}

fn floor_of(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let next = CHILD_EPOCHS + 2 * ctx.keyspace.fence() + 1;
    let floor = (ctx.authority).floor_for(args.arg(1), group_at(args, 2)?, next)?;
    out.integer(floor as i64);
    Ok(())
}

fn children(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (head, mut page) = (args.arg(1), Vec::new());
    // The head may lie in a child that another group serves.
    let parent = ctx.authority.families().find(|it| head.starts_with(it.0));
    ctx.authority
        .check_decides(parent.map_or(head, |it| it.0))?;
    let children = ctx.authority.children_from(head, args.arg(2));
    let delegated = children.filter_map(|(child, domain)| Some((child, domain.delegated?)));
    for (child, delegated) in delegated.take(number(args, 3)?) {
        put_bytes(&mut page, child);
        put_varint(&mut page, delegated.epoch);
        put_varint(&mut page, delegated.group.0.into());
    }
    out.bulk(&page);
    Ok(())
}

fn family(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let prefix = args.arg(1);
    ctx.authority.check_decides(prefix)?;
    out.simple(match ctx.authority.family(prefix).map(|it| it.stage) {
        None => ctx.authority.check_may_divide(prefix).map(|()| "none")?,
        Some(FamilyStage::Dividing(_)) => "dividing",
        Some(FamilyStage::Founding) => "founding",
        Some(FamilyStage::Gathering) => "gathering",
    });
    Ok(())
}

fn adopt(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (epoch, policies) = (number(args, 2)?, number(args, 3)?);
    if ctx.level.has(Feature::GUARDED_HANDOFFS) && !ctx.authority.has_committed(args.arg(1), epoch)
    {
        ctx.authority
            .refuse_outdated_neighbor(args.arg(1), &Delegations::default())?;
    }
    let effect = ctx
        .authority
        .adopt(args.arg(1), Adoption { epoch, policies })?;
    if effect != Effect::None {
        ctx.keyspace.drop_old_copies(args.arg(1));
        // The epoch encodes the parent's fencing counter, which covers all earlier homes.
        ctx.keyspace
            .raise_fence(epoch.saturating_sub(CHILD_EPOCHS) / 2);
    }
    apply_effect(ctx, args.arg(1), effect);
    out.ok();
    Ok(())
}

fn release(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (child, epoch) = (args.arg(1), number(args, 2)?);
    if epoch < CHILD_EPOCHS {
        return Err(MALFORMED);
    }
    let is_unused = ctx.keyspace.partition_len(child) == 0
        && !ctx.keyspace.is_being_sorted(child)
        && (ctx.authority.transactions.prepared_under(child).next()).is_none();
    let effect = ctx.authority.release(child, epoch, is_unused);
    apply_effect(ctx, child, effect);
    let is_served = ctx
        .authority
        .domain(child)
        .is_some_and(|it| it.owned.is_some());
    match is_served
        || ctx.level.lacks(Feature::GUARDED_HANDOFFS)
        || injected_bug::is_on(InjectedBug::ChildFenceForgotten)
    {
        true => out.integer(is_served.into()),
        false => out.simple(&ctx.keyspace.fence().to_string()),
    }
    Ok(())
}

fn yield_child(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (child, epoch) = (args.arg(1), number(args, 2)?);
    if ctx.authority.has_child_at(child, epoch) {
        drain_locks(ctx, child)?;
    }
    let effect = ctx.authority.yield_child(child, epoch);
    carry_out(ctx, args, effect, out)
}

fn floor(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let forgotten = (ctx.authority).raise_floor(args.arg(1), number(args, 2)?, FORGOTTEN_AT_ONCE);
    out.integer((forgotten == FORGOTTEN_AT_ONCE).into());
    Ok(())
}
