//! Draws the features of a run from its seed.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use fastrand::Rng;

use super::faults::{FAULTS, can_preload};
use super::features::{
    EXCLUSIONS, HOMES, JOINED, NARROW, NEED_REGIONS, ON_REQUEST, SETTINGS, SHAPES, SHARDS, Shape,
    WRONG_FIRST_CLOCKS, with_prerequisite,
};
use super::gaps::Gaps;
use super::workloads::WORKLOADS;

/// The workloads that tolerate the loss of recent writes.
const TOLERATE_LOSS: [&str; 2] = ["transactions", "isolation"];
/// The number of draws of which the one that fills most gaps is taken.
const CANDIDATES: usize = 30;

/// Restrictions of the draw, by the names of features.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    pub with: Vec<String>,
    pub without: Vec<String>,
    /// True to draw nothing but a missing shape.
    pub is_exact: bool,
}

/// All that determines a run, apart from the machine's timing.
#[derive(Clone, Debug)]
pub struct Scenario {
    pub seed: u64,
    pub(super) shape: &'static Shape,
    pub features: BTreeSet<&'static str>,
    /// Time during which faults begin. Each kind occurs at least once.
    pub duration: Duration,
    /// The name of a bug that nodes with debug assertions are to have.
    pub injected_bug: Option<String>,
}

impl Scenario {
    /// Draws the features that the selection leaves open.
    ///
    /// # Errors
    /// The selection names an unknown feature, or contradicts itself.
    pub fn draw(seed: u64, selection: &Selection, duration: Duration) -> Result<Self> {
        Self::draw_with(
            Rng::with_seed(seed),
            seed,
            selection,
            duration,
            &Gaps::default(),
        )
    }

    /// Like [`Scenario::draw`], but prefers the features that fill gaps.
    ///
    /// # Errors
    /// The selection names an unknown feature, or contradicts itself.
    pub fn draw_for_gaps(
        seed: u64,
        selection: &Selection,
        duration: Duration,
        gaps: &Gaps,
    ) -> Result<Self> {
        let mut aimed = selection.clone();
        if let Some(recipe) = gaps.recipe(seed) {
            let with = recipe.with.iter().map(ToString::to_string);
            aimed
                .with
                .extend(with.filter(|it| !selection.without.contains(it)));
            aimed
                .without
                .extend(recipe.without.iter().map(ToString::to_string));
        }
        let mut rng = Rng::with_seed(seed);
        let mut draw = |selection| Self::draw_with(rng.fork(), seed, selection, duration, gaps);
        // The recipe yields if it contradicts the selection.
        let candidates = (0..CANDIDATES).map(|_| draw(&aimed).or_else(|_| draw(selection)));
        let candidates = candidates.collect::<Result<Vec<_>>>()?.into_iter();
        candidates
            .max_by_key(|it| gaps.pairs_among(&it.features))
            .context("nothing was drawn")
    }

    fn draw_with(
        mut rng: Rng,
        seed: u64,
        selection: &Selection,
        duration: Duration,
        gaps: &Gaps,
    ) -> Result<Self> {
        let all = Self::all_features();
        let known = |name: &String| {
            let found = all.iter().copied().find(|it| it == name);
            found.with_context(|| format!("there is no feature {name}, only {}", all.join(",")))
        };
        let with: Vec<_> = selection.with.iter().map(known).collect::<Result<_>>()?;
        let without: Vec<_> = selection.without.iter().map(known).collect::<Result<_>>()?;
        let suits = |shape: &&Shape| {
            !without.contains(&shape.name) && with.iter().all(|it| fits(it, shape))
        };
        let shape = rng.choice(Vec::from_iter(SHAPES.iter().filter(suits)));
        let shape = shape.context("no shape has room for these features")?;
        let features = BTreeSet::from([shape.name]);
        let mut scenario = Self {
            seed,
            shape,
            features,
            duration,
            injected_bug: None,
        };
        for name in with {
            ensure!(
                scenario.add(name),
                "{name} contradicts {:?}",
                scenario.features
            );
        }
        if selection.is_exact {
            return Ok(scenario);
        }
        let settings = |is_timing| {
            Vec::from_iter(
                SETTINGS
                    .iter()
                    .filter(|it| it.is_timing == is_timing)
                    .map(|it| it.name),
            )
        };
        let has_default_timing = seed.is_multiple_of(2);
        let kinds = [
            (FAULTS.iter().map(|it| it.name).collect(), 3..=9),
            (settings(false), 1..=6),
            (
                settings(true),
                if has_default_timing { 0..=0 } else { 1..=2 },
            ),
            (HOMES.iter().map(|it| it.name).collect(), 1..=4),
            // A cluster cannot follow Redis beside it.
            (vec!["isolation"], if rng.bool() { 0..=1 } else { 1..=1 }),
            (WORKLOADS.iter().map(|it| it.name).collect(), 4..=9),
        ];
        for (mut names, counts) in kinds {
            rng.shuffle(&mut names);
            names.retain(|it| !ON_REQUEST.contains(it));
            names.retain(|it| with_prerequisite(it).all(|it| !without.contains(&it)));
            let mut wanted = rng.usize(counts);
            while wanted > 0 && !names.is_empty() {
                names.sort_by_cached_key(|it| Reverse(gaps.gain(it, &scenario.features)));
                wanted -= usize::from(scenario.add(names.remove(0)));
            }
        }
        // No other workload has values that are large enough for pages.
        if scenario.has("cold") && !without.contains(&"pages") {
            scenario.add("pages");
        }
        Ok(scenario)
    }

    /// The names of all features.
    #[must_use]
    pub fn all_features() -> Vec<&'static str> {
        (SHAPES.iter().map(|it| it.name))
            .chain(SETTINGS.iter().map(|it| it.name))
            .chain(HOMES.iter().map(|it| it.name))
            .chain(WORKLOADS.iter().map(|it| it.name))
            .chain(FAULTS.iter().map(|it| it.name))
            .collect()
    }

    /// The pairs of features that can be drawn together without a request.
    pub(super) fn possible_pairs() -> Vec<(&'static str, &'static str)> {
        let (mut drawn, mut pairs) = (Self::all_features(), Vec::new());
        drawn.retain(|it| !ON_REQUEST.contains(it));
        for (index, one) in drawn.iter().enumerate() {
            pairs.extend(drawn[index + 1..].iter().map(|other| (*one, *other)));
        }
        pairs.retain(|(one, other)| {
            !excludes(one, other) && SHAPES.iter().any(|it| fits(one, it) && fits(other, it))
        });
        pairs
    }

    pub(super) fn has(&self, feature: &str) -> bool {
        self.features.contains(feature)
    }

    /// Whether the product is allowed to lose recent writes.
    pub(super) fn may_lose_writes(&self) -> bool {
        self.has("fsync-interval") && self.has("power-cut-all")
    }

    /// The arguments of the program `chaos` that repeat it.
    #[must_use]
    pub fn arguments(&self) -> String {
        let features = Vec::from_iter(self.features.iter().copied()).join(",");
        let bug = self
            .injected_bug
            .as_ref()
            .map(|it| format!(" --inject {it}"));
        let (seed, seconds) = (self.seed, self.duration.as_secs());
        format!(
            "--seed {seed} --round {seconds} --only {features}{}",
            bug.unwrap_or_default()
        )
    }

    /// Adds a feature; false if it does not fit the others.
    fn add(&mut self, name: &'static str) -> bool {
        let mut wider = self.clone();
        wider.features.extend(with_prerequisite(name));
        let mut workloads = WORKLOADS
            .iter()
            .map(|it| it.name)
            .filter(|it| wider.has(it));
        let is_possible = fits(name, self.shape)
            && !self.features.iter().any(|it| excludes(it, name))
            && (!wider.may_lose_writes() || workloads.all(|it| TOLERATE_LOSS.contains(&it)));
        if is_possible {
            *self = wider;
        }
        is_possible
    }
}

fn excludes(one: &'static str, other: &'static str) -> bool {
    let is_listed = |first, second| {
        EXCLUSIONS.contains(&(first, second))
            || first == JOINED
                && FAULTS
                    .iter()
                    .any(|it| it.name == second && it.needs_cluster_file)
    };
    with_prerequisite(one).any(|one| {
        with_prerequisite(other).any(|other| is_listed(one, other) || is_listed(other, one))
    })
}

fn fits(name: &str, shape: &Shape) -> bool {
    (name == shape.name || SHAPES.iter().all(|it| it.name != name))
        && (shape.has_regions() || !NEED_REGIONS.contains(&name))
        && (name != NARROW || shape.regions.len() > 1)
        && (name != SHARDS || shape.regions.len() == 1)
        && (name != WRONG_FIRST_CLOCKS || can_preload(shape))
        && WORKLOADS
            .iter()
            .all(|it| it.name != name || (it.fits)(shape))
        && FAULTS.iter().all(|it| it.name != name || (it.fits)(shape))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prerequisites_come_along_with_their_exclusions() {
        let draw = |names: &[&str]| {
            let selection = Selection {
                with: names.iter().map(ToString::to_string).collect(),
                ..Selection::default()
            };
            Scenario::draw(0, &selection, Duration::ZERO)
        };
        assert!(draw(&["new-addresses"]).unwrap().has(JOINED));
        assert!(draw(&["new-addresses", "cut-leader"]).is_err());
    }

    #[test]
    fn names_are_unique_and_each_draw_can_be_repeated_exactly() {
        let all = Scenario::all_features();
        assert_eq!(BTreeSet::from_iter(&all).len(), all.len());
        for seed in 0..200 {
            let drawn = Scenario::draw(seed, &Selection::default(), Duration::ZERO).unwrap();
            let with = drawn.features.iter().map(ToString::to_string).collect();
            let exact = Selection {
                with,
                is_exact: true,
                ..Selection::default()
            };
            assert_eq!(
                Scenario::draw(seed, &exact, Duration::ZERO)
                    .unwrap()
                    .features,
                drawn.features
            );
        }
    }
}
