//! Random selection of elements, for HRANDFIELD, SRANDMEMBER, SPOP and similar commands.
//!
//! The caller provides the random numbers: reads use those of the node, writes those seeded by the
//! log entry. Every element has exactly the same probability.

use std::collections::BTreeSet;

use super::CommandError;
use super::parse::integer;

/// Maximum number of elements selected with repetitions. A client can ask for any number of them,
/// however few there are, and others wait meanwhile.
const REPEATED_MAX: u64 = 1 << 24;

/// Number of elements requested by a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SampleSize {
    /// This number of distinct elements, or all if there are fewer.
    Different(usize),
    /// This number of elements, each selected from all.
    Repeated(usize),
}

impl SampleSize {
    /// Returns how many of `len` elements are selected.
    pub(super) fn of(self, len: usize) -> usize {
        match self {
            Self::Different(count) => count.min(len),
            Self::Repeated(count) => count,
        }
    }

    /// Returns the numbers of the selected elements, for a value that may not fit into memory.
    pub(super) fn draw<'a>(
        self,
        len: usize,
        mut random: impl FnMut() -> u64 + 'a,
    ) -> Box<dyn Iterator<Item = usize> + 'a> {
        match self {
            Self::Different(count) => different_compactly(count, len, &mut random),
            Self::Repeated(count) => Box::new((0..count).map(move |_| below(random(), len))),
        }
    }

    /// Parses a count, which is negative if elements may repeat.
    pub(super) fn parse(arg: &[u8]) -> Result<Self, CommandError> {
        const TOO_LOW: CommandError = CommandError::text(
            "ERR value is out of range, value must between -9223372036854775807 and \
             9223372036854775807",
        );
        match integer(arg)? {
            i64::MIN => Err(TOO_LOW),
            count @ ..0 => match count.unsigned_abs() {
                count @ ..=REPEATED_MAX => Ok(Self::Repeated(count as usize)),
                _ => Err(CommandError::text("ERR value is out of range")),
            },
            count => Ok(Self::Different(
                usize::try_from(count).unwrap_or(usize::MAX),
            )),
        }
    }
}

/// Draws `count` times from `all`. Nothing is collected, since there may be far more draws than
/// elements.
pub(super) fn repeated<T: Copy>(
    all: Vec<T>,
    count: usize,
    mut random: impl FnMut() -> u64,
) -> impl ExactSizeIterator<Item = T> {
    (0..count).map(move |_| all[below(random(), all.len())])
}

/// Converts a random number to one below `len`, which must not be 0.
pub(super) fn below(random: u64, len: usize) -> usize {
    ((u128::from(random) * len as u128) >> 64) as usize
}

/// Returns `count` distinct numbers below `len`, ascending; all of them if there are not more.
pub(super) fn different(count: usize, len: usize, mut random: impl FnMut() -> u64) -> Vec<usize> {
    if count >= len {
        return (0..len).collect();
    }
    // Robert Floyd's method: draws once for each number, whatever the proportion.
    let mut chosen = BTreeSet::new();
    for last in len - count..len {
        let drawn = below(random(), last + 1);
        if !chosen.insert(drawn) {
            chosen.insert(last);
        }
    }
    chosen.into_iter().collect()
}

/// Returns the same numbers as [`different`], with at most a bit of memory for each one below `len`.
#[cold]
pub(super) fn different_compactly(
    count: usize,
    len: usize,
    random: &mut dyn FnMut() -> u64,
) -> Box<dyn Iterator<Item = usize>> {
    /// What [`different`] takes for each chosen number.
    const LISTED_BITS: usize = 256;
    if count >= len {
        return Box::new(0..len);
    }
    if count < len / LISTED_BITS {
        return Box::new(different(count, len, random).into_iter());
    }
    let has = |bits: &[u8], number: usize| bits[number / 8] & (1 << (number % 8)) != 0;
    let mut bits = vec![0u8; len.div_ceil(8)];
    for last in len - count..len {
        let drawn = below(random(), last + 1);
        let chosen = if has(&bits, drawn) { last } else { drawn };
        bits[chosen / 8] |= 1 << (chosen % 8);
    }
    Box::new((0..len).filter(move |&number| has(&bits, number)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sequence() -> impl FnMut() -> u64 {
        let mut state = 1u64;
        move || {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            state ^ (state >> 29)
        }
    }

    #[test]
    fn every_element_has_the_same_chance() {
        let (mut random, mut times) = (sequence(), [0; 10]);
        for _ in 0..10_000 {
            let chosen = different(3, 10, &mut random);
            assert_eq!(chosen.len(), 3);
            assert!(chosen.is_sorted_by(|one, next| one < next));
            chosen.into_iter().for_each(|number| times[number] += 1);
        }
        assert!(
            times.iter().all(|times| (2700..3300).contains(times)),
            "{times:?}"
        );
        assert_eq!(different(10, 3, &mut random), [0, 1, 2]);
        assert_eq!(different(0, 3, &mut random), [0; 0]);
    }

    #[test]
    fn counts_are_read_as_redis_reads_them() {
        assert_eq!(SampleSize::parse(b"3"), Ok(SampleSize::Different(3)));
        assert_eq!(SampleSize::parse(b"-3"), Ok(SampleSize::Repeated(3)));
        assert_eq!(SampleSize::parse(b"x"), Err(CommandError::NotInteger));
        assert!(SampleSize::parse(b"-9223372036854775808").is_err());
        assert!(SampleSize::parse(b"-9223372036854775807").is_err());
    }
}
