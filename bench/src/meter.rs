//! Load in slices on one target, with the processor time of each.
//!
//! It fails like the load, and on a read that finds nothing.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use crate::cpu::{ProcessClock, SETTLE, Ticks};
use crate::load::{Generator, LoadOutcome};
use crate::procfs;
use crate::schedule::Stop;
use crate::target::Target;

/// A target that is still at work so long after a slice is not waited for.
const REST_TIMEOUT: Duration = Duration::from_secs(5);

/// The connections to a target, and its clocks.
pub(crate) struct Meter<'a> {
    target: &'a dyn Target,
    generator: Generator,
    clocks: Vec<ProcessClock>,
    /// The clocks after the last slice. What the target does between slices counts for the next.
    counted: Duration,
    /// The ticks and the bytes written after the warm-up.
    began: (Ticks, f64),
}

impl<'a> Meter<'a> {
    /// Runs the load for `warm_up`, which pays for connections and buffers.
    ///
    /// # Errors
    /// See the module.
    pub(crate) fn warm_up(
        target: &'a dyn Target,
        generator: Generator,
        warm_up: Duration,
    ) -> Result<Self> {
        let clocks = target.pids().into_iter().map(ProcessClock::of);
        let mut meter = Self {
            target,
            generator,
            clocks: clocks.collect::<Result<_, _>>()?,
            counted: Duration::ZERO,
            began: Default::default(),
        };
        meter.slice(&Stop::After(warm_up))?;
        meter.began = (Ticks::of(&meter.clocks)?, meter.written_bytes());
        Ok(meter)
    }

    /// The kernel's share of the target's processor time since the warm-up.
    ///
    /// # Errors
    /// If the target has ended.
    pub(crate) fn kernel_share(&self) -> Result<f64> {
        Ok(Ticks::of(&self.clocks)?.kernel_share_since(&self.began.0))
    }

    /// What the target has written to disks since the warm-up.
    pub(crate) fn written_bytes(&self) -> f64 {
        let pids = self.target.pids().into_iter();
        pids.map(procfs::written_bytes).sum::<f64>() - self.began.1
    }

    /// Runs the load until `stop`, and returns its outcome with the target's processor time.
    ///
    /// # Errors
    /// See the module.
    pub(crate) fn slice(&mut self, stop: &Stop) -> Result<(LoadOutcome, Duration)> {
        let outcome = self.generator.run(stop);
        let outcome = outcome.map_err(|error| self.target.explain(error))?;
        ensure!(outcome.misses == 0, "reads of loaded keys found nothing");
        self.wait_for_rest();
        let now = self.clocks.iter().map(ProcessClock::read);
        let earlier = std::mem::replace(&mut self.counted, now.sum::<Result<_, _>>()?);
        Ok((outcome, self.counted.saturating_sub(earlier)))
    }

    /// A sync or a checkpoint that goes on would slow down whoever has the next slice.
    fn wait_for_rest(&self) {
        let (pids, start) = (self.target.pids(), Instant::now());
        let is_at_work = |pid: &u32| procfs::threads_at_work(*pid).contains(&true);
        std::thread::sleep(SETTLE);
        while pids.iter().any(is_at_work) && start.elapsed() < REST_TIMEOUT {
            std::thread::sleep(SETTLE);
        }
    }
}
