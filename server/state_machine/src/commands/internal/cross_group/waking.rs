//! Serves waiters between the items of a batch, as they would be served without it.
//!
//! Usually it is enough to serve them after the last item: to other connections, that is as if the waiters
//! had arrived later. But a pipeline must not overtake them.
//!
//! *Invariant: all keys of a waiter that is served in between are in the scratch keyspace, and the group
//! runs all that the batch does with them in its serial order.* They are locked with the part.

use std::collections::{BTreeSet, HashSet};
use std::iter::once;

use bailiwick_authority::authority::Place;
use bailiwick_authority::transactions::{BatchMarks, Key, PartReport};
use bailiwick_frame::{Args, Encoder, RequestBuf};
use bailiwick_ids::Feature;
use bailiwick_keyspace::Keyspace;
use bytes::Bytes;

use super::discovery::may_add;
use super::part::ParsedPart;
use crate::commands::reply_end::end_reply;
use crate::commands::{CommandError, ScriptInput, WriteContext, lookup_logged, run_waiting};
use crate::waiters::{Waiter, WaiterId, WakeOrder};

/// Maximum number of keys that the requests of a part's waiters name, with repetitions.
const MAX_MENTIONS: usize = 50_000;
/// Maximum size of the replies to all waiters of a part.
const MAX_REPLY_BYTES: usize = 16 << 20;

/// The waiters that a part serves between its items.
#[derive(Default)]
pub(super) struct PartWaiters {
    /// All their keys. Each waiter of these is one of them, unless it is passed over.
    keys: BTreeSet<Key>,
    /// Those of the keys that the part does not name.
    pub(super) added: Vec<Key>,
    passed_over: Vec<WaiterId>,
}

/// What one run of the part has done for them.
#[derive(Default)]
pub(super) struct ServedWaiters {
    order: WakeOrder,
    pub(super) replies: Vec<(WaiterId, Bytes)>,
    reply_bytes: usize,
    /// The keys of waiters whose replies have found no room. The run counts only if there are none.
    pub(super) unserved: BTreeSet<Key>,
}

/// The keys of a part that a pipeline may use, and that are awaited in one of its databases.
fn pipelined_keys<'a>(keyspace: &Keyspace, part: &ParsedPart<'a>) -> Vec<&'a [u8]> {
    let marks = part.head.batch.filter(|_| !keyspace.awaited.is_empty());
    let is_awaited = |key| (part.databases.clone()).any(|it| keyspace.awaited.contains(it, key));
    (part.keys.iter().zip(marks.unwrap_or_default().keys))
        .filter(|(key, mark)| *mark & BatchMarks::UNPIPELINED == 0 && is_awaited(key))
        .map(|(key, _)| key)
        .collect()
}

/// Whether a part would serve waiters between its items, if it ran now.
pub(super) fn may_have_waiters(keyspace: &Keyspace, part: &ParsedPart<'_>) -> bool {
    !pipelined_keys(keyspace, part).is_empty()
}

impl PartWaiters {
    /// Gathers the waiters of the [pipelined keys](pipelined_keys), and of all keys that these use.
    ///
    /// # Errors
    /// The report if the part cannot serve them.
    pub(super) fn of<'a>(
        ctx: &WriteContext<'_>,
        part: &ParsedPart<'a>,
        takes_locks: bool,
    ) -> Result<Self, PartReport<'a>> {
        let (mut gathered, pipelined) = (Self::default(), pipelined_keys(ctx.keyspace, part));
        if pipelined.is_empty() || ctx.level.lacks(Feature::WAITERS_IN_BATCHES) {
            return Ok(gathered);
        }
        let (authority, named) = (
            &*ctx.authority,
            HashSet::<&[u8]>::from_iter(part.keys.iter()),
        );
        let (transactions, priority) = (&authority.transactions, part.head.priority);
        let is_away = |key: &[u8]| authority.place(key) != Place::Here;
        let is_unavailable = |key: &&[u8]| {
            let conflict = || transactions.conflict(once(*key), priority, takes_locks);
            !named.contains(key) && (is_away(key) || conflict().is_some())
        };
        let (mut keys, mut unvisited) = (BTreeSet::new(), pipelined.clone());
        let mut visited = HashSet::<&[u8]>::from_iter(pipelined.iter().copied());
        let (mut met, mut mentions) = (BTreeSet::new(), 0);
        while let Some(key) = unvisited.pop() {
            let ids = (part.databases.clone()).flat_map(|it| ctx.waiters.ids_of_key(it, key));
            let ids = ids.filter(|id| met.insert(*id));
            for (id, waiter) in ids.filter_map(|id| Some((id, ctx.waiters.get(id)?))) {
                mentions += waiter.used_keys().count();
                let unavailable = Vec::from_iter(waiter.used_keys().filter(is_unavailable));
                let is_blocked = |key: &&[u8]| is_away(key) || transactions.is_locked(key);
                if mentions > MAX_MENTIONS {
                    return Err(PartReport::Excluded(pipelined));
                } else if waiter.is_lookout() || unavailable.iter().any(is_blocked) {
                    gathered.passed_over.push(id);
                } else if !unavailable.is_empty() {
                    // Only transactions have to keep away from that key, so the waiter is due.
                    return Err(PartReport::Conflict(pipelined[0]));
                } else {
                    keys.extend(waiter.used_keys());
                    unvisited.extend(waiter.used_keys().filter(|it| visited.insert(*it)));
                }
            }
        }
        let (reader, is_itemized) = (ctx.reader(), part.head.items.is_some());
        let may_add = may_add(&reader, part);
        for key in keys.iter().filter(|it| !named.contains(**it)) {
            if !may_add(key) || authority.policies().needs_lone_item(key, is_itemized) {
                return Err(PartReport::Excluded(pipelined));
            }
            gathered.added.push((*key).into());
        }
        let own = Vec::from_iter(part.keys.iter().filter(|it| keys.contains(it)));
        if !runs_in_order(part, &own) {
            return Err(PartReport::Awaited(own));
        }
        gathered.keys = keys.into_iter().map(Key::from).collect();
        Ok(gathered)
    }

    /// Whether the part serves none.
    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Whether one of them may use the key.
    pub(super) fn uses(&self, key: &[u8]) -> bool {
        self.keys.contains(key)
    }

    /// These keys, and the added ones. `None` if there are no added ones.
    pub(super) fn widen(&self, keys: Args<'_>) -> Option<RequestBuf> {
        let added = self.added.iter().map(|key| &**key);
        (!self.added.is_empty()).then(|| RequestBuf::of(keys.iter().chain(added)))
    }

    /// Begins a run in a keyspace that has the values of the keys.
    pub(super) fn begin(&self, part: &ParsedPart<'_>, scratch: &mut Keyspace) -> ServedWaiters {
        for key in &self.keys {
            (part.databases.clone()).for_each(|it| scratch.awaited.add(it, key, true));
        }
        let mut served = ServedWaiters::default();
        self.passed_over
            .iter()
            .for_each(|id| served.order.skip(*id));
        served
    }
}

/// Whether the part has all uses of these keys in one sequence, and knows where its items end. Its steps
/// run before its calls, and lent keys are used in the decider.
fn runs_in_order(part: &ParsedPart<'_>, keys: &[&[u8]]) -> bool {
    let called = part.rehearsed().map_or(&[][..], |it| &it.own.keys);
    let called = HashSet::<&[u8]>::from_iter(called.iter().map(|key| &**key));
    let offered = HashSet::<&[u8]>::from_iter(part.offered());
    !keys.iter().any(|it| offered.contains(it))
        || part.head.items.is_some() && keys.iter().all(|it| called.contains(it))
}

impl ServedWaiters {
    /// Runs the waiters of the keys that an item has touched in the keyspace of `ctx`.
    pub(super) fn serve(
        &mut self,
        ctx: &mut WriteContext<'_>,
        mut after_each: impl FnMut(&WriteContext<'_>),
    ) {
        while self.unserved.is_empty()
            && let Some((id, waiter)) = self.order.next(ctx.keyspace, ctx.waiters, ctx.now_ms)
        {
            let (selected, key_changes) = (ctx.database, &ctx.counters.key_changes);
            let author = key_changes.set_author(id.author());
            ctx.database = waiter.database;
            ctx.with_script(&ScriptInput::NONE, |ctx| self.run(ctx, id, &waiter));
            ctx.database = selected;
            key_changes.set_author(author);
            after_each(ctx);
        }
    }

    fn run(&mut self, ctx: &mut WriteContext<'_>, id: WaiterId, waiter: &Waiter) {
        let Ok(command) = lookup_logged(waiter.request()) else {
            return;
        };
        let (mut reply, room) = (Vec::new(), MAX_REPLY_BYTES.saturating_sub(self.reply_bytes));
        let out = &mut Encoder::limited(&mut reply, waiter.protocol, &room);
        let outcome = run_waiting(ctx, command, waiter.request(), out);
        if matches!(outcome, Err(CommandError::Blocks(_))) {
            return;
        }
        if out.is_cut() {
            return self.unserved.extend(waiter.used_keys().map(Key::from));
        }
        // An error is the waiter's reply.
        let _ = end_reply(&command, outcome, out, 0);
        self.reply_bytes += reply.len();
        self.replies.push((id, reply.into()));
        self.order.skip(id);
    }
}
