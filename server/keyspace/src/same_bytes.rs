//! Comparison of short strings, such as keys and fields, without a call of `memcmp`.

/// Whether two strings are equal.
#[must_use]
#[inline(always)]
pub fn same_bytes(one: &[u8], other: &[u8]) -> bool {
    one.len() == other.len()
        && match one.len() {
            8..=16 => same_ends::<8>(one, other),
            17..=32 => same_ends::<16>(one, other),
            4..8 => same_ends::<4>(one, other),
            _ => one == other,
        }
}

/// Compares the first and the last `N` bytes, which may overlap.
#[inline(always)]
fn same_ends<const N: usize>(one: &[u8], other: &[u8]) -> bool {
    one.last_chunk::<N>() == other.last_chunk() && one.first_chunk::<N>() == other.first_chunk()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_byte_counts() {
        for len in 0..40 {
            let one = vec![7; len];
            assert!(same_bytes(&one, &one.clone()));
            assert!(!same_bytes(&one, &vec![7; len + 1]));
            for at in 0..len {
                let mut other = one.clone();
                other[at] = 8;
                assert!(!same_bytes(&one, &other), "byte {at} of {len}");
            }
        }
    }
}
