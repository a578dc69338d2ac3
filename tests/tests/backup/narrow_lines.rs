//! A bucket behind a line with little bandwidth.

use bailiwick_workloads::narrow_upload;

/// One object of this size takes longer than an upload may be silent.
const VALUE_BYTES: usize = 24_000_000;

#[test]
#[ignore = "takes a minute; see tests/run --long narrow_lines"]
fn a_slow_upload_is_not_repeated_by_another_member() {
    let installed = env!("CARGO_TARGET_TMPDIR").as_ref();
    for mbits_per_second in [8, 16] {
        let cost = narrow_upload::measure(installed, mbits_per_second, 100, VALUE_BYTES).unwrap();
        println!("Backup at {mbits_per_second} Mbit/s: {cost:?}");
        assert!((1.0..=1.3).contains(&cost.traffic), "{cost:?}");
    }
}
