//! The workers of a job queue: connections that wait for jobs, and whose next request depends on
//! the last reply.
//!
//! Replies are not parsed, so a job has no identity here: the n-th that is finished is timed from
//! when the n-th was added.

use std::collections::VecDeque;
use std::time::Instant;

use anyhow::{Context, Result};

use super::connection::Connection;
use crate::requests::Content;
use crate::template::{Names, Template};

/// One command of a worker. Each worker begins with the first.
#[derive(Debug)]
pub(crate) struct Step {
    pub(crate) command: &'static str,
    pub(crate) after_reply: Then,
    pub(crate) after_null: Then,
}

/// With which step a worker goes on.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Then {
    Go(usize),
    /// The reply says that a job is finished.
    FinishAndGo(usize),
}

/// The workers and the jobs that they have not finished.
#[derive(Default)]
pub(super) struct Workers {
    steps: Vec<(&'static Step, Template)>,
    /// For each worker its step, and its null replies before that.
    places: Vec<(usize, u64)>,
    /// When each unfinished job was added.
    jobs: VecDeque<Instant>,
    /// On a queue with a backlog, the workers that send nothing until a job is added. They would
    /// otherwise drain it.
    paused: Option<Vec<usize>>,
}

impl Workers {
    /// Sends the first step on each of the connections, unless the queue has a backlog.
    pub(super) fn start(
        steps: &'static [Step],
        names: &Names,
        has_backlog: bool,
        connections: &mut [Connection],
        content: &mut Content,
    ) -> Result<Self> {
        let parse = |step: &'static Step| Ok((step, content.template(step.command, names)?));
        let steps = steps.iter().map(parse).collect::<Result<Vec<_>>>()?;
        if !has_backlog {
            for connection in &mut *connections {
                connection.start(1, content, |_| &steps[0].1)?;
            }
        }
        Ok(Self {
            steps,
            places: vec![(0, 0); connections.len()],
            jobs: VecDeque::new(),
            paused: has_backlog.then(|| (0..connections.len()).collect()),
        })
    }

    pub(super) fn len(&self) -> usize {
        self.places.len()
    }

    pub(super) fn has_jobs(&self) -> bool {
        !self.jobs.is_empty()
    }

    /// Whether there is a job for each worker. Producers then wait, or the rate would be that of
    /// a queue that only grows.
    pub(super) fn are_busy(&self) -> bool {
        self.jobs.len() >= self.len().max(1)
    }

    pub(super) fn add_jobs(&mut self, count: u64, at: Instant) {
        self.jobs.extend((0..count).map(|_| at));
    }

    /// Lets a paused worker, if there is one, finish one job.
    pub(super) fn resume_one(
        &mut self,
        connections: &mut [Connection],
        content: &mut Content,
    ) -> Result<()> {
        let Some(worker) = self.paused.as_mut().and_then(Vec::pop) else {
            return Ok(());
        };
        let (place, _) = self.places[worker];
        connections[worker].start(1, content, |_| &self.steps[place].1)
    }

    /// Sends the next step of a worker that has its reply. If that finished a job, returns when
    /// the job was added.
    pub(super) fn go_on(
        &mut self,
        worker: usize,
        connection: &mut Connection,
        content: &mut Content,
    ) -> Result<Option<Instant>> {
        let (place, misses) = self.places[worker];
        let (step, _) = self.steps[place];
        let then = match connection.misses() > misses {
            true => step.after_null,
            false => step.after_reply,
        };
        let (Then::Go(next) | Then::FinishAndGo(next)) = then;
        self.places[worker] = (next, connection.misses());
        match (then, &mut self.paused) {
            (Then::FinishAndGo(_), Some(paused)) => paused.push(worker),
            _ => connection.start(1, content, |_| &self.steps[next].1)?,
        }
        match then {
            Then::Go(_) => Ok(None),
            Then::FinishAndGo(_) => {
                let added = self.jobs.pop_front();
                Ok(Some(added.context("more jobs were finished than added")?))
            }
        }
    }
}
