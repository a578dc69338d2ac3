//! Fixed scenarios of workloads and faults; the program `chaos` draws others. The timing differs
//! each time.

use std::path::Path;
use std::time::Duration;

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::server::wait_until;
use bailiwick_workloads::chaos::{Scenario, Selection, run};

/// Does what `chaos --seed SEED --round 0 --only FEATURES` does: each fault occurs once.
fn run_only(seed: u64, features: &str) {
    let _core = bailiwick_harness::cores::take();
    let selection = Selection {
        with: features.split(',').map(str::to_owned).collect(),
        is_exact: true,
        ..Selection::default()
    };
    let scenario = Scenario::draw(seed, &selection, Duration::ZERO).unwrap();
    match run(&scenario, Path::new(env!("CARGO_TARGET_TMPDIR"))) {
        Ok(summary) => println!("{summary:?}"),
        Err(error) => panic!("{error:#}"),
    }
}

#[test]
#[ignore = "part of tests/run --long variants"]
fn registers_stay_linearizable_under_faults_of_nodes_and_links() {
    run_only(
        31,
        "five-nodes,registers,kill-leader,stop-leader,mute-leader,only-bridge,replace,checkpoint",
    );
}

#[test]
fn transactions_stay_strictly_serializable_under_kills_cuts_and_moves() {
    run_only(
        1,
        "stretched,transactions,consumer-groups,spread,kill-leader,cut-leader,power-cut-all,move",
    );
}

/// Tests start in the order of their names. This is the longer one, so the other does not wait for it.
#[test]
fn workloads_compose_on_cold_values_and_children_with_delayed_steps() {
    run_only(
        2,
        "three-nodes,cold,children,rare-windows,feeds,json,functions,caching,queues,end-leader,\
         isolate-follower,damaged-file,move,pages",
    );
}

#[test]
fn a_node_that_ends_unasked_is_found() {
    let mut cluster = Cluster::start(&Options::relayed(1)).unwrap();
    cluster.ensure_running().unwrap();
    cluster.signal(1, libc::SIGKILL).unwrap();
    wait_until("its end is noticed", || cluster.ensure_running().is_err()).unwrap();
}
