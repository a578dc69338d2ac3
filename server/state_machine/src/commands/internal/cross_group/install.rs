//! Brings the writes of a committed transaction into the keyspace, with their events and effects.

use bailiwick_authority::authority::{Authority, Place};
use bailiwick_authority::transactions::{
    DatabaseChange, KeyWrite, PreparedEffects, TransactionId, Verdict, WriteSet,
};
use bailiwick_frame::Args;
use bailiwick_ids::Feature;
use bailiwick_keyspace::{Entry, Expiry, Keyspace, LOOK_AHEAD, NewValue};

use super::items::ItemReplay;
use super::{CrossGroupStep, set_events};
use crate::commands::internal::feeds::{self, NewStates};
use crate::commands::redis::flush;
use crate::commands::{Command, WriteContext, effects, expired};

/// Whether a request is a release that may add entries to a feed.
#[must_use]
pub fn may_add_to_feed(authority: &Authority, command: &Command, args: Args<'_>) -> bool {
    if CrossGroupStep::of(command) != Some(CrossGroupStep::Release) {
        return false;
    }
    let (id, policies) = (
        args.get(1).and_then(TransactionId::parse),
        authority.policies(),
    );
    let prepared = authority
        .transactions
        .prepared()
        .find(|it| Some(it.0) == id);
    let verdict = args.get(2).and_then(Verdict::decode);
    let (Some((_, part)), Some((Verdict::Commit(changes), _))) = (prepared, verdict) else {
        return false;
    };
    let has_changes = |set: &WriteSet| !set.writes.is_empty() || !set.events.is_empty();
    let lent = || WriteSet::decode(changes, 0, Keyspace::MAX_DATABASES);
    part.is_whole_group
        || part.keys.iter().any(|key| policies.concerns_feed(key))
            && (has_changes(&part.writes) || lent().is_none_or(|it| has_changes(&it)))
}

/// Applies the write sets of one transaction. `locked_ms` is the time since which their keys could not
/// expire.
pub(super) fn install(ctx: &mut WriteContext<'_>, sets: &[&WriteSet], locked_ms: i64) {
    let mut replay = ItemReplay::default();
    for set in sets {
        if set_events::has_items(&set.events) {
            // These keys expired before the batch, so feeds get that apart from its items.
            for write in &set.writes {
                if is_served(ctx, write) {
                    remove_if_expired(ctx, write, locked_ms);
                }
            }
            feeds::append_item(ctx, None, NewStates::new());
        }
        write_keys(ctx, set, locked_ms);
        if ctx.counters.key_changes.is_on() {
            replay.add(ctx, &set.events);
        }
    }
    replay.finish(ctx);
}

fn write_keys(ctx: &mut WriteContext<'_>, set: &WriteSet, locked_ms: i64) {
    let selected = ctx.database;
    ctx.keyspace.raise_fence(set.fence);
    if let Some(floor) = set.time_floor {
        super::time::raise_floor(ctx, floor);
    }
    for change in &set.databases {
        flush::apply(ctx, change.clone());
        if let DatabaseChange::Swap(first, second) = *change {
            effects::swapped(ctx, first, second);
        }
    }
    let repeated = set.effects.as_deref().filter(|it| {
        ctx.now_ms <= it.valid_until_ms
            && it.clock_offset == ctx.keyspace.clock_offset
            && set.writes.iter().all(|write| is_served(ctx, write))
    });
    if let Some(prepared) = repeated {
        ctx.counters.effects.repeat(prepared);
    }
    for writes in set.writes.chunks(LOOK_AHEAD) {
        ctx.keyspace
            .prefetch(writes.iter().map(|it| (it.database, &*it.key)));
        for write in writes {
            if is_served(ctx, write) {
                ctx.database = write.database;
                write_key(ctx, write, repeated, locked_ms);
            }
        }
    }
    ctx.database = selected;
}

/// The highest database that a write set changes, or has an event for.
pub(super) fn highest_database(set: &WriteSet) -> Option<usize> {
    let of_events = set_events::databases(&set.events);
    let whole = set.databases.iter().filter_map(|change| match *change {
        DatabaseChange::Clear(database) => Some(database),
        DatabaseChange::Swap(first, second) => Some(first.max(second)),
        DatabaseChange::ClearAll | DatabaseChange::Stage(_) => None,
    });
    let of_keys = set.writes.iter().map(|it| it.database);
    of_keys.chain(whole).chain(of_events).max()
}

/// Locked keys stay, unless their prefix was reclaimed from this group.
fn is_served(ctx: &WriteContext<'_>, write: &KeyWrite) -> bool {
    ctx.authority.place(&write.key) == Place::Here
}

fn remove_if_expired(ctx: &mut WriteContext<'_>, write: &KeyWrite, locked_ms: i64) {
    let (database, key) = (write.database, &*write.key);
    if let Some(entry) = ctx.keyspace.remove_if_expired(database, key, locked_ms) {
        expired::note_key(ctx.counters, database, &entry, locked_ms);
    }
}

/// `repeated` is what Redis replicas have got of the write set already.
fn write_key(
    ctx: &mut WriteContext<'_>,
    write: &KeyWrite,
    repeated: Option<&PreparedEffects>,
    locked_ms: i64,
) {
    let (database, key) = (write.database, &*write.key);
    let found = ctx.keyspace.entry(database, key);
    let mut present = found.map(Entry::stamp);
    if found.is_some_and(|it| it.is_expired(locked_ms)) {
        remove_if_expired(ctx, write, locked_ms);
        present = ctx.keyspace.entry(database, key).map(Entry::stamp);
    }
    let caught_up = write.entry.as_ref().and_then(|it| feeds::catch_up(ctx, it));
    match (caught_up.as_ref().or(write.entry.as_ref()), present) {
        (Some(entry), Some(stamp)) if entry.version() == 0 => {
            let expiry = entry.expires_at_ms().map_or(Expiry::None, Expiry::At);
            // A write without effect, such as SADD of a member, also ends here.
            let encoding = |it: &Entry| it.value().encoding();
            if entry.type_name() == "stream"
                || ctx.keyspace.entry(database, key).map(encoding) != Some(encoding(entry))
            {
                ctx.note_unwatched_edit(key);
            }
            let value = NewValue::Same(entry);
            let is_there = ctx.keyspace.restore(database, key, value, expiry, stamp);
            assert!(is_there, "the key was just found");
        }
        // It has expired since, and was not written.
        (Some(entry), None) if entry.version() == 0 => return,
        (Some(entry), _) => {
            // An encoded write set has no access clocks, so the key keeps the one that it has here.
            let access = match (entry.access(), present) {
                (0, Some(stamp)) => stamp.access,
                (access, _) => ctx.keyspace.clock_for(key, ctx.clock).adopted(access),
            };
            ctx.keyspace.put(database, key, entry, access);
        }
        (None, None) if ctx.level.has(Feature::TRANSACTION_CALLS) => {
            ctx.keyspace.note_transient(database, key)
        }
        (None, _) => drop(ctx.keyspace.remove(database, key)),
    }
    ctx.note_changes(1);
    match caught_up.is_some() || repeated.is_none_or(|it| it.sent_as_values.contains(key)) {
        true => effects::replaced(ctx, key),
        false => ctx.counters.effects.account_for(1),
    }
}
