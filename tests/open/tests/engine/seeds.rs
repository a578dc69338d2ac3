//! Random runs.

use bailiwick_harness::seeds::seeds;
use bailiwick_open_simulator::{Bug, run};

#[test]
fn no_seed_has_a_violation() {
    let acknowledged: u64 = seeds(60, 3000).map(|seed| run(seed, None).unwrap()).sum();
    assert!(acknowledged > 10_000, "{acknowledged}");
    assert_eq!(run(1, None), run(1, None));
}

#[test]
#[cfg_attr(
    not(debug_assertions),
    ignore = "bugs exist only with debug assertions"
)]
fn every_injected_bug_is_found() {
    for bug in Bug::ALL {
        let seed = (1..3000).find(|seed| run(*seed, Some(bug)).is_err());
        run(seed.unwrap_or_else(|| panic!("{bug:?} is not found")), None).unwrap();
    }
}
