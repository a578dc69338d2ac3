//! `_TRY request numkeys key..`: a read that answers the calls of a rehearsal, and sends small values.

use std::collections::BTreeMap;

use bailiwick_authority::transactions::{
    CallReply, KeyCall, KeyWrite, TimePin, TryAnswer, TryRequest, WriteSet, max_loan_bytes,
};
use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::{Keyspace, Page, PageNeeds, TimeShift, Unreadable, catch_damage};

use super::view::{GroupBasis, GroupView, Overlay, estimated_bytes, lent_bytes};
use crate::commands::internal::authority::MALFORMED;
use crate::commands::internal::cross_group::calls::{
    REHEARSAL_BYTES, is_listing_call, parse_call, run_listing,
};
use crate::commands::internal::cross_group::part::KEYS_AT;
use crate::commands::internal::cross_group::residency::check_loan;
use crate::commands::internal::cross_group::sandbox::{Sandbox, load};
use crate::commands::pages::{Consumed, HELD_BYTES, visit_requests};
use crate::commands::{CommandError, Outcome, ReadContext, damage_refusal};

/// The limit for a value that is wanted in any case.
pub(super) const ANY_SIZE: usize = usize::MAX;

const TOO_LARGE: CommandError = CommandError::text("ERR the values are too large to be lent");

/// The keys whose values a call uses.
pub(super) fn keys_of(call: &KeyCall) -> Vec<&[u8]> {
    let Ok((command, request)) = parse_call(call) else {
        return Vec::new();
    };
    command
        .keys
        .indexes(request.get(0))
        .map(|at| &*call.words[at])
        .collect()
}

pub(in crate::commands::internal::cross_group) fn try_calls(
    ctx: &ReadContext<'_>,
    args: Args<'_>,
    out: &mut Encoder<'_>,
) -> Outcome {
    let (request, keys) = (
        TryRequest::decode(args.arg(1)).ok_or(MALFORMED)?,
        args.from(KEYS_AT),
    );
    if request
        .calls
        .iter()
        .any(|it| it.database >= Keyspace::MAX_DATABASES)
    {
        return Err(MALFORMED);
    }
    check_loan(ctx.authority, request.policies, keys.iter())?;
    let answer =
        catch_damage(|| answer(ctx, request, keys)).map_err(|it| damage_refusal(&it))??;
    out.bulk(&answer.encode());
    Ok(())
}

fn answer(
    ctx: &ReadContext<'_>,
    request: TryRequest,
    keys: Args<'_>,
) -> Result<TryAnswer, CommandError> {
    let view = GroupView {
        keyspace: ctx.keyspace,
        authority: ctx.authority,
        scripts: ctx.scripts,
        now_ms: ctx.now_ms,
    };
    let mut overlay = Overlay {
        verdicts: request.verdicts,
        ..Overlay::default()
    };
    let (mut basis, wanted) = (GroupBasis::of(view), BTreeMap::from_iter(request.wanted));
    let (mut answer, mut writes) = (TryAnswer::default(), Vec::new());
    let mut sandbox = Sandbox::new(basis.scratch(), ctx.level);
    for key in keys.iter() {
        let entries = overlay.read(view, key, request.priority, &mut basis);
        entries
            .iter()
            .try_for_each(|it| it.1.load())
            .map_err(|it| damage_refusal(&it))?;
        load(&mut sandbox.keyspace, &entries, TimeShift::ZERO);
        let Some(&max_bytes) = wanted.get(key) else {
            continue;
        };
        if ctx.authority.policies().within(key).is_some() {
            answer.confined.push(key.into());
        }
        let is_paged = entries.iter().any(|it| it.1.is_paged());
        if max_bytes != ANY_SIZE && (is_paged || lent_bytes(&entries, max_bytes).is_none()) {
            answer.large.push((key.into(), estimated_bytes(&entries)));
            continue;
        }
        for (database, entry) in entries {
            entry.verify().map_err(|it| damage_refusal(&it))?;
            writes.push(KeyWrite {
                database,
                key: key.into(),
                entry: Some(entry),
            });
        }
    }
    sandbox.keyspace.raise_fence(basis.fence);
    let replies = reply_to(ctx, &mut sandbox, &request.calls, request.pin)?;
    let values = WriteSet {
        fence: basis.fence,
        events: basis.clock.encode(),
        full: basis.full,
        writes,
        ..WriteSet::default()
    };
    Ok(TryAnswer {
        replies,
        values: values.encode(max_loan_bytes(ctx.level)).ok_or(TOO_LARGE)?,
        key_counts: basis.key_counts,
        seed: basis.seed,
        ..answer
    })
}

/// Returns no replies if the calls take too much memory; the rehearsal then gives up.
fn reply_to(
    ctx: &ReadContext<'_>,
    sandbox: &mut Sandbox,
    calls: &[KeyCall],
    pin: Option<TimePin>,
) -> Result<Vec<CallReply>, CommandError> {
    let (mut replies, mut bytes, mut listed_bytes) = (Vec::new(), 0, 0);
    for call in calls {
        let ran = if is_listing_call(call) {
            run_listing(ctx.keyspace, ctx.now_ms, call).inspect(|it| listed_bytes += it.reply.len())
        } else {
            let _held = hold_pages(&sandbox.keyspace, call).map_err(|it| damage_refusal(&it))?;
            sandbox.call(call, ctx.now_ms, pin)
        };
        bytes += ran.as_ref().map_or(0, |it| it.reply.len());
        // No loan can replace a listing.
        let max_bytes = max_loan_bytes(ctx.level).min(REHEARSAL_BYTES + listed_bytes);
        if bytes > max_bytes || matches!(ran, Err(CommandError::NoRoom)) {
            return Ok(Vec::new());
        }
        replies.push(ran?);
    }
    Ok(replies)
}

/// Reads the pages of a call beforehand, since a write that meets a damaged one ends the process.
fn hold_pages(scratch: &Keyspace, call: &KeyCall) -> Result<Vec<PageNeeds>, Unreadable> {
    let mut held = Vec::new();
    if Page::are_used()
        && let Ok((command, request)) = parse_call(call)
    {
        visit_requests(
            scratch,
            call.database,
            &command,
            request.get(0),
            &mut |entry, probe| {
                held.push(entry.hold_pages(HELD_BYTES, &mut |needs| {
                    probe.need_warily(entry, &mut Consumed::default(), needs);
                }));
            },
        );
    }
    held.into_iter().collect()
}
