//! [`MasterSession`]: the replica's side of PSYNC, for one master.
//!
//! Invariant: an offset is acknowledged only after everything before it has been applied, so it is
//! as durable as a write that a client was told about.
//!
//! Invariant: data is replaced only by a snapshot that has been read to its end without a fault.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bailiwick_directory::cluster_file::Address;
use bailiwick_frame::reply::Resp2Frame;
use bailiwick_replication::Feature;
use bailiwick_runtime::{Backoff, Task, rare, wait};
use bailiwick_state_machine::upstream::put_command;
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};

use super::decoder::{Shard, StreamDecoder};
use super::dialect::Dialect;
use super::discover::has_other_slots;
use super::feeder::Feeder;
use super::link::MasterLink;
use super::master_clock::MasterClock;
use super::progress::StreamPosition;
use super::refetch::Refetcher;
use super::stale_keys::StaleKeys;
use super::synced::SyncedOffset;
use super::task::FollowTask;
use super::{
    BATCH_BYTES, FollowError, FollowHost, LinkPhase, Master, MasterStatus, RESHARDING, Result,
    fail, snapshot,
};

/// Start of the names of snapshots that are being received, in the data directory.
pub(super) const SPOOL_PREFIX: &str = "from-master-";

/// Time for which commands are collected. A log entry costs as much as a hundred of them.
const LINGER: Duration = Duration::from_millis(20);
const ACK_INTERVAL: Duration = Duration::from_secs(1);
const RECONNECT_PAUSE: Duration = Duration::from_millis(250);
/// Longest pause after failed snapshots, each of which costs the master a fork.
const RESYNC_PAUSE_MAX: Duration = Duration::from_secs(60);
/// Pause between two questions to a master of a Redis Cluster about its slots.
const SLOTS_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum memory of the stale keys that are logged with each batch.
const LOGGED_STALE_MAX_BYTES: usize = 256 << 10;

/// The obstacle of a node that was told to follow itself.
pub(super) const OWN_ADDRESS: &str = "this is the node's own address; use REPLICAOF NO ONE";

#[derive(Clone, Copy)]
pub(super) struct MasterSession<'a> {
    pub(super) host: &'a dyn FollowHost,
    pub(super) task: &'a FollowTask,
    pub(super) feeder: &'a Mutex<Feeder>,
    /// Index of the master.
    pub(super) index: usize,
}

/// Why a connection has ended, unless it was an error that another attempt may not meet.
enum SessionEnd {
    /// The task is stopping.
    Stopped,
    /// The master has sent something that cannot be taken, and would send it again.
    Unusable(String),
}

/// A file that is removed when this is dropped.
struct Spool(PathBuf);

impl Drop for Spool {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

impl MasterSession<'_> {
    /// Follows the master until the task is stopped or the feeder is broken.
    pub(super) fn run(&self) {
        let mut pause = RECONNECT_PAUSE;
        let mut resyncs = Backoff::new(2 * RECONNECT_PAUSE, RESYNC_PAUSE_MAX);
        let addresses = self.master().addresses;
        let (mut at, attempts) = (0, Task::new("master-link"));
        let _attempt = attempts.begin();
        loop {
            self.status().address = addresses[at].clone();
            let outcome = self.connect(&addresses[at], &attempts);
            let reached = std::mem::replace(&mut self.status().phase, LinkPhase::Connecting);
            match outcome {
                Err(error) if !self.task.is_stopping() => {
                    attempts.fail(&format_args!("master {}: {error}", addresses[at]));
                    self.status().note_obstacle(&error.0);
                }
                Ok(SessionEnd::Unusable(reason)) => {
                    attempts.withdraw();
                    return self.await_order(&reason);
                }
                _ => return,
            }
            match reached {
                LinkPhase::Connecting => at = (at + 1) % addresses.len(),
                LinkPhase::Sync => pause = resyncs.next_delay(),
                LinkPhase::Connected => {
                    resyncs.reset();
                    pause = RECONNECT_PAUSE;
                }
            }
            if self.idle_step().is_err() || !self.task.sleep(pause) {
                return;
            }
        }
    }

    /// Logs it as a failure when slots move. Keys that go to a master that is not followed show in
    /// the stream only as DEL, and the cluster may be gone by the time of `REPLICAOF NO ONE`.
    pub(super) fn watch_slots(&self) {
        while self.task.sleep(SLOTS_INTERVAL) && !self.feeder.lock().is_broken() {
            let master = self.master();
            if master.failed == 0 && has_other_slots(&master, &self.host.settings()) {
                // If the feeder is broken, the next one asks again.
                let _ = self.apply(Vec::new(), &|master| master.note_failures(1, RESHARDING));
            }
        }
    }

    /// Leaves the master alone until the next order or start.
    fn await_order(&self, reason: &str) {
        let error = format!("{reason}. Remove the cause, then repeat REPLICAOF");
        self.status().is_abandoned = true;
        tracing::error!(error, "following cannot continue");
        loop {
            self.status().error.clone_from(&error);
            if !self.task.sleep(ACK_INTERVAL) || self.idle_step().is_err() {
                return;
            }
        }
    }

    fn connect(&self, address: &Address, attempts: &Task) -> Result<SessionEnd> {
        let is_cancelled = || self.task.is_cancelled();
        let link = &mut MasterLink::open(address, &self.host.settings(), &is_cancelled)?;
        let dialect = Dialect::of(link)?;
        self.introduce(link)?;
        let known = self.master().position;
        match &known {
            Some(it) => link.send(&[
                b"PSYNC",
                it.replication_id.as_bytes(),
                (it.offset + 1).to_string().as_bytes(),
            ])?,
            None => link.send(&[b"PSYNC", b"?", b"-1"])?,
        }
        let line = link.line()?;
        let words: Vec<&str> = line.split(' ').collect();
        let offset = words.get(2).and_then(|it| it.parse::<i64>().ok());
        if known.is_some() {
            rare::mark("following-reconnected");
        }
        let position = match (&words[..], known, offset) {
            (["+CONTINUE"], Some(known), _) => known,
            (["+CONTINUE", id], Some(known), _) => StreamPosition {
                replication_id: (*id).to_owned(),
                ..known
            },
            (["+FULLRESYNC", id, _], _, Some(offset @ 0..)) => {
                let spool = self.download(link)?;
                if let Some(reason) = self.examine(link, &spool.0)? {
                    return Ok(SessionEnd::Unusable(reason));
                }
                StreamPosition {
                    replication_id: (*id).to_owned(),
                    offset: offset.unsigned_abs(),
                    database: self.replace_data(link, &spool.0)?,
                }
            }
            _ => return fail(format!("PSYNC was answered with {line:.300}")),
        };
        self.apply(Vec::new(), &|master| {
            (master.position, master.is_partial) = (Some(position.clone()), false)
        })?;
        self.status().phase = LinkPhase::Connected;
        attempts.succeed();
        tracing::info!(master = %address, offset = position.offset, "following the master's stream");
        let replication_id = position.replication_id.clone();
        let refetcher = Refetcher::new(self.host, address, replication_id, &is_cancelled);
        self.stream(link, position, dialect, refetcher)
    }

    /// Tells the master what this replica can do. Masters that do not know an option, or do not
    /// permit INFO, answer with an error, which does no harm.
    fn introduce(&self, link: &mut MasterLink<'_>) -> Result<()> {
        if let Resp2Frame::BulkString(info) = link.call(&[b"INFO", b"server"])? {
            let info = String::from_utf8_lossy(&info);
            if info.contains(self.host.run_id()) {
                return fail(OWN_ADDRESS);
            }
            if let Some(clock) = MasterClock::from_info(&info) {
                self.feeder.lock().clocks.insert(self.index, clock);
            }
            if info.contains("redis_version:8") {
                warn_of_filter_settings(link, &self.host.settings())?;
            }
        }
        link.call(&[
            b"REPLCONF",
            b"listening-port",
            self.host.port().to_string().as_bytes(),
        ])?;
        link.call(&[b"REPLCONF", b"capa", b"eof", b"capa", b"psync2"])?;
        // Valkey chooses the format of the snapshot by this.
        link.call(&[b"REPLCONF", b"version", b"9.0.0"]).map(drop)
    }

    /// Reads a snapshot without loading it. Returns the reason if it can never be loaded.
    fn examine(&self, link: &mut MasterLink<'_>, path: &Path) -> Result<Option<String>> {
        let core = self.host.core();
        // A node outside the root group knows the number from the directory, if at all.
        let of_root = core.group().map(|it| it.state().keyspace.databases());
        let databases = match of_root.unwrap_or(0).max(core.published_databases()) {
            0 => u64::MAX,
            known => known as u64,
        };
        let fault = snapshot::examine(path, databases, &mut || {
            link.keep_alive();
            !self.task.is_cancelled()
        })?;
        Ok(fault.map(|it| format!("the snapshot is not loaded, and the data here is kept: {it}")))
    }

    /// Replaces the data by a snapshot. Returns the database in which the stream begins.
    fn replace_data(&self, link: &mut MasterLink<'_>, path: &Path) -> Result<usize> {
        let _loading = self.host.following().refuse_clients(self.host);
        let (shard, mut flush) = (self.shard(), Vec::new());
        shard.put_flush(&mut flush);
        if !shard.skips_functions {
            put_command(&mut flush, 0, [&b"FUNCTION"[..], b"FLUSH"]);
        }
        self.apply(flush, &|master| {
            (master.position, master.is_partial, master.failed) = (None, true, 0);
            (master.skipped, master.stale) = (0, StaleKeys::default());
            master.first_failure.clear();
        })?;
        let summary = snapshot::load(path, &shard, &mut |batch, _| {
            link.keep_alive();
            self.apply(batch, &|_| {})
        })?;
        self.apply(Vec::new(), &|master| {
            master.skipped = summary.skipped;
            if master.failed == 0 {
                master.first_failure.clone_from(&summary.first_skipped);
            }
        })?;
        tracing::info!(
            keys = summary.keys,
            skipped = summary.skipped,
            "loaded the master's snapshot"
        );
        Ok(summary.stream_database)
    }

    fn download(&self, link: &mut MasterLink<'_>) -> Result<Spool> {
        self.status().phase = LinkPhase::Sync;
        if self.master().position.is_some() {
            // From here on it is known that the data is behind, which prevents a switch.
            self.apply(Vec::new(), &|master| master.position = None)?;
        }
        let name = format!("{SPOOL_PREFIX}{:016x}.tmp", fastrand::u64(..));
        let spool = Spool(self.host.settings().data.join(name));
        let unwritable = |error| {
            FollowError(format!(
                "no room for the snapshot in the data directory: {error}"
            ))
        };
        fs::create_dir_all(&self.host.settings().data).map_err(unwritable)?;
        let (mut file, mut read_bytes) = (File::create_new(&spool.0).map_err(unwritable)?, 0);
        link.snapshot(|piece, total_bytes| {
            file.write_all(piece).map_err(unwritable)?;
            read_bytes += piece.len() as u64;
            let mut status = self.status();
            (status.sync_read_bytes, status.sync_total_bytes) = (read_bytes, total_bytes);
            Ok(())
        })?;
        Ok(spool)
    }

    fn stream(
        &self,
        link: &mut MasterLink<'_>,
        mut position: StreamPosition,
        dialect: Dialect,
        mut refetcher: Refetcher<'_>,
    ) -> Result<SessionEnd> {
        let mut decoder = StreamDecoder::new(self.shard(), position.offset, position.database);
        decoder.renames = self.host.settings().directives.renames.clone();
        (decoder.dialect, decoder.stale) = (dialect, self.master().stale);
        let mut synced = SyncedOffset::default();
        let mut acknowledged_at = acknowledge(link, &position, &synced)?;
        let first_offset = position.offset;
        loop {
            // What the master sent before the order to stop is still applied.
            let is_last = self.task.is_stopping();
            let received = link.receive()?;
            self.status().heard_at = Some(link.heard_at);
            refetcher.decode(&mut decoder, &mut link.input)?;
            let fetched = refetcher.fetch(&mut decoder);
            refetcher.decode(&mut decoder, &mut link.input)?;
            let wants_ack = std::mem::take(&mut decoder.ready.wants_ack);
            let is_due = acknowledged_at.elapsed() >= ACK_INTERVAL;
            let has_fetched = !decoder.ready.batch.is_empty() || !decoder.ready.failures.is_empty();
            if decoder.offset > position.offset || has_fetched {
                self.commit(&mut decoder, &mut position)?;
            } else if is_due {
                self.idle_step()?;
            }
            if let Err(error) = fetched {
                // The stream goes on, and the keys stay stale until a retry succeeds.
                self.status()
                    .note_obstacle(&format!("keys cannot be fetched again: {error}"));
            }
            if let Some(reason) = decoder.excess(&link.input) {
                // A failure makes the next order ask for a snapshot, which may fit.
                self.apply(Vec::new(), &|master| master.note_failures(1, &reason))?;
                return Ok(SessionEnd::Unusable(reason));
            }
            let has_synced = synced.advance(self.host, position.offset);
            // After a diskless snapshot, the master ignores an acknowledgement that comes before
            // it has noticed the end of the transfer, and sends nothing until the next one.
            let may_be_awaited =
                position.offset == first_offset && link.heard_at.elapsed() < ACK_INTERVAL;
            if wants_ack || is_due || may_be_awaited || has_synced {
                acknowledged_at = acknowledge(link, &position, &synced)?;
            }
            if is_last && received < BATCH_BYTES / 8 && decoder.stale.is_empty() {
                return Ok(SessionEnd::Stopped);
            }
            if (1..BATCH_BYTES / 8).contains(&received) && !wants_ack {
                wait::throttle(LINGER.saturating_sub(link.heard_at.elapsed()));
            }
        }
    }

    fn commit(&self, decoder: &mut StreamDecoder, position: &mut StreamPosition) -> Result<()> {
        let ready = std::mem::take(&mut decoder.ready);
        (position.offset, position.database) = (decoder.offset, decoder.database);
        // Without the stale keys in the log, only a new snapshot is safe after an interruption.
        let stale = &decoder.stale;
        let is_resumable = stale.is_empty()
            || stale.bytes() <= LOGGED_STALE_MAX_BYTES && self.host.core().has(Feature::STALE_KEYS);
        self.apply(ready.batch, &|master| {
            master.is_partial = !is_resumable;
            (master.position, master.stale) = match is_resumable {
                true => (Some(position.clone()), stale.clone()),
                false => (None, StaleKeys::default()),
            };
            ready
                .failures
                .iter()
                .for_each(|it| master.note_failures(1, it));
        })?;
        // The groups may have added keys.
        decoder.confirm(&self.master().stale);
        let mut status = self.status();
        (status.offset, status.stale) = (position.offset, decoder.stale.iter().len());
        drop(status);
        if !ready.messages.is_empty() {
            self.host.publish(ready.messages);
        }
        Ok(())
    }

    fn apply(&self, batch: Vec<u8>, update: &dyn Fn(&mut Master)) -> Result<()> {
        let mut feeder = self.feeder.lock();
        let clock = feeder.clocks.get(&self.index).copied();
        if let Some(clock) = clock.filter(|it| !batch.is_empty() && it.is_due()) {
            let clock = MutexGuard::unlocked(&mut feeder, || self.ask_time(clock));
            feeder.clocks.insert(self.index, clock);
        }
        feeder.apply(self.index, batch, update)?;
        self.status()
            .note_logged(&feeder.progress.masters[self.index]);
        Ok(())
    }

    fn ask_time(&self, clock: MasterClock) -> MasterClock {
        let address = self.status().address.clone();
        let is_cancelled = || self.task.is_cancelled();
        clock.ask_again(|| MasterLink::open(&address, &self.host.settings(), &is_cancelled))
    }

    fn idle_step(&self) -> Result<()> {
        let mut feeder = self.feeder.lock();
        match feeder.wants_idle_step() || feeder.is_broken() {
            true => feeder.apply(self.index, Vec::new(), &|_| {}),
            false => Ok(()),
        }
    }

    fn master(&self) -> Master {
        self.feeder.lock().progress.masters[self.index].clone()
    }

    fn shard(&self) -> Shard {
        Shard {
            slots: self.master().slots,
            skips_functions: self.index > 0,
            skips_module_types: !self.host.core().has(Feature::MODULE_TYPES),
            skips_producers: !self.host.core().has(Feature::STREAM_PRODUCERS),
        }
    }

    fn status(&self) -> MappedMutexGuard<'_, MasterStatus> {
        MutexGuard::map(self.task.masters.lock(), |all| &mut all[self.index])
    }
}

/// A filter that the stream creates takes its defaults from this node's settings, not the master's.
fn warn_of_filter_settings(
    link: &mut MasterLink<'_>,
    settings: &bailiwick_settings::config::Settings,
) -> Result<()> {
    let Resp2Frame::Array(words) = link.call(&[b"CONFIG", b"GET", b"bf-*", b"cf-*"])? else {
        return Ok(());
    };
    for pair in words.chunks(2) {
        if let [Resp2Frame::BulkString(name), Resp2Frame::BulkString(value)] = pair
            && let Some((row, _)) = bailiwick_settings::config::find(&String::from_utf8_lossy(name))
            && row.value(settings).as_bytes() != value
        {
            tracing::warn!(
                setting = row.name,
                "the master's setting differs from this node's, so new filters will differ; change it with CONFIG SET"
            );
        }
    }
    Ok(())
}

/// Reports the offset for `WAIT`, and that for `WAITAOF`, which masters before 7.2 ignore.
fn acknowledge(
    link: &mut MasterLink<'_>,
    position: &StreamPosition,
    synced: &SyncedOffset,
) -> Result<Instant> {
    let applied = position.offset.to_string();
    let synced = synced.offset.map(|offset| offset.to_string());
    let mut words = vec![&b"REPLCONF"[..], b"ACK", applied.as_bytes()];
    if let Some(synced) = &synced {
        words.extend([&b"FACK"[..], synced.as_bytes()]);
    }
    link.send(&words)?;
    Ok(Instant::now())
}
