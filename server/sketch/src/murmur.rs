//! Austin Appleby's MurmurHash2, which decides where an item is in a dump of Redis.

pub(crate) const FACTOR_32: u32 = 0x5bd1_e995;
pub(crate) const FACTOR_64: u64 = 0xc6a4_a793_5bd1_e995;

pub(crate) fn hash32(bytes: &[u8], seed: u32) -> u32 {
    let times = |number: u32| number.wrapping_mul(FACTOR_32);
    let (words, tail) = bytes.as_chunks();
    let mut hash = words.iter().fold(seed ^ bytes.len() as u32, |hash, word| {
        let word = times(u32::from_le_bytes(*word));
        times(hash) ^ times(word ^ word >> 24)
    });
    if !tail.is_empty() {
        hash = times(hash ^ little_endian(tail) as u32);
    }
    hash = times(hash ^ hash >> 13);
    hash ^ hash >> 15
}

/// The variant 64A.
pub(crate) fn hash64(bytes: &[u8], seed: u64) -> u64 {
    let times = |number: u64| number.wrapping_mul(FACTOR_64);
    let folded = |number: u64| number ^ number >> 47;
    let (words, tail) = bytes.as_chunks();
    let mut hash = words
        .iter()
        .fold(seed ^ times(bytes.len() as u64), |hash, word| {
            times(hash ^ times(folded(times(u64::from_le_bytes(*word)))))
        });
    if !tail.is_empty() {
        hash = times(hash ^ little_endian(tail));
    }
    folded(times(folded(hash)))
}

fn little_endian(tail: &[u8]) -> u64 {
    tail.iter()
        .rfold(0, |word, &byte| word << 8 | u64::from(byte))
}
