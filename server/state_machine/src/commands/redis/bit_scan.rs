//! Counting and finding bits in a part of a string.
//!
//! A part is given by its first and its last bit, both included, and is never empty.

use bailiwick_keyspace::RawString;

/// Returns the number of set bits from the first to the last of `bits`.
pub(crate) fn count_ones(string: RawString<'_>, bits: (usize, usize)) -> u64 {
    slices(string, bits)
        .map(|(_, bytes, bits)| ones_in_slice(bytes, bits))
        .sum()
}

/// Returns the first `wanted` bit from the first to the last of `bits`.
pub(crate) fn first_bit(
    string: RawString<'_>,
    bits: (usize, usize),
    wanted: bool,
) -> Option<usize> {
    slices(string, bits)
        .find_map(|(start, bytes, bits)| Some(start + first_in_slice(bytes, bits, wanted)?))
}

/// Returns the slices of a part: the bit at which each starts, its bytes, and the part within it.
fn slices(
    string: RawString<'_>,
    (first, last): (usize, usize),
) -> impl Iterator<Item = (usize, &[u8], (usize, usize))> {
    let mut end = first / 8 * 8;
    string.slices(first / 8..last / 8 + 1).map(move |bytes| {
        let start = end;
        end += 8 * bytes.len();
        let bits = (first.saturating_sub(start), last.min(end - 1) - start);
        (start, bytes, bits)
    })
}

fn ones_in_slice(bytes: &[u8], bits: (usize, usize)) -> u64 {
    let (first, last) = (bits.0 / 8, bits.1 / 8);
    let ends: u32 = if first == last {
        (bytes[first] & mask(first, bits)).count_ones()
    } else {
        (bytes[first] & mask(first, bits)).count_ones()
            + (bytes[last] & mask(last, bits)).count_ones()
    };
    let inner = bytes.get(first + 1..last).unwrap_or(&[]);
    let (words, rest) = inner.as_chunks::<8>();
    let words: u64 = words
        .iter()
        .map(|word| u64::from(u64::from_ne_bytes(*word).count_ones()))
        .sum();
    let rest: u64 = rest.iter().map(|byte| u64::from(byte.count_ones())).sum();
    u64::from(ends) + words + rest
}

fn first_in_slice(bytes: &[u8], bits: (usize, usize), wanted: bool) -> Option<usize> {
    // A byte without a wanted bit.
    let barren = if wanted { 0x00 } else { 0xff };
    let (first, last) = (bits.0 / 8, bits.1 / 8);
    let in_byte = |index: usize| {
        let found = (bytes[index] ^ barren) & mask(index, bits);
        (found != 0).then(|| 8 * index + found.leading_zeros() as usize)
    };
    let inner = || {
        let inner = bytes.get(first + 1..last)?;
        // Starts with large steps: the compiler turns this comparison into a few vector
        // instructions.
        let steps = inner
            .as_chunks::<64>()
            .0
            .iter()
            .take_while(|step| **step == [barren; 64])
            .count();
        let from = first + 1 + 64 * steps;
        let at = bytes[from..last].iter().position(|&byte| byte != barren)?;
        in_byte(from + at)
    };
    in_byte(first).or_else(inner).or_else(|| in_byte(last))
}

/// Returns a mask for the bits of byte `index` that are between two bits, both included.
fn mask(index: usize, (first, last): (usize, usize)) -> u8 {
    let head = if index == first / 8 {
        0xff >> (first % 8)
    } else {
        0xff
    };
    let tail = if index == last / 8 {
        0xff << (7 - last % 8)
    } else {
        0xff
    };
    head & tail
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn counting_and_finding_agree_with_a_loop(
            bytes in prop::collection::vec(prop_oneof![Just(0u8), Just(0xff), any::<u8>()], 1..300),
            ends: (prop::sample::Index, prop::sample::Index),
        ) {
            let len = 8 * bytes.len();
            let (a, b) = (ends.0.index(len), ends.1.index(len));
            let bits = (a.min(b), a.max(b));
            let bit = |at: usize| bytes[at / 8] >> (7 - at % 8) & 1 == 1;
            let all = bits.0..=bits.1;
            let ones = all.clone().filter(|&at| bit(at)).count() as u64;
            prop_assert_eq!(count_ones(RawString::Flat(&bytes), bits), ones);
            for wanted in [false, true] {
                let first = all.clone().find(|&at| bit(at) == wanted);
                prop_assert_eq!(first_bit(RawString::Flat(&bytes), bits, wanted), first);
            }
        }
    }
}
