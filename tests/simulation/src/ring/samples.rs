//! [`Samples`]: measured numbers and their distribution.

use std::fmt;

/// Numbers in ascending order.
#[derive(Clone, Debug, Default)]
pub struct Samples(Vec<usize>);

impl Samples {
    /// The mean; 0 if there are none.
    #[must_use]
    pub fn mean(&self) -> f64 {
        self.0.iter().sum::<usize>() as f64 / self.0.len().max(1) as f64
    }

    /// The number that this percentage of them does not exceed.
    #[must_use]
    pub fn percentile(&self, percent: usize) -> usize {
        let at = self.0.len().saturating_sub(1) * percent / 100;
        self.0.get(at).copied().unwrap_or(0)
    }

    /// Each number that occurs, with its percentage.
    #[must_use]
    pub fn shares(&self) -> Vec<(f64, f64)> {
        let share = |run: &[usize]| {
            (
                run[0] as f64,
                100.0 * run.len() as f64 / self.0.len() as f64,
            )
        };
        self.0.chunk_by(|a, b| a == b).map(share).collect()
    }
}

impl FromIterator<usize> for Samples {
    fn from_iter<T: IntoIterator<Item = usize>>(numbers: T) -> Self {
        let mut numbers = Vec::from_iter(numbers);
        numbers.sort_unstable();
        Self(numbers)
    }
}

impl fmt::Display for Samples {
    /// The mean, with the 1st and the 99th percentile.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:.2} ({}, {})",
            self.mean(),
            self.percentile(1),
            self.percentile(99)
        )
    }
}
