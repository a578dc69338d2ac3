//! No feature is a cliff: with any feature, and with any two, pipelines need at most twice the log
//! entries and syncs that they need without.
//!
//! A *cell* is a set of `features` on a `site`. In each cell an `application` sends the pipelines of
//! all `workloads` and checks their replies. Then each feature proves that it was in force.
//!
//! Nothing is timed. The counts are sums over several pipelines, each of which fits into one read of
//! the node. If one is divided nevertheless, it costs one more entry, which the factor allows.
//!
//! With several groups, a stall of the machine makes a batch give up, so each pipeline counts with the
//! cost of the median one. A cliff shows in all.

mod application;
mod features;
mod site;
mod workloads;

use std::ops::Range;

use bailiwick_harness::cores;

use application::{Application, Habits};
use features::{FEATURES, Feature, READ_REPLICA};
use site::{Cost, Site};
use workloads::{Digests, Workload};

/// Number of pipelines of a workload in a cell.
const ROUNDS: u64 = 6;

/// Allowance for entries and syncs that do not belong to a pipeline: the removal of expired fields,
/// the time marker with which a follower confirms their expiry, and the leader's own entries. It is
/// less than [`ROUNDS`], so an entry for each pipeline of reads exceeds it.
const BACKGROUND: u64 = 4;

#[test]
fn on_a_node_alone() {
    check(Site::alone(), 0..READ_REPLICA);
}

/// A node needs a cluster to have a read replica, but it can still be alone in its group.
#[test]
fn on_a_node_alone_with_a_read_replica() {
    check(Site::only_member(), READ_REPLICA..FEATURES.len());
}

#[test]
fn through_a_follower() {
    check(Site::follower(), 0..FEATURES.len());
}

#[test]
fn on_shards() {
    check(Site::shards(), 0..READ_REPLICA);
}

#[test]
fn on_spread_keys() {
    check(Site::spread(), 0..FEATURES.len());
}

/// Checks each of these rows of [`FEATURES`] by itself, and together with each row above it.
fn check(mut site: Site, rows: Range<usize>) {
    let _core = cores::take();
    let mut matrix = Matrix {
        digests: workloads::prepare(&mut site.admin),
        site,
        cells: 0,
        failures: Vec::new(),
    };
    // Otherwise twice as much would be no limit, or the counters would not count.
    let least = Workload::ALL.map(|it| match it.writes() {
        true => matrix.site.commit.times(ROUNDS),
        false => matrix.site.reads.times(ROUNDS),
    });
    let plain = matrix.check_cell("no feature", &mut [], least);
    for (plain, least) in plain.iter().zip(least) {
        assert!(least.is_within(*plain), "{plain}, but expected {least}");
    }

    for row in rows {
        let (name, start) = FEATURES[row];
        let mut feature = start(&mut matrix.site);
        matrix.check_cell(name, &mut [&mut *feature], plain);
        for (other_name, start_other) in &FEATURES[..row] {
            let name = format!("{name} and {other_name}");
            let mut other = start_other(&mut matrix.site);
            matrix.check_cell(&name, &mut [&mut *feature, &mut *other], plain);
            other.stop(&mut matrix.site);
        }
        feature.stop(&mut matrix.site);
    }
    matrix.site.assert_same_role();
    let failures = matrix.failures.join("\n");
    assert!(failures.is_empty(), "in {ROUNDS} pipelines:\n{failures}");
}

/// The cost of each workload in a cell.
type Costs = [Cost; Workload::ALL.len()];

/// The cells of one site.
struct Matrix {
    site: Site,
    digests: Digests,
    /// Number of cells so far.
    cells: u64,
    /// A line for each workload that has cost too much in a cell, and for each failed proof.
    failures: Vec<String>,
}

impl Matrix {
    /// Runs a cell, and notes a failure unless it is within the limits.
    fn check_cell(&mut self, name: &str, features: &mut [&mut dyn Feature], plain: Costs) -> Costs {
        let costs = self.run_cell(name, features);
        self.failures.extend(excesses(name, costs, plain));
        costs
    }

    /// Runs all workloads with these features, which have been started.
    fn run_cell(&mut self, name: &str, features: &mut [&mut dyn Feature]) -> Costs {
        let mut habits = Habits::default();
        features.iter().for_each(|it| it.shape(&mut habits));
        let mut application = Application::connect(&self.site, habits);
        let rounds = self.cells * ROUNDS + 1..=(self.cells + 1) * ROUNDS;
        self.cells += 1;

        let costs = Workload::ALL.map(|workload| {
            application.prepare();
            if self.site.is_spread {
                let costs = rounds.clone().map(|round| {
                    let before = self.site.totals();
                    application.run(workload, round, &self.digests);
                    application.await_releases();
                    self.site.cost_since(&before)
                });
                return Cost::median(costs.collect()).times(ROUNDS);
            }
            let before = self.site.totals();
            for round in rounds.clone() {
                application.run(workload, round, &self.digests);
            }
            self.site.cost_since(&before)
        });
        // This also names the cell if a proof or the next cell panics.
        println!("{name}: {}", costs.map(|it| it.to_string()).join("; "));

        application.finish();
        for feature in features {
            if let Err(error) = feature.prove(&mut self.site, &mut application) {
                self.failures.push(format!("A proof with {name}: {error}"));
            }
        }
        costs
    }
}

/// A line for each workload that costs more than twice as much as in `plain`.
fn excesses(name: &str, costs: Costs, plain: Costs) -> Vec<String> {
    let mut lines = Vec::new();
    for ((workload, cost), plain) in Workload::ALL.into_iter().zip(costs).zip(plain) {
        let limit = Cost::new(2 * plain.entries + BACKGROUND, 2 * plain.syncs + BACKGROUND);
        if !cost.is_within(limit) {
            lines.push(format!(
                "{workload:?} with {name}: {cost}, instead of {plain}"
            ));
        }
    }
    lines
}
