//! Runs the examples of the README, the start pages and the guides, and compares their replies.
//!
//! Each page gets new nodes. Its code blocks are typed, in order, into redis-cli and a shell, so
//! the replies have the format that a reader sees. `steps` has the notation of examples, `replies`
//! the comparison, and `pages` all set-up and exceptions.

mod pages;
mod pasted;
mod plan;
mod replies;
mod session;
mod steps;
mod terminal;

use std::fs;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use bailiwick_harness::server::DEADLINE;

use plan::Plan;
use session::Session;

/// Between two attempts to get an awaited reply.
const PAUSE: Duration = Duration::from_millis(100);

#[test]
fn the_examples_of_the_manual_run_as_written() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let mut files = vec![root.join("README.md")];
    for folder in ["docs/start", "docs/guides"] {
        let entries = fs::read_dir(root.join(folder)).unwrap();
        files.extend(entries.map(|entry| entry.unwrap().path()));
    }
    files.retain(|file| file.extension().is_some_and(|it| it == "md"));
    files.sort();
    let mut failures = Vec::new();
    for file in files {
        let plan = pages::plan(file.file_name().unwrap().to_str().unwrap());
        if let Err(error) = run(&fs::read_to_string(&file).unwrap(), &plan) {
            failures.push(format!("{}: {error:#}", file.display()));
        }
    }
    assert!(
        failures.is_empty(),
        "correct these pages, or their plans in examples/pages.rs:\n\n{}",
        failures.join("\n\n")
    );
}

#[test]
fn wrong_examples_fail() {
    for (block, wanted) in [
        ("> ECHO a\n\"b\"", "the page shows"),
        ("redis-cli ECHO a  # prints \"b\"", "the page shows"),
        ("> GET", "wrong number of arguments"),
        ("> ECHO 'a", "redis-cli has no reply"),
        ("bailiwick demo --absent", "exit code"),
        ("redis-cli -p $ABSENT PING", "no node has the port"),
        ("[[node]]", "give a reason"),
    ] {
        let error = run(&format!("```\n{block}\n```"), &Plan::standalone()).unwrap_err();
        assert!(format!("{error:#}").contains(wanted), "{error:#}");
    }
}

fn run(page: &str, plan: &Plan) -> Result<()> {
    let steps = plan.steps(page)?;
    let mut session = Session::start(plan.nodes, page.contains("`redis-cli -3`"))?;
    let mut traffic = None;
    for step in &steps {
        let start = Instant::now();
        let mut outcome = session.check(step);
        while outcome.is_err() && plan.is_awaited(step) && start.elapsed() < DEADLINE {
            thread::sleep(PAUSE);
            // A stall can spoil the measurement of the traffic that leads to this reply.
            if let Some(traffic) = traffic {
                session.check(traffic)?;
            }
            outcome = session.check(step);
        }
        outcome.with_context(|| format!("{} {}", step.prompt, step.command))?;
        traffic = step.is_traffic().then_some(step);
    }
    Ok(())
}
