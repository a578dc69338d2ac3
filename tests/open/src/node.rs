//! A simulated node: an engine, a clock and a disk.

use bailiwick_ids::Level;
use bailiwick_open::{Config, Engine, Now, Options};
use fastrand::Rng;

/// The true time at the start of a run.
pub const START_MS: u64 = 1_800_000_000_000;

#[derive(Clone, Default)]
pub(crate) struct Disk {
    pub snapshot: Vec<u8>,
    pub journal: Vec<u8>,
    /// The length of the journal that survives a power cut.
    pub synced: usize,
}

pub(crate) struct Node {
    pub options: Options,
    /// `None` while the node is down.
    pub engine: Option<Engine>,
    /// The latest settings that have reached it.
    pub config: Config,
    pub disk: Disk,
    pub skew_ms: u64,
    /// How far the clock is wrong, in addition to its skew.
    pub error_ms: i64,
    /// The others take it for a build of this level, and it takes them for such.
    pub level: Level,
    /// The disk takes nothing, and reports no error.
    pub is_stalled: bool,
    pub max_memory_bytes: u64,
    is_full: bool,
    /// A snapshot that is not on disk yet, and the length of the journal that it replaces.
    snapshot: Option<(Vec<u8>, usize)>,
}

impl Node {
    pub(crate) fn new(options: Options, config: Config) -> Self {
        Self {
            options,
            engine: None,
            config,
            disk: Disk::default(),
            skew_ms: 0,
            error_ms: 0,
            level: Level::CURRENT,
            is_stalled: false,
            max_memory_bytes: u64::MAX,
            is_full: false,
            snapshot: None,
        }
    }

    pub(crate) fn is_level_6(&self) -> bool {
        self.level == Level::V6
    }

    pub(crate) fn now(&self, steady_ms: u64) -> Now {
        Now {
            unix_ms: (START_MS + steady_ms + self.skew_ms).saturating_add_signed(self.error_ms),
            steady_ms,
        }
    }

    pub(crate) fn start(&mut self, now_ms: u64, rng: &mut Rng) {
        self.options.actor = rng.u64(..);
        self.options.clock_stepped_ms = self.options.boot.map_or(0, |_| self.error_ms);
        let mut engine = Engine::new(self.config.clone(), self.options.clone(), self.now(now_ms));
        engine.restore(&self.disk.snapshot);
        self.disk.synced = engine.restore(&self.disk.journal);
        self.disk.journal.truncate(self.disk.synced);
        (self.engine, self.snapshot, self.is_full) = (Some(engine), None, false);
    }

    pub(crate) fn cut_power(&mut self, rng: &mut Rng) {
        self.engine = None;
        self.disk
            .journal
            .truncate(rng.usize(self.disk.synced..=self.disk.journal.len()));
    }

    pub(crate) fn set_full(&mut self, is_full: bool) {
        self.is_full = is_full;
        self.update_refusal();
    }

    pub(crate) fn update_refusal(&mut self) {
        if let Some(engine) = &mut self.engine {
            let lacks_memory = engine.memory_bytes() > self.max_memory_bytes;
            let error = self.is_full.then_some("MISCONF the disk is full");
            engine.set_refusal(
                error.or(lacks_memory.then_some("OOM no memory.")),
                !self.is_full,
            );
        }
    }

    pub(crate) fn begin_snapshot(&mut self) {
        if let Some(engine) = &self.engine {
            let (mut bytes, mut cursor) = (Vec::new(), Some(0));
            while let Some(at) = cursor {
                cursor = engine.snapshot(at, &mut bytes);
            }
            self.snapshot = Some((bytes, self.disk.journal.len()));
        }
    }

    pub(crate) fn write(&mut self, syncs: bool) {
        let Some(engine) = self
            .engine
            .as_mut()
            .filter(|_| !self.is_full && !self.is_stalled)
        else {
            return;
        };
        let flush = engine.take_journal(&mut self.disk.journal);
        if syncs {
            if let Some((bytes, replaced)) = self.snapshot.take() {
                self.disk.snapshot = bytes;
                self.disk.journal.drain(..replaced);
            }
            self.disk.synced = self.disk.journal.len();
            engine.persisted(flush.position);
        }
    }
}
