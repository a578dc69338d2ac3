//! Brings the requests of other nodes to the monitors of the whole cluster.
//!
//! *Invariant: a monitor is told of every gap,* by a line that looks like a request.

use std::collections::BTreeSet;
use std::io;
use std::mem::take;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bailiwick_runtime::{NextTurn, Task};
use bailiwick_settings::clock;
use bailiwick_state_machine::commands::CommandError;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use super::{Monitor, format_line};
use crate::clients::Client;
use crate::node::Node;
use crate::node::all_nodes::{self, Question};

/// Pause between two fetches.
const FETCH_EVERY: Duration = Duration::from_millis(20);
/// Time after which a new monitor is told of missing nodes. ioredis 5 fails if a line arrives together with
/// the reply to MONITOR.
const GREETING_DELAY: Duration = Duration::from_millis(250);
/// Maximum size of the lines that wait for a fetch.
const TAP_BYTES_MAX: usize = 4 << 20;
/// Time without a fetch after which a tap ends.
const TAP_LASTS: Duration = Duration::from_secs(5);

/// The lines that a node keeps for another.
pub(super) struct Tap {
    run: u64,
    fetched_at: Instant,
    kept: TappedLines,
}

/// The lines since the last fetch.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct TappedLines {
    text: String,
    /// The number of those that did not fit.
    dropped: u64,
}

/// Begins or renews a tap, and takes its lines.
#[derive(Serialize, Deserialize)]
pub(crate) struct FetchLines {
    node: u64,
    /// Tells this run of fetches from earlier ones, whose lines nobody wants.
    run: u64,
}

/// Exists as long as a thread fetches lines.
#[derive(Default)]
pub(super) struct LineGatherer {
    /// One for each new monitor; dropped after the next fetch.
    newcomers: Vec<oneshot::Sender<()>>,
}

impl Tap {
    fn new(run: u64) -> Self {
        Self {
            run,
            fetched_at: Instant::now(),
            kept: TappedLines::default(),
        }
    }

    pub(super) fn keep(&mut self, line: &[u8]) {
        match self.kept.text.len() + line.len() <= TAP_BYTES_MAX {
            true => self.kept.text += &String::from_utf8_lossy(line),
            false => self.kept.dropped += 1,
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.fetched_at.elapsed() > TAP_LASTS
    }
}

impl Question for FetchLines {
    const NAME: &str = "monitor";
    /// `None` if the tap is new.
    type Answer = Option<TappedLines>;

    fn answer(&self, node: &Arc<Node>) -> Result<Self::Answer, CommandError> {
        let add =
            |state: &mut super::MonitorsState| state.taps.insert(self.node, Tap::new(self.run));
        let before = node.monitors.change(&node.attention, add);
        Ok(before.filter(|it| it.run == self.run).map(|it| it.kept))
    }
}

impl Node {
    /// Adds a monitor of all nodes. The receiver ends once the others keep their lines for it.
    ///
    /// # Errors
    /// The system has no room for another thread.
    pub(crate) fn monitor_cluster(
        self: &Arc<Self>,
        client: Arc<Client>,
    ) -> io::Result<oneshot::Receiver<()>> {
        self.monitors.change(&self.attention, |state| {
            if state.gatherer.is_none() {
                let (node, mut fetches) = (Arc::downgrade(self), Fetches::new(self));
                let turn = move || {
                    Ok(node
                        .upgrade()
                        .map_or(NextTurn::Never, |it| fetches.turn(&it)))
                };
                Task::new("monitor").spawn(turn)?;
            }
            let (sender, receiver) = oneshot::channel();
            state
                .gatherer
                .get_or_insert_default()
                .newcomers
                .push(sender);
            state.monitors.push(Monitor {
                client,
                covers_cluster: true,
            });
            Ok(receiver)
        })
    }
}

/// The state of the thread that fetches.
struct Fetches {
    question: FetchLines,
    /// The nodes that have answered the last fetch.
    tapped: BTreeSet<u64>,
    /// What the monitors have last been told of the others.
    missing: Option<String>,
    /// When new monitors are to be told of that.
    greeting_at: Option<Instant>,
}

impl Fetches {
    fn new(node: &Node) -> Self {
        Self {
            question: FetchLines {
                node: node.id().0,
                run: fastrand::u64(..),
            },
            tapped: BTreeSet::new(),
            missing: None,
            greeting_at: None,
        }
    }

    fn turn(&mut self, node: &Node) -> NextTurn {
        let mut state = node.monitors.state.lock();
        if !state.monitors.iter().any(|it| it.covers_cluster) {
            state.gatherer = None;
        }
        let Some(newcomers) = state.gatherer.as_mut().map(|it| take(&mut it.newcomers)) else {
            return NextTurn::Never;
        };
        drop(state);
        let lines = self.fetch(node, !newcomers.is_empty());
        let limits = node.settings.load().client_output_buffer_limit;
        let state = node.monitors.state.lock();
        for monitor in state.monitors.iter().filter(|it| it.covers_cluster) {
            if !lines.is_empty() {
                monitor.push(lines.clone(), &limits);
            }
        }
        NextTurn::After(FETCH_EVERY)
    }

    /// Returns the new lines of all other nodes, in the order of their times.
    fn fetch(&mut self, node: &Node, has_newcomers: bool) -> Bytes {
        let answers = all_nodes::ask_others(node, &self.question);
        let (missing, mut notes) = (answers.missing.describe(node), Vec::new());
        if has_newcomers {
            self.greeting_at
                .get_or_insert_with(|| Instant::now() + GREETING_DELAY);
        }
        let greets = self.greeting_at.take_if(|at| *at <= Instant::now());
        if self.greeting_at.is_none()
            && (missing != self.missing || greets.is_some() && missing.is_some())
        {
            notes.push(missing.clone().unwrap_or_else(|| "none".to_owned()));
            self.missing = missing;
        }
        let mut lines = Vec::new();
        for (id, tapped) in &answers.given {
            match tapped {
                None if self.tapped.contains(&id.0) => {
                    notes.push(format!("node {id}: some requests"))
                }
                None => {}
                Some(TappedLines { text, dropped }) => {
                    lines.extend(text.split_inclusive('\n'));
                    notes.extend((*dropped > 0).then(|| format!("node {id}: {dropped} requests")));
                }
            }
        }
        self.tapped = answers.given.keys().map(|id| id.0).collect();
        lines.sort_by_key(|line| line.split(' ').next());
        let mut text = lines.concat().into_bytes();
        for note in notes {
            let words = [b"(missing)", note.as_bytes()].into_iter();
            text.extend(format_line(clock::now_us(), 0, "0.0.0.0:0", words));
        }
        text.into()
    }
}
