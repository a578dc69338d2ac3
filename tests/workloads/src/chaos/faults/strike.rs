//! The course of one harm: it begins, is held for a while, and is repaired.

use std::ops::RangeInclusive;
use std::sync::mpsc::Sender;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use fastrand::Rng;

use super::record::Record;
use super::{Harm, Target, pause};
use crate::chaos::context::Context;
use crate::chaos::excuses::Impact;
use crate::chaos::stage::Stage;

/// Durations in milliseconds, well below the default `request-timeout` and above it.
pub(crate) const SHORT: RangeInclusive<u64> = 200..=3000;
const LONG: RangeInclusive<u64> = 12_000..=15_000;
/// One in this many faults is long.
const LONG_ONE_IN: u8 = 8;
const POLL: Duration = Duration::from_millis(20);

pub(crate) struct Strike<'s> {
    pub stage: &'s mut Stage,
    pub context: &'s Context,
    pub target: Target,
    pub rng: Rng,
    /// The name of its episodes.
    pub name: &'static str,
    /// Tells the operator that the harm is about to begin.
    cue: Sender<Impact>,
    record: Option<Record<'s>>,
}

impl<'s> Strike<'s> {
    pub(crate) fn new(
        name: &'static str,
        stage: &'s mut Stage,
        context: &'s Context,
        target: Target,
        rng: Rng,
        cue: Sender<Impact>,
    ) -> Self {
        Self {
            stage,
            context,
            target,
            rng,
            name,
            cue,
            record: None,
        }
    }

    pub(crate) fn run(mut self, harm: Harm) -> Result<()> {
        harm(&mut self)?;
        self.repair()
    }

    /// Begins an episode. No harm may be done before this.
    pub(crate) fn begin(&mut self, impact: Impact) {
        // An operator without an action does not listen.
        let _ = self.cue.send(impact.clone());
        // The steps of an action take from milliseconds to a second, depending on distances.
        let head_start_ms = 1 << self.rng.u8(3..=10);
        pause(&mut self.rng, 0..=head_start_ms);
        self.record = Some(Record::begin(
            self.context,
            self.name,
            self.target.group,
            impact,
        ));
    }

    /// Begins an episode by killing these nodes.
    pub(crate) fn kill(&mut self, nodes: &[u32]) -> Result<()> {
        self.begin(Impact {
            killed: nodes.to_vec(),
            ..Impact::default()
        });
        self.stage.kill(nodes)
    }

    /// Leaves the harm in effect for a random time. What follows counts as its repair.
    pub(crate) fn hold(&mut self) -> Result<()> {
        let is_long = self.rng.u8(..LONG_ONE_IN) == 0 || self.context.scenario.has("long-faults");
        self.hold_for(if is_long { LONG } else { SHORT })
    }

    pub(crate) fn hold_for(&mut self, milliseconds: RangeInclusive<u64>) -> Result<()> {
        let record = self.record.as_ref().context("no episode has begun")?;
        record.note_effect();
        let end = Instant::now() + Duration::from_millis(self.rng.u64(milliseconds));
        while Instant::now() < end && !self.context.is_over() {
            self.stage.ensure_running()?;
            thread::sleep(POLL);
        }
        record.note_repair();
        Ok(())
    }

    /// Heals the stage and ends the episode, if there is one.
    pub(crate) fn repair(&mut self) -> Result<()> {
        if let Some(record) = self.record.take() {
            self.stage.heal()?;
            record.end();
        }
        Ok(())
    }

    pub(crate) fn leader_or_follower(&mut self) -> u32 {
        if self.rng.bool() {
            self.target.leader
        } else {
            self.target.follower
        }
    }

    /// A bare majority of the target's members, with or without the leader.
    pub(crate) fn majority(&mut self) -> Vec<u32> {
        let members = self.target.members;
        self.rng
            .choose_multiple(members.iter().copied(), members.len() / 2 + 1)
    }

    pub(crate) fn all_nodes(&self) -> Vec<u32> {
        self.context.scenario.shape.nodes().collect()
    }

    pub(crate) fn all_except(&self, nodes: &[u32]) -> Vec<u32> {
        self.context
            .scenario
            .shape
            .nodes()
            .filter(|it| !nodes.contains(it))
            .collect()
    }

    /// The nodes in the region of the target's leader.
    pub(crate) fn region(&self) -> Vec<u32> {
        let shape = self.context.scenario.shape;
        let region = shape.region_of(self.target.leader);
        shape
            .nodes()
            .filter(|it| shape.region_of(*it) == region)
            .collect()
    }
}
