//! A group of three that has an entry of the newest level before it hears its third member.

use super::rules::{TICK, deliver, open, three};
use super::*;
use crate::Level;

struct Trio {
    replicas: Vec<Replica>,
    now: u64,
}

impl Trio {
    /// The first replica leads. The third has just been linked, and has an older build.
    fn new() -> Self {
        let replicas = (1..=3).map(|node| open(node, Meta::new(three(1)), 0));
        let mut trio = Self {
            replicas: replicas.collect(),
            now: MS,
        };
        trio.run(&[0, 1]);
        let leader = trio.replicas.iter().position(Replica::is_leader);
        trio.replicas.swap(0, leader.expect("one of them leads"));
        trio.propose();
        trio.run(&[0, 1]);
        trio.link_third(Level::V6);
        trio
    }

    fn link_third(&mut self, level: Level) {
        for at in [0, 1] {
            let node = self.replicas[at].member().node;
            self.replicas[at].link_up(NodeId(3), level);
            self.replicas[2].link_up(node, Level::CURRENT);
        }
    }

    fn propose(&mut self) {
        let leader = self.replicas.iter_mut().find(|it| it.is_leader());
        let entry = encode(Level::CURRENT.0.into(), &[]);
        leader.and_then(|it| it.propose(entry)).expect("one leads");
    }

    /// Lets these replicas act and talk for many election periods.
    fn run(&mut self, running: &[usize]) {
        for &at in running.iter().cycle().take(300 * running.len()) {
            self.now += TICK / running.len() as u64;
            let (replica, now) = (&mut self.replicas[at], self.now);
            replica.tick(now);
            let ready = replica.ready(now);
            let (from, mut messages) = (replica.member().node.0, ready.messages);
            if ready.write.is_some() {
                messages.extend(replica.persisted(now));
            }
            for &other in running {
                deliver(from, messages.clone(), &mut self.replicas[other], now);
            }
        }
    }

    fn ends(&self) -> Vec<u64> {
        self.replicas.iter().map(|it| it.end().0).collect()
    }
}

#[test]
fn a_member_gets_no_entry_above_its_level_until_it_is_upgraded() {
    let mut trio = Trio::new();
    trio.run(&[0, 1, 2]);
    trio.propose();
    trio.run(&[0, 1, 2]);
    assert_eq!(trio.ends(), [2, 2, 0]);
    assert_eq!(trio.replicas[1].decided().0, 2);
    trio.link_third(Level::CURRENT);
    trio.run(&[0, 1, 2]);
    assert_eq!(trio.ends(), [2, 2, 2]);
}

#[test]
fn a_member_that_cannot_read_the_log_gets_no_promise() {
    let mut trio = Trio::new();
    trio.run(&[2]);
    let lead = Message::Lead { above: 100 }.encode();
    let (follower, now) = (trio.replicas[1].member().node, trio.now);
    (trio.replicas[2].receive(follower, ConfigurationId(1), &lead, now)).unwrap();
    trio.run(&[1, 2]);
    assert_eq!(trio.ends(), [1, 1, 0]);
    trio.run(&[0, 1, 2]);
    trio.propose();
    trio.run(&[0, 1, 2]);
    assert_eq!(trio.ends(), [2, 2, 0]);
}
