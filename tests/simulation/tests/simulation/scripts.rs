//! Random Lua scripts.

use bailiwick_simulation::script_fuzz::{self, FuzzTally};

#[test]
fn no_random_script_ends_the_process() {
    let mut tally = FuzzTally::default();
    for seed in 0..15 {
        // A crash leaves no report of the test, so this must bypass its capture of the output.
        let mut output = std::io::stderr();
        std::io::Write::write_all(&mut output, format!("[seed {seed}]").as_bytes()).unwrap();
        script_fuzz::run(seed, &mut tally, &mut |_, _| ());
    }
    assert!(
        tally.returned > tally.failed && tally.ended > 0,
        "{tally:?}"
    );
}
