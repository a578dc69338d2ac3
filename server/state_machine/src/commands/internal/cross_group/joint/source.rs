//! [`ShardSource`]: answers the calls of joint steps from copies of the shards' keys.
//!
//! The copies need no rules. A shard votes against a round while a rule could refuse or delay a write,
//! so what is left of a quota is its bound on the growth within one entry.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::iter::once;
use std::sync::Arc;

use bailiwick_authority::transactions::{CallReply, Key, KeyCall, TimeFloor, TransactionId};
use bailiwick_frame::{Protocol, ReplyRef};
use bailiwick_ids::{Feature, GroupId};
use bailiwick_keyspace::key_maps::MapByKey;
use bailiwick_keyspace::{Entry, Keyspace, NewValue, PageNeeds};

use super::logged_calls::CallLog;
use super::{ShardCalls, WaitingShard};
use crate::commands::internal::cross_group::calls::{CallSource, KeyPlace, Stop, parse_call};
use crate::commands::internal::cross_group::sandbox::Sandbox;
use crate::commands::internal::cross_group::scratch::{add_copy, merge_access};
use crate::commands::internal::limits;
use crate::commands::redis::script::CALL_REPLY_TOO_LONG;
use crate::commands::{CommandError, Counters};
use crate::waiters::{Waiter, WaiterId, WakeOrder};

/// Maximum size of the calls that the shards log for one run.
const MAX_LOGGED_BYTES: usize = 8 << 20;
/// Maximum size of the cold values and pages that one run reads, since the shards wait for that.
const MAX_READ_BYTES: usize = 16 << 20;

pub(super) struct ShardSource<'a> {
    shards: &'a [WaitingShard<'a>],
    /// Gets the hits and misses of the calls that no shard repeats.
    counters: &'a Counters,
    /// The time from which the scripts start.
    floor: TimeFloor,
    /// True if all shards can log which item has made a call.
    pub(super) is_itemized: bool,
    has_undone_script: Cell<bool>,
    copies: RefCell<ShardCopies>,
}

/// What the calls so far have used and done.
struct ShardCopies {
    keys: MapByKey<Key, CopiedKey>,
    /// For each shard; created with its first key.
    sandboxes: Vec<Option<Box<Sandbox>>>,
    logs: Vec<CallLog>,
    logged_bytes: usize,
    /// The pages of the logged calls.
    held: Vec<PageNeeds>,
    read_bytes: usize,
    /// What all calls together may claim, by the tightest quota of their keys.
    max_claim_bytes: u64,
    /// The first shard that the running item has called, and whether it has called another one.
    first_called: Option<usize>,
    is_across: bool,
    /// The serial of the last item.
    serial: usize,
    /// For each shard.
    wake_orders: Vec<WakeOrder>,
    /// The shards in which awaited keys have been written since waiters were last served.
    woken: BTreeSet<usize>,
}

struct CopiedKey {
    shard: usize,
    /// True if a logged call names it.
    is_logged: bool,
}

impl WaitingShard<'_> {
    fn group(&self) -> GroupId {
        self.view.authority.group()
    }

    /// Whether the key is here and not locked, and its feed can tell the items apart.
    fn offers(&self, key: &[u8], is_itemized: bool) -> bool {
        let authority = self.view.authority;
        authority.not_served(key).is_none()
            && authority.homeless(key).is_none()
            && !authority.policies().needs_lone_item(key, is_itemized)
    }

    /// The living entries of a key, with their databases.
    fn entries(&self, key: &[u8]) -> impl Iterator<Item = (usize, &Entry)> {
        let (keyspace, now_ms) = (self.view.keyspace, self.view.now_ms);
        let databases = (0..keyspace.databases()).filter(|it| keyspace.len_of(*it) > 0);
        databases.filter_map(move |it| Some((it, keyspace.get(it, key, now_ms)?)))
    }
}

impl<'a> ShardSource<'a> {
    pub(super) fn new(
        shards: &'a [WaitingShard<'a>],
        counters: &'a Counters,
        floor: TimeFloor,
    ) -> Self {
        let copies = ShardCopies {
            keys: MapByKey::default(),
            sandboxes: shards.iter().map(|_| None).collect(),
            logs: shards.iter().map(|_| CallLog::default()).collect(),
            logged_bytes: 0,
            held: Vec::new(),
            read_bytes: 0,
            max_claim_bytes: u64::MAX,
            first_called: None,
            is_across: false,
            serial: 0,
            wake_orders: shards.iter().map(|_| WakeOrder::default()).collect(),
            woken: BTreeSet::new(),
        };
        Self {
            shards,
            floor,
            is_itemized: shards
                .iter()
                .all(|it| it.level.has(Feature::ITEMIZED_CALLS)),
            counters,
            has_undone_script: Cell::new(false),
            copies: RefCell::new(copies),
        }
    }

    /// Whether the copies have writes that do not count, or that a quota might refuse.
    pub(super) fn has_failed(&self) -> bool {
        let copies = self.copies.borrow();
        let claims = copies
            .sandboxes
            .iter()
            .flatten()
            .map(|it| it.claimed_bytes());
        self.has_undone_script.get() || claims.sum::<u64>() > copies.max_claim_bytes
    }

    /// Ends a command, script or `MULTI`.
    pub(super) fn end_item(&self, id: TransactionId) {
        let copies = &mut *self.copies.borrow_mut();
        copies.serial += 1;
        let is_across = std::mem::take(&mut copies.is_across);
        copies.first_called = None;
        for (log, shard) in copies
            .logs
            .iter_mut()
            .zip(self.shards)
            .filter(|_| self.is_itemized)
        {
            let has_feeds = shard.view.authority.policies().has_feeds();
            log.end_item(copies.serial, (is_across && has_feeds).then_some(id), None);
        }
    }

    /// Serves the waiters of the keys that the items so far have written. The request of each is a call,
    /// and an item of its own.
    pub(super) fn serve_waiters(&self) -> Result<(), Stop> {
        let woken = std::mem::take(&mut self.copies.borrow_mut().woken);
        for at in woken {
            while let Some((id, waiter)) = self.next_waiter(at)? {
                if waiter
                    .used_keys()
                    .any(|key| self.copy(key).ok() != Some(at))
                {
                    return Err(Stop);
                }
                let call = KeyCall {
                    database: waiter.database,
                    is_resp3: waiter.protocol == Protocol::Resp3,
                    words: waiter.request().iter().map(<[u8]>::to_vec).collect(),
                    ..KeyCall::default()
                };
                let reply = self.run(at, call, true)?.reply;
                let copies = &mut *self.copies.borrow_mut();
                let is_null = matches!(&reply[..], b"*-1\r\n" | b"$-1\r\n" | b"_\r\n");
                if !is_null {
                    let order = &mut copies.wake_orders[at];
                    order.skip(id);
                    if let Some((_, destination)) = waiter.moves() {
                        order.touch(waiter.database, destination);
                    }
                }
                (copies.serial, copies.logged_bytes) =
                    (copies.serial + 1, copies.logged_bytes + reply.len());
                copies.logs[at].end_item(copies.serial, None, (!is_null).then_some(id));
            }
        }
        Ok(())
    }

    /// The next waiter of a shard whose request would not simply go on waiting.
    fn next_waiter(&self, at: usize) -> Result<Option<(WaiterId, Arc<Waiter>)>, Stop> {
        let (shard, copies) = (&self.shards[at], &mut *self.copies.borrow_mut());
        let sandbox = copies.sandboxes[at].as_mut().filter(|_| self.is_itemized);
        let (sandbox, order) = (sandbox.ok_or(Stop)?, &mut copies.wake_orders[at]);
        let now_ms = shard.view.now_ms;
        while let Some((id, waiter)) = order.next(&mut sandbox.keyspace, shard.waiters, now_ms) {
            let is_copied = |key| copies.keys.contains_key(key);
            if !waiter.is_lookout()
                && !(waiter.used_keys().all(is_copied) && sandbox.would_wait(&waiter, now_ms))
            {
                return Ok(Some((id, waiter)));
            }
        }
        Ok(None)
    }

    /// Makes a call in the shard with this index. It is logged unless its only effect is its reply,
    /// and that is not `for_waiter`.
    fn run(&self, at: usize, call: KeyCall, for_waiter: bool) -> Result<CallReply, Stop> {
        let copies = &mut *self.copies.borrow_mut();
        let (shard, sandbox) = (&self.shards[at], copies.sandboxes[at].as_mut().ok_or(Stop)?);
        let (command, request) = parse_call(&call).map_err(|_| Stop)?;
        let args = request.get(0);
        let keys = || command.keys.indexes(args).map(|at| args.arg(at));
        let written = keys().filter(|_| command.is_write() && !for_waiter);
        for key in written {
            // MOVE and COPY write in another database than that of the call.
            for database in shard.waiters.awaiting_databases(key) {
                copies.wake_orders[at].touch(database, key);
                copies.woken.insert(at);
            }
        }
        if call.database >= sandbox.keyspace.databases() {
            return Err(Stop);
        }
        let answer = sandbox.run(&call, (&command, args), shard.view.now_ms);
        // A sandbox has a lower limit for replies than a shard.
        let (answer, mut held) = answer.ok().filter(|it| !is_too_long(&it.0)).ok_or(Stop)?;
        let (hits, misses) = (sandbox.counters.hits.take(), sandbox.counters.misses.take());
        // A miss has a keyspace event.
        if !command.is_write() && !for_waiter && (misses == 0 || !self.counters.key_changes.is_on())
        {
            Counters::add(&self.counters.hits, hits);
            Counters::add(&self.counters.misses, misses);
            return Ok(answer);
        }
        for key in keys() {
            copies.keys.get_mut(key).ok_or(Stop)?.is_logged = true;
        }
        copies.logged_bytes += request.bytes_len();
        held.retain(|it| it.bytes() > 0);
        copies.read_bytes += held.iter().map(PageNeeds::bytes).sum::<usize>();
        if copies.logged_bytes > MAX_LOGGED_BYTES || copies.read_bytes > MAX_READ_BYTES {
            return Err(Stop);
        }
        copies.held.append(&mut held);
        copies.logs[at].add(call, &answer);
        Ok(answer)
    }

    /// The pages that the shards are going to need.
    pub(super) fn take_held(&self) -> Vec<PageNeeds> {
        std::mem::take(&mut self.copies.borrow_mut().held)
    }

    /// Ends a run that counts. The shards are to remember the last time that its scripts have read.
    pub(super) fn take_shares(&self, floor: TimeFloor) -> Vec<ShardCalls> {
        let copies = &mut *self.copies.borrow_mut();
        let mut logged_keys = vec![Vec::new(); self.shards.len()];
        for (key, CopiedKey { shard, is_logged }) in copies.keys.drain() {
            if is_logged {
                logged_keys[shard].push(key);
            } else if let Some(sandbox) = &copies.sandboxes[shard] {
                let shard = &self.shards[shard];
                for found in shard.entries(&key) {
                    merge_access(&sandbox.keyspace, shard.view.keyspace, &shard.clock, found);
                }
            }
        }
        let logs = copies.logs.drain(..).zip(logged_keys).zip(self.shards);
        logs.map(|((log, keys), shard)| log.finish(keys, Some(shard.view.time().told_after(floor))))
            .collect()
    }

    /// Copies a key at its first use, and returns the index of its shard.
    fn copy(&self, key: &[u8]) -> Result<usize, Stop> {
        let copies = &mut *self.copies.borrow_mut();
        if let Some(known) = copies.keys.get(key) {
            return Ok(known.shard);
        }
        let at = self
            .shards
            .iter()
            .position(|it| it.offers(key, self.is_itemized));
        let (at, is_logged) = (at.ok_or(Stop)?, false);
        let shard = &self.shards[at];
        let sandbox = copies.sandboxes[at].get_or_insert_with(|| {
            let mut sandbox = Box::new(Sandbox::new(shard.view.keyspace.empty_like(), shard.level));
            sandbox
                .scripts
                .untell_time(shard.view.time().told_after(self.floor));
            sandbox.clock = shard.clock.clone();
            sandbox
        });
        (sandbox.keyspace.ledger).copy_clocks(&shard.view.keyspace.ledger, once(key));
        if let Some(bytes) = limits::max_claim_bytes(shard.view.authority, key) {
            copies.max_claim_bytes = copies.max_claim_bytes.min(bytes);
        }
        for (database, entry) in shard.entries(key) {
            let unread = entry.cold_value().filter(|it| !it.is_loaded());
            copies.read_bytes += unread.map_or(0, |it| it.locator().bytes as usize);
            if copies.read_bytes > MAX_READ_BYTES || entry.load().is_err() {
                return Err(Stop);
            }
            let value = NewValue::Same(entry);
            add_copy(
                &mut sandbox.keyspace,
                (database, entry),
                value,
                entry.access(),
            );
        }
        let copied = CopiedKey {
            shard: at,
            is_logged,
        };
        copies.keys.insert(key.into(), copied);
        Ok(at)
    }
}

impl CallSource for ShardSource<'_> {
    fn place(&self, key: &[u8], _: &mut Keyspace) -> Result<KeyPlace, Stop> {
        Ok(KeyPlace::Called(self.shards[self.copy(key)?].group()))
    }

    fn call(&self, group: GroupId, call: KeyCall) -> Result<CallReply, Stop> {
        let at = self.shards.iter().position(|it| it.group() == group);
        let (at, mut copies) = (at.ok_or(Stop)?, self.copies.borrow_mut());
        let is_elsewhere = *copies.first_called.get_or_insert(at) != at;
        copies.is_across |= is_elsewhere;
        drop(copies);
        self.run(at, call, false)
    }

    fn needs_values(&self, _: &[&[u8]]) -> Stop {
        Stop
    }

    fn listing(&self, _: usize, _: &[u8]) -> Result<(Vec<GroupId>, u64), Stop> {
        Err(Stop)
    }

    fn mark(&self) -> usize {
        0
    }

    fn rewind(&self, _: usize) {
        self.has_undone_script.set(true);
    }

    fn undone(&self, _: usize, _: &CommandError) {
        self.has_undone_script.set(true);
    }
}

fn is_too_long(answer: &CallReply) -> bool {
    ReplyRef::error(&answer.reply)
        .is_some_and(|it| it == CALL_REPLY_TOO_LONG.to_string().as_bytes())
}
