//! [`ModelGroup`]: a log that is decided after a delay, leaders that fill it and feed readers, and the
//! values that have become visible.

use std::collections::VecDeque;

use bailiwick_authority::policy::{Policies, PolicyChange};
use bailiwick_authority::transactions::{TransactionPart, Verdict};
use bailiwick_cluster::near::{FeedClocks, Feeds, Regions};
use bailiwick_frame::RequestBuf;
use bailiwick_group::group::Leases;
use bailiwick_keyspace::{AccessPolicy, ValueRef};
use bailiwick_replication::{GroupId, Level, LogIndex, NodeId};
use bailiwick_state_machine::commands::Counters;
use bailiwick_state_machine::state::readers::Footprint;
use bailiwick_state_machine::state::{
    EntryHead, EntryWriter, Executor, Origin, ProposalWriter, State,
};
use fastrand::Rng;
use parking_lot::Mutex;

use super::network::Surface;
use super::{MEMBERS, MS, READERS, region_of};

/// The first three are `FRESH` most of the time. The first two of each prefix change together.
pub(super) const KEYS: [&str; 6] = ["f:a", "f:b", "f:c", "r:a", "r:b", "r:c"];
const GROUP: GroupId = GroupId(0);

/// A group of three members.
pub(super) struct ModelGroup {
    decided: Vec<Vec<u8>>,
    /// Entries of the present leader, and when each is decided.
    in_flight: VecDeque<(u64, Vec<u8>)>,
    /// The result of all decided entries.
    latest: State,
    /// For each key, its visible values and since when.
    visible: [Vec<(u64, i64)>; KEYS.len()],
    members: [ModelMember; 3],
    leader: usize,
    leadership: u64,
    last_number: u64,
    /// Mean number of steps between two writes.
    write_steps: u32,
}

struct ModelMember {
    node: NodeId,
    state: State,
    leases: Mutex<Leases>,
    /// Set while it believes that it leads.
    feeds: Option<Feeds>,
    confirmed_ns: u64,
    waiting: Vec<(u64, Vec<u8>)>,
}

/// What a leader sees of the regions.
struct LeaderView<'a>(NodeId, &'a Surface);

impl ModelGroup {
    pub(super) fn new(random: &mut Rng) -> Self {
        let mut group = Self {
            decided: Vec::new(),
            in_flight: VecDeque::new(),
            latest: State::empty(),
            visible: KEYS.map(|_| vec![(0, 0)]),
            members: MEMBERS.map(|node| ModelMember {
                node,
                state: State::empty(),
                leases: Mutex::default(),
                feeds: None,
                confirmed_ns: 0,
                waiting: Vec::new(),
            }),
            leader: 0,
            leadership: 1,
            last_number: 0,
            write_steps: random.u32(4..60),
        };
        let (_, genesis) = group.proposal(|it| it.genesis(1, 7, GROUP));
        let (_, rules) = group.rules(true);
        group.decide(entry(&[genesis, rules].concat()), 0);
        group
    }

    /// The last decided entry.
    pub(super) fn position(&self) -> u64 {
        self.latest.applied.0
    }

    /// The value of a key that was visible at a time.
    pub(super) fn value_at(&self, key: usize, time_ns: u64) -> i64 {
        let values = &self.visible[key];
        values[values.partition_point(|(since_ns, _)| *since_ns <= time_ns) - 1].1
    }

    pub(super) fn step(&mut self, surface: &mut Surface, random: &mut Rng) {
        let now_ns = surface.now_ns;
        while self.in_flight.front().is_some_and(|it| it.0 <= now_ns) {
            let (_, entry) = self.in_flight.pop_front().expect("it was just seen");
            self.decide(entry, now_ns);
        }
        if random.u32(..900) == 0 {
            self.elect(now_ns, random);
        }
        let request = (random.u32(..self.write_steps) == 0).then(|| self.request(now_ns, random));
        self.members[self.leader].waiting.extend(request);
        for at in 0..self.members.len() {
            if surface.is_running(self.members[at].node) {
                self.lead(at, surface, random);
                self.members[at].feed(surface);
            }
        }
    }

    /// The next leader has some of the entries that were in flight. The last one is not told.
    fn elect(&mut self, now_ns: u64, random: &mut Rng) {
        let mut in_flight = std::mem::take(&mut self.in_flight);
        in_flight.truncate(random.usize(..=in_flight.len()));
        (in_flight.into_iter()).for_each(|(_, entry)| self.decide(entry, now_ns));
        self.leader = random.usize(..self.members.len());
        self.leadership += 1;
    }

    fn lead(&mut self, at: usize, surface: &Surface, random: &mut Rng) {
        let member = &mut self.members[at];
        let (clock_ns, leases) = (surface.clock(member.node), member.leases.get_mut());
        if at != self.leader {
            if random.u32(..600) == 0 {
                leases.note_leadership(None, clock_ns);
                member.feeds = None;
            }
            return member.waiting.clear();
        }
        let is_new = leases.leadership() != Some(self.leadership);
        if is_new {
            leases.note_leadership(Some(self.leadership), clock_ns);
            member.feeds = Some(Feeds::new(GROUP, self.leadership));
        }
        // Others may show an entry before the leader has applied it.
        if is_new || random.bool() {
            let unapplied = &self.decided[member.state.applied.0 as usize..];
            unapplied
                .iter()
                .for_each(|entry| apply(&mut member.state, entry));
        }
        let state = &member.state;
        if state.applied == self.latest.applied {
            member.confirmed_ns = clock_ns;
        }
        let is_barrier = |entry: &Vec<u8>| bailiwick_state_machine::state::may_move_keys(entry);
        let unapplied = self.decided[state.applied.0 as usize..].iter();
        if unapplied
            .chain(self.in_flight.iter().map(|it| &it.1))
            .any(is_barrier)
        {
            return;
        }
        // Now and then a client gives up.
        member.waiting.retain(|_| random.u32(..1000) > 0);
        let admitted = member.waiting.extract_if(.., |(number, proposal)| {
            let footprint = || Footprint::of_proposal(&state.authority, proposal);
            leases.admits((origin(*number), 1), footprint, clock_ns)
        });
        let (numbers, proposals): (Vec<_>, Vec<_>) = admitted.unzip();
        leases.sweep(state.applied);
        if !numbers.is_empty() {
            let decided_ns = surface.now_ns + random.u64(..100) * MS;
            self.in_flight
                .push_back((decided_ns, entry(&proposals.concat())));
            let index = LogIndex((self.decided.len() + self.in_flight.len()) as u64);
            (numbers.into_iter()).for_each(|it| leases.note_logged((origin(it), 1), index));
        }
    }

    fn decide(&mut self, entry: Vec<u8>, now_ns: u64) {
        apply(&mut self.latest, &entry);
        self.decided.push(entry);
        (0..KEYS.len()).for_each(|key| self.show(key, self.stored(key), now_ns));
    }

    fn stored(&self, key: usize) -> i64 {
        match self
            .latest
            .keyspace
            .entry(0, KEYS[key].as_bytes())
            .map(|it| it.value())
        {
            Some(ValueRef::Int(value)) => value,
            _ => 0,
        }
    }

    fn show(&mut self, key: usize, value: i64, now_ns: u64) {
        if value > self.value_at(key, now_ns) {
            self.visible[key].push((now_ns, value));
        }
    }

    fn request(&mut self, now_ns: u64, random: &mut Rng) -> (u64, Vec<u8>) {
        let prefix = if random.bool() { "f" } else { "r" };
        match random.u32(..100) {
            0 => self.rules(random.bool()),
            // It takes several updates.
            1 => {
                let value = vec![random.u8(..); 270 << 10];
                self.command(&[b"SET", format!("{prefix}:large").as_bytes(), &value])
            }
            2..30 => self.transaction_step(now_ns, random),
            30..60 => self.proposal(|writer| {
                writer.transaction(&[], 2);
                for key in ["a", "b"].map(|it| format!("{prefix}:{it}")) {
                    let request = RequestBuf::of([b"INCR", key.as_bytes()]);
                    writer.transaction_command(0, request.get(0));
                }
            }),
            60..90 => self.command(&[b"INCR", format!("{prefix}:c").as_bytes()]),
            // Only the count and digest of a copy show whether it has these changes.
            90..93 => self.command(&[b"SET", format!("{prefix}:passing").as_bytes(), b"x"]),
            93..96 => self.command(&[b"DEL", format!("{prefix}:passing").as_bytes()]),
            _ => self.command(&[b"INCR", b"other"]),
        }
    }

    /// Begins a transaction that increments a key here and that another group decides; or commits the one that is prepared and brings its verdict.
    fn transaction_step(&mut self, now_ns: u64, random: &mut Rng) -> (u64, Vec<u8>) {
        let prepared = self.latest.authority.transactions.prepared().next();
        let Some((id, part)) = prepared else {
            let (key, number) = (2 + 3 * random.usize(..2), self.last_number);
            let mut part = TransactionPart {
                decider: 1,
                steps: vec![(0, 2)],
                ..TransactionPart::default()
            };
            (part.id.number, part.priority.since_us) = (number, number);
            let key = KEYS[key].as_bytes();
            return self.command(&[b"_PREPARE", &part.encode(), b"1", key, b"INCR", key]);
        };
        let key = KEYS.iter().position(|it| it.as_bytes() == &*part.keys[0]);
        let key = key.expect("it has locked one of them");
        self.show(key, self.stored(key) + 1, now_ns);
        // It has lent no keys, so there are no changes of these.
        let verdict = Verdict::Commit(&[0; 3]).encode();
        self.command(&[b"_RELEASE", id.to_string().as_bytes(), &verdict])
    }

    fn rules(&mut self, is_fresh: bool) -> (u64, Vec<u8>) {
        let first = if is_fresh {
            "f: READERS us ap FRESH"
        } else {
            "f: READERS us ap"
        };
        let policies = [first, "r: READERS us ap"]
            .iter()
            .fold(Policies::default(), |all, line| {
                let words = Vec::from_iter(line.split(' ').map(str::as_bytes));
                let change = PolicyChange::parse(&words[1..], &|word| word.len() == 2);
                (all.with(words[0], &change.expect("it is a rule"))).expect("they go together")
            });
        let version = (self.last_number + 1).to_string();
        self.command(&[
            b"_COPYPOLICIES",
            version.as_bytes(),
            &policies.table().content,
        ])
    }

    fn command(&mut self, words: &[&[u8]]) -> (u64, Vec<u8>) {
        let request = RequestBuf::of(words.iter().copied());
        self.proposal(|writer| writer.command(0, request.get(0)))
    }

    fn proposal(&mut self, fill: impl FnOnce(&mut ProposalWriter<'_>)) -> (u64, Vec<u8>) {
        self.last_number += 1;
        let mut bytes = Vec::new();
        let mut writer = ProposalWriter::new(&mut bytes, origin(self.last_number), 1, 0);
        fill(&mut writer);
        writer.finish();
        (self.last_number, bytes)
    }
}

impl ModelMember {
    fn feed(&mut self, surface: &mut Surface) {
        let now_ns = surface.clock(self.node);
        let received = Vec::from_iter(std::iter::from_fn(|| surface.receive(self.node)));
        let Some(feeds) = &mut self.feeds else {
            return;
        };
        for (from, message) in &received {
            feeds.receive((*from, region_of(*from)), message, &self.leases, now_ns);
        }
        let cut = READERS
            .into_iter()
            .filter(|it| surface.is_cut(self.node, *it));
        cut.for_each(|node| feeds.link_down(node));
        let clocks = FeedClocks {
            now_ns,
            confirmed_ns: self.confirmed_ns,
            group_ms: 0,
            are_trusted: true,
        };
        feeds.turn(
            (&self.state, &self.leases),
            &LeaderView(self.node, surface),
            clocks,
        );
        for (to, message) in feeds.take_messages() {
            surface.send(self.node, to, &message);
        }
    }
}

impl Regions for LeaderView<'_> {
    fn own(&self) -> &str {
        region_of(self.0)
    }

    fn candidates(&self, _: GroupId, region: &str) -> Vec<NodeId> {
        // Leaders disagree, so that an earlier reader goes on beside the next.
        let mut nodes = self.linked(region);
        nodes.sort_by_key(|node| (node.0 + self.0.0) % 2);
        nodes
    }

    fn linked(&self, region: &str) -> Vec<NodeId> {
        let is_meant = |node: &NodeId| region_of(*node) == region && !self.1.is_cut(self.0, *node);
        READERS.into_iter().filter(is_meant).collect()
    }

    fn level(&self, _: NodeId) -> Option<Level> {
        Some(Level::CURRENT)
    }
}

/// Each proposal has an origin of its own, so that they may be logged in any order.
fn origin(number: u64) -> Origin {
    Origin {
        node: number as u32,
        incarnation: 1,
    }
}

fn entry(proposals: &[u8]) -> Vec<u8> {
    let head = EntryHead {
        level: Level::CURRENT,
        time_ms: 0,
        seed: 0,
    };
    let mut entry = Vec::new();
    EntryWriter::new(&mut entry, head).append_encoded(proposals);
    entry
}

fn apply(state: &mut State, entry: &[u8]) {
    let (index, counters) = (state.applied.next(), Counters::default());
    let applied =
        Executor::default().replay(state, index, entry, AccessPolicy::default(), &counters);
    applied.expect("the entry is well formed");
}
