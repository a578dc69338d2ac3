//! The clients of this node that use client-side caching, and the keys that each has read.
//!
//! **Invariant: without an invalidation, a client can trust its copies.** After a value has
//! changed, a client is behind only for as long as it takes to apply the write here and to send the
//! invalidation; none is ever missed. This holds because:
//!
//! * A key is remembered before it is read. A write that the read did not see is applied later and
//!   finds the key remembered. Its invalidation comes after the reply, or is repeated after it
//!   (`connection::pushes::track`). A write that the read did see may cause an invalidation as
//!   well, which costs the copy and nothing else.
//! * Each write to a group that this node is a member of is applied here, or skipped by a
//!   checkpoint, after which all copies of that group's keys are invalidated. The same happens when
//!   the group has no linked leader, and when keys begin to leave the group.
//! * For other groups, a member reports the writes (`watching`), and the same applies to that
//!   member.
//!
//! **NOLOOP.** A client that does not want invalidations for its own changes is an [`Author`]. Its
//! number travels with its requests: in memory to the groups of its node, in the log to others. It
//! gets no invalidation for its own change, *and stays among the readers of the key*: its copy may
//! come from a read after the write, and must be invalidated by the next change. (Redis forgets the
//! reader.) If the client receives `-UNCERTAIN` for a request, that request may still be executed
//! at any later time, after the client has read the key again. So the client then gets a new number
//! ([`Tracking::doubt`]), and what it did under the old one is treated like others' changes.
//!
//! Copies that end with a connection need no invalidation. A client that reads its invalidations
//! too slowly is disconnected. When there are more keys than `tracking-table-max-keys`, some are
//! invalidated.
//!
//! Invariants: `items` is the sum of the readers of all keys; a prefix has at least one client.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use arc_swap::ArcSwap;
use bailiwick_group::proposal::Target;
use bailiwick_keyspace::slot_range::covers;
use bailiwick_replication::GroupId;
use bailiwick_settings::config::OutputBufferLimits;
use bailiwick_state_machine::author::Author;
use bailiwick_state_machine::commands::key_change::{ChangeKind, KeyChange};
use parking_lot::Mutex;

use super::former_readers::{FormerReaders, Readers};
use super::invalidation::{OwnWrites, Tracked};
use super::recent_changes::{ChangeNumber, RecentChanges};
use crate::clients::{Client, Clients};

/// Divisor for the keys of a full table that are invalidated in addition to its excess.
const GIVEN_UP_SHARE: usize = 64;
/// Number of items, with those of former readers, from which on the table is swept.
const MIN_SWEPT_ITEMS: usize = 4096;

/// Mode of client-side caching: `CLIENT TRACKING ON`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mode {
    /// Client that receives the invalidations instead.
    pub redirect: Option<u64>,
    /// True if it receives invalidations of all keys with its prefixes.
    pub broadcast: bool,
    /// True if only keys read after CLIENT CACHING YES are remembered.
    pub opt_in: bool,
    /// True if keys read after CLIENT CACHING NO are not remembered.
    pub opt_out: bool,
    /// True if it gets no invalidations for its own changes.
    pub no_loop: bool,
    /// Prefixes for `broadcast`.
    pub prefixes: BTreeSet<Box<[u8]>>,
    /// True if CLIENT CACHING applies to the next command.
    pub caching: bool,
}

impl Mode {
    /// Whether the keys of the next read are to be remembered.
    #[must_use]
    pub fn remembers(&self) -> bool {
        !self.broadcast && (!self.opt_in || self.caching) && (!self.opt_out || !self.caching)
    }
}

/// The clients with client-side caching, and the keys that they have read.
pub struct Tracking {
    clients: Arc<Clients>,
    limits: Arc<ArcSwap<OutputBufferLimits>>,
    active: AtomicUsize,
    max_keys: AtomicUsize,
    incarnation: Mutex<Option<(u32, u64)>>,
    /// The last number given to an author.
    last_author: AtomicU64,
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    clients: BTreeMap<u64, Tracked>,
    keys: HashMap<Box<[u8]>, Readers>,
    prefixes: BTreeMap<Box<[u8]>, BTreeSet<u64>>,
    items: usize,
    recent: RecentChanges,
    former: FormerReaders,
    items_after_sweep: usize,
}

impl Table {
    /// Removes the readers that have left, which would pile up at keys that never change. It waits until
    /// the table has doubled, because writes wait for it.
    fn sweep_if_due(&mut self) {
        if self.items + self.former.items() < (2 * self.items_after_sweep).max(MIN_SWEPT_ITEMS) {
            return;
        }
        let is_needed = |readers: &mut Readers| {
            readers.clients.retain(|it| self.clients.contains_key(it));
            !readers.clients.is_empty()
        };
        self.keys.retain(|_, readers| is_needed(readers));
        self.former.retain(is_needed);
        self.items = self.keys.values().map(|it| it.clients.len()).sum();
        self.items_after_sweep = self.items + self.former.items();
    }

    /// Makes the former readers of a key readers again.
    fn restore_former(&mut self, key: &[u8]) {
        if let Some((key, Readers { target, clients })) = self.former.take(key) {
            let readers = self.keys.entry(key).or_insert_with(|| Readers {
                target,
                clients: BTreeSet::new(),
            });
            for client in clients {
                self.items += usize::from(readers.clients.insert(client));
            }
        }
    }
}

/// Counts for INFO.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Clients with client-side caching.
    pub clients: usize,
    /// Keys that are remembered.
    pub keys: usize,
    /// Pairs of a remembered key and a client.
    pub items: usize,
    /// Prefixes of clients in broadcast mode.
    pub prefixes: usize,
}

impl Tracking {
    pub(super) fn new(clients: Arc<Clients>, limits: Arc<ArcSwap<OutputBufferLimits>>) -> Self {
        Self {
            clients,
            limits,
            active: AtomicUsize::new(0),
            max_keys: AtomicUsize::new(0),
            incarnation: Mutex::default(),
            last_author: AtomicU64::new(0),
            table: Mutex::default(),
        }
    }

    pub(super) fn set_incarnation(&self, node: u32, incarnation: u64) {
        *self.incarnation.lock() = Some((node, incarnation));
    }

    /// Changes the maximum number of remembered keys, and invalidates the excess.
    pub(super) fn set_max_keys(&self, max_keys: usize) {
        self.max_keys.store(max_keys, Ordering::Relaxed);
        self.give_up_excess(&mut self.table.lock());
    }

    /// Whether any client uses client-side caching.
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.active.load(Ordering::Relaxed) > 0
    }

    /// Whether any client receives invalidations of keys that it has not read.
    #[must_use]
    pub fn broadcasts(&self) -> bool {
        self.is_active() && !self.table.lock().prefixes.is_empty()
    }

    /// Returns counts for INFO.
    #[must_use]
    pub fn counts(&self) -> Counts {
        let table = self.table.lock();
        Counts {
            clients: table.clients.len(),
            keys: table.keys.len(),
            items: table.items,
            prefixes: table.prefixes.len(),
        }
    }

    /// Switches client-side caching on for a client, or changes its mode.
    pub fn enable(&self, client: &Arc<Client>, mode: &Mode) {
        let mut guard = self.table.lock();
        let table = &mut *guard;
        let tracked = Tracked::new(client, mode);
        if mode.no_loop {
            self.number(client);
        } else {
            client.author.store(0, Ordering::Relaxed);
        }
        table.clients.insert(client.id, tracked);
        for prefix in &mode.prefixes {
            let clients = table.prefixes.entry(prefix.clone()).or_default();
            clients.insert(client.id);
        }
        self.active.store(table.clients.len(), Ordering::Relaxed);
    }

    /// Switches client-side caching off for a client.
    pub fn disable(&self, client: u64) {
        if !self.is_active() {
            return;
        }
        let mut table = self.table.lock();
        if let Some(tracked) = table.clients.remove(&client) {
            tracked.client.author.store(0, Ordering::Relaxed);
            table.sweep_if_due();
        }
        table.prefixes.retain(|_, clients| {
            clients.remove(&client);
            !clients.is_empty()
        });

        if table.clients.is_empty() {
            *table = Table::default();
        }
        self.active.store(table.clients.len(), Ordering::Relaxed);
    }

    /// Gives the author's client a new number, because it cannot know what was done under this one.
    /// Changes under the old number now cause invalidations for it.
    pub fn doubt(&self, author: u64) {
        let table = self.table.lock();
        let mut clients = table.clients.values().map(|tracked| &tracked.client);
        if let Some(client) = clients.find(|client| author > 0 && client.author() == author) {
            self.number(client);
        }
    }

    /// Gives a client a new number as an author.
    fn number(&self, client: &Client) {
        let number = self.last_author.fetch_add(1, Ordering::Relaxed) + 1;
        client.author.store(number, Ordering::Relaxed);
    }

    /// Returns the number by which this node knows an author; 0 for authors of other nodes or
    /// earlier runs.
    fn number_of(&self, author: Author) -> u64 {
        let is_ours = *self.incarnation.lock() == Some((author.node, author.incarnation));
        if is_ours { author.number } else { 0 }
    }

    /// Remembers keys that a client is about to read.
    pub(super) fn remember(&self, client: u64, target: impl Into<Target>, keys: &[&[u8]]) {
        let target = target.into();
        let mut guard = self.table.lock();
        let table = &mut *guard;
        if !table.clients.contains_key(&client) {
            // It has switched tracking off, or disconnected, while its script ran.
            return;
        }
        for key in keys {
            if table
                .keys
                .get(*key)
                .is_some_and(|readers| readers.target != target)
            {
                // The key has moved to another group, and copies from the former one may be out of
                // date.
                self.warn_readers(table, key);
            }

            table.former.remove(key, client);
            let readers = table.keys.entry((*key).into());
            let readers = readers.or_insert_with(|| Readers {
                target,
                clients: BTreeSet::new(),
            });
            table.items += usize::from(readers.clients.insert(client));
        }
        self.give_up_excess(table);
    }

    fn give_up_excess(&self, table: &mut Table) {
        let max_keys = self.max_keys.load(Ordering::Relaxed);
        if max_keys > 0 {
            let room = max_keys.saturating_sub(table.keys.len());
            table.former.truncate(room);
        }
        if max_keys > 0 && table.keys.len() > max_keys {
            // Iterating has to pass the slots of removed keys, so it is done seldom, for many keys
            // at once.
            let excess = table.keys.len() - max_keys + max_keys / GIVEN_UP_SHARE;
            let given_up: Vec<Box<[u8]>> = table.keys.keys().take(excess).cloned().collect();
            given_up
                .iter()
                .for_each(|key| self.tell_readers(table, key, 0));
        }
    }

    /// Notes that a client's request begins to wait. Returns the last change before it.
    pub fn begin_request(&self, client: u64, own_writes: OwnWrites) -> ChangeNumber {
        let mut table = self.table.lock();
        if let Some(tracked) = table.clients.get_mut(&client) {
            tracked.own_writes.replace(own_writes);
            tracked.turn = None;
        }
        table.recent.last()
    }

    /// Notes that a local replica begins a client's request, which sees all changes so far.
    pub(super) fn note_turn(&self, client: u64, group: GroupId) {
        let table = &mut *self.table.lock();
        if let Some(tracked) = table.clients.get_mut(&client) {
            tracked.turn.get_or_insert((group, table.recent.last()));
        }
    }

    /// Remembers a key again if it was invalidated only before the client's request read it. False
    /// if the value in the reply may be out of date.
    #[must_use]
    pub fn renew(&self, client: u64, key: &[u8]) -> bool {
        let turn = self
            .table
            .lock()
            .clients
            .get(&client)
            .and_then(|it| it.turn);
        let Some((group, since)) = turn.filter(|(_, since)| !self.may_have_changed(key, *since))
        else {
            return false;
        };
        self.remember(client, group, &[key]);
        !self.may_have_changed(key, since)
    }

    /// Sends the invalidations of the keys that a client's request writes.
    pub fn release_own_writes(&self, client: u64) {
        if let Some(tracked) = self.table.lock().clients.get(&client) {
            tracked.release(&self.clients, &self.limits.load());
        }
    }

    /// Whether a client would get an invalidation if this key changed.
    #[must_use]
    pub fn would_invalidate(&self, client: u64, key: &[u8]) -> bool {
        let table = self.table.lock();
        match table.clients.get(&client) {
            Some(tracked) if tracked.broadcast => table
                .prefixes
                .iter()
                .any(|(prefix, clients)| key.starts_with(prefix) && clients.contains(&client)),
            Some(_) => table
                .keys
                .get(key)
                .is_some_and(|it| it.clients.contains(&client)),
            None => false,
        }
    }

    /// Whether a key may have changed since [`Tracking::begin_request`].
    #[must_use]
    pub fn may_have_changed(&self, key: &[u8], since: ChangeNumber) -> bool {
        self.table.lock().recent.may_have_changed(key, since)
    }

    /// Has a client told of the next write to a key, although its copy was invalidated.
    pub fn add_former(&self, client: u64, target: Target, key: &[u8]) {
        let table = &mut *self.table.lock();
        table.former.add(key, target, [client]);
        self.give_up_excess(table);
    }

    /// Returns some of the groups whose writes former readers need; over time, all.
    pub(super) fn locate_former(
        &self,
        group_of: impl Fn(&[u8]) -> Option<GroupId>,
    ) -> BTreeSet<GroupId> {
        self.table.lock().former.locate(group_of)
    }

    /// Invalidates a key for one client, whether it has read the key or not.
    pub fn invalidate(&self, client: u64, key: &[u8]) {
        let table = self.table.lock();
        if let Some(tracked) = table.clients.get(&client) {
            self.send(tracked, Some(&[key]));
        }
    }

    /// Invalidates all keys for one client.
    pub fn invalidate_all_of(&self, client: u64) {
        let table = self.table.lock();
        if let Some(tracked) = table.clients.get(&client) {
            self.send(tracked, None);
        }
    }

    /// Sends the invalidations for changes of a group's keys.
    pub(super) fn touched(&self, group: GroupId, key_changes: &[KeyChange]) {
        if self.is_active() {
            self.tell_changes(&mut self.table.lock(), group, key_changes);
        }
    }

    fn tell_changes(&self, table: &mut Table, group: GroupId, key_changes: &[KeyChange]) {
        for change in key_changes {
            match change.what {
                ChangeKind::Missed | ChangeKind::Announced => {}
                ChangeKind::Cleared => self.tell_all(table),
                ChangeKind::HandedOut => {
                    let is_meant =
                        |key: &[u8], of| of == Target::Group(group) && covers(&change.key, key);
                    self.give_up(table, is_meant);
                }
                _ => {
                    table.recent.note_key(&change.key);
                    let author = self.number_of(change.author);
                    self.tell_readers(table, &change.key, author);
                }
            }
        }
        self.broadcast(table, key_changes);
    }

    /// Like [`Tracking::touched`], for changes that replies may have shown already. The readers of
    /// these keys become former readers.
    pub(super) fn touched_late(&self, group: GroupId, key_changes: &[KeyChange]) {
        let table = &mut *self.table.lock();
        let keys = BTreeSet::from_iter(key_changes.iter().map(|change| &*change.key));
        let readers = Vec::from_iter(
            keys.into_iter()
                .filter_map(|key| Some((key, table.keys.get(key)?.clients.clone()))),
        );
        self.tell_changes(table, group, key_changes);
        for (key, clients) in readers {
            table.former.add(key, group.into(), clients);
        }
        self.give_up_excess(table);
    }

    /// Invalidates all keys of a group, because some of its writes may have been missed.
    pub(super) fn forget_group(&self, group: GroupId) {
        if !self.is_active() {
            return;
        }
        let mut table = self.table.lock();
        let former = table
            .former
            .keys()
            .iter()
            .filter(|(_, it)| it.target == Target::Group(group));
        for key in Vec::from_iter(former.map(|(key, _)| key.clone())) {
            table.restore_former(&key);
        }
        self.give_up(&mut table, |_, of| of == Target::Group(group));
        let broadcast = table.clients.values().filter(|tracked| tracked.broadcast);
        broadcast.for_each(|tracked| self.send(tracked, None));
    }

    /// Invalidates the keys for which `is_meant` holds, given the key and its group.
    fn give_up(&self, table: &mut Table, is_meant: impl Fn(&[u8], Target) -> bool) {
        table.recent.note_gap();
        let meant = table.keys.iter();
        let meant = meant.filter(|(key, readers)| is_meant(key, readers.target));
        let mut keys: Vec<Box<[u8]>> = meant.map(|(key, _)| key.clone()).collect();
        keys.sort_unstable();
        keys.iter().for_each(|key| self.warn_readers(table, key));
    }

    /// Invalidates a key that is not known to have changed. Its readers become former readers.
    fn warn_readers(&self, table: &mut Table, key: &[u8]) {
        table.restore_former(key);
        if let Some(mut readers) = table.keys.remove(key) {
            table.items -= readers.clients.len();
            readers
                .clients
                .retain(|id| table.clients.get(id).is_some_and(|it| !it.broadcast));
            for id in &readers.clients {
                self.send(&table.clients[id], Some(&[key]));
            }
            if !readers.clients.is_empty() {
                table.former.add(key, readers.target, readers.clients);
            }
        }
    }

    /// Invalidates a key for its readers, except for `author`, who made the change and remains a
    /// reader.
    fn tell_readers(&self, table: &mut Table, key: &[u8], author: u64) {
        table.restore_former(key);
        let Some(readers) = table.keys.get_mut(key) else {
            return;
        };
        let clients = &table.clients;
        let is_told = |id: &u64| {
            let tracked = clients.get(id);
            tracked.is_none_or(|tracked| author == 0 || tracked.client.author() != author)
        };
        let told: Vec<u64> = readers.clients.iter().copied().filter(is_told).collect();
        for id in &told {
            readers.clients.remove(id);
        }
        table.items -= told.len();
        if readers.clients.is_empty() {
            table.keys.remove(key);
        }
        let tracked = told.iter().filter_map(|id| clients.get(id));
        for tracked in tracked.filter(|tracked| !tracked.broadcast) {
            self.send(tracked, Some(&[key]));
        }
    }

    /// Invalidates all keys for all clients.
    fn tell_all(&self, table: &mut Table) {
        table.recent.note_gap();
        table.keys.clear();
        table.former = FormerReaders::default();
        table.items = 0;
        table
            .clients
            .values()
            .for_each(|tracked| self.send(tracked, None));
    }

    fn broadcast(&self, table: &Table, key_changes: &[KeyChange]) {
        for (prefix, clients) in &table.prefixes {
            let mut changed: BTreeMap<&[u8], u64> = BTreeMap::new();
            for change in key_changes {
                let is_key = !matches!(
                    change.what,
                    ChangeKind::Missed
                        | ChangeKind::Announced
                        | ChangeKind::Cleared
                        | ChangeKind::HandedOut
                );
                if is_key && change.key.starts_with(prefix) {
                    // The last author has the current value; everybody else is behind.
                    changed.insert(&change.key, self.number_of(change.author));
                }
            }
            for tracked in clients.iter().filter_map(|id| table.clients.get(id)) {
                let is_told = |author: u64| author == 0 || author != tracked.client.author();
                let keys = changed.iter().filter(|(_, author)| is_told(**author));
                let keys: Vec<&[u8]> = keys.map(|(key, _)| *key).collect();
                if !keys.is_empty() {
                    self.send(tracked, Some(&keys));
                }
            }
        }
    }

    fn send(&self, tracked: &Tracked, keys: Option<&[&[u8]]>) {
        tracked.tell(keys, &self.clients, &self.limits.load());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: GroupId = GroupId(1);
    const ME: Author = Author {
        node: 3,
        incarnation: 9,
        number: 0,
    };

    struct World {
        tracking: Tracking,
        client: Arc<Client>,
    }

    fn world(mode: &Mode) -> World {
        let clients = Arc::new(Clients::default());
        let tracking = Tracking::new(clients.clone(), Arc::default());
        tracking.set_incarnation(ME.node, ME.incarnation);
        let client = Client::new(1, String::new(), String::new(), 0, 0);
        client.protocol.store(3, Ordering::Relaxed);
        let client = Arc::new(client);
        assert!(clients.add(client.clone(), 10));
        tracking.enable(&client, mode);
        World { tracking, client }
    }

    impl World {
        fn told(&self) -> String {
            let mut out = Vec::new();
            self.client.push_queue.take(&mut out, usize::MAX);
            let told = String::from_utf8_lossy(&out).replace("\r\n", " ");
            told.replace(">2 $10 invalidate ", ">")
                .trim_end()
                .to_owned()
        }

        fn change(&self, key: &str, what: ChangeKind) {
            self.change_by(key, what, &[Author::default()]);
        }

        /// Returns the client as the author of its changes.
        fn me(&self) -> Author {
            let number = self.client.author();
            Author { number, ..ME }
        }

        /// Changes a key once for each of these authors, in one report.
        fn change_by(&self, key: &str, what: ChangeKind, authors: &[Author]) {
            let key_changes = authors.iter().map(|&author| KeyChange {
                database: 0,
                key: key.as_bytes().into(),
                what,
                event: None,
                author,
            });
            self.tracking
                .touched(GROUP, &key_changes.collect::<Vec<_>>());
        }
    }

    const CHANGED: ChangeKind = ChangeKind::Changed {
        is_new: false,
        expires: false,
    };

    #[test]
    fn a_reader_is_told_once_of_each_read() {
        let world = world(&Mode::default());
        world.tracking.remember(1, GROUP, &[b"a", b"b"]);
        world.change("a", CHANGED);
        assert_eq!(world.told(), ">*1 $1 a");
        world.change("a", CHANGED);
        assert_eq!(world.told(), "");
        assert_eq!(world.tracking.counts().items, 1);
    }

    #[test]
    fn after_a_late_report_a_reader_is_told_of_one_more_change() {
        let world = world(&Mode::default());
        world.tracking.remember(1, GROUP, &[b"a"]);
        let changes = [KeyChange {
            database: 0,
            key: b"a"[..].into(),
            what: CHANGED,
            event: None,
            author: Author::default(),
        }];
        for told in [">*1 $1 a", ">*1 $1 a", ""] {
            world.tracking.touched_late(GROUP, &changes);
            assert_eq!(world.told(), told);
        }
    }

    #[test]
    fn former_readers_that_have_left_do_not_pile_up() {
        let world = world(&Mode::default());
        world.tracking.add_former(1, GROUP.into(), b"0");
        for id in 2..100 {
            let client = Arc::new(Client::new(id, String::new(), String::new(), 0, 0));
            world.tracking.enable(&client, &Mode::default());
            for key in (0..100).map(|it: u32| it.to_string()) {
                world.tracking.add_former(id, GROUP.into(), key.as_bytes());
            }
            world.tracking.disable(id);
            let table = world.tracking.table.lock();
            let items: usize = table
                .former
                .keys()
                .values()
                .map(|it| it.clients.len())
                .sum();
            assert!(items < MIN_SWEPT_ITEMS, "{items}");
            assert_eq!(items, table.former.items());
        }
        world.change("0", CHANGED);
        assert_eq!(world.told(), ">*1 $1 0");
        world.tracking.add_former(1, GROUP.into(), b"1");
        world.tracking.remember(1, GROUP, &[b"1"]);
        world.tracking.set_max_keys(1);
        assert_eq!(world.tracking.table.lock().former.items(), 0);
    }

    #[test]
    fn a_key_is_renewed_only_if_the_read_has_seen_its_last_change() {
        let world = world(&Mode::default());
        world.change("a", CHANGED);
        assert!(!world.tracking.renew(1, b"a"));
        world.tracking.note_turn(1, GROUP);
        world.change("b", CHANGED);
        assert!(world.tracking.renew(1, b"a") && !world.tracking.renew(1, b"b"));
        world.change("a", CHANGED);
        assert_eq!(world.told(), ">*1 $1 a");
    }

    #[test]
    fn what_leaves_a_group_is_given_up() {
        let world = world(&Mode::default());
        world
            .tracking
            .remember(1, GROUP, &[b"eu:a", b"eu:b", b"us:a"]);
        world.tracking.remember(1, GroupId(2), &[b"eu:c"]);
        world.change("eu:", ChangeKind::HandedOut);
        assert_eq!(world.told(), ">*1 $4 eu:a >*1 $4 eu:b");
        world.tracking.forget_group(GroupId(2));
        assert_eq!(world.told(), ">*1 $4 eu:c");
        for told in [">*1 $4 eu:a >*1 $4 eu:c", ""] {
            world.change("eu:a", CHANGED);
            world.change("eu:c", CHANGED);
            assert_eq!(world.told(), told, "only the next write is reported");
        }
        assert_eq!(world.tracking.counts().keys, 1);
    }

    #[test]
    fn a_full_table_gives_keys_up() {
        let world = world(&Mode::default());
        world.tracking.set_max_keys(2);
        world.tracking.remember(1, GROUP, &[b"a", b"b", b"c"]);
        assert_eq!(world.tracking.counts().keys, 2);
        assert_eq!(world.told().matches('>').count(), 1);
        world.tracking.set_max_keys(1);
        assert_eq!(world.tracking.counts().keys, 1);
        assert_eq!(world.told().matches('>').count(), 1);
    }

    #[test]
    fn a_full_table_makes_room_for_many_keys_at_once() {
        let world = world(&Mode::default());
        world.tracking.set_max_keys(128);
        let names: Vec<String> = (0..129).map(|n| format!("key:{n}")).collect();
        for name in &names {
            world.tracking.remember(1, GROUP, &[name.as_bytes()]);
        }
        assert_eq!(world.tracking.counts().keys, 126);
        assert_eq!(world.told().matches('>').count(), 3);
    }

    #[test]
    fn broadcasting_tells_of_all_keys_with_a_prefix_at_once() {
        let mode = Mode {
            broadcast: true,
            no_loop: true,
            prefixes: [Box::from(&b"x"[..])].into(),
            ..Mode::default()
        };
        let world = world(&mode);
        world.change("a", CHANGED);
        world.change_by("x1", CHANGED, &[world.me()]);
        assert_eq!(world.told(), "", "another prefix, and its own doing");
        world.change("x1", CHANGED);
        assert_eq!(world.told(), ">*1 $2 x1");
        world.change_by("x1", CHANGED, &[world.me(), ME]);
        assert_eq!(world.told(), ">*1 $2 x1", "another one wrote after it");
        world.change_by("x1", CHANGED, &[ME, world.me()]);
        assert_eq!(world.told(), "", "it wrote last, and knows what");
        world.tracking.forget_group(GROUP);
        assert_eq!(world.told(), ">_");
        world.change("", ChangeKind::Cleared);
        assert_eq!(world.told(), ">_");
    }

    #[test]
    fn whoever_is_not_told_of_its_own_change_is_told_of_the_next_one_by_another() {
        let mode = Mode {
            no_loop: true,
            ..Mode::default()
        };
        let world = world(&mode);
        world.tracking.remember(1, GROUP, &[b"a"]);
        world.change_by("a", CHANGED, &[world.me()]);
        assert_eq!(world.told(), "");
        assert_eq!(world.tracking.counts().items, 1);
        world.change("a", CHANGED);
        assert_eq!(world.told(), ">*1 $1 a");
        assert_eq!(world.tracking.counts().keys, 0);
    }

    #[test]
    fn others_with_the_same_number_are_others() {
        let mode = Mode {
            no_loop: true,
            ..Mode::default()
        };
        let world = world(&mode);
        let me = world.me();
        for author in [
            Author { node: 4, ..me },
            Author {
                incarnation: 8,
                ..me
            },
        ] {
            world.tracking.remember(1, GROUP, &[b"a"]);
            world.change_by("a", CHANGED, &[author]);
            assert_eq!(world.told(), ">*1 $1 a");
        }
    }

    #[test]
    fn what_a_client_is_uncertain_about_is_told_to_it() {
        let mode = Mode {
            no_loop: true,
            ..Mode::default()
        };
        let world = world(&mode);
        let before = world.me();
        world.tracking.doubt(before.number);
        world.tracking.remember(1, GROUP, &[b"a"]);
        world.change_by("a", CHANGED, &[world.me()]);
        assert_eq!(world.told(), "");
        world.change_by("a", CHANGED, &[before]);
        assert_eq!(world.told(), ">*1 $1 a");
        world.tracking.disable(1);
        assert_eq!(world.client.author(), 0);
    }

    #[test]
    fn a_redirection_that_leads_nowhere_is_reported() {
        let mode = Mode {
            redirect: Some(99),
            ..Mode::default()
        };
        let world = world(&mode);
        world.tracking.remember(1, GROUP, &[b"a"]);
        world.change("a", CHANGED);
        assert_eq!(world.told(), ">2 $21 tracking-redir-broken :99");
        assert!(world.client.redirect_is_broken.load(Ordering::Relaxed));
    }
}
