//! Centroids, and the rule by which neighbours are merged.

use std::f64::consts::TAU;

/// Some observations that are close to each other.
#[derive(Clone, Copy)]
pub(super) struct Centroid {
    pub(super) mean: f64,
    pub(super) weight: u64,
}

impl Centroid {
    pub(super) const BYTES: usize = 16;

    pub(super) fn decode(cell: [u8; Self::BYTES]) -> Self {
        let bits = u128::from_le_bytes(cell);
        Self {
            mean: f64::from_bits(bits as u64),
            weight: (bits >> 64) as u64,
        }
    }

    pub(super) fn encode(self) -> [u8; Self::BYTES] {
        (u128::from(self.weight) << 64 | u128::from(self.mean.to_bits())).to_le_bytes()
    }

    fn absorb(&mut self, higher: Self) {
        self.weight = self.weight.saturating_add(higher.weight);
        let (part, whole) = (higher.weight as f64, self.weight as f64);
        let mut mean = self.mean + (higher.mean - self.mean) * part / whole;
        if !mean.is_finite() {
            // This rounds worse, but has no difference that could overflow.
            mean = self.mean * (1.0 - part / whole) + higher.mean * (part / whole);
        }
        self.mean = within(mean, self.mean, higher.mean);
    }
}

/// Sorts centroids of this total weight, and merges them as far as the weight of each stays in
/// proportion to `q * (1 - q)` at the quantiles of both its ends.
pub(super) fn merge(centroids: &mut Vec<Centroid>, total: f64, compression: f64) {
    // Only a stable sort has the same result in every version of Rust.
    centroids.sort_by(|one, other| one.mean.total_cmp(&other.mean));
    let scale = compression / (TAU * total * libm::log(total));
    let mut below = 0.0;
    centroids.dedup_by(|next, kept| {
        let weight = kept.weight as f64 + next.weight as f64;
        let ends = [below / total, (below + weight) / total];
        let fits = ends.iter().all(|q| weight * scale <= q * (1.0 - q));
        match fits {
            true => kept.absorb(*next),
            false => below += kept.weight as f64,
        }
        fits
    });
}

/// Like `f64::clamp`, but takes any bounds, and turns a NaN into the upper one.
pub(super) fn within(value: f64, low: f64, high: f64) -> f64 {
    match value {
        _ if value < low => low,
        _ if value < high => value,
        _ => high,
    }
}
