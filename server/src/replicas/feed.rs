//! The stream of changes under one replication ID, and the positions of its replicas.
//!
//! All replicas read from the same backlog. Writers never wait for a replica: one that falls too
//! far behind is disconnected.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bailiwick_authority::authority::Share;
use bailiwick_cluster::routing::listing::{ListingVerdict, judge};
use bailiwick_frame::put_request;
use bailiwick_replication::GroupId;
use bailiwick_settings::config::{BufferLimit, Settings};
use bailiwick_state_machine::commands::effects::EntryEffects;
use bailiwick_state_machine::state::EffectSink;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::ReplicaProgress;
use super::backlog::Backlog;
use super::move_order::MoveOrder;

/// Limit of a replica's unsent bytes if `client-output-buffer-limit` has none.
const MAX_UNSENT_BYTES: u64 = 4 << 30;

/// The prefixes that each group of a feed serves.
pub(super) type Shares = BTreeMap<GroupId, Share>;

/// A stream of changes.
pub struct ReplicationStream {
    /// The replication ID.
    pub id: String,
    /// True if its groups have all keys between them. It ends when that changes.
    pub(super) has_all_keys: bool,
    state: Mutex<FeedState>,
}

/// Invariants: `backlog.start() <= sent <= backlog.end()` for each cursor; there are no cursors
/// once the feed has ended.
struct FeedState {
    backlog: Backlog,
    cursors: Vec<FeedCursor>,
    shares: Shares,
    moves: MoveOrder,
    selected: Option<usize>,
    /// Offsets after the last change, and after the last request for acknowledgements.
    changed: u64,
    asked: u64,
    /// A replica with a lower offset may be in the middle of a supplement, not of the backlog.
    resumable_from: u64,
    pinged_at: Instant,
    /// When the last replica left, and the offset then.
    left: (Instant, u64),
    backlog_bytes: u64,
    limit: BufferLimit,
    has_ended: bool,
}

struct FeedCursor {
    signals: Arc<ReaderSignals>,
    progress: ReplicaProgress,
    sent: u64,
    over_soft_limit_since: Option<Instant>,
}

#[derive(Default)]
struct ReaderSignals {
    appended: Notify,
    dismissed: Notify,
}

/// A connection's position in a feed. The replica is attached until this is dropped.
pub struct FeedReader {
    pub feed: Arc<ReplicationStream>,
    /// Offset at which it began.
    pub start: u64,
    /// Offset at which the supplement ends; 0 without one.
    complete_at: u64,
    signals: Arc<ReaderSignals>,
}

/// Checks whether groups have all keys between them.
pub(super) fn verdict(shares: &Shares) -> ListingVerdict {
    judge(shares.iter().map(|(&group, share)| (group, share)))
}

impl ReplicationStream {
    pub(super) fn new(id: String, first_offset: u64, shares: Shares, settings: &Settings) -> Self {
        let has_all_keys = verdict(&shares) == ListingVerdict::Complete;
        let state = Mutex::new(FeedState {
            backlog: Backlog::starting_at(first_offset),
            cursors: Vec::new(),
            shares,
            moves: MoveOrder::default(),
            selected: None,
            changed: first_offset,
            asked: first_offset,
            resumable_from: first_offset,
            pinged_at: Instant::now(),
            left: (Instant::now(), first_offset),
            backlog_bytes: settings.repl_backlog_bytes,
            limit: settings.client_output_buffer_limit.replica,
            has_ended: false,
        });
        Self {
            id,
            has_all_keys,
            state,
        }
    }

    /// Adds a replica at an offset, or at the end. `None` if the feed does not have that.
    pub(super) fn reader(
        self: &Arc<Self>,
        offset: Option<u64>,
        progress: ReplicaProgress,
    ) -> Option<FeedReader> {
        let mut state = self.state.lock();
        let start = offset.unwrap_or(state.backlog.end());
        let oldest = state.backlog.start().max(state.resumable_from);
        if state.has_ended || !(oldest..=state.backlog.end()).contains(&start) {
            return None;
        }
        state.selected = None;
        let (feed, signals) = (self.clone(), Arc::<ReaderSignals>::default());
        state.cursors.push(FeedCursor {
            signals: signals.clone(),
            progress,
            sent: start,
            over_soft_limit_since: None,
        });
        Some(FeedReader {
            feed,
            start,
            complete_at: 0,
            signals,
        })
    }

    /// Returns the offsets of the bytes that are kept.
    #[must_use]
    pub fn offsets(&self) -> Range<u64> {
        let backlog = &self.state.lock().backlog;
        backlog.start()..backlog.end()
    }

    /// Returns the groups whose changes it has.
    #[must_use]
    pub fn groups(&self) -> Vec<GroupId> {
        self.state.lock().shares.keys().copied().collect()
    }

    /// Returns the attached replicas.
    #[must_use]
    pub fn replicas(&self) -> Vec<ReplicaProgress> {
        let cursors = &self.state.lock().cursors;
        cursors.iter().map(|it| it.progress.clone()).collect()
    }

    /// Asks the replicas for their offsets, and returns the one that includes all changes so far.
    /// `None` while some of these wait for a move.
    #[must_use]
    pub fn request_acks(&self) -> Option<u64> {
        let mut state = self.state.lock();
        if state.moves.is_waiting() {
            return None;
        }
        if state.asked < state.changed {
            state.append_request(&[b"REPLCONF", b"GETACK", b"*"]);
            state.asked = state.backlog.end();
        }
        Some(state.changed)
    }

    /// Disconnects all replicas; they will need a snapshot.
    pub fn end(&self, reason: &str) {
        self.state.lock().end(reason);
    }

    pub(super) fn has_ended(&self) -> bool {
        self.state.lock().has_ended
    }

    /// Whether it goes on from the same point, and with the same keys, as a feed that begins now.
    pub(super) fn matches(&self, new: &Self) -> bool {
        let is_waiting = self.state.lock().moves.is_waiting();
        !is_waiting && self.has_all_keys == new.has_all_keys && self.groups() == new.groups()
    }

    /// Takes over changed limits.
    pub fn configure(&self, settings: &Settings) {
        let mut state = self.state.lock();
        state.backlog_bytes = settings.repl_backlog_bytes;
        state.limit = settings.client_output_buffer_limit.replica;
    }

    pub(super) fn tick(&self, settings: &Settings, may_ping: bool) {
        let mut state = self.state.lock();
        state.dismiss("it was silent for longer than repl-timeout", |cursor| {
            let progress = &cursor.progress;
            (progress.acknowledges || !progress.is_online)
                && progress.silence() > seconds(settings.repl_timeout_s)
        });
        if state.cursors.is_empty() {
            let ttl = seconds(settings.repl_backlog_ttl_s);
            if !ttl.is_zero() && state.left.0.elapsed() > ttl {
                state.end("no replica returned within repl-backlog-ttl");
            }
        } else if may_ping && state.pinged_at.elapsed() >= seconds(settings.repl_ping_period_s) {
            state.pinged_at = Instant::now();
            state.append_request(&[b"PING"]);
        }
        state.apply_limits();
    }
}

impl EffectSink for ReplicationStream {
    fn append(&self, group: GroupId, effects: &EntryEffects) {
        let mut state = self.state.lock();
        if effects
            .frozen
            .iter()
            .any(|it| !state.shares.contains_key(&it.to))
        {
            state.end("a prefix moves to a group that is not in the stream");
        }
        if state.has_ended {
            return;
        }
        if !state.moves.defer(group, effects) {
            state.append_effects(effects);
        }
        while let Some(effects) = state.moves.pop() {
            state.append_effects(&effects);
        }
        state.apply_limits();
    }

    fn reshare(&self, group: GroupId, share: Share) {
        let mut state = self.state.lock();
        if state.shares.get(&group) == Some(&share) {
            return;
        }
        state.shares.insert(group, share);
        if !self.has_all_keys || matches!(verdict(&state.shares), ListingVerdict::Ask(_)) {
            state.end("a prefix changes hands");
        }
    }

    fn interrupt(&self, reason: &str) {
        self.end(reason);
    }
}

impl FeedState {
    fn append(&mut self, bytes: &[u8]) {
        self.backlog.append(bytes);
        for cursor in &self.cursors {
            cursor.signals.appended.notify_one();
        }
    }

    fn append_effects(&mut self, effects: &EntryEffects) {
        let Some((first, last)) = effects.databases else {
            return;
        };
        if self.selected.replace(last) != Some(first) {
            self.append_request(&[b"SELECT", first.to_string().as_bytes()]);
        }
        self.append(&effects.bytes);
        self.changed = self.backlog.end();
    }

    fn append_request(&mut self, words: &[&[u8]]) {
        let mut bytes = Vec::new();
        put_request(&mut bytes, words.iter().copied());
        self.append(&bytes);
    }

    fn apply_limits(&mut self) {
        if self.moves.exceeds_limits() {
            self.end("this node is behind the group from which a prefix has moved");
        }
        let (end, kept, limit) = (self.backlog.end(), self.backlog_bytes, self.limit);
        let reason = "it is further behind than client-output-buffer-limit allows for replicas";
        self.dismiss(reason, |cursor| {
            // What the backlog keeps anyway costs nothing.
            let unsent = Some(end - cursor.sent).filter(|&unsent| unsent > kept);
            cursor.exceeds(limit, unsent.unwrap_or(0))
        });
        let needed = self.cursors.iter().map(|cursor| cursor.sent);
        self.backlog
            .trim(needed.fold(end.saturating_sub(kept), u64::min));
        if self.cursors.is_empty() && self.backlog.start() > self.left.1 {
            self.end("no replica returned within repl-backlog-size");
        }
    }

    fn dismiss(&mut self, reason: &str, is_meant: impl FnMut(&mut FeedCursor) -> bool) {
        for cursor in self.cursors.extract_if(.., is_meant) {
            let ReplicaProgress { host, port, .. } = cursor.progress;
            tracing::warn!(host, port, reason, "a Redis replica is disconnected");
            cursor.signals.dismissed.notify_one();
            self.left = (Instant::now(), self.backlog.end());
        }
    }

    fn end(&mut self, reason: &str) {
        if !std::mem::replace(&mut self.has_ended, true) {
            self.dismiss(reason, |_| true);
            self.moves = MoveOrder::default();
            self.backlog = Backlog::starting_at(self.backlog.end());
            tracing::info!(reason, "the backlog for Redis replicas is dropped");
        }
    }
}

impl FeedCursor {
    fn exceeds(&mut self, limit: BufferLimit, unsent: u64) -> bool {
        let is_over_soft = limit.soft_bytes > 0 && unsent > limit.soft_bytes;
        let since = is_over_soft.then(|| self.over_soft_limit_since.unwrap_or_else(Instant::now));
        self.over_soft_limit_since = since;
        let hard = Some(limit.hard_bytes).filter(|&bytes| bytes > 0);
        unsent > hard.unwrap_or(MAX_UNSENT_BYTES)
            || since.is_some_and(|since| since.elapsed() > seconds(limit.soft_s))
    }
}

impl FeedReader {
    /// Appends the next bytes for a replica that is online, if there are any.
    pub fn read(&self, out: &mut Vec<u8>) {
        let state = &mut *self.feed.state.lock();
        let cursor = state.cursors.iter_mut().find(|cursor| self.owns(cursor));
        if let Some(cursor) = cursor.filter(|cursor| cursor.progress.is_online) {
            let bytes = state.backlog.read(cursor.sent);
            cursor.sent += bytes.len() as u64;
            out.extend_from_slice(bytes);
        }
    }

    /// Records that the replica uses offsets below its start for a supplement.
    pub(super) fn reserve_earlier_offsets(&mut self) {
        self.complete_at = self.start;
        let mut state = self.feed.state.lock();
        state.resumable_from = state.resumable_from.max(self.start);
    }

    /// Whether the replica has loaded its snapshot.
    #[must_use]
    pub fn is_online(&self) -> bool {
        let cursors = &self.feed.state.lock().cursors;
        cursors
            .iter()
            .any(|cursor| self.owns(cursor) && cursor.progress.is_online)
    }

    /// Records a sign of life, and what it tells.
    pub fn note(&self, update: impl FnOnce(&mut ReplicaProgress)) {
        let cursors = &mut self.feed.state.lock().cursors;
        if let Some(cursor) = cursors.iter_mut().find(|cursor| self.owns(cursor)) {
            cursor.progress.heard_at = Instant::now();
            let progress = &mut cursor.progress;
            update(progress);
            // Before the end of its supplement, a replica may lack writes of any age.
            if progress.executed < self.complete_at {
                progress.executed = 0;
            }
            progress.synced = progress
                .synced
                .map(|it| if it < self.complete_at { 0 } else { it });
        }
    }

    /// Waits until there may be more to read.
    pub async fn appended(&self) {
        self.signals.appended.notified().await;
    }

    /// Waits until the replica must be disconnected.
    pub async fn dismissed(&self) {
        self.signals.dismissed.notified().await;
    }

    fn owns(&self, cursor: &FeedCursor) -> bool {
        Arc::ptr_eq(&self.signals, &cursor.signals)
    }
}

impl Drop for FeedReader {
    fn drop(&mut self) {
        let mut state = self.feed.state.lock();
        state.dismiss("its connection ended", |cursor| self.owns(cursor));
    }
}

fn seconds(count: u32) -> Duration {
    Duration::from_secs(count.into())
}
