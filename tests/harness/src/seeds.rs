//! The seeds that a random test runs.
//!
//! `SIMULATION_SEEDS` is their number, or `many` for each test's number in the long run.
//! `SIMULATION_FIRST_SEED` is the first one.

use std::env;
use std::ops::Range;

/// The seeds of a test that runs `few` for each change, and `many` in the long run.
///
/// # Panics
/// A variable has an invalid value.
#[must_use]
pub fn seeds(few: u64, many: u64) -> Range<u64> {
    let count = match env::var("SIMULATION_SEEDS").as_deref() {
        Ok("many") => many,
        Ok(count) => count.parse().expect("SIMULATION_SEEDS is a number or many"),
        Err(_) => few,
    };
    let first = env::var("SIMULATION_FIRST_SEED").map_or(Ok(1), |first| first.parse());
    let first = first.expect("SIMULATION_FIRST_SEED is a number");
    first..first + count
}
