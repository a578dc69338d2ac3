//! The two representations of a sketch's registers.
//!
//! *Dense*: six bits per register, starting with the lowest bits of a byte. *Sparse*: runs of equal
//! registers,
//!
//! ```text
//! 00llllll            up to 64 registers of 0
//! 01llllll llllllll   up to 16,384 registers of 0
//! 1vvvvvll            up to 4 registers of a value from 1 to 32
//! ```
//!
//! with lengths and values reduced by one. Splitting and merging of runs follows Redis, so that
//! sketches are identical. A client can store any bytes with SET: a sparse representation that does
//! not cover all registers is detected and refused.

use super::REGISTERS;

/// Bits per register in the dense representation.
const BITS: usize = 6;

/// Length of the dense representation, in bytes.
pub(super) const DENSE_BYTES: usize = REGISTERS * BITS / 8;

/// Maximum value of a register in the sparse representation.
const SPARSE_MAX_VALUE: u8 = 32;

/// Maximum length of a run of zeros in one byte.
const ZERO_MAX: usize = 64;

/// Maximum length of a run of another value.
const VALUE_MAX: usize = 4;

/// Number of runs around a change that are checked for merging.
const JOIN_REACH: usize = 5;

/// The sparse representation does not cover all registers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Corrupted;

/// Reason why a register was not raised in the sparse representation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SparseRefusal {
    /// The value, or the resulting number of runs, requires the dense representation.
    TooLarge,
    Corrupted,
}

/// Returns the value of a register in the dense representation.
pub(super) fn dense_get(bytes: &[u8], index: usize) -> u8 {
    let (at, shift) = (index * BITS / 8, index * BITS % 8);
    let high = bytes.get(at + 1).copied().unwrap_or(0);
    let both = u16::from_le_bytes([bytes[at], high]);
    (both >> shift) as u8 & 0x3f
}

/// Raises a register in the dense representation; false if it is `value` or higher already.
pub(super) fn dense_raise(bytes: &mut [u8], index: usize, value: u8) -> bool {
    if dense_get(bytes, index) >= value {
        return false;
    }
    let (at, shift) = (index * BITS / 8, index * BITS % 8);
    let high = bytes.get(at + 1).copied().unwrap_or(0);
    let both = u16::from_le_bytes([bytes[at], high]);
    let both = both & !(0x3f << shift) | u16::from(value & 0x3f) << shift;
    let [low, high] = both.to_le_bytes();
    bytes[at] = low;
    if let Some(place) = bytes.get_mut(at + 1) {
        *place = high;
    }
    true
}

/// A run of equal registers in the sparse representation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Run {
    pub(super) value: u8,
    pub(super) len: usize,
    /// Size of the run in bytes.
    size: usize,
}

impl Run {
    /// Whether this is a long run of zeros, which takes two bytes.
    pub(super) fn is_long(self) -> bool {
        self.size == 2
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        let first = *bytes.first()?;
        let (value, len, size) = match first {
            0..0x40 => (0, usize::from(first & 0x3f) + 1, 1),
            0x40..0x80 => {
                // Redis reads the NUL after a string whose last run is truncated.
                let second = bytes.get(1).copied().unwrap_or(0);
                let len = usize::from(first & 0x3f) << 8 | usize::from(second);
                (0, len + 1, 2)
            }
            _ => ((first >> 2 & 0x1f) + 1, usize::from(first & 3) + 1, 1),
        };
        Some(Self { value, len, size })
    }

    fn put(value: u8, len: usize, out: &mut Vec<u8>) {
        if value > 0 {
            out.push(0x80 | (value - 1) << 2 | (len - 1) as u8);
        } else if len > ZERO_MAX {
            let len = len - 1;
            out.extend_from_slice(&[0x40 | (len >> 8) as u8, len as u8]);
        } else {
            out.push((len - 1) as u8);
        }
    }
}

/// Returns the runs of a sparse representation.
pub(super) fn runs(bytes: &[u8]) -> impl Iterator<Item = Run> {
    let mut rest = bytes;
    std::iter::from_fn(move || {
        let run = Run::read(rest)?;
        rest = rest.get(run.size..).unwrap_or_default();
        Some(run)
    })
}

/// Returns the sparse representation of registers that are all 0.
pub(super) fn sparse_zeros() -> Vec<u8> {
    let mut bytes = Vec::new();
    Run::put(0, REGISTERS, &mut bytes);
    bytes
}

/// Calls `visit` for each run of a value other than 0, with the value, the first register and the
/// length.
pub(super) fn sparse_each(
    bytes: &[u8],
    mut visit: impl FnMut(u8, usize, usize),
) -> Result<(), Corrupted> {
    let mut first = 0;
    for run in runs(bytes) {
        if run.value > 0 {
            if first + run.len > REGISTERS {
                return Err(Corrupted);
            }
            visit(run.value, first, run.len);
        }
        first += run.len;
    }
    if first == REGISTERS {
        Ok(())
    } else {
        Err(Corrupted)
    }
}

/// Returns the value of a register in the sparse representation.
pub(super) fn sparse_get(bytes: &[u8], index: usize) -> Result<u8, Corrupted> {
    find(bytes, index).map(|found| found.run.value)
}

/// A run and its position.
struct LocatedRun {
    run: Run,
    /// Position of its first byte.
    at: usize,
    /// Position of the first byte of the previous run.
    before: Option<usize>,
    /// Its first register.
    first: usize,
}

/// Finds the run that contains a register.
fn find(bytes: &[u8], index: usize) -> Result<LocatedRun, Corrupted> {
    let (mut at, mut first, mut before) = (0, 0, None);
    while let Some(run) = bytes.get(at..).and_then(Run::read) {
        if index < first + run.len {
            return Ok(LocatedRun {
                run,
                at,
                before,
                first,
            });
        }
        (before, first, at) = (Some(at), first + run.len, at + run.size);
    }
    Err(Corrupted)
}

/// Raises a register in the sparse representation, which begins after `header` bytes of `bytes`;
/// false if it is `value` or higher already. The total size may be up to `max_bytes`.
pub(super) fn sparse_raise(
    bytes: &mut Vec<u8>,
    header: usize,
    index: usize,
    value: u8,
    max_bytes: usize,
) -> Result<bool, SparseRefusal> {
    if value > SPARSE_MAX_VALUE {
        return Err(SparseRefusal::TooLarge);
    }
    let found = find(&bytes[header..], index).map_err(|Corrupted| SparseRefusal::Corrupted)?;
    let run = found.run;
    if run.value >= value {
        return Ok(false);
    }
    let (below, above) = (index - found.first, found.first + run.len - 1 - index);
    let mut divided = Vec::with_capacity(5);
    if below > 0 {
        Run::put(run.value, below, &mut divided);
    }
    Run::put(value, 1, &mut divided);
    if above > 0 {
        Run::put(run.value, above, &mut divided);
    }
    let at = header + found.at;
    let end = (at + run.size).min(bytes.len());
    let grown = bytes.len() - (end - at) + divided.len();
    if grown > bytes.len() && grown > max_bytes {
        return Err(SparseRefusal::TooLarge);
    }
    bytes.splice(at..end, divided);
    join(bytes, header + found.before.unwrap_or(found.at));
    Ok(true)
}

/// Merges runs of the same value, starting with the one at `at`.
fn join(bytes: &mut Vec<u8>, mut at: usize) {
    let mut reach = JOIN_REACH;
    while at < bytes.len() && reach > 0 {
        reach -= 1;
        let Some(run) = Run::read(&bytes[at..]) else {
            return;
        };
        let next = bytes.get(at + 1..).and_then(Run::read);
        let joined = next.filter(|next| {
            run.value > 0 && next.value == run.value && next.len + run.len <= VALUE_MAX
        });
        match joined {
            Some(next) => {
                let mut byte = Vec::with_capacity(1);
                Run::put(run.value, run.len + next.len, &mut byte);
                bytes.splice(at..at + 2, byte);
            }
            None => at += run.size,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(40))]
        #[test]
        fn both_forms_hold_what_they_were_raised_to(
            raises in prop::collection::vec((0..REGISTERS, 1..33u8), 0..400),
            narrow in any::<bool>(),
        ) {
            let (mut sparse, mut dense) = (sparse_zeros(), vec![0; DENSE_BYTES]);
            let mut model = vec![0; REGISTERS];
            for (index, value) in raises {
                let index = if narrow { index % 40 } else { index };
                let rises = model[index] < value;
                prop_assert_eq!(sparse_raise(&mut sparse, 0, index, value, usize::MAX), Ok(rises));
                prop_assert_eq!(dense_raise(&mut dense, index, value), rises);
                model[index] = value.max(model[index]);
            }
            let mut again = vec![0; REGISTERS];
            sparse_each(&sparse, |value, first, len| again[first..first + len].fill(value))
                .expect("sound");
            prop_assert_eq!(&again, &model);
            for (index, &value) in model.iter().enumerate() {
                prop_assert_eq!(dense_get(&dense, index), value);
            }
        }

        #[test]
        fn any_bytes_can_be_raised(
            mut bytes in prop::collection::vec(any::<u8>(), 0..60),
            index in 0..REGISTERS,
            value in 1..64u8,
        ) {
            let before = sparse_get(&bytes, index);
            if sparse_raise(&mut bytes, 0, index, value, 3000) == Ok(true) {
                prop_assert!(before.is_ok_and(|before| before < value));
                prop_assert_eq!(sparse_get(&bytes, index), Ok(value));
            }
            let _ = sparse_each(&bytes, |_, first, len| assert!(first + len <= REGISTERS));
        }
    }
}
