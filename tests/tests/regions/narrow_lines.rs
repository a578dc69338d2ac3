//! Bulk transfers over lines with little bandwidth. `bailiwick-bench narrow-lines` measures their
//! speed.

use bailiwick_harness::transfers::{NarrowCluster, TransferKind};

const ROUND_TRIP_MS: u64 = 100;
/// Limit on the bytes that cross the line for each byte of the values.
const MAX_TRAFFIC: f64 = 1.3;

fn check(kinds: &[TransferKind], mbits_per_second: u32, bytes: usize) {
    let mut cluster = NarrowCluster::start(mbits_per_second, ROUND_TRIP_MS).unwrap();
    for &kind in kinds {
        let cost = cluster.transfer(kind, bytes).unwrap();
        let report = format!("{kind:?} at {mbits_per_second} Mbit/s: {cost:?}");
        println!("{report}");
        assert!((1.0..=MAX_TRAFFIC).contains(&cost.traffic), "{report}");
        assert_eq!(cost.elections, 0, "{report}");
    }
}

#[test]
fn transfers_that_outlast_their_retry_timers_are_sent_once_and_cause_no_election() {
    use TransferKind::{ForwardedWrite, Log, OpenWrite, ProxiedRead};
    let kinds = [Log, OpenWrite, ProxiedRead, ForwardedWrite];
    check(&kinds, 8, 1_200_000);
}

#[test]
fn closing_fetches_the_keys_of_another_node_once() {
    check(&[TransferKind::ClosingFromAfar], 16, 1_200_000);
}

#[test]
#[ignore = "takes ten minutes; see tests/run --long narrow_lines"]
fn transfers_that_outlast_the_request_timeout_are_sent_once_and_cause_no_election() {
    for mbits_per_second in [8, 16] {
        check(&TransferKind::ALL, mbits_per_second, 24_000_000);
    }
}
