//! Interpolation search. Hashes are spread evenly, so a hash tells roughly where it is in a leaf.
//! A search from there reads one or two cache lines, where a binary search waits for four.

/// How far a hash is between two bounds, from 0 to 1. It affects only the speed of a search.
#[derive(Clone, Copy)]
pub(super) struct Fraction(f32);

impl Fraction {
    /// `hash` must be within the bounds.
    #[inline]
    pub(super) fn new(hash: u64, low: u64, high: u64) -> Self {
        // Processors convert signed numbers faster.
        let half = |distance: u64| (distance >> 1) as i64 as f32;
        Self(half(hash - low) / half(high - low))
    }

    /// Returns this part of `len`.
    #[inline]
    pub(super) fn of(self, len: usize) -> usize {
        ((self.0 * len as u32 as f32) as u32 as usize).min(len)
    }

    /// Like `partition_point` of slices, for a few dozen items.
    #[inline]
    pub(super) fn partition_point<T>(self, items: &[T], is_before: impl Fn(&T) -> bool) -> usize {
        let mut at = self.of(items.len());
        while at > 0 && !is_before(&items[at - 1]) {
            at -= 1;
        }
        while items.get(at).is_some_and(&is_before) {
            at += 1;
        }
        at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_guess_gives_the_right_result() {
        for (hash, high) in [(0, 0), (0, 9), (4, 9), (u64::MAX, u64::MAX)] {
            for len in 0..6 {
                let items = Vec::from_iter(0..len);
                for wanted in 0..=len {
                    let guess = Fraction::new(hash, 0, high);
                    assert_eq!(guess.partition_point(&items, |&item| item < wanted), wanted);
                }
            }
        }
    }
}
