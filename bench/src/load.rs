//! The load generator: one thread, many connections, each with one batch of requests in flight.
//!
//! Owns the connections and the event loop, and measures the time from a batch's intended send
//! time to its last reply. It is the same for every server and does as little as it can per
//! request, because on a small machine it shares the processors with the server it measures.
//!
//! Not done here: what a request looks like (`requests`), when it is due (`schedule`), where a
//! reply ends (`replies`), and which server runs (`servers`).
//!
//! How it fails: an error reply, a closed connection, an interrupt, or a minute without a single
//! reply ends the run with an error. Afterwards the generator is of no further use.

mod batch;
mod connection;
mod workers;

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use hdrhistogram::Histogram;
use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};

pub(crate) use self::batch::Batch;
use self::connection::Connection;
use self::workers::Workers;
pub(crate) use self::workers::{Step, Then};
use crate::cpu::ProcessClock;
use crate::interrupt;
use crate::requests::{Content, KeyOrder, Mix, Shape};
use crate::schedule::{Next, Schedule, Stop, Timer};
use crate::template::{Names, Template};
use crate::tls::Tls;

/// Without a reply for this long, the server is taken for stuck.
pub(crate) const STALL: Duration = Duration::from_secs(60);

/// How long a poll may last before flags are looked at.
pub(crate) const TICK: Duration = Duration::from_millis(100);

/// The pipeline with which keys are loaded before a test.
const FILL_PIPELINE: u64 = 64;

const MAX_CLIENTS: usize = 10_000;
const MAX_PIPELINE: u64 = 10_000;
const READ_BUFFER_BYTES: usize = 256 * 1024;
const EVENTS_PER_POLL: usize = 1024;

/// The longest latency told from longer ones.
pub(crate) const MAX_LATENCY_NS: u64 = 600_000_000_000;

/// How many connections do what.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LoadSpec {
    pub(crate) address: SocketAddr,
    pub(crate) clients: usize,
    /// Requests per batch.
    pub(crate) pipeline: u64,
    /// Requests per second over all connections; none sends as fast as replies come.
    pub(crate) rate: Option<f64>,
    pub(crate) shape: Shape,
}

impl LoadSpec {
    /// One request after the other on random keys of 16 bytes, as fast as replies come, with the
    /// first seed.
    pub(crate) fn at_random(
        address: SocketAddr,
        clients: usize,
        mix: Mix,
        (keys, value_bytes): (u64, usize),
    ) -> Self {
        let shape = Shape {
            mix,
            order: KeyOrder::Random,
            keys,
            key_bytes: 16,
            value_bytes,
            seed: 1,
        };
        Self {
            address,
            clients,
            pipeline: 1,
            rate: None,
            shape,
        }
    }

    /// The same with other random numbers.
    pub(crate) fn seeded(mut self, seed: u64) -> Self {
        self.shape.seed = seed;
        self
    }

    /// Sets all keys of this load, one after the other.
    ///
    /// # Errors
    /// See the module.
    pub(crate) fn fill(mut self) -> Result<()> {
        self.pipeline = FILL_PIPELINE;
        self.shape.mix = Mix::Set;
        self.shape.order = KeyOrder::Sequential;
        Generator::connect(self)?.run(&Stop::Requests(self.shape.keys))?;
        Ok(())
    }
}

/// What a run gave.
#[derive(Debug)]
pub(crate) struct LoadOutcome {
    pub(crate) operations: u64,
    /// Null replies among them.
    pub(crate) misses: u64,
    pub(crate) elapsed: Duration,
    /// Per batch, or per job where there are workers, in nanoseconds.
    pub(crate) latency: Histogram<u64>,
    /// Processor time of the generator.
    pub(crate) generator_cpu: Duration,
}

impl LoadOutcome {
    /// Adds the outcome of a further run.
    ///
    /// # Errors
    /// If its latencies have another range.
    pub(crate) fn add(&mut self, other: &Self) -> Result<()> {
        self.operations += other.operations;
        self.misses += other.misses;
        self.elapsed += other.elapsed;
        self.generator_cpu += other.generator_cpu;
        Ok(self.latency.add(&other.latency)?)
    }

    pub(crate) fn operations_per_s(&self) -> f64 {
        self.operations as f64 / self.elapsed.as_secs_f64()
    }
}

/// An open set of connections, ready for one run after the other.
pub(crate) struct Generator {
    spec: LoadSpec,
    poll: Poll,
    timer: Timer,
    /// Those of the workers come first.
    connections: Vec<Connection>,
    workers: Workers,
    content: Content,
    read: Template,
    write: Template,
    buffer: Vec<u8>,
}

impl Generator {
    /// Opens the connections.
    ///
    /// # Errors
    /// If the server cannot be reached or the figures make no sense.
    pub(crate) fn connect(spec: LoadSpec) -> Result<Self> {
        Self::connect_with(spec, None)
    }

    /// Opens the connections, with TLS if it is given.
    ///
    /// # Errors
    /// As `connect`.
    pub(crate) fn connect_with(spec: LoadSpec, tls: Option<&Tls>) -> Result<Self> {
        ensure!(
            (1..=MAX_CLIENTS).contains(&spec.clients),
            "1 to {MAX_CLIENTS} clients"
        );
        ensure!(
            (1..=MAX_PIPELINE).contains(&spec.pipeline),
            "a pipeline of 1 to {MAX_PIPELINE}"
        );
        ensure!(
            spec.rate.is_none_or(|rate| rate > 0.0),
            "the rate must be above zero"
        );
        let poll = Poll::new()?;
        let timer = Timer::new()?;
        let timer_token = Token(spec.clients);
        poll.registry().register(
            &mut SourceFd(&timer.descriptor()),
            timer_token,
            Interest::READABLE,
        )?;
        let connections = (0..spec.clients)
            .map(|index| Connection::open(spec.address, tls, &poll, Token(index)))
            .collect::<Result<Vec<_>>>()?;
        let content = Content::new(spec.shape)?;
        Ok(Self {
            spec,
            poll,
            timer,
            connections,
            workers: Workers::default(),
            read: content.template("GET {key}", &Names::new())?,
            write: content.template("SET {key} {value}", &Names::new())?,
            content,
            buffer: vec![0; READ_BUFFER_BYTES],
        })
    }

    /// Makes these commands each operation, in place of GET and SET.
    ///
    /// # Errors
    /// As [`Template::parse`].
    pub(crate) fn sending(mut self, commands: &str, names: &Names) -> Result<Self> {
        self.write = self.content.template(commands, names)?;
        self.read = self.write.clone();
        Ok(self)
    }

    /// Makes so many of the connections workers. Each operation of the others then adds a job, and
    /// lasts until that is finished. A backlog keeps its length, and needs a pipeline of 1.
    ///
    /// # Errors
    /// As [`Template::parse`], and see the module.
    pub(crate) fn with_workers(
        mut self,
        count: usize,
        steps: &'static [Step],
        names: &Names,
        has_backlog: bool,
    ) -> Result<Self> {
        let connections = &mut self.connections[..count];
        self.workers = Workers::start(steps, names, has_backlog, connections, &mut self.content)?;
        Ok(self)
    }

    /// Offers load until `stop`, and waits for all replies and jobs.
    ///
    /// # Errors
    /// See the module.
    pub(crate) fn run(&mut self, stop: &Stop) -> Result<LoadOutcome> {
        let clock = ProcessClock::own();
        let cpu_before = clock.read()?;
        let misses_before = self.misses();
        let mut run = self.begin(stop);
        let start = run.last_reply;
        self.drive(&mut run)?;
        Ok(LoadOutcome {
            operations: run.schedule.sent(),
            misses: self.misses() - misses_before,
            elapsed: run.last_reply - start,
            latency: run.latency,
            generator_cpu: clock.read()?.saturating_sub(cpu_before),
        })
    }

    /// Keeps the workers waiting for that long, and adds no job.
    ///
    /// # Errors
    /// See the module.
    pub(crate) fn idle(&mut self, time: Duration) -> Result<()> {
        let mut events = Events::with_capacity(EVENTS_PER_POLL);
        let (mut run, start) = (self.begin(&Stop::Requests(0)), Instant::now());
        while start.elapsed() < time {
            self.turn(&mut run, &mut events)?;
        }
        Ok(())
    }

    fn begin(&self, stop: &Stop) -> Run {
        let latency = Histogram::new_with_bounds(1, MAX_LATENCY_NS, 3)
            .expect("the bounds are constants that a histogram accepts");
        let start = Instant::now();
        Run {
            schedule: Schedule::new(start, self.spec.pipeline, self.spec.rate, stop),
            idle: (self.workers.len()..self.connections.len()).rev().collect(),
            in_flight: 0,
            armed: None,
            last_reply: start,
            latency,
        }
    }

    /// The event loop.
    fn drive(&mut self, run: &mut Run) -> Result<()> {
        let mut events = Events::with_capacity(EVENTS_PER_POLL);
        // The last moment at which there was an answer or nothing to answer.
        let mut alive = run.last_reply;
        let mut finished = self.dispatch(run, alive)?;
        while !finished || self.is_waiting(run) {
            self.turn(run, &mut events)?;
            let now = Instant::now();
            finished = self.dispatch(run, now)?;
            alive = if self.is_waiting(run) {
                alive.max(run.last_reply)
            } else {
                now
            };
            ensure!(now - alive <= STALL, "no reply for {} s", STALL.as_secs());
        }
        Ok(())
    }

    fn is_waiting(&self, run: &Run) -> bool {
        run.in_flight > 0 || self.workers.has_jobs()
    }

    /// Polls once, and serves the connections that are ready.
    fn turn(&mut self, run: &mut Run, events: &mut Events) -> Result<()> {
        if let Err(error) = self.poll.poll(events, Some(TICK)) {
            ensure!(error.kind() == io::ErrorKind::Interrupted, error);
        }
        interrupt::check()?;
        for event in &*events {
            let index = event.token().0;
            if index < self.connections.len() && self.advance(run, index)? {
                // At once, so that the server has work while the other events are handled.
                self.dispatch(run, run.last_reply)?;
            }
        }
        Ok(())
    }

    /// Starts every batch that is due while connections are free; true when none will be again.
    fn dispatch(&mut self, run: &mut Run, now: Instant) -> Result<bool> {
        while let Some(&index) = run.idle.last().filter(|_| !self.workers.are_busy()) {
            match run.schedule.next(now) {
                Next::Finished => return Ok(true),
                Next::NotBefore(due) => {
                    if run.armed != Some(due) {
                        self.timer.set(due - now)?;
                        run.armed = Some(due);
                    }
                    return Ok(false);
                }
                Next::Send { requests, intended } => {
                    run.idle.pop();
                    run.in_flight += 1;
                    if self.workers.len() > 0 {
                        self.workers.add_jobs(requests, intended);
                    }
                    let pick = |content: &mut Content| match content.pick_write() {
                        true => &self.write,
                        false => &self.read,
                    };
                    let connection = &mut self.connections[index];
                    connection.intended = intended;
                    connection.start(requests, &mut self.content, pick)?;
                }
            }
        }
        Ok(false)
    }

    /// Moves bytes of one connection; true if that completed a batch or a job.
    fn advance(&mut self, run: &mut Run, index: usize) -> Result<bool> {
        let connection = &mut self.connections[index];
        if !connection.advance(&self.content, &mut self.buffer)? {
            return Ok(false);
        }
        let now = Instant::now();
        let timed_from = if index < self.workers.len() {
            let added = self.workers.go_on(index, connection, &mut self.content)?;
            if added.is_none() {
                return Ok(false);
            }
            added
        } else {
            run.in_flight -= 1;
            run.idle.push(index);
            let intended = connection.intended;
            self.workers
                .resume_one(&mut self.connections, &mut self.content)?;
            (self.workers.len() == 0).then_some(intended)
        };
        if let Some(from) = timed_from {
            let waited = now.saturating_duration_since(from).as_nanos() as u64;
            run.latency.saturating_record(waited.max(1));
        }
        run.last_reply = now;
        Ok(true)
    }

    fn misses(&self) -> u64 {
        let clients = &self.connections[self.workers.len()..];
        clients.iter().map(Connection::misses).sum()
    }
}

/// The moving parts of one run.
///
/// Invariant: `idle.len() + in_flight` is the number of connections that are no workers.
struct Run {
    schedule: Schedule,
    idle: Vec<usize>,
    in_flight: usize,
    /// The moment for which the timer is set.
    armed: Option<Instant>,
    last_reply: Instant,
    latency: Histogram<u64>,
}

#[cfg(test)]
mod tests;
