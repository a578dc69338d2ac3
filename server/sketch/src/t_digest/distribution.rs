//! Estimates from the centroids of a t-digest.
//!
//! Half of a centroid's observations are taken to lie on each side of its mean, evenly spread up to
//! the neighbour. A centroid of one observation is exact, and so are minimum and maximum.

use super::centroid::{Centroid, within};

/// Sorted centroids, at least one.
pub struct Distribution {
    spans: Vec<Span>,
    total: f64,
    min: f64,
    max: f64,
}

/// A centroid with the weight of all before it.
#[derive(Clone, Copy)]
struct Span {
    mean: f64,
    weight: f64,
    below: f64,
}

impl Span {
    fn middle(self) -> f64 {
        self.below + self.weight / 2.0
    }

    /// The weight on each side of the middle that is exactly at the mean.
    fn exact(self) -> f64 {
        if self.weight == 1.0 { 0.5 } else { 0.0 }
    }

    /// For an outer centroid: the weight between its mean and the extreme observation.
    fn tail(self) -> f64 {
        self.weight / 2.0 - 1.0
    }
}

impl Distribution {
    pub(super) fn new(centroids: &[Centroid], min: f64, max: f64) -> Option<Self> {
        let (mut spans, mut total) = (Vec::with_capacity(centroids.len()), 0.0);
        for centroid in centroids {
            let weight = centroid.weight as f64;
            spans.push(Span {
                mean: centroid.mean,
                weight,
                below: total,
            });
            total += weight;
        }
        (!spans.is_empty()).then_some(Self {
            spans,
            total,
            min,
            max,
        })
    }

    /// Returns the value below which this fraction of the observations lies.
    #[must_use]
    pub fn quantile(&self, fraction: f64) -> f64 {
        let rank = fraction * self.total;
        if rank < 1.0 {
            return self.min;
        }
        if rank >= self.total - 1.0 {
            return self.max;
        }
        let next = self.spans.partition_point(|span| span.middle() <= rank);
        match self.around(next) {
            (Some(left), Some(right)) => value_between(left, right, rank),
            (None, Some(first)) => self.min + (rank - 1.0) / first.tail() * (first.mean - self.min),
            (Some(last), None) => {
                self.max - (self.total - rank - 1.0) / last.tail() * (self.max - last.mean)
            }
            (None, None) => unreachable!("there is a centroid"),
        }
    }

    /// Returns the fraction of observations below a value, with half of those that equal it.
    #[must_use]
    pub fn fraction_below(&self, value: f64) -> f64 {
        if value < self.min || value > self.max {
            return f64::from(value > self.max);
        }
        let tail = |outer: Span, extreme: f64| match value == extreme {
            true => 0.5,
            false => 1.0 + (value - extreme) / (outer.mean - extreme) * outer.tail(),
        };
        let next = self.spans.partition_point(|span| span.mean < value);
        match self.around(next) {
            (_, Some(equal)) if equal.mean == value => {
                let higher = self.spans.partition_point(|span| span.mean <= value);
                match self.spans.get(higher) {
                    Some(higher) => equal.below.midpoint(higher.below) / self.total,
                    // The same number as below, but rounded as in Redis.
                    None if next + 1 == higher => 1.0 - equal.weight / 2.0 / self.total,
                    None => equal.below.midpoint(self.total) / self.total,
                }
            }
            (Some(left), Some(right)) => rank_between(left, right, value) / self.total,
            (None, Some(first)) => tail(first, self.min) / self.total,
            (Some(last), None) => 1.0 - tail(last, self.max) / self.total,
            (None, None) => unreachable!("there is a centroid"),
        }
    }

    /// Returns the number of observations below a value; -1 if it is below all.
    #[must_use]
    pub fn rank(&self, value: f64) -> i64 {
        match value < self.min {
            true => -1,
            false => (self.fraction_below(value) * self.total - 0.5).ceil() as i64,
        }
    }

    /// Returns the number of observations above a value; -1 if it is above all.
    #[must_use]
    pub fn reverse_rank(&self, value: f64) -> i64 {
        match value > self.max {
            true => -1,
            false => (self.total - (self.fraction_below(value) * self.total).round()) as i64,
        }
    }

    /// Returns the value with so many observations below it.
    #[must_use]
    pub fn by_rank(&self, rank: u64) -> f64 {
        match rank as f64 {
            rank if rank >= self.total => f64::INFINITY,
            rank => self.quantile(rank / self.total),
        }
    }

    /// Returns the value with so many observations above it.
    #[must_use]
    pub fn by_reverse_rank(&self, rank: u64) -> f64 {
        match rank as f64 {
            0.0 => self.max,
            rank if rank >= self.total => f64::NEG_INFINITY,
            rank => self.quantile((self.total - rank - 1.0) / self.total),
        }
    }

    /// Returns the mean of the observations between two quantiles.
    #[must_use]
    pub fn trimmed_mean(&self, low: f64, high: f64) -> f64 {
        let (from, to) = ((self.total * low).floor(), (self.total * high).ceil());
        let (mut sum, mut count) = (0.0, 0.0);
        for span in self.spans.iter().take_while(|span| span.below < to) {
            let cut = within(from - span.below, 0.0, span.weight);
            let weight = (span.weight - cut).min(to - span.below);
            sum += span.mean * weight;
            count += weight;
        }
        sum / count
    }

    /// Returns the centroid before the one with this index, and that one.
    fn around(&self, next: usize) -> (Option<Span>, Option<Span>) {
        (
            self.spans[..next].last().copied(),
            self.spans.get(next).copied(),
        )
    }
}

fn value_between(left: Span, right: Span, rank: f64) -> f64 {
    let passed = rank - left.middle() - left.exact();
    let ahead = right.middle() - rank - right.exact();
    if passed < 0.0 {
        return left.mean;
    }
    if ahead <= 0.0 {
        return right.mean;
    }
    let value = (left.mean * ahead + right.mean * passed) / (ahead + passed);
    within(value, left.mean, right.mean)
}

fn rank_between(left: Span, right: Span, value: f64) -> f64 {
    let (from, to) = (left.middle() + left.exact(), right.middle() - right.exact());
    within(
        from + (to - from) * (value - left.mean) / (right.mean - left.mean),
        from,
        to,
    )
}
