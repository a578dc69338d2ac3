//! Fuzzing of parsers with a stable compiler: valid inputs with random changes.

use std::panic::{AssertUnwindSafe, catch_unwind};

use fastrand::Rng;

use crate::seeds::seeds;

/// Bytes at which lengths change their encoding or sign, and those that structure text.
const SPECIAL: &[u8] = b"\0\x01\x3f\x40\x7f\x80\x81\xc3\xfe\xff\r\n \"'\\-*$09";

/// Numbers at the limits of integer types.
const NUMBERS: [&[u8]; 4] = [b"-1", b"2147483648", b"9223372036854775807", &[0xff; 8]];

/// Calls `parse` with one changed sample for each of the [`seeds`]; it returns whether the input
/// was accepted.
///
/// # Panics
/// If `parse` does, with seed and input. Also if all inputs are accepted or none, since then a part
/// of the parser was not reached.
pub fn fuzz(samples: &[impl AsRef<[u8]>], mut parse: impl FnMut(&[u8]) -> bool) {
    let (mut accepted, mut refused) = (0, 0);
    for seed in seeds(2000, 500_000) {
        let input = mutated(samples, &mut Rng::with_seed(seed));
        match catch_unwind(AssertUnwindSafe(|| parse(&input))) {
            Ok(true) => accepted += 1,
            Ok(false) => refused += 1,
            Err(_) => panic!("seed {seed}: {}", input.escape_ascii()),
        }
    }
    println!("{accepted} inputs accepted, {refused} refused");
    assert!(accepted > 0 && refused > 0 || accepted + refused < 1000);
}

fn mutated(samples: &[impl AsRef<[u8]>], rng: &mut Rng) -> Vec<u8> {
    let sample = |rng: &mut Rng| samples[rng.usize(..samples.len())].as_ref();
    let mut input = sample(rng).to_vec();
    for _ in 0..rng.usize(1..=4) {
        let new = match rng.u8(..6) {
            0 => Vec::new(),
            1 | 2 => vec![rng.u8(..)],
            3 => vec![SPECIAL[rng.usize(..SPECIAL.len())]],
            4 => NUMBERS[rng.usize(..NUMBERS.len())].to_vec(),
            _ => {
                let other = sample(rng);
                let start = rng.usize(..=other.len());
                other[start..other.len().min(start + rng.usize(..32))].to_vec()
            }
        };
        // Mostly as many bytes go as come, so that the lengths around them stay right.
        let removed = match rng.u8(..8) {
            0 => input.len(),
            1 | 2 => rng.usize(..4),
            _ => new.len(),
        };
        let at = rng.usize(..=input.len());
        input.splice(at..input.len().min(at + removed), new);
    }
    input
}
