//! Windows of load at a fixed rate, and the saves that go on during them.
//!
//! How it fails: as the load does, or with a save that the server refuses or reports as failed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde::Serialize;

use crate::admin::Admin;
use crate::interrupt;
use crate::load::{Generator, LoadOutcome, LoadSpec};
use crate::procfs::anonymous_bytes;
use crate::schedule::Stop;
use crate::servers::Server;
use crate::stats::quantile_us;

/// How often the server is asked whether it still saves.
const SAVE_POLL: Duration = Duration::from_millis(10);

/// What the clients saw in one window.
#[derive(Debug, Serialize)]
pub(crate) struct Window {
    pub(crate) seconds: f64,
    pub(crate) operations: u64,
    pub(crate) saves: u32,
    pub(crate) p50_us: f64,
    pub(crate) p99_us: f64,
    pub(crate) p999_us: f64,
    pub(crate) max_us: f64,
}

impl Window {
    pub(crate) fn of(outcome: &LoadOutcome, saves: u32) -> Self {
        Self {
            seconds: outcome.elapsed.as_secs_f64(),
            operations: outcome.operations,
            saves,
            p50_us: quantile_us(&outcome.latency, 0.5),
            p99_us: quantile_us(&outcome.latency, 0.99),
            p999_us: quantile_us(&outcome.latency, 0.999),
            max_us: quantile_us(&outcome.latency, 1.0),
        }
    }

    /// Offers the load while the server saves again and again, to the end of the last save.
    ///
    /// # Errors
    /// See the module.
    pub(crate) fn with_saves(
        generator: &mut Generator,
        server: &Server,
        window: Duration,
    ) -> Result<Self> {
        let over = Arc::new(AtomicBool::new(false));
        let abandoned = Arc::new(AtomicBool::new(false));
        let mut admin = Admin::connect(server.address())?;
        // A server may save of its own accord after it was filled, and would refuse a BGSAVE.
        while is_saving(&mut admin)? {
            interrupt::check()?;
            thread::sleep(SAVE_POLL);
        }
        let saver = thread::spawn({
            let (over, abandoned) = (Arc::clone(&over), Arc::clone(&abandoned));
            move || {
                let saves = save_for(&mut admin, window, &abandoned);
                over.store(true, Ordering::Relaxed);
                saves
            }
        });
        let outcome = generator.run(&Stop::When(over));
        abandoned.store(true, Ordering::Relaxed);
        let saves = saver.join().expect("the saving thread returns its errors");
        // If both failed, the load tells more: the saves then failed for want of a server.
        Ok(Self::of(&outcome?, saves?))
    }
}

/// The throughput of a load without a rate, after a warm-up of half the window.
///
/// # Errors
/// As the load.
pub(crate) fn maximum_per_s(spec: LoadSpec, window: Duration) -> Result<f64> {
    let mut generator = Generator::connect(spec)?;
    generator.run(&Stop::After(window / 2))?;
    let maximum = generator.run(&Stop::After(window))?.operations_per_s();
    eprintln!("maximum: {maximum:.0}/s");
    Ok(maximum)
}

/// Has Redis replace its log by a snapshot, which its saves do not.
///
/// # Errors
/// If it refuses, or does not answer.
pub(crate) fn rewrite_log(server: &Server) -> Result<()> {
    let mut admin = Admin::connect(server.address())?;
    if admin.info("persistence", "aof_enabled")?.as_deref() == Some("1") {
        admin.ask(&["BGREWRITEAOF"])?;
        while admin
            .info("persistence", "aof_rewrite_in_progress")?
            .as_deref()
            == Some("1")
        {
            interrupt::check()?;
            thread::sleep(SAVE_POLL);
        }
    }
    Ok(())
}

/// Does some work, and also returns the peak of the machine's [`anonymous_bytes`] meanwhile.
pub(crate) fn with_peak_memory<T>(work: impl FnOnce() -> T) -> (T, f64) {
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        let watcher = scope.spawn(|| {
            let mut peak_bytes = anonymous_bytes();
            while !is_over.load(Ordering::Relaxed) {
                thread::sleep(SAVE_POLL);
                peak_bytes = peak_bytes.max(anonymous_bytes());
            }
            peak_bytes
        });
        let outcome = work();
        is_over.store(true, Ordering::Relaxed);
        (outcome, watcher.join().expect("it only reads a file"))
    })
}

/// Saves again and again for at least that long; how many saves that were.
fn save_for(admin: &mut Admin, window: Duration, abandoned: &AtomicBool) -> Result<u32> {
    let start = Instant::now();
    let mut saves = 0;
    while start.elapsed() < window {
        admin.ask(&["BGSAVE"])?;
        while is_saving(admin)? {
            if abandoned.load(Ordering::Relaxed) {
                return Ok(saves);
            }
            thread::sleep(SAVE_POLL);
        }
        let status = admin.info("persistence", "rdb_last_bgsave_status")?;
        ensure!(
            status.as_deref().is_none_or(|status| status == "ok"),
            "a save failed"
        );
        saves += 1;
    }
    Ok(saves)
}

fn is_saving(admin: &mut Admin) -> Result<bool> {
    let field = "rdb_bgsave_in_progress";
    let value = admin.info("persistence", field)?;
    Ok(value.with_context(|| format!("INFO persistence shows no {field}"))? == "1")
}
