//! One run of a scenario, from the start of its cluster to the last check.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use std::{fs, thread};

use anyhow::{Context as _, Result, ensure};
use fastrand::Rng;

use super::caller::Caller;
use super::clock_errors::now_ms;
use super::context::Context;
use super::faults::correct_clocks;
use super::stage::{Stage, wrong_first_clocks};
use super::workloads::{WORKLOADS, Workload};
use super::{Scenario, checks, coverage, excuses, nemesis, restricted_user};

/// A client's longest pause between two steps, for each client of the run. Nodes share the machine
/// with all of them.
const PAUSE_PER_CLIENT_US: u64 = 3000;

/// What a run has done.
#[derive(Debug, Default)]
pub struct Summary {
    /// The number of successful steps of each workload.
    pub steps: BTreeMap<&'static str, u64>,
    /// How often each fault has taken effect.
    pub faults: BTreeMap<&'static str, u64>,
    pub excused_errors: usize,
    /// The marked states that nodes have reached.
    pub marks: BTreeSet<String>,
}

struct Running {
    name: &'static str,
    workload: Box<dyn Workload>,
    nodes: Vec<u32>,
    steps: AtomicU64,
}

/// Runs a scenario on a new cluster, with a directory of its own below `parent`.
///
/// # Errors
/// A check fails. The directory then stays, with the history, the logs and the error.
pub fn run(scenario: &Scenario, parent: &Path) -> Result<Summary> {
    fs::create_dir_all(parent)?;
    let name = format!("seed-{}-", scenario.seed);
    let directory = tempfile::Builder::new()
        .prefix(&name)
        .tempdir_in(parent.canonicalize()?)?;
    let result = Stage::start(scenario, directory.path()).and_then(|mut stage| {
        let context = Context::new(scenario, directory.path(), stage.addresses())?;
        let result = run_on(&mut stage, &context);
        if result.is_err() {
            stage.save_evidence(&context);
        }
        result
    });
    result.or_else(|error| {
        let (kept, arguments) = (directory.keep(), scenario.arguments());
        let report = format!(
            "{error:#}\nfiles: {}\nrerun: chaos {arguments}\n",
            kept.display()
        );
        fs::write(kept.join("failure"), &report).with_context(|| report.clone())?;
        Err(anyhow::Error::msg(report))
    })
}

fn run_on(stage: &mut Stage, context: &Context) -> Result<Summary> {
    let scenario = &context.scenario;
    let mut rng = Rng::with_seed(scenario.seed);
    stage.set_up_homes(context)?;
    if let Some((nodes, seconds)) = wrong_first_clocks(scenario) {
        context.log(format_args!(
            "FAULT the clocks of {nodes:?} have started {seconds} s ahead"
        ));
        context.clock_errors.lock().begin(seconds, now_ms());
        correct_clocks(stage, context)?;
    }
    let mut all = Vec::new();
    for kind in WORKLOADS.iter().filter(|it| scenario.has(it.name)) {
        let workload = (kind.set_up)(context, &mut rng)
            .with_context(|| format!("setting up {}", kind.name))?;
        let nodes = workload.clients(scenario.shape, &mut rng);
        all.push(Running {
            name: kind.name,
            workload,
            nodes,
            steps: AtomicU64::new(0),
        });
    }
    if scenario.has(restricted_user::FEATURE) {
        restricted_user::create(context)?;
    }
    checks::await_rest(context).context("before the faults")?;
    load_and_hurt(stage, context, &all, &mut rng)?;
    checks::await_rest(context).context("after the faults")?;
    let mut summary = Summary::default();
    for running in &all {
        running.workload.check(context).context(running.name)?;
        summary
            .steps
            .insert(running.name, running.steps.load(Ordering::Relaxed));
    }
    if scenario.has(restricted_user::FEATURE) {
        context.eventually("the user's restrictions", || {
            restricted_user::check(context)
        })?;
    }
    checks::check_data(context)?;
    stage.ensure_running()?;
    let (complaints, episodes) = (context.complaints.lock(), context.episodes.lock());
    excuses::check(scenario, &complaints, &episodes)?;
    summary.excused_errors = complaints.len();
    for episode in episodes.iter().filter(|it| it.effective.is_some()) {
        *summary.faults.entry(episode.name).or_default() += 1;
    }
    summary.marks = coverage::reached_marks(&context.directory)?;
    Ok(summary)
}

/// Stops all threads of a run as soon as one ends, also by a panic.
struct EndOnDrop<'c>(&'c Context);

impl Drop for EndOnDrop<'_> {
    fn drop(&mut self) {
        self.0.end();
    }
}

fn load_and_hurt(
    stage: &mut Stage,
    context: &Context,
    all: &[Running],
    rng: &mut Rng,
) -> Result<()> {
    let pause_us = PAUSE_PER_CLIENT_US * all.iter().map(|it| it.nodes.len() as u64).sum::<u64>();
    thread::scope(|scope| {
        let end = EndOnDrop(context);
        let mut threads = vec![scope.spawn(|| {
            let _end = EndOnDrop(context);
            checks::watch_signals(context)
        })];
        for running in all {
            for client in 0..running.nodes.len() {
                let rng = rng.fork();
                threads.push(scope.spawn(move || running.work(client, context, pause_us, rng)));
            }
        }
        // Nodes die with the thread that started them, so this thread makes the faults.
        let hurt = await_progress(context, all)
            .and_then(|()| nemesis::run(stage, context, rng))
            .and_then(|()| await_progress(context, all));
        drop(end);
        for thread in threads {
            thread
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        }
        hurt
    })
}

fn await_progress(context: &Context, all: &[Running]) -> Result<()> {
    context.eventually(
        "progress in a healthy cluster",
        progress_check(context, all),
    )
}

/// The check passes once each workload has had more successes than it can have under way now.
fn progress_check(context: &Context, all: &[Running]) -> impl Fn() -> Result<()> {
    let steps = |it: &Running| it.steps.load(Ordering::Relaxed);
    let goals = Vec::from_iter(all.iter().map(|it| steps(it) + it.nodes.len() as u64));
    move || {
        for (running, goal) in all.iter().zip(&goals) {
            ensure!(
                steps(running) > *goal || context.is_over(),
                "{} makes none",
                running.name
            );
        }
        Ok(())
    }
}

impl Running {
    fn work(&self, client: usize, context: &Context, pause_us: u64, mut rng: Rng) -> Result<()> {
        let _end = EndOnDrop(context);
        let name = format!("{}-{client}", self.name);
        let mut caller = Caller::new(context, &name, self.nodes[client]).of_application();
        while !context.is_over() {
            let stepped = self.workload.step(client, &mut caller, &mut rng);
            let is_done = stepped
                .with_context(|| format!("{name} on node {} at {}", caller.node, context.now()))?;
            self.steps.fetch_add(is_done.into(), Ordering::Relaxed);
            thread::sleep(Duration::from_micros(rng.u64(..pause_us)));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use bailiwick_harness::client::Value;
    use parking_lot::Mutex;

    use super::*;
    use crate::chaos::testing::{Mock, assert_fails};

    /// The outcomes of its steps. A further step fails.
    struct Scripted(Mutex<Vec<bool>>);

    impl Workload for Scripted {
        fn step(&self, _: usize, _: &mut Caller<'_>, _: &mut Rng) -> Result<bool> {
            self.0.lock().pop().context("a wrong reply")
        }

        fn check(&self, _: &Context) -> Result<()> {
            Ok(())
        }
    }

    fn running(name: &'static str) -> Running {
        Running {
            name,
            workload: Box::new(Scripted(Mutex::new(vec![true, false]))),
            nodes: vec![1, 1],
            steps: AtomicU64::new(100),
        }
    }

    #[test]
    fn steps_that_were_under_way_and_those_of_others_are_no_progress() {
        let (mock, all) = (Mock::always(Value::Null), ["busy", "stuck"].map(running));
        let check = progress_check(&mock, &all);
        all[0].steps.fetch_add(50, Ordering::Relaxed);
        all[1].steps.fetch_add(2, Ordering::Relaxed);
        assert_fails(check(), "stuck makes none");
        all[1].steps.fetch_add(1, Ordering::Relaxed);
        check().unwrap();
        assert_fails(await_progress(&mock, &all), "busy makes none");
    }

    #[test]
    fn only_successes_count_and_a_wrong_reply_ends_the_run() {
        let (mock, running) = (Mock::always(Value::Null), running("test"));
        assert_fails(running.work(0, &mock, 1, Rng::with_seed(0)), "wrong reply");
        assert_eq!(running.steps.load(Ordering::Relaxed), 101);
        assert!(mock.is_over());
    }
}
