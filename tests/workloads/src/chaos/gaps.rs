//! What a ledger lacks, as a guide for the draw of the next round.

use std::collections::{BTreeMap, BTreeSet};

/// The features that lead to a marked state, if chance rarely combines them.
pub(super) struct Recipe {
    mark: &'static str,
    pub with: &'static [&'static str],
    pub without: &'static [&'static str],
}

const RECIPES: [Recipe; 7] = [
    Recipe {
        mark: "checkpoint-piece-requested-again",
        with: &["rare-windows", "checkpoint", "member-change", "replace"],
        without: &["one-node", "upgrade"],
    },
    Recipe {
        mark: "following-met-move",
        with: &["rare-windows", "following", "move"],
        without: &[],
    },
    Recipe {
        mark: "open-job-retried",
        with: &["rare-windows", "open-prefixes", "move"],
        without: &["upgrade"],
    },
    Recipe {
        mark: "following-reconnected",
        with: &["following"],
        without: &[],
    },
    Recipe {
        mark: "pubsub-duplicate-dropped",
        with: &["rare-windows", "messages", "cut-leader", "mute-leader"],
        without: &["upgrade"],
    },
    Recipe {
        mark: "tier-stalled",
        with: &["rare-windows", "cold", "impatient", "caching"],
        without: &["one-node", "upgrade"],
    },
    Recipe {
        mark: "tracking-reports-lost",
        with: &["regions", "caching", "transfer"],
        without: &["upgrade"],
    },
];

/// Pairs of features that have never met, and marked states that were never reached.
#[derive(Debug, Default)]
pub struct Gaps {
    /// For each feature, those that it has yet to meet.
    partners: BTreeMap<&'static str, BTreeSet<&'static str>>,
    marks: Vec<&'static str>,
}

impl Gaps {
    pub(super) fn new(pairs: &[(&'static str, &'static str)], marks: Vec<&'static str>) -> Self {
        let mut partners = BTreeMap::<_, BTreeSet<_>>::new();
        for &(one, other) in pairs {
            partners.entry(one).or_default().insert(other);
            partners.entry(other).or_default().insert(one);
        }
        Self { partners, marks }
    }

    /// The number of missing pairs that a feature forms with these, and with any.
    pub(super) fn gain(&self, name: &str, features: &BTreeSet<&'static str>) -> (usize, usize) {
        let partners = self.partners.get(name);
        partners.map_or((0, 0), |it| (it.intersection(features).count(), it.len()))
    }

    pub(super) fn pairs_among(&self, features: &BTreeSet<&'static str>) -> usize {
        features
            .iter()
            .map(|it| self.gain(it, features).0)
            .sum::<usize>()
            / 2
    }

    /// Recipes take turns, so that one that does not work leaves most rounds free.
    pub(super) fn recipe(&self, seed: u64) -> Option<&'static Recipe> {
        Some(&RECIPES[seed as usize % RECIPES.len()]).filter(|it| self.marks.contains(&it.mark))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bailiwick_runtime::rare::MARKS;

    use super::*;
    use crate::chaos::{Scenario, Selection};

    fn draw(seed: u64, gaps: &Gaps) -> Scenario {
        Scenario::draw_for_gaps(seed, &Selection::default(), Duration::ZERO, gaps).unwrap()
    }

    #[test]
    fn all_reported_pairs_meet_in_few_rounds_that_can_be_repeated() {
        let mut missing = Scenario::possible_pairs();
        for seed in 0..100 {
            let drawn = draw(seed, &Gaps::new(&missing, Vec::new()));
            let exact = Selection {
                with: drawn.features.iter().map(ToString::to_string).collect(),
                is_exact: true,
                ..Selection::default()
            };
            let repeated = Scenario::draw(seed, &exact, Duration::ZERO).unwrap();
            assert_eq!(repeated.arguments(), drawn.arguments());
            missing.retain(|it| !(drawn.has(it.0) && drawn.has(it.1)));
            if missing.is_empty() {
                break;
            }
        }
        assert_eq!(missing, []);
    }

    #[test]
    fn a_missing_mark_brings_the_features_of_its_recipe() {
        for (seed, recipe) in (0..).zip(&RECIPES) {
            assert!(MARKS.contains(&recipe.mark));
            let drawn = draw(seed, &Gaps::new(&[], vec![recipe.mark]));
            assert!(recipe.with.iter().all(|it| drawn.has(it)));
            assert!(!recipe.without.iter().any(|it| drawn.has(it)));
        }
    }
}
