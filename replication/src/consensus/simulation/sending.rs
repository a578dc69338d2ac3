//! When a leader sends what, in a group of three whose second member is the faster follower.

use super::super::thrift::{HEDGE_NS, MAX_STRETCH, SPARE_NS};
use super::rules::{TICK, deliver, open, three};
use super::*;

/// Time between two entries of a busy leader.
const GAP: u64 = SPARE_NS / 10;

struct Trio {
    /// The leader, the fast and the slow follower.
    replicas: Vec<Replica>,
    /// Number of writes of each.
    writes: [usize; 3],
    /// The one that is not running.
    stopped: Option<usize>,
    now: u64,
}

impl Trio {
    fn new() -> Self {
        let replicas = (1..=3).map(|node| open(node, Meta::new(three(1)), 0));
        let mut trio = Self {
            replicas: replicas.collect(),
            writes: [0; 3],
            stopped: None,
            now: MS,
        };
        // Long enough for the hurry of the start to be over.
        for _ in 0..100 {
            trio.now += TICK;
            trio.replicas.iter_mut().for_each(|it| it.tick(trio.now));
            trio.settle();
        }
        let leader = trio.replicas.iter().position(Replica::is_leader);
        trio.replicas.swap(0, leader.expect("one of them leads"));
        trio.writes = [0; 3];
        trio
    }

    /// Lets the members act and talk, without time passing.
    fn settle(&mut self) {
        for at in (0..3).cycle().take(30) {
            if self.stopped == Some(at) {
                continue;
            }
            let (replica, now) = (&mut self.replicas[at], self.now);
            let ready = replica.ready(now);
            let (from, mut messages) = (replica.member().node.0, ready.messages);
            if ready.write.is_some() {
                self.writes[at] += 1;
                messages.extend(replica.persisted(now));
            }
            for other in &mut self.replicas {
                deliver(from, messages.clone(), other, now);
            }
        }
    }

    /// Like [`Trio::settle`], but the leader's first messages take this long.
    fn settle_after(&mut self, delay: u64) {
        let leader = &mut self.replicas[0];
        let (from, mut messages) = (leader.member().node.0, leader.ready(self.now).messages);
        messages.extend(leader.persisted(self.now));
        self.now += delay;
        for other in &mut self.replicas {
            deliver(from, messages.clone(), other, self.now);
        }
        self.settle();
    }

    fn propose_after(&mut self, gap: u64) -> LogIndex {
        self.now += gap;
        let entry = encode(self.replicas[0].end().0 + 1, &[]);
        let index = self.replicas[0].propose(entry).expect("it leads");
        self.settle();
        index
    }

    /// Goes on until an entry is held, and returns it.
    fn hold_one(&mut self) -> LogIndex {
        let held = (0..3).find_map(|_| {
            let index = self.propose_after(GAP);
            (self.replicas[2].end() < index).then_some(index)
        });
        held.expect("the slow follower is spare")
    }

    fn wait_for_held(&mut self) {
        self.now = self.replicas[0].holds_until().expect("something is held");
        self.settle();
    }
}

#[test]
fn a_spare_member_writes_seldom_and_lags_by_a_bounded_time() {
    let mut trio = Trio::new();
    for _ in 0..100 {
        let index = trio.propose_after(GAP);
        assert_eq!(trio.replicas[0].decided(), index);
        assert!(index.0 - trio.replicas[2].durable().0 <= SPARE_NS / GAP);
    }
    assert_eq!(trio.writes, [100, 100, 10]);
    assert_eq!(trio.replicas[0].held_entries(), 90);
    let (last, since) = (trio.replicas[0].end(), trio.now);
    while trio.replicas[0].holds_until().is_some() {
        trio.wait_for_held();
    }
    assert!(trio.now <= since + SPARE_NS);
    assert!(trio.replicas.iter().all(|it| it.decided() == last));
}

#[test]
fn nothing_is_held_under_light_load_or_without_thrift() {
    for (gap, is_thrifty) in [(SPARE_NS / 2, true), (GAP, false)] {
        let mut trio = Trio::new();
        trio.replicas[0].set_thrifty(is_thrifty);
        for _ in 0..20 {
            let index = trio.propose_after(gap);
            assert_eq!(trio.replicas[2].durable(), index);
        }
    }
}

#[test]
fn a_leader_with_many_clients_and_slow_entries_has_a_spare_member_at_longer_gaps() {
    let mut trio = Trio::new();
    let mut run = |has_many_clients: bool| {
        trio.replicas[0].set_many_clients(has_many_clients);
        for _ in 0..40 {
            trio.now += SPARE_NS / 2;
            let entry = encode(trio.replicas[0].end().0 + 1, &[]);
            let index = trio.replicas[0].propose(entry).expect("it leads");
            trio.settle_after(3 * HEDGE_NS / 2);
            assert_eq!(trio.replicas[0].decided(), index);
            assert!(index.0 - trio.replicas[2].durable().0 <= 2 * MAX_STRETCH);
        }
        trio.replicas[0].held_entries()
    };
    assert_eq!(run(false), 0);
    assert!(run(true) >= 20);
}

#[test]
fn a_dead_member_of_the_majority_delays_one_entry() {
    let mut trio = Trio::new();
    trio.hold_one();
    trio.stopped = Some(1);
    let (index, since) = (trio.propose_after(GAP), trio.now + HEDGE_NS);
    assert!(trio.replicas[0].decided() < index);
    trio.wait_for_held();
    assert_eq!((trio.replicas[0].decided(), trio.now), (index, since));
    for _ in 0..30 {
        let index = trio.propose_after(GAP);
        assert_eq!(trio.replicas[0].decided(), index);
    }
}

#[test]
fn a_member_whose_clients_wait_is_not_spare() {
    let forwards = |trio: &mut Trio| {
        let node = trio.replicas[2].member().node;
        trio.replicas[0].hurry(node);
    };
    let reads = |trio: &mut Trio| trio.replicas[2].read(7, trio.now);
    let counts_copies = |trio: &mut Trio| trio.replicas[0].hurry_copies();
    for waits in [forwards, reads, counts_copies] {
        let mut trio = Trio::new();
        let held = trio.hold_one();
        waits(&mut trio);
        trio.settle();
        assert_eq!(trio.replicas[2].decided(), held);
        for _ in 0..20 {
            let index = trio.propose_after(GAP);
            assert_eq!(trio.replicas[2].durable(), index);
        }
    }
}

#[test]
fn entries_stay_in_memory_only_while_a_member_lacks_them() {
    for stopped in [None, Some(2)] {
        let mut trio = Trio::new();
        trio.stopped = stopped;
        let bytes = encode(1, &[]).len();
        for _ in 0..2 * CONFIRMED_BYTES / bytes {
            trio.propose_after(GAP);
        }
        for _ in 0..3 * STATUS_TICKS {
            trio.now += TICK;
            for replica in &mut trio.replicas {
                replica.take_decided(usize::MAX);
                replica.tick(trio.now);
            }
            trio.settle();
        }
        let is_on_disk_only = trio.replicas[0].log.lock().is_heavy(0, 1, usize::MAX);
        assert_eq!(is_on_disk_only, stopped.is_none());
    }
}

#[test]
fn a_new_leader_confirms_no_read_before_it_has_applied_the_old_log() {
    let mut trio = Trio::new();
    let index = trio.propose_after(TICK);
    let run = |trio: &mut Trio| {
        for _ in 0..100 {
            trio.now += TICK;
            trio.replicas.iter_mut().for_each(|it| it.tick(trio.now));
            trio.settle();
        }
    };
    let next = trio.replicas[1].member().node;
    trio.replicas[0].transfer(next, trio.now);
    run(&mut trio);
    assert!(trio.replicas[1].is_leader());
    trio.replicas[1].read(7, trio.now);
    run(&mut trio);
    assert_eq!(trio.replicas[1].take_reads(), []);
    trio.replicas[1].take_decided(usize::MAX);
    run(&mut trio);
    assert_eq!(trio.replicas[1].take_reads(), [(7, index)]);
}

#[test]
fn stretched_elections_spare_a_silent_leader_until_they_are_restored() {
    let mut trio = Trio::new();
    let leader = trio.replicas[0].member().node;
    trio.stopped = Some(0);
    for period_ns in [Some(1000 * TICK), None] {
        for _ in 0..100 {
            trio.now += TICK;
            for replica in &mut trio.replicas[1..] {
                replica.stretch_elections(period_ns);
                replica.tick(trio.now);
            }
            trio.settle();
        }
        assert_eq!(
            trio.replicas[1].leader() == Some(leader),
            period_ns.is_some()
        );
    }
}

#[test]
fn a_large_answer_is_not_repeated_while_it_may_be_on_its_way() {
    let mut trio = Trio::new();
    let behind = trio.replicas[0].end();
    let large = Bytes::from(vec![1; 8 * catch_up::STEP_BYTES]);
    trio.replicas[0].propose(large.clone()).expect("it leads");
    trio.settle();
    let (asker, now) = (trio.replicas[2].member().node, trio.now);
    let sends_it = |source: &mut Replica| {
        source.serve(asker, behind, None);
        let answers = source.ready(now).messages;
        assert!(answers.iter().any(|it| it.to == asker));
        answers.iter().any(|it| it.payload.len() > large.len())
    };
    let source = &mut trio.replicas[0];
    assert_eq!([(); 3].map(|()| sends_it(source)), [true, false, false]);
    source.link_up(asker, Level::CURRENT);
    assert!(sends_it(source));
}

#[test]
fn the_messages_to_all_members_share_the_buffer_of_an_entry() {
    let mut trio = Trio::new();
    let (leader, entry) = (&mut trio.replicas[0], Bytes::from(vec![1; 100]));
    leader.set_thrifty(false);
    leader.propose(entry.clone()).expect("it leads");
    let mut messages = leader.ready(trio.now).messages;
    messages.retain(|it| it.payload.body.as_ptr() == entry.as_ptr());
    assert_eq!(messages.len(), 2);
}

#[test]
fn congestion_spares_a_silent_leader_for_a_bounded_time() {
    let mut trio = Trio::new();
    let leader = trio.replicas[0].member().node;
    trio.stopped = Some(0);
    for (ticks, still_leads) in [(90, true), (400, false)] {
        for _ in 0..ticks {
            trio.now += TICK;
            for replica in &mut trio.replicas[1..] {
                replica.measure_allowances(&mut |_| 100 * TICK);
                replica.tick(trio.now);
            }
            trio.settle();
        }
        assert_eq!(trio.replicas[1].leader() == Some(leader), still_leads);
    }
}
