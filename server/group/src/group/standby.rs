//! Clients of this node that wait for idle queues of a group, outside its log.
//!
//! A request *stands by* if it has found nothing in this node's state. It can take nothing. When
//! there may be something for it, it is *summoned*: its connection sends `_BLOCK` with the time of
//! its arrival, and from there on it is a waiter like any other. It is summoned
//!
//! * before a write of this node's clients that names its key, which waits for it
//!   ([`Standby::summon_for`]);
//! * after any entry that has left something in its key (`Standby::note_applied`).
//!
//! The *lookouts* of requests for keys of several groups are only told that a key has changed
//! ([`Standby::add_lookout`]).
//!
//! Invariant: if a key has something for requests that stand by, one of them is summoned, or the
//! key is in `unchecked`. So requests are added under the read lock of the state and checked under
//! the lock that changes it. The state is locked before the table.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bailiwick_frame::{Args, RequestBuf};
use bailiwick_keyspace::ChangeLog;
use bailiwick_state_machine::commands::{CommandRef, Supply};
use bailiwick_state_machine::state::State;
use bailiwick_state_machine::waiters::AwaitedType;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::wakeups::{WakeReason, Waker, Wakeup};
use crate::proposal::{Item, ProposalRequest};

/// Arrivals in the same millisecond get later times to keep their order, by at most this much.
const MAX_LEAD_MS: i64 = 10;

/// The requests that stand by for the keys of one group.
pub struct Standby {
    /// Seed of the hashes that stand for keys. Clients do not know it, so they cannot make keys
    /// collide.
    seed: u64,
    /// False while no request stands by, so that writes need not lock the table.
    is_in_use: AtomicBool,
    table: Mutex<StandbyTable>,
}

#[derive(Default)]
struct StandbyTable {
    /// By their numbers, which are in the order of arrival.
    requests: BTreeMap<u64, StandbyRequest>,
    queues: HashMap<u64, StandbyQueue>,
    /// By the hash of their key, and their number.
    lookouts: BTreeMap<(u64, u64), KeyLookout>,
    last_number: u64,
    last_arrival_ms: i64,
    /// Keys to check again, because a summoned request may have left something in them.
    unchecked: Vec<u64>,
    /// The count of the authority's changes when the requests were last checked.
    authority_changes: u64,
}

/// The requests for one key; never empty.
struct StandbyQueue {
    database: usize,
    key: Box<[u8]>,
    numbers: BTreeSet<u64>,
    /// How many of them wait for a stream, whose entries are not used up by being read.
    streams: usize,
    or_absent: usize,
}

struct StandbyRequest {
    waker: Waker,
    command: CommandRef,
    words: Arc<RequestBuf>,
    kind: AwaitedType,
    or_absent: bool,
    hashes: Vec<u64>,
    /// Present once it is summoned, and closed when it leaves.
    summons: Option<watch::Sender<()>>,
}

struct KeyLookout {
    database: usize,
    key: Box<[u8]>,
    changed: Arc<Notify>,
}

/// The place of a lookout, which is given up when this is dropped.
pub struct LookoutPlace {
    standby: Arc<Standby>,
    at: (u64, u64),
}

/// The place of a request that stands by. It is dropped when the wait is over or the group has
/// answered `_BLOCK`; then [`Standby::check`] must follow.
pub struct StandbyPlace {
    standby: Arc<Standby>,
    number: u64,
    /// The time of arrival for `_BLOCK`.
    pub arrival_ms: i64,
    /// The request, with `$` replaced by what it was on arrival.
    pub words: Arc<RequestBuf>,
}

/// Summoned requests that a write lets go first.
#[derive(Default)]
pub struct Summoned(Vec<watch::Receiver<()>>);

impl Default for Standby {
    fn default() -> Self {
        Self {
            seed: fastrand::u64(..),
            is_in_use: AtomicBool::new(false),
            table: Mutex::default(),
        }
    }
}

impl Standby {
    /// Whether any request stands by.
    #[must_use]
    #[inline]
    pub fn is_in_use(&self) -> bool {
        self.is_in_use.load(Ordering::Acquire)
    }

    /// Lets a request stand by if it would wait in this state.
    #[must_use]
    pub fn add(
        self: &Arc<Self>,
        state: &State,
        (database, now_ms): (usize, i64),
        (command, args): (CommandRef, Args<'_>),
        wakeup: &Wakeup,
    ) -> Option<StandbyPlace> {
        let awaits = state.would_wait((database, now_ms), &command, args)?;
        let words = Arc::new(match &awaits.request {
            Some(pinned) => RequestBuf::of(pinned.iter().map(Vec::as_slice)),
            None => RequestBuf::of(args.iter()),
        });
        let mut table = self.table.lock();
        if table.requests.is_empty() {
            table.authority_changes = state.authority.changes();
        }
        table.last_number += 1;
        let (number, mut hashes) = (table.last_number, Vec::with_capacity(awaits.keys.len()));
        for key in awaits.keys {
            let hash = ChangeLog::hash(self.seed, database, &key);
            let queue = table.queues.entry(hash).or_insert_with(|| StandbyQueue {
                database,
                key,
                numbers: BTreeSet::new(),
                streams: 0,
                or_absent: 0,
            });
            if queue.numbers.insert(number) {
                queue.streams += usize::from(awaits.kind == AwaitedType::Stream);
                queue.or_absent += usize::from(awaits.or_absent);
                hashes.push(hash);
            }
        }
        let request = StandbyRequest {
            waker: wakeup.waker(),
            command,
            words: words.clone(),
            kind: awaits.kind,
            or_absent: awaits.or_absent,
            hashes,
            summons: None,
        };
        table.requests.insert(number, request);
        self.is_in_use.store(true, Ordering::Release);
        Some(StandbyPlace {
            standby: self.clone(),
            number,
            arrival_ms: table.arrive(now_ms),
            words,
        })
    }

    /// Has `changed` notified after each entry that may have changed a key or the group's prefixes.
    /// The caller reads the state afterwards, so that it misses nothing.
    #[must_use]
    pub fn add_lookout(
        self: &Arc<Self>,
        (database, key): (usize, &[u8]),
        changed: Arc<Notify>,
    ) -> LookoutPlace {
        let mut table = self.table.lock();
        table.last_number += 1;
        let at = (ChangeLog::hash(self.seed, database, key), table.last_number);
        let lookout = KeyLookout {
            database,
            key: key.into(),
            changed,
        };
        table.lookouts.insert(at, lookout);
        self.is_in_use.store(true, Ordering::Release);
        LookoutPlace {
            standby: self.clone(),
            at,
        }
    }

    /// For a request that goes to the log at once: the time of arrival that puts it behind those
    /// that stand by, if the log's own may not.
    #[must_use]
    pub fn arrival_behind(&self, now_ms: i64) -> Option<i64> {
        let mut table = self.table.lock();
        (table.last_arrival_ms >= now_ms).then(|| table.arrive(now_ms))
    }

    /// Summons the requests that the writes of a proposal may serve, by the keys that they name.
    #[must_use]
    pub fn summon_for(&self, request: &ProposalRequest) -> Summoned {
        let mut numbers = BTreeSet::new();
        let mut table = self.table.lock();
        let mut summon = |command: CommandRef, database: usize, args: Args<'_>| {
            let supply = Supply::of(&command, args);
            if supply == Supply::Nothing {
                return;
            }
            if command.concerns_all_keys() {
                numbers.extend(table.requests.keys());
                return table.summon_all();
            }
            for at in command.keys.indexes(args) {
                let hash = ChangeLog::hash(self.seed, database, args.arg(at));
                table.summon_for(hash, supply, &mut numbers);
            }
        };
        for item in &request.items {
            match item {
                Item::Command {
                    request: at,
                    database,
                    command,
                } => summon(*command, *database, request.args(*at)),
                Item::Transaction(transaction) => {
                    for (command, database, args) in transaction.commands() {
                        summon(command, database, args);
                    }
                }
                Item::Expire(_) => {}
            }
        }
        let summonses = numbers.iter().map(|it| &table.requests[it].summons);
        Summoned(summonses.flatten().map(watch::Sender::subscribe).collect())
    }

    /// Summons the requests for which entries have left something. The caller has held the write
    /// lock of the state since it applied them.
    pub(crate) fn note_applied(&self, state: &mut State) {
        let changes = state.keyspace.awaited.changes.take();
        if !self.is_in_use() {
            return;
        }
        let mut table = self.table.lock();
        let authority_changes = state.authority.changes();
        if std::mem::replace(&mut table.authority_changes, authority_changes) != authority_changes {
            // The group decides whether their keys are frozen or have moved.
            table.summon_all();
        }
        table.notify_lookouts(changes.as_ref().and_then(ChangeLog::hashes));
        let StandbyTable {
            queues, unchecked, ..
        } = &mut *table;
        match changes.as_ref().and_then(ChangeLog::hashes) {
            Some(hashes) => unchecked.extend(hashes.iter().filter(|it| queues.contains_key(it))),
            None => unchecked.extend(queues.keys()),
        }
        table.check(state);
        let mut changes = changes.unwrap_or_else(|| ChangeLog::new(self.seed));
        changes.clear();
        state.keyspace.awaited.changes = Some(changes);
    }

    /// Checks the keys of summoned requests that have left. If the state is being written, this may
    /// be left to the writer.
    pub fn check(&self, state: &State) {
        self.table.lock().check(state);
    }

    /// Summons all requests, because the state was replaced.
    pub(crate) fn summon_all(&self) {
        self.table.lock().summon_all();
    }

    /// The awaited keys with their databases, and whether a request is also ended by their removal.
    #[must_use]
    pub fn keys(&self) -> Vec<(usize, Box<[u8]>, bool)> {
        let table = self.table.lock();
        let (queues, lookouts) = (table.queues.values(), table.lookouts.values());
        queues
            .map(|queue| (queue.database, queue.key.clone(), queue.or_absent > 0))
            .chain(lookouts.map(|it| (it.database, it.key.clone(), false)))
            .collect()
    }
}

impl StandbyTable {
    fn arrive(&mut self, now_ms: i64) -> i64 {
        self.last_arrival_ms = (self.last_arrival_ms + 1).clamp(now_ms, now_ms + MAX_LEAD_MS);
        self.last_arrival_ms
    }

    fn summon_all(&mut self) {
        self.requests.values_mut().for_each(StandbyRequest::summon);
        self.notify_lookouts(None);
    }

    /// Notifies the lookouts of the keys with these hashes, or of all keys.
    fn notify_lookouts(&self, hashes: Option<&[u64]>) {
        let Some(hashes) = hashes.filter(|_| !self.lookouts.is_empty()) else {
            return self
                .lookouts
                .values()
                .for_each(|it| it.changed.notify_one());
        };
        for &hash in hashes {
            let lookouts = self.lookouts.range((hash, 0)..=(hash, u64::MAX));
            lookouts.for_each(|(_, it)| it.changed.notify_one());
        }
    }

    fn is_in_use(&self) -> bool {
        !self.requests.is_empty() || !self.lookouts.is_empty()
    }

    /// Summons the first requests of a key that can use up a supply. Adds them to `numbers`, and
    /// also those before them that are on their way for other writes.
    fn summon_for(&mut self, hash: u64, supply: Supply, numbers: &mut BTreeSet<u64>) {
        let Some(queue) = self.queues.get(&hash) else {
            return;
        };
        let (kind, mut left) = match supply {
            Supply::Elements(kind, count) => (Some(kind), count),
            Supply::Nothing | Supply::Unknown => (None, usize::MAX),
        };
        for number in &queue.numbers {
            let request = self.requests.get_mut(number).expect("it is queued");
            if left == 0 {
                return;
            }
            if kind.is_none_or(|kind| kind == request.kind) {
                left -= usize::from(request.summons.is_none());
                request.summon();
                numbers.insert(*number);
            }
        }
    }

    /// Summons as many requests as the unchecked keys have something for.
    fn check(&mut self, state: &State) {
        self.unchecked.sort_unstable();
        self.unchecked.dedup();
        for hash in self.unchecked.drain(..) {
            let Some(queue) = self.queues.get(&hash) else {
                continue;
            };
            let at = (queue.database, state.time_ms);
            let entry = state.keyspace.get(at.0, &queue.key, at.1);
            let kind = entry.and_then(AwaitedType::of);
            let len = entry.and_then(|entry| Some(entry.value().elements()?.len()));
            let mut left = len.filter(|_| kind.is_some()).unwrap_or(0);
            for number in &queue.numbers {
                if left == 0 && queue.streams == 0 {
                    break;
                }
                let request = self.requests.get_mut(number).expect("it is queued");
                if request.kind == AwaitedType::Stream {
                    let (command, args) = (request.command, request.words.get(0));
                    if request.summons.is_none() && state.would_wait(at, &command, args).is_none() {
                        request.summon();
                    }
                } else if left > 0 && kind == Some(request.kind) {
                    request.summon();
                    left -= 1;
                }
            }
        }
    }
}

impl StandbyRequest {
    /// Wakes the connection, but only once: it would make its request again each time.
    fn summon(&mut self) {
        if self.summons.is_none() {
            self.summons = Some(watch::Sender::new(()));
            self.waker.wake(WakeReason::Again);
        }
    }
}

impl StandbyPlace {
    /// Summons this request.
    pub fn summon(&self) {
        if let Some(request) = self.standby.table.lock().requests.get_mut(&self.number) {
            request.summon();
        }
    }
}

impl Drop for StandbyPlace {
    fn drop(&mut self) {
        let table = &mut *self.standby.table.lock();
        let request = table.requests.remove(&self.number).expect("it was added");
        for hash in request.hashes {
            let queue = table.queues.get_mut(&hash).expect("it is queued");
            queue.numbers.remove(&self.number);
            queue.streams -= usize::from(request.kind == AwaitedType::Stream);
            queue.or_absent -= usize::from(request.or_absent);
            if queue.numbers.is_empty() {
                table.queues.remove(&hash);
            } else if request.summons.is_some() && request.kind != AwaitedType::Stream {
                table.unchecked.push(hash);
            }
        }
        (self.standby.is_in_use).store(table.is_in_use(), Ordering::Release);
    }
}

impl Drop for LookoutPlace {
    fn drop(&mut self) {
        let mut table = self.standby.table.lock();
        table.lookouts.remove(&self.at);
        (self.standby.is_in_use).store(table.is_in_use(), Ordering::Release);
    }
}

impl Summoned {
    /// Whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Waits until each has been answered by the group, or has gone.
    pub async fn arrived(self) {
        for mut summons in self.0 {
            // Nothing is ever sent, so this ends when the sender is dropped.
            let _ = summons.changed().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    #[test]
    fn a_lookout_is_notified_of_the_changes_of_its_key_only() {
        let (standby, mut state) = (Arc::<Standby>::default(), State::empty());
        let changed = Arc::<Notify>::default();
        let place = standby.add_lookout((1, b"a"), changed.clone());
        let mut notifies = |database, key: &[u8]| {
            state.keyspace.awaited.note_set(database, key);
            standby.note_applied(&mut state);
            let context = &mut Context::from_waker(Waker::noop());
            pin!(changed.notified()).poll(context).is_ready()
        };
        // Changes are recorded from the first entry on that finds the table in use.
        assert!(notifies(0, b"b"));
        assert!(!notifies(1, b"b") && !notifies(0, b"a"));
        assert!(notifies(1, b"a"));
        drop(place);
        assert!(!notifies(1, b"a") && !standby.is_in_use());
    }
}
