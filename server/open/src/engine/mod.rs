//! One open prefix on one node.
//!
//! `requests` brings a request to its coordinator, which collects R copies (`reads`), executes it
//! and waits for W (`writes`). In the background, `handoff` delivers what others are known to lack,
//! `anti_entropy` finds what this node lacks, and `forgetting` drops tombstones.
//! `timekeeping`, `losses` and `limits` keep wrong clocks, emptied nodes and stalled disks
//! harmless.
//!
//! Nodes confirm and count each other's copies only while they have the same epoch, since only then
//! do they agree on the owners.

mod anti_entropy;
mod differences;
mod forgetting;
mod frames;
mod handoff;
mod limits;
mod listing;
mod losses;
mod membership;
mod persistence;
mod reads;
mod requests;
mod survey;
mod timekeeping;
mod traces;
mod writes;

use std::collections::{BTreeMap, VecDeque};

use bailiwick_frame::ErrorCode;
use bailiwick_keyspace::{KeyHash, LOOK_AHEAD};
use bailiwick_runtime::SendWindow;

use crate::clock::Clock;
use crate::config::{Config, NodeId, Now, Options};
use crate::injected_bug::Bug;
use crate::journal::Journal;
use crate::key::Key;
use crate::placement::Placement;
use crate::status::Counters;
use crate::steady_time::SteadyTime;
use crate::store::Store;
use crate::wire::Outbox;
pub use listing::Listing;

/// The error for a write to a sealed prefix. Nothing was done.
const SEALED: &str = "TRYAGAIN the prefix is moving";
/// Nothing was done. Nodes that forward recognize this text, also from other builds.
const TOO_FEW: &str =
    "CLUSTERDOWN too few nodes of the open prefix can be reached; see PREFIX INFO";
const UNCERTAIN: &str =
    "UNCERTAIN too few copies have confirmed the write; it may still take effect";

/// Size from which a batch of keys is sent or written.
const BATCH_BYTES: usize = 256 << 10;
/// Limits the unconfirmed batches between two nodes.
const WINDOW: SendWindow = SendWindow::new(4 * BATCH_BYTES, 64 * BATCH_BYTES);

/// One open prefix on one node. On a node that is no member, it only forwards.
///
/// After any call, take out what has accumulated with [`Engine::drain_replies`],
/// [`Engine::drain_frames`], [`Engine::drain_spans`] and [`Engine::take_journal`].
pub struct Engine {
    config: Config,
    options: Options,
    clock: Clock,
    steady: SteadyTime,
    /// What `steady` shows.
    now: Now,
    timekeeping: timekeeping::Timekeeping,
    /// The wait for the first links counts from here, since reading the files can take long.
    first_tick_ms: Option<u64>,
    next_period_ms: u64,
    /// The time that messages may queue on a congested link.
    allowance_ms: u64,
    placement: Placement,
    store: Store,
    /// Whether copies were lost and are not repaired yet; `None` if no file has told.
    has_lost: Option<bool>,
    unused_counter: u64,
    last_id: u64,
    counters: Counters,
    peers: BTreeMap<NodeId, membership::Peer>,
    report: membership::Report,
    journal: Journal,
    /// What waits for a position of the journal, with its deadline, in order.
    held: VecDeque<(u64, u64, persistence::Held)>,
    refusal: Option<String>,
    /// While the refusal is for a full disk, the position of the journal when it began.
    disk_full_since: Option<u64>,
    /// True if the refusal is not for removals.
    spares_removals: bool,
    outbox: Outbox,
    requests: requests::Requests,
    reads: reads::Reads,
    writes: writes::Writes,
    listings: BTreeMap<u64, listing::Walk>,
    handoff: handoff::Handoff,
    anti_entropy: anti_entropy::AntiEntropy,
    forgetting: forgetting::Forgetting,
    traces: traces::Traces,
}

impl Engine {
    /// An engine without keys, for which no other node is reachable yet.
    pub fn new(config: Config, mut options: Options, now: Now) -> Self {
        let (config, mut outbox) = (config.clamped(), Outbox::default());
        (outbox.header.actor, outbox.header.epoch) = (options.actor, config.epoch);
        if Bug::DotsReused.is_on() {
            options.actor = options.node;
        }
        let mut engine = Self {
            placement: Placement::new(&config, &options),
            store: Store::new(options.range_digits),
            // An answer to an earlier run must not fit a question of this one.
            last_id: crate::key::mix(outbox.header.actor, 0) >> 9,
            steady: SteadyTime::new(now, options.clock_stepped_ms),
            config,
            options,
            clock: Clock::new(now),
            now,
            timekeeping: timekeeping::Timekeeping::default(),
            has_lost: None,
            outbox,
            first_tick_ms: None,
            next_period_ms: 0,
            allowance_ms: 0,
            unused_counter: 0,
            counters: Counters::default(),
            peers: BTreeMap::new(),
            report: membership::Report::default(),
            journal: Journal::default(),
            held: VecDeque::new(),
            refusal: None,
            disk_full_since: None,
            spares_removals: false,
            requests: requests::Requests::default(),
            reads: reads::Reads::default(),
            writes: writes::Writes::default(),
            listings: BTreeMap::new(),
            handoff: handoff::Handoff::default(),
            anti_entropy: anti_entropy::AntiEntropy::default(),
            forgetting: forgetting::Forgetting::default(),
            traces: traces::Traces::default(),
        };
        engine.set_time(now);
        engine.update_report();
        if engine.config.members.len() > 1 {
            engine.await_clocks();
        }
        engine
    }

    /// The settings, with quorums lowered to the number of members if necessary.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// The nodes that keep the copies of a key.
    pub fn owners(&self, key: &[u8]) -> &[NodeId] {
        self.owners_of(&Key::new(0, key, self.config.id))
    }

    /// Brings keys into the processor's cache before their commands are submitted.
    pub fn prefetch(&self, keys: &mut dyn Iterator<Item = &[u8]>) {
        let positions = Vec::from_iter(keys.map(|key| KeyHash::of(key, self.config.id).0));
        for some in positions.chunks(LOOK_AHEAD) {
            self.store.prefetch(some);
        }
    }

    /// An estimate of the memory for keys.
    pub fn memory_bytes(&self) -> u64 {
        self.store.totals.bytes as u64
    }

    /// The number of keys of which this node has a copy, by database.
    pub fn keys_by_database(&self) -> impl Iterator<Item = (u32, u64)> {
        let counts = self.store.keys_by_db.iter();
        counts.filter_map(|(db, keys)| (*keys > 0).then_some((*db, *keys)))
    }

    /// Refuses writes with this error, and takes no copies from other nodes. With
    /// `spares_removals`, removals are still accepted: they are the way to make room.
    pub fn set_refusal(&mut self, error: Option<&str>, spares_removals: bool) {
        self.spares_removals = spares_removals;
        self.refusal = error.map(str::to_owned);
        let is_disk_full = error.map(ErrorCode::of) == Some(ErrorCode::Misconf);
        let since = self.disk_full_since.unwrap_or(self.journal.position);
        self.disk_full_since = is_disk_full.then_some(since);
    }

    /// Changes two of the [`Options`].
    pub fn set_limits(&mut self, request_timeout_ms: u64, transfer_bytes_per_second: u64) {
        self.options.request_timeout_ms = request_timeout_ms;
        self.options.transfer_bytes_per_second = transfer_bytes_per_second;
    }

    /// Sets the time that messages may queue on a congested link. Answers are awaited this much
    /// longer.
    pub fn set_allowance(&mut self, allowance_ms: u64) {
        self.allowance_ms = allowance_ms;
    }

    /// Sets the time, and does background work. To be called several times a period.
    pub fn tick(&mut self, now: Now) {
        self.set_time(now);
        self.first_tick_ms.get_or_insert(now.steady_ms);
        if now.steady_ms >= self.next_period_ms {
            self.next_period_ms = self.after_periods(1);
            self.keep_time();
            self.watch_disk();
            self.expire_forwards();
            self.expire_held();
            self.retry_reads();
            self.retry_writes();
            self.retry_listings();
            self.review_handoff();
            self.scrub();
            self.send_heartbeats();
        }
        if self.config.has(self.me()) {
            self.hand_over();
            self.drive_anti_entropy();
            self.drive_forgetting();
        }
        self.pump();
    }

    /// The digest of this node's copy of a key; 0 if it has not even a tombstone.
    pub fn digest(&self, db: u32, key: &[u8]) -> u64 {
        self.store.digest_of(&Key::new(db, key, self.config.id))
    }

    /// For tests: flips a bit in this node's copy of a string, as bad memory would.
    pub fn damage(&mut self, db: u32, key: &[u8]) {
        let key = Key::new(db, key, self.config.id);
        self.store.update(&key, |entry| entry.state.damage());
    }

    fn me(&self) -> NodeId {
        self.options.node
    }

    fn owners_of(&self, key: &Key) -> &[NodeId] {
        self.placement.owners(self.store.range_of(key))
    }

    fn new_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn after_periods(&self, periods: u64) -> u64 {
        self.now.steady_ms + periods * self.options.period_ms
    }

    /// The time for a retransmission: after some periods, or later if answers take longer.
    fn retry_at_ms(&self, periods: u64) -> u64 {
        let wait_ms = (2 * self.timekeeping.round_trip_ms).min(self.options.request_timeout_ms / 4);
        self.after_periods(periods)
            .max(self.now.steady_ms + wait_ms)
    }

    fn deadline_ms(&self) -> u64 {
        self.now
            .steady_ms
            .saturating_add(self.options.request_timeout_ms)
    }

    fn is_due(&self, time_ms: u64) -> bool {
        self.now.steady_ms >= time_ms
    }

    /// The time by which answers of other nodes are late. It lags while a link is congested.
    fn timeout_clock_ms(&self) -> u64 {
        self.now.steady_ms.saturating_sub(self.allowance_ms)
    }

    fn is_overdue(&self, time_ms: u64) -> bool {
        self.timeout_clock_ms() >= time_ms
    }
}

/// Removes the entries that pass a test, and returns their values in order.
fn take_where<T>(map: &mut BTreeMap<u64, T>, test: impl Fn(&T) -> bool) -> Vec<T> {
    let ids: Vec<u64> = map.iter().filter(|it| test(it.1)).map(|it| *it.0).collect();
    ids.iter().filter_map(|id| map.remove(id)).collect()
}
