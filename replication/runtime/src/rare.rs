//! Makes rare schedules common in tests with real processes, and records rare states.
//!
//! A *site* is a named place between two steps of a protocol, which can be [delayed](delay) or can
//! [fail](fails). A seed selects about half of the sites, and how often each of them fires. A
//! [`mark`] names a legitimate state that tests should reach, such as a branch of recovery.
//!
//! Nothing happens until [`enable_sites`] or [`record_marks`] is called, so simulations stay
//! deterministic. Without debug assertions, the compiler removes all sites and marks.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, Write};
use std::path::Path;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use fastrand::Rng;
use parking_lot::Mutex;

/// The names of all marked states, sorted. A structure test compares them with the calls of [`mark`].
pub const MARKS: &[&str] = &[
    "backup-generation-resumed",
    "checkpoint-failed",
    "checkpoint-installed",
    "checkpoint-piece-requested-again",
    "child-released",
    "children-step-retried",
    "common-lane-joined",
    "copied-directory-noticed",
    "damaged-checkpoint-skipped",
    "damaged-log-replaced",
    "disk-refused-writes",
    "disk-stalled",
    "following-met-move",
    "following-reconnected",
    "former-member-deleted-data",
    "handoff-abort-found-commit",
    "handoff-aborted",
    "handoff-batch-retried",
    "handoff-found-frozen",
    "handoff-freeze-met-locks",
    "handoff-thawed",
    "leader-handed-over",
    "leader-removed-from-group",
    "limit-report-sent-to-substitute",
    "member-change-lost-leader",
    "member-cut-off-from-leader",
    "member-fell-behind",
    "member-healed",
    "open-job-retried",
    "overdue-locks-settled",
    "overdue-verdict-delivered",
    "planner-halted",
    "planner-step-put-off",
    "proposal-resent",
    "pubsub-duplicate-dropped",
    "read-met-previous-copy",
    "reader-compared-copy",
    "reader-fed-without-leader-lease",
    "releases-passed-on",
    "round-cancelled",
    "round-reported-in-order",
    "settlement-retried",
    "snapshot-overtaken",
    "tier-stalled",
    "time-marker-proposed",
    "torn-log-tail-cut",
    "tracking-reports-lost",
    "transaction-aborted-by-participant",
    "transaction-decision-unknown",
    "transaction-met-lock",
    "transaction-met-move",
    "upgrade-finished",
    "waiter-awaits-verdict",
    "waiters-forsaken",
];

/// Well below the timeouts of requests, even if one of them passes several sites.
const MAX_DELAY_MS: u64 = 300;
/// After a delay, a site rests for this multiple of it, so that a busy loop keeps most of its speed.
const REST_PER_DELAY: u32 = 10;
/// After a failure, a site rests for long enough that the retry gets through.
const REST_AFTER_FAILURE: Duration = Duration::from_secs(5);

static SITES: OnceLock<Mutex<Sites>> = OnceLock::new();
static MARK_FILE: OnceLock<MarkFile> = OnceLock::new();

/// Switches delays and failures on for the rest of this process.
pub fn enable_sites(seed: u64) {
    let visited = BTreeMap::new();
    SITES.get_or_init(|| Mutex::new(Sites { seed, visited }));
}

/// Appends a line to a file when this process first reaches a mark. Processes may share the file.
///
/// # Errors
/// The file cannot be opened.
pub fn record_marks(path: &Path) -> io::Result<()> {
    let file = File::options().create(true).append(true).open(path)?;
    let recorded = Mutex::default();
    MARK_FILE.get_or_init(|| MarkFile { file, recorded });
    Ok(())
}

/// Sometimes blocks the thread. The caller must not hold the lock of a group's state.
#[inline]
pub fn delay(site: &'static str) {
    if let Some(time) = visit(site, Site::draw_delay) {
        std::thread::sleep(time);
    }
}

/// Sometimes suspends the task. Otherwise it does not yield, and needs no runtime.
#[inline]
pub async fn delay_async(site: &'static str) {
    if let Some(time) = visit(site, Site::draw_delay) {
        // Boxed, or the timer would enlarge the caller's future in release builds, too.
        Box::pin(tokio::time::sleep(time)).await;
    }
}

/// Sometimes returns true. Only for failures that the protocol survives without an error for clients.
#[inline]
#[must_use]
pub fn fails(site: &'static str) -> bool {
    visit(site, Site::draw_failure).is_some()
}

/// Notes that one of the [`MARKS`] was reached.
#[inline]
pub fn mark(name: &'static str) {
    if cfg!(debug_assertions)
        && let Some(file) = MARK_FILE.get()
    {
        file.record(name);
    }
}

#[inline]
fn visit<T>(name: &'static str, draw: fn(&mut Site, Instant) -> Option<T>) -> Option<T> {
    if !cfg!(debug_assertions) {
        return None;
    }
    let drawn = draw(SITES.get()?.lock().site(name)?, Instant::now())?;
    tracing::debug!(site = name, "injecting a delay or failure");
    Some(drawn)
}

struct Sites {
    seed: u64,
    /// `None` for a site that the seed has not selected.
    visited: BTreeMap<&'static str, Option<Site>>,
}

impl Sites {
    fn site(&mut self, name: &'static str) -> Option<&mut Site> {
        let select = || Site::select(self.seed, name);
        self.visited.entry(name).or_insert_with(select).as_mut()
    }
}

/// Each site has its own generator, so that its draws do not depend on visits to others.
struct Site {
    rng: Rng,
    /// It fires at one in this many visits, unless it rests.
    one_in: u32,
    rests_until: Option<Instant>,
}

impl Site {
    fn select(seed: u64, name: &str) -> Option<Self> {
        let mut hasher = DefaultHasher::new();
        (seed, name).hash(&mut hasher);
        let mut rng = Rng::with_seed(hasher.finish());
        rng.bool().then(|| Self {
            one_in: 1 << rng.u32(1..=4),
            rng,
            rests_until: None,
        })
    }

    fn fires(&mut self, now: Instant) -> bool {
        self.rests_until.is_none_or(|until| now >= until) && self.rng.u32(..self.one_in) == 0
    }

    fn draw_delay(&mut self, now: Instant) -> Option<Duration> {
        self.fires(now).then(|| {
            // Short delays reorder steps, and long ones let a fault land between them.
            let longest_ms = MAX_DELAY_MS >> (2 * self.rng.u32(..3));
            let time = Duration::from_millis(self.rng.u64(1..=longest_ms));
            self.rests_until = Some(now + time + REST_PER_DELAY * time);
            time
        })
    }

    fn draw_failure(&mut self, now: Instant) -> Option<()> {
        self.fires(now)
            .then(|| self.rests_until = Some(now + REST_AFTER_FAILURE))
    }
}

struct MarkFile {
    file: File,
    recorded: Mutex<BTreeSet<&'static str>>,
}

impl MarkFile {
    fn record(&self, name: &'static str) {
        let is_new = self.recorded.lock().insert(name);
        // A single write keeps the lines of several processes apart.
        if is_new
            && (&self.file)
                .write_all(format!("{name}\n").as_bytes())
                .is_err()
        {
            // The next visit tries again.
            self.recorded.lock().remove(name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn visits_of_one_minute() -> impl Iterator<Item = Instant> {
        let start = Instant::now();
        (0..60_000).map(move |ms| start + Duration::from_millis(ms))
    }

    fn selected_site() -> Site {
        (0..).find_map(|seed| Site::select(seed, "step")).unwrap()
    }

    #[test]
    fn sites_do_nothing_without_a_seed() {
        assert!(MARKS.iter().cycle().take(1000).all(|name| !fails(name)));
    }

    #[test]
    fn a_seed_selects_its_own_subset_of_sites() {
        let subset = |seed| {
            Vec::from_iter(
                MARKS
                    .iter()
                    .filter(|name| Site::select(seed, name).is_some()),
            )
        };
        assert_eq!(subset(1), subset(1));
        assert_ne!(subset(1), subset(2));
        assert!((1..MARKS.len()).contains(&subset(1).len()));
    }

    #[test]
    fn a_busy_site_is_delayed_for_a_small_part_of_the_time() {
        let mut site = selected_site();
        let total: Duration = visits_of_one_minute()
            .filter_map(|now| site.draw_delay(now))
            .sum();
        assert!((1..6).contains(&total.as_secs()), "{total:?}");
    }

    #[test]
    fn a_site_rests_after_a_failure() {
        let mut site = selected_site();
        assert_eq!(
            visits_of_one_minute()
                .filter_map(|now| site.draw_failure(now))
                .count(),
            12
        );
    }

    #[test]
    fn a_mark_is_written_once() {
        let (reader, writer) = io::pipe().unwrap();
        let file = MarkFile {
            file: std::os::fd::OwnedFd::from(writer).into(),
            recorded: Mutex::default(),
        };
        for name in ["one", "two", "one"] {
            file.record(name);
        }
        drop(file);
        assert_eq!(io::read_to_string(reader).unwrap(), "one\ntwo\n");
    }
}
