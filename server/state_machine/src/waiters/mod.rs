//! Waiters for keys: the blocked clients of all nodes, as part of the replicated state.
//!
//! A blocking command that finds nothing registers a [`Waiter`] at its point in the log. A later
//! write that touches one of its keys makes it run again, at the end of the writing command,
//! transaction or script (`serve`). So the log alone decides which waiter is served: replicas
//! agree, a leader's crash changes nothing, and no element goes to two clients.
//!
//! **Order.** The waiters of a key are ordered by their [`QueuePosition`]: the log time of their
//! arrival, then the order in the log. A waiter that comes back from another group, because the
//! prefix of its keys has changed hands, keeps the time of its first arrival.
//!
//! **Replies.** The client's node usually applies the log too: then it takes the reply from
//! [`Waiters::take_woken`] when the waiter is served, and the state keeps nothing. For a client of
//! a node that is not a member, the waiter is *kept*: its reply stays in the state until that node
//! fetches it, even if the key is served elsewhere by then.
//!
//! **Ids.** A waiter is identified by the number and incarnation of its client's node and a count.
//! So a repeated request registers only once, and a later incarnation of the node ends the waiters
//! of earlier ones.
//!
//! Time-outs are not handled here: the client's node gives up a waiter when its time is over, by a
//! command in the log.

mod codec;
mod promises;
mod waiter;
mod wake_order;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use bailiwick_frame::{Args, Protocol};
use bytes::Bytes;

use bailiwick_keyspace::Awaited;
use bailiwick_keyspace::injected_bug::{self, InjectedBug};
use promises::Promise;
use waiter::WaiterRequest;
pub use waiter::{AwaitedType, Awaits, QueuePosition, Waiter, WaiterId, Woken};
pub(crate) use wake_order::WakeOrder;

/// A database, and a key in it.
type DatabaseKey = (usize, Box<[u8]>);

/// The waiters of one key, in order.
type Queue = BTreeMap<QueuePosition, WaiterId>;

/// All waiters of a group.
///
/// Invariants: `queues` has each key of each member of `waiting` at its place, and nothing else; no
/// queue or map of queues is empty; no waiter is in both `waiting` and `served`; places differ, and their ordinals
/// are below `next_ordinal`. `woken` is empty between entries if the node takes it. [`Awaited`]
/// counts each queue once, and besides only the waiters that watch for changes.
#[derive(Debug, Default)]
pub struct Waiters {
    waiting: BTreeMap<WaiterId, Arc<Waiter>>,
    /// By database and key, so that a key can be looked up without a copy.
    queues: BTreeMap<usize, BTreeMap<Box<[u8]>, Queue>>,
    /// For each list that waiters would push to: the keys that they wait for, and how many do.
    destinations: BTreeMap<Box<[u8]>, BTreeMap<DatabaseKey, usize>>,
    /// Replies that can be fetched.
    served: BTreeMap<WaiterId, Bytes>,
    /// For members of `waiting`.
    promises: BTreeMap<WaiterId, Promise>,
    next_ordinal: u64,
    /// Number of waiters in `waiting` that also check absent keys.
    or_absent: usize,
    /// Not part of the replicated state.
    woken: Vec<(WaiterId, Woken)>,
}

impl Waiters {
    /// Whether there are no waiters and no replies to fetch.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.served.is_empty()
    }

    /// Whether a waiter pushes to a list when it is served.
    pub(crate) fn has_moves(&self) -> bool {
        !self.destinations.is_empty()
    }

    /// Returns the lists with this head to which a waiter pushes when it is served.
    pub(crate) fn destinations_with<'a>(
        &'a self,
        head: &'a [u8],
    ) -> impl Iterator<Item = &'a [u8]> {
        let rest = self.destinations.range(Box::<[u8]>::from(head)..);
        rest.map(|(key, _)| &**key)
            .take_while(move |key| key.starts_with(head))
    }

    /// Returns the awaited keys that begin with `head`, each with its database.
    pub(crate) fn sources_with<'a>(
        &'a self,
        head: &'a [u8],
    ) -> impl Iterator<Item = (usize, &'a [u8])> {
        self.queues.iter().flat_map(move |(database, queues)| {
            let rest = queues.range(Box::<[u8]>::from(head)..);
            rest.map(|(key, _)| (*database, &**key))
                .take_while(move |(_, key)| key.starts_with(head))
        })
    }

    /// Returns the waiters of a key, in order.
    pub(crate) fn of_key(&self, database: usize, key: &[u8]) -> impl Iterator<Item = &Waiter> {
        self.ids_of_key(database, key).filter_map(|id| self.get(id))
    }

    /// Returns the ids of these waiters.
    pub(crate) fn ids_of_key(&self, database: usize, key: &[u8]) -> impl Iterator<Item = WaiterId> {
        let queue = self.queues.get(&database).and_then(|it| it.get(key));
        queue.into_iter().flat_map(|it| it.values().copied())
    }

    /// Whether a key has a waiter, in any database.
    pub(crate) fn is_awaited(&self, key: &[u8]) -> bool {
        self.awaiting_databases(key).next().is_some()
    }

    /// Returns the databases in which a key has a waiter.
    pub(crate) fn awaiting_databases(&self, key: &[u8]) -> impl Iterator<Item = usize> {
        let awaiting = self.queues.iter().filter(|it| it.1.contains_key(key));
        awaiting.map(|it| *it.0)
    }

    /// Whether all waiters of a key read a stream without a consumer group, and so change nothing.
    pub(crate) fn has_only_readers(&self, key: &[u8]) -> bool {
        let mut waiters = self.queues.keys().flat_map(|it| self.of_key(*it, key));
        waiters.all(Waiter::only_reads)
    }

    /// Whether a waiter of this key moves its element on, or also waits for a key that is meant.
    pub(crate) fn ties_to_others(&self, key: &[u8], is_meant: impl Fn(&[u8]) -> bool) -> bool {
        let mut waiters = self.queues.keys().flat_map(|it| self.of_key(*it, key));
        waiters.any(|waiter| {
            waiter.moves().is_some() || waiter.keys.iter().any(|it| **it != *key && is_meant(it))
        })
    }

    /// Returns the number of waiters.
    #[must_use]
    pub fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Returns a waiter.
    #[must_use]
    pub fn get(&self, id: WaiterId) -> Option<&Waiter> {
        self.waiting.get(&id).map(Arc::as_ref)
    }

    /// Returns a waiter for use while the state changes.
    pub(crate) fn share(&self, id: WaiterId) -> Option<Arc<Waiter>> {
        self.waiting.get(&id).cloned()
    }

    /// Whether any waiter also checks absent keys.
    #[must_use]
    pub fn any_or_absent(&self) -> bool {
        self.or_absent > 0
    }

    /// Registers a waiter, unless it is there already, with the time of its first arrival.
    /// `request` is run when it is woken, unless `awaits` has another one.
    pub fn register(
        &mut self,
        id: WaiterId,
        (database, protocol): (usize, Protocol),
        (arrival_ms, kept): (i64, bool),
        (awaits, request): (Awaits, Args<'_>),
        awaited: &mut Awaited,
    ) {
        let mut place = QueuePosition {
            arrival_ms,
            ordinal: self.next_ordinal,
        };
        if injected_bug::is_on(InjectedBug::LastServedFirst) {
            place.arrival_ms = -arrival_ms;
        }
        self.next_ordinal += 1;
        let mut keys: Vec<Box<[u8]>> = Vec::with_capacity(awaits.keys.len());
        for key in awaits.keys {
            if !keys.contains(&key) {
                keys.push(key);
            }
        }
        let request = match &awaits.request {
            Some(request) => WaiterRequest::of(request.iter().map(Vec::as_slice)),
            None => WaiterRequest::of(request.iter()),
        };
        let waiter = Waiter {
            database,
            protocol,
            place,
            kind: awaits.kind,
            or_absent: awaits.or_absent,
            kept,
            keys,
            request,
        };
        self.insert(id, waiter, awaited);
    }

    /// Returns the next waiter for a key after a place, or the first one without a place.
    #[must_use]
    pub fn next(
        &self,
        database: usize,
        key: &[u8],
        after: Option<QueuePosition>,
    ) -> Option<(QueuePosition, WaiterId)> {
        let queue = self.queues.get(&database)?.get(key)?;
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let next = queue.range((from, Bound::Unbounded)).next();
        next.map(|(place, id)| (*place, *id))
    }

    /// Has the waiters that use a key look at all their keys: they were passed over while it was
    /// locked.
    pub(crate) fn recheck(&self, key: &[u8], awaited: &mut Awaited) {
        for ((database, source), _) in self.destinations.get(key).into_iter().flatten() {
            awaited.note_set(*database, source);
        }
        let queues = self.queues.values().filter_map(|it| it.get(key));
        for waiter in queues.flatten().filter_map(|(_, id)| self.get(*id)) {
            for key in &waiter.keys {
                awaited.note_set(waiter.database, key);
            }
        }
    }

    /// Returns the number of keys with waiters, and the number of those whose waiters also check
    /// them after removal. Excludes waiters whose clients have gone, but whose end is not in the
    /// log yet. `others` are keys awaited outside the state, each with its [`Waiter::or_absent`].
    #[must_use]
    pub fn key_counts(
        &self,
        has_gone: impl Fn(WaiterId) -> bool,
        others: &[(usize, Box<[u8]>, bool)],
    ) -> (usize, usize) {
        let (mut all, mut absent) = (BTreeSet::new(), BTreeSet::new());
        for (database, key, or_absent) in others {
            all.insert((*database, &**key));
            if *or_absent {
                absent.insert((*database, &**key));
            }
        }
        for (_, waiter) in self.waiting.iter().filter(|(id, _)| !has_gone(**id)) {
            for key in &waiter.keys {
                all.insert((waiter.database, &**key));
                if waiter.or_absent {
                    absent.insert((waiter.database, &**key));
                }
            }
        }
        (all.len(), absent.len())
    }

    /// Returns the ids of all waiters.
    pub fn ids(&self) -> impl Iterator<Item = WaiterId> {
        self.waiting.keys().copied()
    }

    /// Returns the waiters of one incarnation of a node.
    pub fn of_incarnation(
        &self,
        node: u32,
        incarnation: u64,
    ) -> impl Iterator<Item = (WaiterId, &Waiter)> {
        let id = |number| WaiterId {
            node,
            incarnation,
            number,
        };
        self.waiting
            .range(id(0)..=id(u64::MAX))
            .map(|(id, it)| (*id, &**it))
    }

    /// Returns the ids of waiters with a reply to fetch.
    pub fn served(&self) -> impl Iterator<Item = WaiterId> {
        self.served.keys().copied()
    }

    /// Returns the nodes and incarnations that have waiters or replies here, each once. Waiters that are
    /// [leaving](Self::is_leaving) do not count.
    #[must_use]
    pub fn incarnations(&self) -> Vec<(u32, u64)> {
        let (mut incarnations, mut from) = (Vec::new(), None);
        loop {
            let waiting = behind(&self.waiting, from).find(|id| !self.is_leaving(*id));
            let served = behind(&self.served, from).next();
            let Some(id) = waiting.into_iter().chain(served).min() else {
                return incarnations;
            };
            incarnations.push((id.node, id.incarnation));
            from = Some(WaiterId {
                number: u64::MAX,
                ..id
            });
        }
    }

    /// Ends a waiter that was served. Its reply is kept, or handed to its node at once.
    pub fn finish(&mut self, id: WaiterId, reply: Bytes, awaited: &mut Awaited) {
        if let Some(waiter) = self.remove(id, awaited) {
            let woken = if waiter.kept {
                self.served.insert(id, reply);
                Woken::Look
            } else {
                Woken::Done(reply)
            };
            self.woken.push((id, woken));
        }
    }

    /// Ends a waiter that this group cannot serve any more.
    pub fn dismiss(&mut self, id: WaiterId, awaited: &mut Awaited) {
        if let Some(waiter) = self.remove(id, awaited) {
            let woken = if waiter.kept {
                Woken::Look
            } else {
                Woken::Again
            };
            self.woken.push((id, woken));
        }
    }

    /// Ends a waiter at the request of its own node; false if it was not waiting, or has to stay.
    pub fn give_up(&mut self, id: WaiterId, awaited: &mut Awaited) -> bool {
        self.remove(id, awaited).is_some()
    }

    /// Whether a reply is kept for the waiter.
    #[must_use]
    pub fn has_served(&self, id: WaiterId) -> bool {
        self.served.contains_key(&id)
    }

    /// Removes a kept reply and returns it.
    pub fn fetch(&mut self, id: WaiterId) -> Option<Bytes> {
        self.served.remove(&id)
    }

    /// Ends the waiters of a node's incarnations up to this one. If these incarnations are over,
    /// their replies are removed too.
    pub fn expire_node(&mut self, node: u32, up_to: u64, is_over: bool, awaited: &mut Awaited) {
        let of = |incarnation, number| WaiterId {
            node,
            incarnation,
            number,
        };
        let incarnations = of(0, 0)..=of(up_to, u64::MAX);
        let ids: Vec<_> = self
            .waiting
            .range(incarnations.clone())
            .map(|(id, _)| *id)
            .collect();
        for id in ids {
            self.dismiss(id, awaited);
        }
        if is_over {
            let ids: Vec<_> = self.served.range(incarnations).map(|(id, _)| *id).collect();
            for id in ids {
                self.served.remove(&id);
            }
        }
    }

    /// From now on, keeps the replies for nodes that are not members, as these cannot take them
    /// when a waiter is served.
    pub fn keep_for_all_but(&mut self, is_member: impl Fn(u32) -> bool) {
        for (id, waiter) in &mut self.waiting {
            if !waiter.kept && !is_member(id.node) {
                Arc::make_mut(waiter).kept = true;
                self.woken.push((*id, Woken::Look));
            }
        }
    }

    /// Returns the notifications for nodes, in order.
    #[must_use]
    pub fn take_woken(&mut self) -> Vec<(WaiterId, Woken)> {
        std::mem::take(&mut self.woken)
    }

    /// Registers all awaited keys in the keyspace after a state was restored.
    pub(super) fn await_all(&self, awaited: &mut Awaited) {
        for (database, key) in self.sources_with(b"") {
            awaited.add(database, key, false);
        }
        for waiter in self.waiting.values().filter(|it| it.watches_changes()) {
            for key in &waiter.keys {
                awaited.add(waiter.database, key, true);
            }
        }
    }

    /// Panics if an invariant of the type does not hold. Slow; for tests.
    pub fn check_invariants(&self) {
        let mut places = 0;
        for (id, waiter) in &self.waiting {
            assert!(!self.served.contains_key(id), "{id:?} waits and was served");
            assert!(waiter.place.ordinal < self.next_ordinal, "{waiter:?}");
            for key in &waiter.keys {
                let queue = &self.queues[&waiter.database][key];
                assert_eq!(queue.get(&waiter.place), Some(id));
            }
            places += waiter.keys.len();
        }
        assert_eq!(self.places(), places);
        assert!(self.promises.keys().all(|id| self.waiting.contains_key(id)));
        for queues in self.queues.values() {
            assert!(!queues.is_empty() && queues.values().all(|queue| !queue.is_empty()));
        }
        let or_absent = self.waiting.values().filter(|waiter| waiter.or_absent);
        assert_eq!(or_absent.count(), self.or_absent);
        let moves = self.waiting.values().filter_map(|waiter| waiter.moves());
        let counts = self.destinations.values().flat_map(BTreeMap::values);
        assert_eq!(moves.count(), counts.sum::<usize>());
    }

    /// The number of places in all queues.
    fn places(&self) -> usize {
        let queues = self.queues.values().flat_map(BTreeMap::values);
        queues.map(BTreeMap::len).sum()
    }

    fn insert(&mut self, id: WaiterId, waiter: Waiter, awaited: &mut Awaited) {
        for key in &waiter.keys {
            let queues = self.queues.entry(waiter.database).or_default();
            let queue = match queues.get_mut(key) {
                Some(queue) => queue,
                None => {
                    awaited.add(waiter.database, key, false);
                    queues.entry(key.clone()).or_default()
                }
            };
            queue.insert(waiter.place, id);
            if waiter.watches_changes() {
                awaited.add(waiter.database, key, true);
            }
        }
        if let Some((source, destination)) = waiter.moves() {
            let sources = self.destinations.entry(destination.into()).or_default();
            *sources.entry((waiter.database, source.into())).or_default() += 1;
        }
        self.or_absent += usize::from(waiter.or_absent);
        let before = self.waiting.insert(id, Arc::new(waiter));
        assert!(before.is_none(), "{id:?} waits twice");
    }

    fn remove(&mut self, id: WaiterId, awaited: &mut Awaited) -> Option<Arc<Waiter>> {
        if self.postpone_end(id) {
            return None;
        }
        let waiter = self.waiting.remove(&id)?;
        self.or_absent -= usize::from(waiter.or_absent);
        if let Some((source, destination)) = waiter.moves()
            && let Some(sources) = self.destinations.get_mut(destination)
        {
            let source = (waiter.database, Box::from(source));
            if let Some(count @ 2..) = sources.remove(&source) {
                sources.insert(source, count - 1);
            }
            if sources.is_empty() {
                self.destinations.remove(destination);
            }
        }
        for key in &waiter.keys {
            let Some(queues) = self.queues.get_mut(&waiter.database) else {
                continue;
            };
            let Some(queue) = queues.get_mut(key) else {
                continue;
            };
            queue.remove(&waiter.place);
            if queue.is_empty() {
                queues.remove(key);
                awaited.remove(waiter.database, key, false);
            }
            if queues.is_empty() {
                self.queues.remove(&waiter.database);
            }
            if waiter.watches_changes() {
                awaited.remove(waiter.database, key, true);
            }
        }
        Some(waiter)
    }
}

/// Returns the ids after another one.
fn behind<T>(
    map: &BTreeMap<WaiterId, T>,
    from: Option<WaiterId>,
) -> impl Iterator<Item = WaiterId> {
    let from = from.map_or(Bound::Unbounded, Bound::Excluded);
    map.range((from, Bound::Unbounded)).map(|(id, _)| *id)
}

#[cfg(test)]
mod tests;
