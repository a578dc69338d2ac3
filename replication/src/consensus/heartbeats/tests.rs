use proptest::prelude::*;

use super::*;

const LEADER: NodeId = NodeId(1);
const FOLLOWER: NodeId = NodeId(2);
const TOKEN: u64 = 7;
const MS: u64 = 1_000_000;
const LEASE_NS: u64 = 200 * MS;

/// Two nodes whose clocks agree.
struct Pair {
    leader: SharedHeartbeats,
    follower: SharedHeartbeats,
}

impl Pair {
    fn with_groups(count: u32) -> Pair {
        let [leader, follower] = [(); 2].map(|()| SharedHeartbeats::new(Timing::default(), 0));
        let pair = Pair { leader, follower };
        for id in 0..count {
            pair.lead(id, TOKEN);
            pair.follow(id, TOKEN);
        }
        pair
    }

    fn lead(&self, id: u32, token: u64) {
        let role = Role::Leader {
            followers: vec![Partner::new(FOLLOWER, 2, 5, LEASE_NS)],
            majority: 2,
            observer: None,
        };
        self.leader
            .enter(GroupId(id), token, role, Lease::default());
    }

    fn follow(&self, id: u32, token: u64) {
        let role = Role::Follower {
            leader: Partner::new(LEADER, 1, 5, LEASE_NS),
            ballot: Ballot::with(1, 1, 0, 1),
            differing_beats: 0,
        };
        self.follower
            .enter(GroupId(id), token, role, Lease::default());
    }

    /// Sends a beat; returns it and its echo, which is not delivered.
    fn beat(&self, now: u64) -> (Bytes, Bytes) {
        let [(FOLLOWER, beat)] = &self.leader.tick(now, false).messages[..] else {
            panic!("one beat is enough");
        };
        let echo = self.follower.receive(LEADER, beat, now).unwrap().unwrap();
        (beat.clone(), echo)
    }

    fn deliver(&self, echo: &[u8]) {
        assert_eq!(self.leader.receive(FOLLOWER, echo, u64::MAX), Ok(None));
    }

    fn lease(&self, id: u32) -> u64 {
        self.leader.lease_until(GroupId(id), 2)
    }
}

#[test]
fn a_few_bytes_renew_the_leases_of_all_groups() {
    let (pair, timing) = (Pair::with_groups(200), Timing::default());
    let (beat, echo) = pair.beat(50);
    assert_eq!((beat.len(), echo.len()), (17, 9));
    pair.deliver(&echo);
    for id in 0..200 {
        assert_eq!(pair.lease(id), timing.lease_end(50, LEASE_NS));
        let granted = pair.follower.leave(GroupId(id)).unwrap();
        assert!(granted.holds_back_own(2, 49 + timing.lease_ns));
    }
}

#[test]
fn an_echo_does_not_cover_a_group_whose_follower_has_woken() {
    let pair = Pair::with_groups(3);
    pair.follower.leave(GroupId(0));
    pair.follower.leave(GroupId(1));
    pair.follow(1, TOKEN + 1);
    pair.deliver(&pair.beat(50).1);
    assert_eq!([0, 1, 2].map(|id| pair.lease(id) > 0), [false, false, true]);
}

#[test]
fn an_echo_does_not_cover_a_group_that_fell_quiet_after_the_beat() {
    let pair = Pair::with_groups(2);
    let (_, echo) = pair.beat(50);
    pair.leader.leave(GroupId(0));
    pair.lead(0, TOKEN + 1);
    pair.deliver(&echo);
    assert_eq!([0, 1].map(|id| pair.lease(id) > 0), [false, true]);
}

#[test]
fn silence_alarms_both_sides() {
    let (pair, period) = (Pair::with_groups(1), Timing::default().election_ticks);
    let first_alarm =
        |node: &SharedHeartbeats| (1..99).find(|now| !node.tick(*now, false).alarmed.is_empty());
    assert_eq!(
        first_alarm(&pair.follower),
        Some((period + 1) / BEAT_TICKS + 1)
    );
    assert_eq!(first_alarm(&pair.leader), Some(2 * period / BEAT_TICKS + 1));
}

#[test]
fn a_follower_is_not_kept_quiet_by_the_beats_for_other_groups() {
    let pair = Pair::with_groups(2);
    pair.leader.leave(GroupId(0));
    for now in 1..=DIFFERING_PERIODS * Timing::default().election_ticks / BEAT_TICKS + 1 {
        assert!(pair.follower.tick(now, false).alarmed.is_empty());
        pair.deliver(&pair.beat(now).1);
    }
    assert!(pair.follower.is_alarmed(GroupId(0)));
}

#[test]
fn an_idle_leader_skips_beats_only_if_its_lease_lasts() {
    for (round_trip, beats_per_second) in [(MS, 10), (29 * MS, 10), (31 * MS, 20)] {
        let (pair, mut now, mut counted) = (Pair::with_groups(1), 50 * MS, 0);
        while now < 2000 * MS {
            let beats = pair.leader.tick(now, true);
            let echo = pair.follower.receive(LEADER, &beats.messages[0].1, now);
            if now >= 1000 * MS {
                assert!(pair.lease(0) > now + round_trip);
                counted += 1;
            }
            pair.leader
                .receive(FOLLOWER, &echo.unwrap().unwrap(), now + round_trip)
                .unwrap();
            now += beats.pause_ns;
        }
        assert_eq!(counted, beats_per_second);
    }
}

#[test]
fn an_idle_follower_misses_its_leader_at_the_same_time_as_a_busy_one() {
    for last_beat in (51..150).step_by(3).map(|ms| ms * MS) {
        let [idle, busy] = [true, false].map(|is_idle| {
            let (pair, mut now, mut beat) = (Pair::with_groups(1), 50 * MS, Some(last_beat));
            loop {
                if let Some(at) = beat.take_if(|at| *at < now) {
                    pair.beat(at);
                }
                let beats = pair.follower.tick(now, is_idle);
                if !beats.alarmed.is_empty() {
                    return now;
                }
                now += beats.pause_ns;
            }
        });
        assert_eq!(idle, busy, "after a beat at {last_beat}");
    }
}

proptest! {
    #[test]
    fn bytes_are_refused_or_are_the_encoding_of_a_message(
        kind in 0..5u8,
        rest in proptest::collection::vec(any::<u8>(), 0..40),
    ) {
        let bytes = [vec![kind], rest].concat();
        if let Ok(message) = HeartbeatMessage::decode(&bytes) {
            prop_assert_eq!(message.encode(), bytes);
        }
    }
}
