//! A counter that belongs to one item, until others have worn it down.

/// A large increment lowers a large count by this fraction of the smaller one at a time, so that
/// the number of steps is logarithmic.
const STEP_DIVISOR: u32 = 64;

/// The count of the item with a fingerprint.
#[derive(Clone, Copy)]
pub(super) struct Bucket {
    pub(super) fingerprint: u32,
    pub(super) count: u32,
}

impl Bucket {
    pub(super) const BYTES: usize = 8;

    pub(super) fn from_bits(bits: u64) -> Self {
        Self {
            fingerprint: bits as u32,
            count: (bits >> 32) as u32,
        }
    }

    pub(super) fn bits(self) -> u64 {
        u64::from(self.count) << 32 | u64::from(self.fingerprint)
    }

    pub(super) fn count_of(self, fingerprint: u32) -> u32 {
        if self.fingerprint == fingerprint {
            self.count
        } else {
            0
        }
    }

    pub(super) fn add(
        &mut self,
        fingerprint: u32,
        mut increment: u32,
        decay: f64,
        random: &mut impl FnMut() -> u64,
    ) {
        while self.fingerprint != fingerprint && self.count > 0 {
            let step = (self.count.min(increment) / STEP_DIVISOR).max(1);
            let tries = tries_needed(libm::pow(decay, self.count.into()), random());
            let Some(left) = increment.checked_sub(tries.saturating_mul(step)) else {
                return;
            };
            self.count -= step;
            // The try that empties the bucket is the first that counts for its new owner.
            increment = left + u32::from(self.count == 0);
        }
        self.fingerprint = fingerprint;
        self.count = self.count.saturating_add(increment);
    }
}

/// Draws the number of tries up to the first success, from the geometric distribution.
fn tries_needed(probability: f64, random: u64) -> u32 {
    // Neither 0 nor 1, so that its logarithm is finite and negative.
    let uniform = ((random >> 12) as f64 + 0.5) / (1u64 << 52) as f64;
    let failures = libm::log(uniform) / libm::log1p(-probability);
    (failures as u32).saturating_add(1)
}
