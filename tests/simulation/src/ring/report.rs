//! Runs all experiments, and prints their tables in Markdown.
//!
//! The paper is Stoica et al., "Chord: A Scalable Peer-to-peer Lookup Protocol for Internet
//! Applications".

use bailiwick_ring::Config;

use super::World;
use super::experiments::{self, PAPER_TIMING};
use super::picture::{self, Chart};

/// Number of look-ups of each experiment, and the most nodes of those with faults, as in the paper.
const LOOKUPS: usize = 10_000;
const FAULT_NODES: usize = 1000;
/// The paper's table II: part of the nodes that fail, and mean hops.
const PAPER_CRASHES: [(f64, f64); 5] = [
    (0.1, 4.03),
    (0.2, 4.22),
    (0.3, 4.44),
    (0.4, 4.69),
    (0.5, 5.09),
];
/// The paper's table III: joins and departures a second, and failures in 10,000 look-ups.
const PAPER_CHURN: [(f64, f64); 8] = [
    (0.05, 0.0),
    (0.1, 0.0),
    (0.15, 2.0),
    (0.2, 5.0),
    (0.25, 6.0),
    (0.3, 8.0),
    (0.35, 16.0),
    (0.4, 15.0),
];

/// What to simulate.
pub struct Plan {
    pub nodes: usize,
    pub seed: u64,
    /// Parts of the nodes that crash at once; those of the paper if empty.
    pub crashes: Vec<f64>,
    /// Joins and departures a second; those of the paper if empty.
    pub churn: Vec<f64>,
}

impl Plan {
    /// Prints the tables, and returns the picture as SVG.
    #[must_use]
    pub fn run(&self) -> String {
        println!(
            "{LOOKUPS} look-ups a row, 50 ms a message. Means have their 1st and 99th percentile."
        );
        let mut charts = self.growth();
        charts.extend([self.crashes(), self.churn()]);
        self.cuts();
        picture::draw(&charts)
    }

    fn growth(&self) -> Vec<Chart> {
        head(&[
            "nodes",
            "hops",
            "failed",
            "links a node",
            "idle messages a second",
            "change: ms",
            "messages",
            "missed",
        ]);
        let mut world = World::new(Config::default(), self.seed);
        let (mut means, mut halves, mut idle, mut hops) =
            (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        let powers = (3..)
            .map(|k| 1 << k)
            .take_while(|nodes| *nodes < self.nodes);
        for nodes in powers.chain([self.nodes]) {
            world.grow_to(nodes);
            let lookups = experiments::look_up(&mut world, LOOKUPS);
            let spread = experiments::broadcast(&mut world);
            let (traffic, links) = (
                experiments::idle_traffic(&mut world),
                experiments::links(&world),
            );
            println!(
                "| {nodes} | {} | {} | {links} | {traffic:.1} | {} | {} | {} |",
                lookups.hops, lookups.failed, spread.time_ms, spread.messages, spread.missed
            );
            let k = (nodes as f64).log2();
            means.push((k, lookups.hops.mean()));
            halves.push((k, k / 2.0));
            idle.push((k, traffic));
            hops = lookups.hops.shares();
        }
        let records = experiments::records(&mut world, 10 * self.nodes);
        head(&["hops", "% of look-ups"]);
        hops.iter()
            .for_each(|(hops, share)| println!("| {hops} | {share:.2} |"));
        println!("\nCopies a node, of {} records: {records}", 10 * self.nodes);
        let at_size = |what: &str| format!("{what}, {} nodes", self.nodes);
        vec![
            Chart::new("Mean hops", "log2 of nodes", means).beside("half of log2", halves),
            Chart::new(&at_size("% of look-ups"), "hops", hops),
            Chart::new(
                &at_size("% of nodes"),
                "links",
                experiments::links(&world).shares(),
            ),
            Chart::new(
                &at_size("% of nodes"),
                "copies held, of 10 records a node",
                records.shares(),
            ),
            Chart::new("Idle messages a node and second", "log2 of nodes", idle),
        ]
    }

    fn crashes(&self) -> Chart {
        head(&[
            "crashed at once",
            "hops",
            "in the paper",
            "failed",
            "records lost",
        ]);
        let (mut failures, mut losses) = (Vec::new(), Vec::new());
        for (part, paper) in rows(&self.crashes, &PAPER_CRASHES) {
            let (lookups, lost) =
                experiments::crash(&mut self.world(Config::default()), part, LOOKUPS);
            println!(
                "| {part} | {} | {paper} | {} | {lost} |",
                lookups.hops, lookups.failed
            );
            failures.push((part, lookups.failed as f64));
            losses.push((part, lost as f64));
        }
        Chart::new(
            "Failures in 10,000 look-ups",
            "part of nodes that crash",
            failures,
        )
        .beside("records lost", losses)
    }

    fn churn(&self) -> Chart {
        head(&[
            "joins and departures a second",
            "hops",
            "failed",
            "in the paper",
        ]);
        let mut failures = Vec::new();
        for (rate, paper) in rows(&self.churn, &PAPER_CHURN) {
            let lookups = experiments::churn(&mut self.world(PAPER_TIMING), rate, LOOKUPS);
            println!(
                "| {rate} | {} | {} | {paper} |",
                lookups.hops, lookups.failed
            );
            failures.push((rate, lookups.failed as f64));
        }
        Chart::new(
            "Failures in 10,000 look-ups",
            "joins and departures a second",
            failures,
        )
        .beside("Chord paper", PAPER_CHURN.to_vec())
    }

    fn cuts(&self) {
        let mut world = self.world(Config::default());
        let lookups = experiments::one_way_cuts(&mut world, 0.1, LOOKUPS);
        println!(
            "\nA tenth of the nodes has a link cut one way: {} hops, {} failed",
            lookups.hops, lookups.failed
        );
        match experiments::partition(&mut world, 0.5) {
            Some(seconds) => println!("Two halves are one ring {seconds} s after their partition"),
            None => println!("Two halves do NOT become one ring after their partition"),
        }
    }

    fn world(&self, config: Config) -> World {
        let mut world = World::new(config, self.seed);
        world.grow_to(self.nodes.min(FAULT_NODES));
        world
    }
}

/// The values to try, each with the paper's result if it has one.
fn rows(chosen: &[f64], paper: &[(f64, f64)]) -> Vec<(f64, String)> {
    let result = |value: f64| {
        paper
            .iter()
            .find(|row| row.0 == value)
            .map(|row| row.1.to_string())
    };
    let defaults = paper.iter().map(|row| row.0).filter(|_| chosen.is_empty());
    let values = chosen.iter().copied().chain(defaults);
    values
        .map(|value| (value, result(value).unwrap_or_default()))
        .collect()
}

fn head(columns: &[&str]) {
    println!(
        "\n| {} |\n|{}",
        columns.join(" | "),
        "---|".repeat(columns.len())
    );
}
