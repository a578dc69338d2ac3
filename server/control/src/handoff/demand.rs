//! Where the requests for a prefix come from, and whether that is a reason to move it. No I/O.

use std::collections::HashMap;

/// Number of slices in a period of `FOLLOW`.
pub(super) const SLICES: u32 = 4;
/// The square of a region's lead over all others has to be so many times the number of requests. An
/// even mix gets there by chance less than once in 100,000 times.
const LEAST_EVIDENCE: u128 = 20;
/// Number of slices without requests after which a streak is forgotten.
const IDLE_SLICES_MAX: u32 = 16 * SLICES;
/// Maximum number of streaks.
const STREAKS_MAX: usize = 1 << 18;

/// Numbers of requests, by region.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Demand(Vec<(String, u64)>);

impl Demand {
    /// Adds requests of a region.
    pub fn add(&mut self, region: &str, requests: u64) {
        match self.0.iter_mut().find(|it| it.0 == region) {
            Some(known) => known.1 += requests,
            None => self.0.push((region.to_owned(), requests)),
        }
    }

    /// The requests of a region.
    #[must_use]
    pub fn of(&self, region: &str) -> u64 {
        self.0.iter().find(|it| it.0 == region).map_or(0, |it| it.1)
    }

    /// The requests of all regions.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.0.iter().map(|it| it.1).sum()
    }

    /// The region that has made two thirds of the requests.
    #[must_use]
    pub fn leader(&self) -> Option<&str> {
        let total = self.total();
        self.0
            .iter()
            .find(|it| 3 * it.1 >= 2 * total)
            .map(|it| &*it.0)
    }

    /// The same, if there are too many requests for that to be chance.
    #[must_use]
    pub fn clear_leader(&self) -> Option<&str> {
        let total = u128::from(self.total());
        let lead = |region| 2 * u128::from(self.of(region)) - total;
        self.leader()
            .filter(|it| lead(it).pow(2) >= LEAST_EVIDENCE * total)
    }
}

/// The children that another region than their own has been using most, slice by slice.
#[derive(Default)]
pub(super) struct Streaks(HashMap<Vec<u8>, Streak>);

struct Streak {
    region: String,
    demand: Demand,
    slices: u32,
    idle_slices: u32,
}

impl Streaks {
    /// Adds a slice, and returns the children that are to move, each with its region. `is_abroad`
    /// tells whether a child could move to a region.
    pub(super) fn add(
        &mut self,
        slice: HashMap<Vec<u8>, Demand>,
        is_abroad: impl Fn(&[u8], &str) -> bool,
    ) -> Vec<(Vec<u8>, String)> {
        self.0.retain(|_, it| {
            it.idle_slices += 1;
            it.idle_slices <= IDLE_SLICES_MAX
        });
        let mut due = Vec::new();
        for (child, demand) in slice {
            let earlier = self.0.remove(&child);
            let earlier = earlier.filter(|it| 2 * demand.of(&it.region) >= demand.total());
            let begun = || {
                let region = demand
                    .leader()
                    .filter(|it| is_abroad(&child, it))?
                    .to_owned();
                Some(Streak {
                    region,
                    demand: Demand::default(),
                    slices: 0,
                    idle_slices: 0,
                })
            };
            let Some(mut streak) = earlier.or_else(begun) else {
                continue;
            };
            // Slices without requests do not count, or one old request and a burst would do.
            (streak.slices, streak.idle_slices) = (streak.slices.saturating_add(1), 0);
            (demand.0.iter()).for_each(|(region, requests)| streak.demand.add(region, *requests));
            if streak.slices >= SLICES && streak.demand.clear_leader() == Some(&streak.region) {
                due.push((child, streak.region));
            } else if streak.demand.leader() == Some(&streak.region) && self.0.len() < STREAKS_MAX {
                self.0.insert(child, streak);
            }
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The slices after which a child in eu is to move, given the requests of eu and us in each.
    fn moves(slices: impl IntoIterator<Item = (u64, u64)>) -> Vec<usize> {
        let mut streaks = Streaks::default();
        let moves = slices.into_iter().map(|(eu, us)| {
            let demand = Demand(vec![("eu".into(), eu), ("us".into(), us)]);
            let slice = HashMap::from_iter((eu + us > 0).then(|| (b"room:1:".to_vec(), demand)));
            !streaks.add(slice, |_, region| region != "eu").is_empty()
        });
        (1..)
            .zip(moves)
            .filter_map(|(at, it)| it.then_some(at))
            .collect()
    }

    #[test]
    fn a_child_follows_after_a_whole_period_and_not_after_a_burst() {
        assert_eq!(moves([(10, 90); 5]), [4]);
        assert_eq!(
            moves([(0, 900), (0, 900), (9, 1), (0, 900), (9, 1)]),
            [0; 0]
        );
        assert_eq!(moves([(900, 0); 8]), [0; 0]);
        assert_eq!(moves([(0, 1), (0, 0), (0, 0), (0, 900)]), [0; 0]);
    }

    #[test]
    fn a_quiet_child_follows_once_there_is_enough_evidence() {
        assert_eq!(moves([(0, 5), (0, 0)].repeat(4)), [7]);
    }

    #[test]
    fn an_even_mix_moves_nothing() {
        let mut rng = fastrand::Rng::with_seed(1);
        for requests in [1, 3, 10, 100] {
            let mut draw = || (0..requests).filter(|_| rng.bool()).count() as u64;
            let slices = (0..10_000).map(|_| draw()).map(|eu| (eu, requests - eu));
            assert_eq!(moves(slices), [0; 0], "{requests} requests a slice");
        }
    }
}
