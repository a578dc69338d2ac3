//! What the threads of a run share.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use bailiwick_harness::client::Value;
use parking_lot::Mutex;

use super::Scenario;
use super::caller::Caller;
use super::clock_errors::ClockErrors;
use super::excuses::{Complaint, Episode};
use super::features::{FIXED_GROUPS, HOMES, MOVING};
use super::history_file::HistoryFile;

/// Time that a healthy cluster gets for anything, on a busy machine. Unit tests have no cluster.
pub(crate) const PATIENCE: Duration = Duration::from_millis(if cfg!(test) { 300 } else { 90_000 });
/// Enough for the whole history of a round of several minutes.
const HISTORY_FILE_BYTES: usize = 64 << 20;

pub(crate) struct Context {
    pub scenario: Scenario,
    /// For the files of the run. It is kept if that fails.
    pub directory: PathBuf,
    pub addresses: BTreeMap<u32, SocketAddr>,
    /// The prefixes that operators move between the groups `a` and `b`. Workloads add their own.
    pub movable: Mutex<Vec<String>>,
    /// All faults so far. Each is entered before it takes effect.
    pub episodes: Mutex<Vec<Episode>>,
    pub clock_errors: Mutex<ClockErrors>,
    pub complaints: Mutex<Vec<Complaint>>,
    history: Mutex<HistoryFile>,
    started: Instant,
    is_over: AtomicBool,
}

impl Context {
    pub(crate) fn new(
        scenario: &Scenario,
        directory: &Path,
        addresses: BTreeMap<u32, SocketAddr>,
    ) -> Result<Self> {
        let context = Self {
            scenario: scenario.clone(),
            directory: directory.to_owned(),
            addresses,
            movable: Mutex::new(vec![MOVING.to_owned()]),
            episodes: Mutex::default(),
            clock_errors: Mutex::default(),
            complaints: Mutex::default(),
            history: Mutex::new(HistoryFile::create(directory, HISTORY_FILE_BYTES)?),
            started: Instant::now(),
            is_over: AtomicBool::new(false),
        };
        context.log(format_args!(
            "START at Unix time {:?}",
            std::time::UNIX_EPOCH.elapsed()?
        ));
        Ok(context)
    }

    /// Microseconds since the start of the run.
    pub(crate) fn now(&self) -> u64 {
        self.started.elapsed().as_micros() as u64
    }

    /// Whether clients are to stop. Unless a check has failed, all faults are repaired by then.
    pub(crate) fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Acquire)
    }

    pub(crate) fn end(&self) {
        self.is_over.store(true, Ordering::Release);
    }

    /// Adds a line to the history.
    pub(crate) fn log(&self, line: fmt::Arguments<'_>) {
        // No check reads the file.
        let _ = self.history.lock().add(&format!("{} {line}\n", self.now()));
    }

    /// The prefixes of all homes of the scenario.
    pub(crate) fn homes(&self) -> Vec<&'static str> {
        let drawn = HOMES.iter().filter(|it| self.scenario.has(it.name));
        let drawn = drawn.flat_map(|it| it.prefixes).copied();
        drawn
            .chain([MOVING])
            .chain(FIXED_GROUPS.map(|it| it.1))
            .collect()
    }

    /// A key with this name in each home.
    pub(crate) fn keys(&self, name: &str) -> Vec<String> {
        self.homes()
            .iter()
            .map(|home| format!("{home}{name}"))
            .collect()
    }

    /// Repeats an attempt until it succeeds, for at most [`PATIENCE`].
    pub(crate) fn eventually<T>(
        &self,
        what: &str,
        mut attempt: impl FnMut() -> Result<T>,
    ) -> Result<T> {
        let deadline = self.started.elapsed() + PATIENCE;
        loop {
            match attempt() {
                Err(_) if self.started.elapsed() < deadline => {
                    thread::sleep(Duration::from_millis(100))
                }
                result => return result.with_context(|| format!("waiting for: {what}")),
            }
        }
    }

    /// Repeats a command of a set-up or of a final check until a node has done it.
    pub(crate) fn insist<A: AsRef<[u8]>>(&self, node: u32, words: &[A]) -> Result<Value> {
        let mut caller = Caller::new(self, "insisting", node).without_complaints();
        let shown = Vec::from_iter(
            words
                .iter()
                .take(6)
                .map(|it| String::from_utf8_lossy(it.as_ref())),
        );
        self.eventually(
            &format!("{} on node {node}", shown.join(" ")),
            || match caller.call(words) {
                Ok(reply) => Ok(reply),
                Err(failure) => bail!("{failure}"),
            },
        )
    }

    /// Like [`insist`](Self::insist), for words that are separated by spaces.
    pub(crate) fn order(&self, line: &str) -> Result<Value> {
        self.insist(1, &Vec::from_iter(line.split(' ')))
    }
}
