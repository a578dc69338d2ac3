//! Load in slices on one server, with the processor time of each.
//!
//! It fails like the load, and on a read that finds nothing.

use std::time::Duration;

use anyhow::{Result, ensure};

use crate::cpu::{ProcessClock, Ticks};
use crate::load::{Generator, LoadOutcome, LoadSpec};
use crate::schedule::Stop;
use crate::servers::Server;

/// The connections to a server, and its clock.
pub(crate) struct Meter<'a> {
    server: &'a Server,
    generator: Generator,
    clock: ProcessClock,
    /// The clock after the last slice. What the server does between slices counts for the next.
    counted: Duration,
    /// The ticks after the warm-up.
    began: Ticks,
}

impl<'a> Meter<'a> {
    /// Connects, and runs the load for `warm_up`, which pays for connections and buffers.
    ///
    /// # Errors
    /// See the module.
    pub(crate) fn connect(server: &'a Server, spec: LoadSpec, warm_up: Duration) -> Result<Self> {
        let mut meter = Self {
            server,
            generator: server.connect(spec)?,
            clock: server.clock()?,
            counted: Duration::ZERO,
            began: Ticks::default(),
        };
        meter.slice(&Stop::After(warm_up))?;
        meter.began = Ticks::of(&[meter.clock])?;
        Ok(meter)
    }

    /// The kernel's share of the server's processor time since the warm-up.
    ///
    /// # Errors
    /// If the server has ended.
    pub(crate) fn kernel_share(&self) -> Result<f64> {
        Ok(Ticks::of(&[self.clock])?.kernel_share_since(&self.began))
    }

    /// Runs the load until `stop`, and returns its outcome with the server's processor time.
    ///
    /// # Errors
    /// See the module.
    pub(crate) fn slice(&mut self, stop: &Stop) -> Result<(LoadOutcome, Duration)> {
        let outcome = self.generator.run(stop);
        let outcome = outcome.map_err(|error| self.server.explain(error))?;
        ensure!(outcome.misses == 0, "reads of loaded keys found nothing");
        let earlier = std::mem::replace(&mut self.counted, self.clock.read_settled()?);
        Ok((outcome, self.counted.saturating_sub(earlier)))
    }
}
