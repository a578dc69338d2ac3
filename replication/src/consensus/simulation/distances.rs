//! Members that are far apart, with shared heartbeats and next to a node of level 7.
//!
//! Under faults, distances keep changing, and so do the round trips that each node is told,
//! independently of the real ones: safety must not depend on them.

use std::sync::Arc;

use super::*;
use crate::GroupId;

#[derive(Default)]
pub(super) struct Distances {
    timing: Timing,
    released: Option<u64>,
    /// The real round trip between two nodes is the larger of their values.
    real_ns: [u64; NODES as usize + 1],
    /// By node and peer; without an entry, the node is told the real one.
    reported_ns: BTreeMap<(u64, u64), u64>,
    /// The nodes that have no clients at present.
    lulls: BTreeSet<u64>,
    /// By node, with the time of the next turn.
    heartbeats: BTreeMap<u64, (Arc<SharedHeartbeats>, u64)>,
    beats: Vec<BeatInFlight>,
    /// Number of rounds in which a leader had a long lease, while it was awake and quiet.
    long_leases: [u64; 2],
}

struct BeatInFlight {
    arrives_at: u64,
    from: u64,
    to: u64,
    payload: Bytes,
}

impl Distances {
    fn between(&self, a: u64, b: u64) -> u64 {
        self.real_ns[a as usize].max(self.real_ns[b as usize])
    }
}

impl Sim {
    fn far(mut self, distances: Distances) -> Sim {
        self.distances = Some(distances);
        (1..=NODES).for_each(|node| self.start(node));
        self.link_all();
        self
    }

    fn distances(&mut self) -> &mut Distances {
        self.distances.as_mut().unwrap()
    }

    pub(super) fn level_of(&self, node: u64) -> Level {
        match &self.distances {
            Some(distances) if distances.released == Some(node) => Level::V7,
            _ => Level::CURRENT,
        }
    }

    /// Whether the first byte of an entry, which stands for its level, must stay below 8.
    pub(super) fn has_released_node(&self) -> bool {
        self.distances
            .as_ref()
            .is_some_and(|it| it.released.is_some())
    }

    pub(super) fn timing_of(&self, node: u64) -> Timing {
        match &self.distances {
            None => Timing {
                tick_ns: 10 * MS,
                lease_ns: self.rates.lease_ms * MS,
                ..Timing::default()
            },
            Some(it) if it.released == Some(node) => Timing {
                is_period_fixed: true,
                is_lease_fixed: true,
                ..it.timing
            },
            Some(it) => it.timing,
        }
    }

    pub(super) fn is_in_lull(&self, node: u64) -> bool {
        self.distances
            .as_ref()
            .is_some_and(|it| it.lulls.contains(&node))
    }

    /// Half a round trip, with a jitter of a tenth in either direction.
    pub(super) fn travel_time(&mut self, from: u64, to: u64) -> u64 {
        let one_way = self.distances.as_ref().map(|it| it.between(from, to) / 2);
        one_way.map_or(0, |it| it - it / 10 + self.rng.below(it / 5))
    }

    /// Checks that a node of level 7 could read a message.
    pub(super) fn check_level(&self, sent: &Outgoing) {
        if self.level_of(sent.to.0) < Level::V8 {
            match Message::decode(&sent.payload.joined(), [0, 0]).unwrap() {
                Message::LeaseRequest(terms)
                | Message::LeaseGrant(terms)
                | Message::Quiet { terms, .. } => assert_eq!(terms.length_ns, None),
                Message::Fetch { window_bytes, .. } => assert_eq!(window_bytes, None),
                Message::CheckpointNeeded { origin, .. } => assert_eq!(origin, None),
                _ => {}
            }
        }
    }

    pub(super) fn equip_for_distances(&mut self, id: u64) {
        if self.distances.is_none() {
            return;
        }
        let heartbeats = Arc::new(SharedHeartbeats::new(self.timing_of(id), self.clock(id)));
        self.distances()
            .heartbeats
            .insert(id, (heartbeats.clone(), 0));
        let level = self.level_of(id);
        let replica = &mut self.node(id).replica;
        replica.limit_level(level);
        replica.allow_long_leases();
        replica.share_heartbeats(GroupId(0), heartbeats, Arc::new(|_| ()));
    }

    pub(super) fn change_distances(&mut self) {
        let (Some(distances), false) = (&mut self.distances, self.mode == Mode::Directed) else {
            return;
        };
        if !self.faults {
            // A fixed election period makes progress only among near nodes.
            distances.real_ns.fill(0);
            distances.reported_ns.clear();
            return distances.lulls.clear();
        }
        let rng = &mut self.rng;
        let (a, b) = (1 + rng.below(NODES), 1 + rng.below(NODES));
        if rng.one_in(150) {
            distances.real_ns[a as usize] =
                [0, 0, 0, 0, 10, 20, 60, 140][rng.below(8) as usize] * MS;
        }
        if rng.one_in(10) {
            distances
                .reported_ns
                .insert((a, b), [0, 0, 80, 200, 350][rng.below(5) as usize] * MS);
        }
        // Only the leader's clients pause for long, so that a successor soon has something new.
        if rng.one_in(400) {
            distances.lulls.extend(1..=NODES);
        } else if rng.one_in(500) {
            let leads = |node: &u64| {
                self.nodes[node]
                    .as_ref()
                    .is_some_and(|it| it.replica.is_leader())
            };
            distances.lulls.retain(|node| leads(node) && rng.one_in(2));
        }
    }

    /// Tells a node its round trips, and runs its shared heartbeats.
    pub(super) fn tend_distances(&mut self, id: u64) {
        let (now, clock) = (self.now, self.clock(id));
        let Some(distances) = &mut self.distances else {
            return;
        };
        let replica = &mut self.nodes.get_mut(&id).unwrap().as_mut().unwrap().replica;
        if distances.released != Some(id) {
            replica.measure_round_trips(&mut |peer| {
                let reported = distances.reported_ns.get(&(id, peer.0)).copied();
                reported.or(Some(distances.between(id, peer.0)))
            });
            replica.measure_allowances(&mut |peer| {
                let reported = distances.reported_ns.get(&(id, peer.0));
                reported.copied().unwrap_or(0)
            });
        }
        let is_long =
            (clock + distances.timing.lease_ns..u64::MAX).contains(&replica.lease_until());
        distances.long_leases[usize::from(replica.is_quiet())] += u64::from(is_long);
        let ((heartbeats, due_at), mut out) =
            (distances.heartbeats.get_mut(&id).unwrap(), Vec::new());
        if now >= *due_at {
            let beats = heartbeats.tick(clock, replica.is_quiet());
            (*due_at, out) = (now + beats.pause_ns, beats.messages);
        }
        for beat in distances
            .beats
            .extract_if(.., |it| it.to == id && it.arrives_at <= now)
        {
            let echo = heartbeats
                .receive(NodeId(beat.from), &beat.payload, clock)
                .unwrap();
            out.extend(echo.map(|echo| (NodeId(beat.from), echo)));
        }
        for (NodeId(to), payload) in out {
            if self.is_up(id, to) {
                let arrives_at = now + self.travel_time(id, to);
                self.distances().beats.push(BeatInFlight {
                    arrives_at,
                    from: id,
                    to,
                    payload,
                });
            }
        }
    }

    /// Runs all nodes in each millisecond until `is_done`, and returns the time that this took.
    fn time_until(&mut self, is_done: impl Fn(&mut Sim) -> bool) -> u64 {
        let began = self.now;
        while !is_done(self) {
            assert!(self.now < began + 60_000 * MS, "no progress");
            self.now += MS;
            for id in 1..=3 {
                if self.nodes[&id].is_some() {
                    self.step_node(id);
                }
            }
        }
        self.now - began
    }

    fn lease_holder(&self) -> Option<u64> {
        let holds = |id: &u64| {
            self.nodes[id]
                .as_ref()
                .is_some_and(|it| it.replica.lease_until() > self.clock(*id))
        };
        (1..=NODES).find(holds)
    }
}

fn with_changing_distances(seed: u64) -> Sim {
    let mut sim = Sim::new(seed);
    // Each of these wakes a quiet group.
    sim.rates.transfer *= 3;
    sim.rates.change *= 8;
    let distances = Distances {
        timing: Timing {
            tick_ns: 10 * MS,
            quiet_ticks: 5,
            lease_ns: 80 * MS,
            // Otherwise most leases would have ended before the next election.
            is_period_fixed: !sim.rng.one_in(4),
            ..Timing::default()
        },
        released: sim.rng.one_in(3).then(|| 1 + sim.rng.below(3)),
        ..Distances::default()
    };
    sim.far(distances)
}

/// Three members with the default timing, of which the first `far` are at this distance.
fn with_round_trip(seed: u64, far: usize, round_trip_ns: u64) -> Sim {
    let mut distances = Distances::default();
    distances.real_ns[1..=far].fill(round_trip_ns);
    let mut sim = Sim::with(Rng(seed), Mode::Directed, 3).far(distances);
    sim.distances().lulls.extend(1..=NODES);
    sim.time_until(|sim| (1..=3).all(|id| sim.node(id).replica.is_quiet()));
    sim
}

#[test]
fn no_read_is_stale_while_round_trips_change() {
    let (mut awake, mut quiet) = (0, 0);
    for seed in seeds(100, 5000) {
        println!("seed {seed}");
        let mut sim = with_changing_distances(seed);
        sim.run();
        awake += sim.distances().long_leases[0];
        quiet += sim.distances().long_leases[1];
    }
    println!("rounds under a long lease: {awake} awake, {quiet} quiet");
    assert!(awake > 0 && quiet > 0);
}

#[test]
fn each_rule_of_long_leases_prevents_a_stale_read() {
    for bug in [
        InjectedBug::GrantEndsEarlier,
        InjectedBug::ForgetsLongGrants,
        InjectedBug::CountsRequestedLease,
    ] {
        inject(Some(bug));
        let found = (1..=2000).find_map(|seed| {
            let mut sim = with_changing_distances(seed);
            let panic =
                catch_unwind(AssertUnwindSafe(|| (0..STEPS).for_each(|_| sim.step()))).err()?;
            println!("{bug:?}: seed {seed}");
            panic.downcast::<String>().ok()
        });
        inject(None);
        assert!(
            found.is_some_and(|text| text.contains("stale read")),
            "{bug:?}"
        );
    }
}

#[test]
fn a_leader_keeps_its_lease_at_any_distance_and_is_replaced_within_ten_round_trips() {
    for seed in seeds(8, 200) {
        for round_trip_ns in [80 * MS, 200 * MS, 350 * MS] {
            let mut sim = with_round_trip(seed, [1, 3][seed as usize % 2], round_trip_ns);
            let leader = sim.lease_holder().unwrap();
            if seed % 4 < 2 {
                // Its reads keep the group awake.
                sim.distances().lulls.remove(&(leader % 3 + 1));
            }
            let end = sim.now + (5000 + sim.rng.below(1000)) * MS;
            sim.time_until(|sim| {
                assert_eq!(sim.lease_holder(), Some(leader), "seed {seed}");
                sim.now >= end
            });
            sim.crash(leader);
            sim.distances().lulls.clear();
            let before = sim.global.len();
            let took_ns = sim.time_until(|sim| sim.global.len() > before);
            assert!(
                took_ns <= 500 * MS + 10 * round_trip_ns,
                "seed {seed}: {took_ns} ns at {round_trip_ns} ns"
            );
        }
    }
}

#[test]
fn a_far_member_fetches_many_steps_in_each_round_trip() {
    const ROUND_TRIP_NS: u64 = 200 * MS;
    const MISSED_STEPS: usize = 120;
    let mut sim = with_round_trip(1, 1, ROUND_TRIP_NS);
    sim.crash(1);
    // Links to a node that is down have no round trip.
    sim.distances().real_ns[1] = 0;
    sim.distances().lulls.clear();
    let missed = MISSED_STEPS * catch_up::STEP_BYTES / encode(1, &[]).len();
    sim.time_until(|sim| sim.global.len() >= missed);
    sim.distances().real_ns[1] = ROUND_TRIP_NS;
    sim.restart(1);
    // The limits of a real node, in proportion to the steps.
    let limits = QueueLimits {
        unwritten_bytes: 16 * catch_up::STEP_BYTES,
        ..QueueLimits::default()
    };
    sim.node(1).replica.set_limits(limits);
    sim.time_until(|sim| sim.node(1).replica.fetching().is_some());
    let took_ns = sim.time_until(|sim| sim.node(1).ids.len() >= missed);
    assert!(
        took_ns < MISSED_STEPS as u64 / 8 * ROUND_TRIP_NS,
        "{took_ns} ns"
    );
    // The log grows by more than a step in each round trip.
    sim.time_until(|sim| sim.node(1).replica.takes_part());
}

#[test]
fn a_far_member_heals_while_the_log_grows() {
    let mut sim = with_round_trip(1, 1, 200 * MS);
    sim.crash(1);
    sim.distances().lulls.clear();
    sim.time_until(|sim| sim.global.len() >= 300);
    {
        let mut files = sim.disks[&1].0.lock();
        let mut meta = Meta::decode(files.meta.as_ref().unwrap()).unwrap();
        assert!(meta.suspect(NodeId(1)));
        files.meta = Some(meta.encode());
    }
    sim.restart(1);
    assert!(sim.node(1).replica.is_healing());
    let took_ns = sim.time_until(|sim| !sim.node(1).replica.is_healing());
    assert!(
        took_ns < 2000 * MS && sim.node(1).replica.end().0 >= 300,
        "{took_ns} ns"
    );
}
