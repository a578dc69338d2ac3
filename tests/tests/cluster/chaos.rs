//! All kinds of faults, with checked histories. The kinds and the order of faults are fixed here;
//! the chaos program tries other orders. The timing differs each time.

use std::time::Duration;

use bailiwick_workloads::chaos::{ChaosPlan, run};

fn chaos(nodes: u32, seed: u64, seconds: u64) {
    match run(&ChaosPlan::new(nodes, seed, Duration::from_secs(seconds))) {
        Ok(summary) => println!("{summary}"),
        Err(error) => panic!("{error:#}"),
    }
}

#[test]
fn three_nodes_under_all_faults_stay_linearizable_and_equal() {
    let _core = bailiwick_harness::cores::take();
    chaos(3, 31, 20);
}

#[test]
fn five_nodes_under_all_faults_stay_linearizable_and_equal() {
    let _core = bailiwick_harness::cores::take();
    chaos(5, 77, 15);
}
