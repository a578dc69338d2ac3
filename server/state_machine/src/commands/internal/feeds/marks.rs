//! *Marks*: the entries without a key, which concern all keys of a feed.

use bailiwick_authority::policy::{FEED_DATABASE, Feed, Policies};
use bailiwick_authority::transactions::{DatabaseChange, StageChange};
use bailiwick_keyspace::slot_range::{covers, prefix_of};

use crate::commands::WriteContext;

/// The changes before this entry may be missing.
pub(super) const START: &str = "start";
const STOP: &str = "stop";
/// Not `restore`, which is the event of that command.
const RESTORED: &str = "restored";
/// The marks of the commands on whole databases.
pub(super) const FLUSHES: [&str; 3] = ["flushall", "flushdb", "swapdb"];

impl WriteContext<'_> {
    /// Tells the consumers of the feeds with keys or streams under a prefix that these were replaced,
    /// so that they begin again with the present keys. The streams that this group serves get the
    /// mark `restored` at the end of the command.
    pub fn note_restored(&self, prefix: &[u8]) {
        let policies = self.authority.policies();
        Feed::all(policies)
            .filter(|it| it.has_keys_under(policies, prefix) || it.rule.head().starts_with(prefix))
            .for_each(|feed| mark(self, feed, RESTORED, &|_| true));
    }
}

/// Begins and ends feeds, after the group has replaced these policies.
pub(crate) fn adopt_rules(ctx: &WriteContext<'_>, before: &Policies) {
    ctx.counters
        .key_changes
        .record_for_feeds(Some(ctx.authority.policies()));
    mark_changes(ctx, before, &|_| true);
}

/// Does the same for the streams that were frozen meanwhile, and are served here again.
pub(crate) fn mark_thawed(ctx: &mut WriteContext<'_>) {
    for (name, before) in ctx.authority.take_thawed_policies() {
        let is_thawed = |stream: &[u8]| {
            let owner = ctx.authority.owner_of(stream);
            covers(&name, stream) && owner.is_none_or(|(it, _)| it.len() <= prefix_of(&name).len())
        };
        mark_changes(ctx, &before, &is_thawed);
    }
}

fn mark_changes(ctx: &WriteContext<'_>, before: &Policies, concerns: &dyn Fn(&[u8]) -> bool) {
    let now = ctx.authority.policies();
    let is_in = |policies: &Policies, feed: &Feed<'_>| {
        let rule = policies.own(feed.prefix).and_then(|it| it.feed.as_ref());
        rule.is_some_and(|it| it.stream == feed.rule.stream)
    };
    let ended = Vec::from_iter(Feed::all(before).filter(|it| !is_in(now, it)));
    let begun = Vec::from_iter(Feed::all(now).filter(|it| !is_in(before, it)));
    ended
        .iter()
        .for_each(|feed| mark(ctx, *feed, STOP, concerns));
    // A feed also starts anew when one on a longer prefix takes keys from it, or gives them back.
    let heirs = ended.iter().filter_map(|it| Feed::of(now, it.prefix));
    let donors = begun.iter().filter_map(|it| Feed::of(before, it.prefix));
    let changed = Vec::from_iter(heirs.chain(donors).chain(begun.iter().copied()));
    Feed::all(now)
        .filter(|feed| changed.iter().any(|it| it.prefix == feed.prefix))
        .for_each(|feed| mark(ctx, feed, START, concerns));
}

/// Runs a flush, a swap or a step of a restore. The streams of feeds stay where they are, with their
/// consumer groups and unread entries, and get a mark.
pub(crate) fn around_flush(
    ctx: &mut WriteContext<'_>,
    change: &DatabaseChange,
    flush: impl FnOnce(&mut WriteContext<'_>),
) {
    let [all, one, swap] = FLUSHES;
    let (event, databases) = match *change {
        DatabaseChange::Stage(StageChange::Begin(..)) => return flush(ctx),
        DatabaseChange::Stage(StageChange::Commit(..)) => (RESTORED, vec![FEED_DATABASE]),
        DatabaseChange::ClearAll => (all, vec![FEED_DATABASE]),
        DatabaseChange::Clear(database) => (one, vec![database]),
        DatabaseChange::Swap(first, second) if first == second => return flush(ctx),
        DatabaseChange::Swap(first, second) => (swap, vec![first, second]),
    };
    let streams =
        Vec::from_iter(Feed::all(ctx.authority.policies()).flat_map(|it| streams(ctx, it)));
    let mut kept = Vec::new();
    for name in streams
        .iter()
        .filter(|_| databases.contains(&FEED_DATABASE))
    {
        let present = ctx.keyspace.get(FEED_DATABASE, name, ctx.now_ms);
        if event == swap || present.is_some_and(|it| it.type_name() == "stream") {
            // After a swap, a key of the same name in the other database would be in the way.
            let taken = databases
                .iter()
                .filter_map(|it| Some((*it, ctx.keyspace.take(*it, name)?)));
            kept.extend(taken);
        }
    }
    flush(ctx);
    for (database, entry) in kept {
        ctx.keyspace
            .put(database, entry.key(), &entry, entry.access());
    }
    if let DatabaseChange::Stage(StageChange::Commit(_, prefix)) = change {
        return ctx.note_restored(prefix);
    }
    for name in &streams {
        databases
            .iter()
            .for_each(|it| ctx.counters.key_changes.mark(*it, name, event));
    }
}

fn mark(
    ctx: &WriteContext<'_>,
    feed: Feed<'_>,
    event: &'static str,
    concerns: &dyn Fn(&[u8]) -> bool,
) {
    for name in streams(ctx, feed).into_iter().filter(|it| concerns(it)) {
        ctx.counters.key_changes.mark(FEED_DATABASE, &name, event);
    }
}

fn streams(ctx: &WriteContext<'_>, feed: Feed<'_>) -> Vec<Vec<u8>> {
    let exists = |name: &[u8]| ctx.keyspace.get(FEED_DATABASE, name, ctx.now_ms).is_some();
    ctx.authority.streams_of(feed, exists)
}
