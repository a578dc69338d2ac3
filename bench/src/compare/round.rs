//! The targets of one round, and the runs of one workload after the other on them.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Result;

use super::workloads::Workload;
use crate::admin::{Admin, info_field};
use crate::interrupt;
use crate::load::{Generator, LoadSpec};
use crate::meter::Meter;
use crate::requests::{KeyOrder, Mix};
use crate::rounds::Contender;
use crate::schedule::Stop;
use crate::stats::Figures;
use crate::target::Target;
use crate::template::Names;
use crate::timed::figures;

/// Keys are filled by so many connections, each with a batch of at most these bounds.
const FILL_CLIENTS: usize = 16;
const FILL_PIPELINE: usize = 256;
const FILL_BATCH_BYTES: usize = 256 * 1024;

/// Longer than the period of the timer with which a peer begins a rewrite.
const CHECKPOINT_POLL: Duration = Duration::from_millis(200);

/// One who takes part in a round.
pub(super) struct Entrant {
    pub(super) who: Contender,
    pub(super) target: Box<dyn Target>,
    /// The words with `@` that depend on the target.
    pub(super) names: Names,
    /// In place of the number of keys that a workload has.
    keys: Option<u64>,
    filled: BTreeSet<&'static str>,
}

/// How a run is cut up.
pub(super) struct Turns {
    pub(super) warm_up: Duration,
    pub(super) slices: u32,
    pub(super) slice: Stop,
}

impl Entrant {
    pub(super) fn new(who: Contender, target: Box<dyn Target>, keys: Option<u64>) -> Self {
        Self {
            who,
            target,
            names: Names::new(),
            keys,
            filled: BTreeSet::new(),
        }
    }

    /// Sets the keys that a workload needs, unless an earlier one has.
    pub(super) fn fill(&mut self, workload: &Workload) -> Result<()> {
        workload.load_history(self.target.address())?;
        let Some(commands) = workload.fill.filter(|it| self.filled.insert(it)) else {
            return Ok(());
        };
        let mut spec = self.spec(workload);
        spec.clients = FILL_CLIENTS;
        spec.pipeline =
            (FILL_BATCH_BYTES / workload.value_bytes.max(1)).clamp(1, FILL_PIPELINE) as u64;
        spec.shape.order = KeyOrder::Sequential;
        let mut generator = Generator::connect(spec)?.sending(commands, &self.names)?;
        let filled = generator.run(&Stop::Requests(spec.shape.keys));
        filled.map(drop).map_err(|error| self.target.explain(error))
    }

    /// Fills the target, makes one run, and stops the target, so that neither a checkpoint nor
    /// unwritten pages of its files slow down the next one.
    pub(super) fn sustain(
        mut self,
        workload: &Workload,
        turns: &Turns,
        seed: u64,
    ) -> Result<Figures> {
        self.fill(workload)?;
        let before = loop {
            interrupt::check()?;
            std::thread::sleep(CHECKPOINT_POLL);
            if let (begun, false) = self.checkpoints()? {
                break begun;
            }
        };
        let mut run = measure(&[&self], workload, turns, seed)?[0];
        run.checkpoints = self.checkpoints()?.0 - before;
        Ok(run)
    }

    /// How many checkpoints or rewrites of the log have begun, and whether one is under way.
    fn checkpoints(&self) -> Result<(f64, bool)> {
        let info = Admin::connect(self.target.address())?.ask(&["INFO", "persistence"])?;
        let number = |field: &str| -> f64 {
            let value = info_field(&info, field).and_then(|it| it.parse().ok());
            value.unwrap_or(f64::NAN)
        };
        // A peer counts a rewrite when it begins; bailiwick counts a save when it ends.
        let begun = number("aof_rewrites") + number("rdb_saves") + number("rdb_bgsave_in_progress");
        Ok((begun, number("aof_rewrite_in_progress") > 0.0))
    }

    fn spec(&self, workload: &Workload) -> LoadSpec {
        let size = (self.keys.unwrap_or(workload.keys), workload.value_bytes);
        LoadSpec {
            pipeline: workload.pipeline,
            ..LoadSpec::at_random(self.target.address(), workload.clients, Mix::Set, size)
        }
    }

    /// Opens the connections of a workload.
    pub(super) fn connect(&self, workload: &Workload, seed: u64) -> Result<Generator> {
        let mut names = workload.load_scripts(self.target.address())?;
        names.extend_from_slice(&self.names);
        let mut spec = self.spec(workload).seeded(seed);
        spec.clients += workload.workers.map_or(0, |(count, _)| count);
        let generator = self.target.connect(spec)?;
        let generator = generator.sending(workload.commands, &names)?;
        match workload.workers {
            Some((count, steps)) => {
                generator.with_workers(count, steps, &names, workload.history.is_some())
            }
            None => Ok(generator),
        }
    }
}

/// Makes one run of each entrant, in slices that take turns.
pub(super) fn measure(
    entrants: &[&Entrant],
    workload: &Workload,
    turns: &Turns,
    seed: u64,
) -> Result<Vec<Figures>> {
    let mut meters = Vec::new();
    for entrant in entrants {
        let generator = entrant.connect(workload, seed)?;
        meters.push(Meter::warm_up(&*entrant.target, generator, turns.warm_up)?);
    }
    let first = meters.iter_mut().map(|meter| meter.slice(&turns.slice));
    let mut totals = first.collect::<Result<Vec<_>>>()?;
    for _ in 1..turns.slices {
        for (meter, (outcome, cpu)) in meters.iter_mut().zip(&mut totals) {
            let (slice, slice_cpu) = meter.slice(&turns.slice)?;
            outcome.add(&slice)?;
            *cpu += slice_cpu;
        }
    }
    let runs = meters.iter().zip(&totals).map(|(meter, (outcome, cpu))| {
        Ok(Figures {
            server_kernel_share: meter.kernel_share()?,
            written_bytes_per_operation: meter.written_bytes() / outcome.operations as f64,
            ..figures(outcome, *cpu)?
        })
    });
    runs.collect()
}

#[cfg(test)]
mod tests {
    use super::super::workloads::{SHAPE_WORKLOADS, WORKLOADS};
    use super::*;
    use crate::node_program::NodeProgram;
    use crate::servers::{Binaries, Class, Kind, Server};

    /// Runs 60 operations of each workload on a redis-server, and returns a connection to it.
    fn run_on_redis(workloads: &[Workload]) -> (Entrant, Admin) {
        let binaries = Binaries::of_node(&NodeProgram::at("bailiwick", &[]));
        let server = Server::start(&binaries, Kind::Redis, Class::Memory).unwrap();
        let admin = Admin::connect(server.address()).unwrap();
        let mut entrant = Entrant::new(Contender::Redis, Box::new(server), Some(3));
        entrant.names.push(("@apart".to_owned(), "due".to_owned()));
        let turns = Turns {
            warm_up: Duration::ZERO,
            slices: 2,
            slice: Stop::Requests(30),
        };
        for workload in workloads {
            let workload = Workload {
                clients: workload.clients.min(4),
                ..*workload
            };
            entrant.fill(&workload).unwrap();
            let runs = measure(&[&entrant], &workload, &turns, 1);
            let runs = runs.unwrap_or_else(|error| panic!("{}: {error:#}", workload.name));
            assert!(runs[0].p99_us > 0.0, "{}", workload.name);
        }
        (entrant, admin)
    }

    #[test]
    fn each_workload_runs_by_itself_without_an_error_or_a_miss() {
        for workload in WORKLOADS {
            run_on_redis(&[workload]);
        }
    }

    #[test]
    fn the_workloads_of_shapes_run_and_aged_queues_keep_their_length() {
        let mut workloads = SHAPE_WORKLOADS
            .map(|it| Workload { keys: 100, ..it })
            .to_vec();
        workloads.retain(|it| it.workers.is_none() || it.history.is_some());
        let (_redis, mut admin) = run_on_redis(&workloads);
        let mut number = |command: &str, key: &str| -> u64 {
            admin.ask(&[command, key]).unwrap().parse().unwrap()
        };
        assert_eq!(number("LLEN", "queue:default"), 100);
        assert_eq!(number("GET", "jobs:id"), 260);
        assert_eq!(
            number("LLEN", "jobs:wait") + number("LLEN", "jobs:active"),
            100
        );
        assert_eq!(number("ZCARD", "jobs:finished"), 100);
    }

    #[test]
    fn a_run_ends_when_all_jobs_are_finished() {
        let queues = WORKLOADS.into_iter().filter(|it| it.workers.is_some());
        let (_redis, mut admin) = run_on_redis(&queues.collect::<Vec<_>>());
        assert_eq!(admin.ask(&["ZCARD", "jobs:finished"]).unwrap(), "60");
        let left = ["EXISTS", "jobs:wait", "jobs:active", "queue:default"];
        assert_eq!(admin.ask(&left).unwrap(), "0");
    }
}
