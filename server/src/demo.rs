//! `bailiwick demo`: a small cluster inside one process, to play with.
//!
//! Each node is complete, with its own ports, threads and data directory; only the process and its
//! log output are shared. A node that a client tells to `SHUTDOWN` ends alone, as if its machine
//! were gone, and the others go on as long as they are a majority. It starts again when the user
//! types its number (`wanted`). An interrupt ends the process, and removes the data unless the user
//! named a directory for it.
//!
//! `nodes` starts and ends the nodes, at ports that `ports` finds; `greeting` explains how to use
//! them. With regions (described in `layout`), nodes of different regions reach each other only
//! through a relay that delays their messages as the distance would (`relay`), and the display
//! (`picture`) shows where prefixes live and what commands cost from each region (`probe`).
//! With more nodes than a group can have, it shows their `ring`.

/// Prints a message for the user. If standard output is closed, the demo still goes on until it is
/// told to end.
macro_rules! say {
    ($($text:tt)*) => {{
        use std::io::Write as _;
        let _ = writeln!(std::io::stdout(), $($text)*);
    }};
}

mod greeting;
mod layout;
mod nodes;
mod picture;
mod ports;
mod probe;
mod relay;
mod ring;
mod wanted;

use std::fs;
use std::io::{self, IsTerminal, Write as _};
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bailiwick_group::attention::Condition;
use bailiwick_group::group::Description;
use bailiwick_replication::NodeId;
use bailiwick_runtime::{Wait, wait};
use bailiwick_settings::config::{ConfigError, DemoArgs, DemoShape};
use bailiwick_settings::logging;

use crate::node::Node;
use crate::run::StartError;
use crate::signals;
use nodes::Demo;
use picture::Picture;

/// Interval between two updates of the display.
const LOOK: Duration = Duration::from_millis(250);
/// Maximum wait for the nodes to serve before their ports are shown, and the interval between looks.
const START_PATIENCE: Duration = Duration::from_secs(30);
const START_LOOK: Duration = Duration::from_millis(10);

/// Reason why the demo did not start.
#[derive(Debug, thiserror::Error)]
pub enum DemoError {
    /// Ports, the directory or signals are not available.
    #[error("cannot start: {0}")]
    System(#[from] io::Error),
    /// A node's settings are invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A node did not start.
    #[error("node {node}: {source}")]
    Start {
        node: NodeId,
        source: Box<StartError>,
    },
    /// The log could not be set up.
    #[error(transparent)]
    Logging(#[from] logging::LoggingError),
}

/// Runs the cluster until it is interrupted or all nodes have ended.
///
/// # Errors
/// It cannot be started.
pub fn run(args: &DemoArgs) -> Result<(), DemoError> {
    let temporary = std::env::temp_dir().join(format!("bailiwick-demo-{}", std::process::id()));
    let data = args.data.clone().unwrap_or_else(|| temporary.clone());
    let outcome = run_in(args, &data);
    if args.data.is_none() {
        // Leftovers in the system's temporary directory do no harm.
        let _ = fs::remove_dir_all(&temporary);
    }
    outcome
}

fn run_in(args: &DemoArgs, data: &Path) -> Result<(), DemoError> {
    if let DemoShape::Ring(nodes) = args.shape {
        ring::check_open_files(nodes)?;
    }
    fs::create_dir_all(data)?;
    let regions = match &args.shape {
        DemoShape::Group(_) | DemoShape::Ring(_) => None,
        DemoShape::Regions(regions) => Some(regions),
    };
    let mut demo = Demo::start(data, args)?;
    let interrupted = Arc::new(AtomicBool::new(false));
    let noted = interrupted.clone();
    signals::listen(move |_| {
        noted.store(true, Ordering::Release);
        ControlFlow::Break(())
    })?;
    demo.await_service(&interrupted);
    match regions {
        None if matches!(args.shape, DemoShape::Ring(_)) => {
            say!("{}", greeting::of_ring(&demo.cluster, data));
            demo.tell_consoles();
            tell_end(args, data);
            demo.watch(&interrupted, ring::line, 4 * LOOK);
        }
        None => {
            say!("{}", greeting::of_group(&demo.cluster));
            demo.tell_consoles();
            tell_end(args, data);
            demo.watch(&interrupted, line, LOOK);
        }
        Some(regions) => {
            say!("{}", greeting::of_regions(&demo.cluster, regions));
            demo.tell_consoles();
            tell_end(args, data);
            demo.watch_regions(&interrupted)?;
        }
    }
    say!();
    demo.end();
    Ok(())
}

impl Demo {
    /// Waits until the nodes take commands, so that a port works as soon as it is shown.
    fn await_service(&self, interrupted: &AtomicBool) {
        let is_loading = |node: &&Arc<Node>| node.attention.has(Condition::Loading);
        let wait = Wait::at_most(START_PATIENCE).every(START_LOOK);
        while self.running().iter().any(is_loading)
            && !interrupted.load(Ordering::Acquire)
            && wait.again()
        {}
    }

    /// Prints the address of one console in each region.
    fn tell_consoles(&self) {
        let mut nodes: Vec<_> = self.cluster.nodes.iter().zip(&self.http_ports).collect();
        nodes.dedup_by_key(|(node, _)| &node.region);
        for (node, port) in nodes {
            say!("Console of node {}: http://127.0.0.1:{port}/", node.id);
        }
    }

    /// Shows a status line until it is time to end.
    fn watch(
        &mut self,
        interrupted: &AtomicBool,
        line: fn(&[&Arc<Node>], usize) -> String,
        pause: Duration,
    ) {
        let is_terminal = io::stdout().is_terminal();
        let mut shown = String::new();
        let wanted = wanted::listen();
        while !interrupted.load(Ordering::Acquire) {
            if self.start_again(&wanted) {
                shown.clear();
            }
            let running = self.running();
            if running.is_empty() {
                break;
            }
            let line = line(&running, self.cluster.nodes.len());
            if line != shown {
                if is_terminal {
                    let _ = write!(io::stdout(), "\r\x1b[K{line}");
                } else {
                    say!("{line}");
                }
                // If the output is closed, the demo goes on.
                let _ = io::stdout().flush();
                shown = line;
            }
            wait::pause(pause);
        }
    }

    /// Shows the prefixes and their places until it is time to end.
    fn watch_regions(&mut self, interrupted: &AtomicBool) -> io::Result<()> {
        let cluster = self.cluster.clone();
        let mut picture = Picture::new(&cluster, io::stdout().is_terminal())?;
        let wanted = wanted::listen();
        while !interrupted.load(Ordering::Acquire) {
            if self.start_again(&wanted) {
                picture.begin_anew();
            }
            let running = self.running();
            if running.is_empty() {
                break;
            }
            picture.refresh(&running);
            wait::pause(LOOK);
        }
        Ok(())
    }
}

fn tell_end(args: &DemoArgs, data: &Path) {
    if io::stdin().is_terminal() {
        say!("A node that was shut down starts again when you type its number and Enter.");
    }
    match &args.data {
        Some(_) => say!("The data stays in {}. Ctrl-C ends it.\n", data.display()),
        None => say!("Ctrl-C ends it and removes the data.\n"),
    }
}

/// Returns the leader, according to the members' descriptions of their group: the node that a
/// majority names. Without a majority, the last leader may believe for long that it still leads,
/// and others may, too.
fn leader(seen: &[Description]) -> Option<NodeId> {
    let leads = |seen: &&Description| {
        seen.leader == Some(seen.node) && seen.lease_left_ms.is_none_or(|left_ms| left_ms > 0)
    };
    let leaders = seen.iter().filter(leads);
    leaders.max_by_key(|seen| seen.ballot).map(|seen| seen.node)
}

/// Formats the status line: running nodes, leader, and amount written.
fn line(running: &[&Arc<Node>], nodes: usize) -> String {
    let describe = |node: &Arc<Node>| node.core.group()?.group_replica()?.describe();
    let seen: Vec<Description> = running.iter().filter_map(|node| describe(node)).collect();
    let of_all = format!("{} of {nodes} nodes up", seen.len());
    let newest = seen.iter().max_by_key(|seen| (seen.ballot, seen.end));
    let Some(newest) = newest else {
        return of_all;
    };
    let leader = match leader(&seen) {
        Some(node) => format!("node {node} leads"),
        None => "nobody leads".to_owned(),
    };
    format!(
        "{leader} (ballot {}), {of_all}, {} log entries",
        newest.ballot, newest.end
    )
}
