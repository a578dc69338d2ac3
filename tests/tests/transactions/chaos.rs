//! The bank and the lists under a few faults; `chaos --transactions` has more, and larger groups.

use std::time::Duration;

use bailiwick_workloads::chaos::Fault;
use bailiwick_workloads::chaos::across::{AcrossPlan, run};

#[test]
fn transactions_stay_strictly_serializable_under_kills_cuts_and_moves() {
    let _core = bailiwick_harness::cores::take();
    let faults = vec![Fault::KillLeader, Fault::CutLeader, Fault::KillAll];
    let plan = AcrossPlan {
        seed: 1,
        nodes_each: 1,
        least: (faults.len(), Duration::ZERO),
        faults,
        fault: Duration::from_millis(200),
        request_timeout_ms: None,
    };
    let tally = run(&plan).unwrap();
    assert!(
        tally.transfers > 0 && tally.list_transactions > 1,
        "{tally:?}"
    );
}
