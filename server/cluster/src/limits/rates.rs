//! [`RateLimiter`]: when the requests of prefixes with `MAXOPS` may run on this node.
//!
//! Each request takes the next turn of its prefix, and turns follow each other at the allowed rate
//! (the generic cell rate algorithm). A request that is refused takes none.

use std::collections::{BTreeMap, HashMap};

use bailiwick_keyspace::{Scope, Scopes};

use super::uses::{LimitUses, Resource, fair_share};

const SECOND_NS: u64 = 1_000_000_000;
/// A request may run so long before its turn, so that short bursts are not delayed.
const BURST_NS: u64 = SECOND_NS / 10;
/// A request that would have to wait longer is refused.
const WAIT_MAX_NS: u64 = SECOND_NS;
/// Maximum number of children with turns of their own. Further ones share those of their parent.
const LANES_MAX: usize = 1 << 16;
/// Rates are counted in this many parts, as the share of a node may be less than one request.
const PARTS: u64 = 1000;

/// What `MAXOPS` of a prefix has done to the requests of this node's clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RateCounts {
    pub delayed: u64,
    pub refused: u64,
}

/// The turns of all prefixes and children that had requests within the last second.
#[derive(Default)]
pub struct RateLimiter {
    lanes: HashMap<Box<[u8]>, RateLane>,
    /// By prefix of the rule.
    counts: BTreeMap<Box<[u8]>, RateCounts>,
    measured_at_ns: u64,
}

#[derive(Default)]
struct RateLane {
    /// The `MAXOPS` that the rest is for.
    limit: u64,
    /// The time between two turns, at this node's share of it.
    gap_ns: u64,
    next_turn_ns: u64,
    /// Requests since the last measurement, and their recent rate in [`PARTS`].
    requests: u64,
    rate: u64,
}

impl RateLimiter {
    /// Gives a request a turn in each of its scopes, and returns the nanoseconds that it has to wait.
    ///
    /// # Errors
    /// The scope in which it would wait too long.
    pub fn admit<'k>(
        &mut self,
        scopes: &[Scope<'k, u64>],
        now_ns: u64,
    ) -> Result<u64, Scope<'k, u64>> {
        let turns = scopes.iter().map(|it| (self.lane(it).next_turn_ns, *it));
        let Some((turn_ns, slowest)) = turns.max_by_key(|it| it.0) else {
            return Ok(0);
        };
        let wait_ns = turn_ns.saturating_sub(now_ns + BURST_NS);
        if wait_ns > 0 {
            let counts = self.counts.entry(slowest.prefix.into()).or_default();
            if wait_ns > WAIT_MAX_NS {
                counts.refused += 1;
                return Err(slowest);
            }
            counts.delayed += 1;
        }
        for scope in scopes {
            let lane = self.lane(scope);
            lane.next_turn_ns = lane.next_turn_ns.max(now_ns) + lane.gap_ns;
            lane.requests += 1;
        }
        Ok(wait_ns)
    }

    /// Returns the counts of the rule with this prefix.
    #[must_use]
    pub fn counts(&self, prefix: &[u8]) -> RateCounts {
        self.counts.get(prefix).copied().unwrap_or_default()
    }

    /// Adds the rates that the clients of this node ask for, and forgets what is idle.
    pub fn measure(&mut self, rules: &Scopes<u64>, node: u64, now_ns: u64, uses: &mut LimitUses) {
        let elapsed_ns = now_ns.saturating_sub(std::mem::replace(&mut self.measured_at_ns, now_ns));
        self.counts.retain(|prefix, _| rules.get(prefix).is_some());
        self.lanes
            .retain(|_, it| now_ns < it.next_turn_ns + SECOND_NS);
        for (name, lane) in &mut self.lanes {
            let rate = std::mem::take(&mut lane.requests).saturating_mul(PARTS * SECOND_NS)
                / elapsed_ns.max(1);
            lane.rate = lane.rate / 2 + rate / 2;
            // Clients that are held up would ask for more than they do.
            let is_held = lane.next_turn_ns > now_ns + BURST_NS / 2 + lane.gap_ns;
            uses.add(
                Resource::Rate,
                name,
                Some((node, if is_held { u64::MAX } else { lane.rate })),
            );
        }
    }

    /// Gives this node its share of each rate.
    pub fn divide(&mut self, node: u64, uses: &LimitUses) {
        for (name, lane) in &mut self.lanes {
            let share = fair_share(
                lane.limit.saturating_mul(PARTS),
                uses.beside(Resource::Rate, name, node),
            );
            lane.gap_ns = PARTS * SECOND_NS / share.max(1);
        }
    }

    fn lane(&mut self, scope: &Scope<'_, u64>) -> &mut RateLane {
        let mut name = scope.name;
        if !self.lanes.contains_key(name) {
            if self.lanes.len() >= LANES_MAX {
                name = scope.prefix;
            }
            self.lanes.entry(name.into()).or_default();
        }
        let lane = self.lanes.get_mut(name).expect("it was just added");
        if lane.limit != scope.rule {
            *lane = RateLane {
                limit: scope.rule,
                gap_ns: SECOND_NS / scope.rule.max(1),
                ..RateLane::default()
            };
        }
        lane
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scope(name: &[u8], rule: u64) -> Scope<'_, u64> {
        Scope {
            name,
            prefix: &name[..1],
            rule,
        }
    }

    /// The waits of those of a thousand simultaneous requests that are admitted.
    fn flood(limiter: &mut RateLimiter, scopes: &[Scope<'_, u64>], now_ns: u64) -> Vec<u64> {
        (0..1000)
            .filter_map(|_| limiter.admit(scopes, now_ns).ok())
            .collect()
    }

    #[test]
    fn a_burst_runs_a_second_of_requests_waits_and_the_rest_is_refused() {
        let (limiter, scopes) = (&mut RateLimiter::default(), [scope(b"a", 100)]);
        let waits = flood(limiter, &scopes, 0);
        assert_eq!(
            [waits[10], waits[11], waits[110]],
            [0, SECOND_NS / 100, SECOND_NS]
        );
        assert_eq!(
            limiter.counts(b"a"),
            RateCounts {
                delayed: 100,
                refused: 889
            }
        );
        assert_eq!(flood(limiter, &scopes, SECOND_NS).len(), 100);
    }

    #[test]
    fn refused_requests_take_nothing_of_the_limit_above() {
        let (limiter, above) = (&mut RateLimiter::default(), scope(b"a", 1000));
        assert_eq!(flood(limiter, &[scope(b"a1", 10), above], 0).len(), 12);
        assert_eq!(limiter.admit(&[scope(b"a2", 10), above], 0).ok(), Some(0));
    }

    #[test]
    fn two_busy_nodes_get_half_each() {
        let (mut nodes, mut uses) = (
            [1, 2].map(|id| (id, RateLimiter::default())),
            LimitUses::default(),
        );
        for (id, limiter) in &mut nodes {
            flood(limiter, &[scope(b"a", 100)], 0);
            limiter.measure(&Scopes::default(), *id, SECOND_NS / 2, &mut uses);
        }
        for (id, limiter) in &mut nodes {
            limiter.divide(*id, &uses);
            assert_eq!(flood(limiter, &[scope(b"a", 100)], SECOND_NS).len(), 50);
        }
    }

    #[test]
    fn lanes_are_bounded_and_end_when_they_are_idle() {
        let mut limiter = RateLimiter::default();
        for child in 0..LANES_MAX + 9 {
            limiter
                .admit(&[scope(format!("a{child}").as_bytes(), 100)], 0)
                .unwrap();
        }
        assert_eq!(limiter.lanes.len(), LANES_MAX + 1);
        limiter.measure(
            &Scopes::default(),
            1,
            2 * SECOND_NS,
            &mut LimitUses::default(),
        );
        assert!(limiter.lanes.is_empty());
    }
}
