//! For level 8 only, where a batch serves waiters after its last item: the keys that it excludes because a
//! pipeline could depend on what they do.

use std::cell::LazyCell;
use std::collections::HashSet;

use bailiwick_authority::transactions::{BatchMarks, WriteSet};
use bailiwick_ids::Feature;
use bailiwick_keyspace::{Entry, ObjectRef, ValueRef};

use super::part::ParsedPart;
use crate::commands::WriteContext;

/// The marks of a part's keys, if its waiters are late.
fn marks_of<'a>(ctx: &WriteContext<'_>, part: &ParsedPart<'a>) -> &'a [u8] {
    let are_late = ctx.level.lacks(Feature::WAITERS_IN_BATCHES) && !ctx.waiters.is_empty();
    part.head
        .batch
        .filter(|_| are_late)
        .unwrap_or_default()
        .keys
}

/// The keys that are excluded before the steps run.
pub(super) fn observed_keys<'a>(ctx: &WriteContext<'_>, part: &ParsedPart<'a>) -> Vec<&'a [u8]> {
    let named = LazyCell::new(|| part.keys.iter().collect::<HashSet<_>>());
    let is_observed = |key: &[u8], mark: u8| {
        mark & BatchMarks::REUSED != 0
            && ctx.waiters.is_awaited(key)
            && !defers_readers(ctx, part, key)
            || mark & BatchMarks::UNPIPELINED == 0
                && (ctx.waiters).ties_to_others(key, |other| named.contains(other))
    };
    (part.keys.iter().zip(marks_of(ctx, part)))
        .filter_map(|(key, mark)| is_observed(key, *mark).then_some(key))
        .collect()
}

/// Whether the waiters of a key can be served after a whole pipeline of scripts. No script can tell that
/// an `XREAD` is late, and this group gets to check for [`unread_streams`] before the decision.
fn defers_readers(ctx: &WriteContext<'_>, part: &ParsedPart<'_>, key: &[u8]) -> bool {
    let is_called = (part.rehearsed()).is_some_and(|it| it.own.keys.iter().any(|it| **it == *key));
    (is_called || part.steps.iter().any(|it| it.command.runs_script()))
        && ctx.waiters.has_only_readers(key)
}

/// The keys whose deferred readers would miss entries, because these writes remove new ones.
pub(super) fn unread_streams<'a>(
    ctx: &WriteContext<'_>,
    part: &ParsedPart<'a>,
    set: &WriteSet,
) -> Vec<&'a [u8]> {
    let loses_entries = |key: &[u8]| {
        set.writes.iter().filter(|it| *it.key == *key).any(|write| {
            let before = ctx.keyspace.get(write.database, key, ctx.now_ms);
            let both = before.zip(write.entry.as_ref());
            !both.is_some_and(|(before, after)| keeps_new_entries(before, after))
        })
    };
    // A key that is created and removed again may leave no write.
    let is_absent = |key: &[u8]| {
        let mut entries = part.entries(std::iter::once(key), ctx.keyspace, ctx.now_ms);
        entries.next().is_none()
    };
    (part.keys.iter().zip(marks_of(ctx, part)))
        .filter(|(key, mark)| *mark & BatchMarks::REUSED != 0 && ctx.waiters.is_awaited(key))
        .map(|(key, _)| key)
        .filter(|key| is_absent(key) || loses_entries(key))
        .collect()
}

/// Whether a stream has new entries, and still has all of them behind an older one.
fn keeps_new_entries(before: &Entry, after: &Entry) -> bool {
    let (before, after) = (before.detached(), after.detached());
    let (ValueRef::Object(ObjectRef::Stream(before)), ValueRef::Object(ObjectRef::Stream(after))) =
        (before.value(), after.value())
    else {
        return false;
    };
    let old_end = before.last_id();
    after.last_id() > old_end
        && after.max_deleted_id() <= old_end
        && !after.is_empty()
        && after.first_id() <= old_end
}
