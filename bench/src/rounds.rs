//! Rounds: in each, every contender makes one run of every test.
//!
//! A ratio is the median of the ratios within rounds, so that a slow phase of the machine falls on
//! both sides of a quotient. Pure; a figure that does not exist is NaN, as in `stats`.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::stats::{median, ratio};

/// How many rounds a comparison has, unless it is told otherwise.
pub(crate) const ROUNDS: usize = 7;

/// Who takes part in a comparison, in the order of the columns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Contender {
    Redis,
    Valkey,
    Etcd,
    /// Another setup of bailiwick.
    Base,
    /// A second process of the first peer.
    Twin,
    Floor,
    Bailiwick,
}

impl Contender {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Redis => "redis",
            Self::Valkey => "valkey",
            Self::Etcd => "etcd",
            Self::Base => "base",
            Self::Twin => "twin",
            Self::Floor => "floor",
            Self::Bailiwick => "bailiwick",
        }
    }

    pub(crate) fn is_peer(self) -> bool {
        !matches!(self, Self::Twin | Self::Floor | Self::Bailiwick)
    }
}

/// What each contender says its version is.
pub(crate) type Versions = BTreeMap<Contender, String>;

/// The order in a round, counted from 1. It rotates, so that nobody is always first or last.
pub(crate) fn in_turn<T>(contenders: impl IntoIterator<Item = T>, round: usize) -> Vec<T> {
    let mut order: Vec<T> = contenders.into_iter().collect();
    let first = (round - 1) % order.len().max(1);
    order.rotate_left(first);
    order
}

/// The runs of one test: for each contender, one a round.
#[derive(Debug, Serialize)]
pub(crate) struct Runs<T>(BTreeMap<Contender, Vec<T>>);

impl<T> Runs<T> {
    pub(crate) fn new() -> Self {
        Self(BTreeMap::new())
    }

    pub(crate) fn add(&mut self, contender: Contender, run: T) {
        self.0.entry(contender).or_default().push(run);
    }

    /// Those who have made a run.
    pub(crate) fn contenders(&self) -> impl Iterator<Item = Contender> {
        self.0.keys().copied()
    }

    pub(crate) fn peers(&self) -> impl Iterator<Item = Contender> {
        self.contenders().filter(|contender| contender.is_peer())
    }

    pub(crate) fn of(&self, contender: Contender) -> &[T] {
        self.0.get(&contender).map_or(&[], Vec::as_slice)
    }

    /// The same runs, reduced to one figure each.
    pub(crate) fn by(&self, field: impl Fn(&T) -> f64) -> Runs<f64> {
        let reduced =
            |(who, runs): (&Contender, &Vec<T>)| (*who, runs.iter().map(&field).collect());
        Runs(self.0.iter().map(reduced).collect())
    }
}

impl Runs<f64> {
    pub(crate) fn median(&self, contender: Contender) -> f64 {
        median(self.of(contender).iter().copied())
    }

    /// The median over rounds of `above / below`.
    pub(crate) fn ratio(&self, above: Contender, below: Contender) -> f64 {
        let pairs = self.of(above).iter().zip(self.of(below));
        median(pairs.map(|(above, below)| ratio(*above, *below)))
    }

    /// Bailiwick over another contender.
    pub(crate) fn ours_over(&self, other: Contender) -> f64 {
        self.ratio(Contender::Bailiwick, other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_round_begins_with_the_next_contender() {
        assert_eq!(in_turn([1, 2, 3], 1), [1, 2, 3]);
        assert_eq!(in_turn([1, 2, 3], 2), [2, 3, 1]);
        assert_eq!(in_turn([1, 2, 3], 4), [1, 2, 3]);
    }

    #[test]
    fn a_ratio_is_taken_within_rounds_and_is_no_number_beside_who_did_not_run() {
        let mut runs = Runs::new();
        for (ours, theirs) in [(1.0, 1.0), (2.0, 4.0), (3.0, 3.0)] {
            runs.add(Contender::Bailiwick, ours);
            runs.add(Contender::Redis, theirs);
        }
        assert_eq!(runs.median(Contender::Bailiwick), 2.0);
        assert_eq!(runs.ours_over(Contender::Redis), 1.0);
        assert!(runs.ours_over(Contender::Floor).is_nan());
    }
}
