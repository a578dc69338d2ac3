//! Three groups of two replicas each, and everything that acts on them.
//!
//! A group's log is applied to its replicas at once. Chance decides who drives what and for how
//! long, and what happens to the orders between groups: an order can be executed without an answer,
//! executed much later, twice, or never.

mod dropping;
mod interrupted;
mod lost;
mod neighbors;
mod redirects;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bailiwick_authority::authority::Place;
use bailiwick_cluster::routing::internal_request::{self, Failure};
use bailiwick_directory::directory::OwnerClaim;
use bailiwick_frame::{ArgRange, Args, Protocol};
use bailiwick_replication::{GroupId, Level, NodeId};
use bailiwick_state_machine::commands::{self, CommandError};
use bailiwick_state_machine::commands::{Outcome, ScriptInput};
use bailiwick_state_machine::state::{
    EntryHead, FrozenState, ProposalWriter, State, execute_single,
};

use super::chance::Chance;
use crate::handoff::{
    Answer, Convoy, LeaderTask, Parent, PrefixBatch, Source, Step, Yield, duties,
};
use lost::Away;

const GROUPS: usize = 3;
const REPLICAS: usize = 2;
const PREFIXES: [&[u8]; 6] = [b"a", b"a:", b"a:b", b"b", b"\xff", b"a:b:c:d"];
/// Number of keys of each prefix.
const KEYS: usize = 30;
/// Number of rounds after which everything must have settled.
const MAX_ROUNDS: usize = 20_000;
const NOW_MS: i64 = 1_700_000_000_000;

/// Probability of each fault, in percent.
#[derive(Clone, Copy, Debug)]
pub struct Faults {
    kill: u64,
    lose_order: u64,
    lose_answer: u64,
    delay: u64,
    repeat: u64,
    flush: u64,
    /// A source stays frozen for hundreds of steps after its destination has committed.
    stall: u64,
}

impl Faults {
    pub const NONE: Self = Self {
        kill: 0,
        lose_order: 0,
        lose_answer: 0,
        delay: 0,
        repeat: 0,
        flush: 0,
        stall: 0,
    };
    pub const ALL: Self = Self {
        kill: 8,
        lose_order: 4,
        lose_answer: 4,
        delay: 4,
        repeat: 4,
        flush: 1,
        stall: 0,
    };
    pub const STALLS: Self = Self {
        stall: 50,
        ..Self::NONE
    };
}

pub struct World {
    chance: Chance,
    faults: Faults,
    levels: [Level; GROUPS],
    /// True if `_HELD` is refused, as by a node of level 5.
    lacks_held: bool,
    groups: Vec<Vec<State>>,
    drivers: Vec<Driver>,
    /// Orders that were given up as lost but arrive after all.
    late: Vec<(GroupId, Vec<Vec<u8>>)>,
    /// A `_DEPART` order that fails for now.
    stalled: Option<Vec<Vec<u8>>>,
    /// The acknowledged value of each key, with its expiry.
    expected: BTreeMap<Vec<u8>, (String, i64)>,
    /// Keys that were lost with their group, completely or except for an older copy.
    doubtful: BTreeSet<Vec<u8>>,
    away: Option<Away>,
    /// The claims that groups had made known some time before one was lost.
    told: BTreeMap<Vec<u8>, OwnerClaim>,
    writes: u64,
    attempts: usize,
    pub may_batch: bool,
    /// Number of batches that were sent to a destination.
    pub batches: usize,
    /// Outcomes of the drivers, for people.
    ends: Vec<String>,
}

/// A job that runs on a node.
struct Driver {
    group: usize,
    replica: usize,
    prefix: Vec<u8>,
    job: Job,
    /// Answers on their way back, the oldest first.
    answers: VecDeque<Answer>,
}

enum Job {
    Source(Box<Source>),
    Parent(Parent),
    Convoy(Convoy),
    Yield(Yield),
}

impl World {
    pub fn new(chance: Chance, faults: Faults) -> Self {
        Self::at_level(chance, faults, Level::CURRENT)
    }

    fn at_level(chance: Chance, faults: Faults, level: Level) -> Self {
        let group = |id| {
            (0..REPLICAS)
                .map(|_| begun_at(GroupId(id), level))
                .collect()
        };
        Self {
            chance,
            faults,
            levels: [level; GROUPS],
            lacks_held: false,
            groups: (0..GROUPS as u32).map(group).collect(),
            drivers: Vec::new(),
            late: Vec::new(),
            stalled: None,
            expected: BTreeMap::new(),
            doubtful: BTreeSet::new(),
            away: None,
            told: BTreeMap::new(),
            writes: 0,
            attempts: 0,
            may_batch: false,
            batches: 0,
            ends: Vec::new(),
        }
    }

    /// Runs one random event.
    pub fn step(&mut self) {
        match self.chance.below(10) {
            0 => self.decide_something(),
            1..4 => {
                let key = self.some_key();
                self.write_or_delete(&key);
            }
            4 if !self.late.is_empty() => {
                let at = self.chance.below(self.late.len());
                let (group, order) = self.late.swap_remove(at);
                let _ = self.execute(group, &order);
            }
            5 if self.chance.percent(self.faults.flush) => self.flush_all(),
            6 if self.stalled.is_some() && self.chance.percent(1) => self.stalled = None,
            _ => self.drive(),
        }
    }

    /// Lets everything settle: no more faults, and no more orders of operators.
    pub fn settle(&mut self) {
        for (group, order) in std::mem::take(&mut self.late) {
            let _ = self.execute(group, &order);
        }
        (self.faults, self.stalled) = (Faults::NONE, None);
        for _ in 0..MAX_ROUNDS {
            if self.is_settled() {
                return;
            }
            self.drive();
            self.check();
        }
        panic!("nothing comes to rest: {}", self.describe());
    }

    pub(super) fn describe(&self) -> String {
        let mut lines = String::new();
        for (number, group) in self.groups.iter().enumerate() {
            for (prefix, domain) in group[0].authority.domains() {
                let line = format!("\n{number} {} {domain:?}", prefix.escape_ascii());
                lines.push_str(&line);
            }
        }
        for end in self.ends.iter().rev().take(6) {
            lines.push_str(&format!("\n{end}"));
        }
        lines
    }

    fn is_settled(&self) -> bool {
        let mut groups = self.groups.iter().enumerate();
        groups.all(|(number, group)| self.is_silent(number) || duties(&group[0], false).is_empty())
            && self.away.as_ref().is_none_or(|away| away.is_silent)
    }

    /// Runs one step of a driver, or starts one.
    pub fn drive(&mut self) {
        self.begin_driver();
        if self.drivers.is_empty() {
            return;
        }
        let at = self.chance.below(self.drivers.len());
        if self.chance.percent(self.faults.kill) {
            let killed = self.drivers.swap_remove(at);
            self.untrack(&killed);
            return;
        }
        let driver = &mut self.drivers[at];
        let state = &self.groups[driver.group][driver.replica];
        let step = match &mut driver.job {
            Job::Source(source) if source.sends_ahead() => source.next(state, None),
            Job::Source(source) => source.next(state, driver.answers.pop_front()),
            Job::Parent(parent) => parent.next(state, driver.answers.pop_front()),
            Job::Convoy(convoy) => convoy.next(state, driver.answers.pop_front()),
            Job::Yield(letting_go) => letting_go.next(&state.authority, driver.answers.pop_front()),
        };
        match step {
            Step::Ask { group, command } => {
                let answer = self.ask(group, &command);
                self.drivers[at].answers = VecDeque::from([answer]);
            }
            Step::Send { group, command } => {
                let answer = self.ask(group, &command);
                self.drivers[at].answers.push_back(answer);
            }
            Step::Await => {}
            Step::End(end) => {
                let ended = self.drivers.swap_remove(at);
                let prefix = ended.prefix.escape_ascii();
                self.ends.push(format!("{} {prefix} {end:?}", ended.group));
                self.untrack(&ended);
            }
        }
    }

    fn untrack(&self, driver: &Driver) {
        if matches!(driver.job, Job::Source(_)) {
            let state = &self.groups[driver.group][driver.replica];
            state.keyspace.untrack_changes(&driver.prefix);
        }
    }

    /// Starts a job on a replica that leads, or believes that it leads.
    fn begin_driver(&mut self) {
        let (group, replica) = (self.chance.below(GROUPS), self.chance.below(REPLICAS));
        if self.is_silent(group) || self.begin_yielding(group, replica) {
            return;
        }
        let found = duties(&self.groups[group][replica], self.may_batch);
        if found.is_empty() {
            return;
        }
        let (duty, prefix) = self.chance.pick(&found).clone();
        if duty == LeaderTask::Sort {
            let _ = self.ask(GroupId(group as u32), &[b"_SORT".to_vec(), b"20".to_vec()]);
            return;
        }
        let is_source = duty == LeaderTask::Source;
        let is_same = |driver: &Driver| {
            (driver.group, driver.replica, &driver.prefix) == (group, replica, &prefix)
                && matches!(driver.job, Job::Source(_)) == is_source
        };
        // Without faults only one replica leads.
        let is_deposed = replica > 0 && self.faults.kill == 0;
        // A node never makes two attempts for one prefix at the same time.
        let is_rival = |driver: &Driver| {
            (driver.group, driver.replica) == (group, replica)
                && matches!(
                    (duty, &driver.job),
                    (LeaderTask::Source, Job::Convoy(_)) | (LeaderTask::Batch(_), Job::Source(_))
                )
        };
        if is_deposed || self.drivers.iter().any(|it| is_same(it) || is_rival(it)) {
            return;
        }
        let id = GroupId(group as u32);
        let node = NodeId((10 * group + replica) as u64);
        let state = &self.groups[group][replica];
        let job = match duty {
            LeaderTask::Source => Job::Source(Box::new(Source::new(id, node, &prefix))),
            LeaderTask::Batch(to) => {
                let batch = PrefixBatch::select(state, to, |_| true);
                Job::Convoy(Convoy::of_batch(id, node, &batch))
            }
            LeaderTask::BatchParent(from, to) => {
                Job::Convoy(Convoy::of_parents(state, from, to, &BTreeSet::new(), true))
            }
            LeaderTask::Departures(to) => Job::Convoy(Convoy::departures(state, node, to)),
            LeaderTask::Changes(from, to) => Job::Convoy(Convoy::changes(state, (from, to))),
            _ => Job::Parent(Parent::new(id, &prefix, false)),
        };
        self.drivers.push(Driver {
            group,
            replica,
            prefix,
            job,
            answers: VecDeque::new(),
        });
    }

    /// Sends an order to a group and returns the answer.
    fn ask(&mut self, group: GroupId, order: &[Vec<u8>]) -> Answer {
        if self.is_silent(group.0 as usize) {
            return Self::no_answer();
        }
        self.attempts += usize::from(order[0] == b"_ARRIVE");
        self.batches += usize::from(order[0] == b"_ARRIVALS");
        let lost = || Err(Failure::Refused("UNCERTAIN nobody knows".to_owned()));
        let can_stall = order[0] == b"_DEPART" && self.stalled.is_none();
        if can_stall && self.chance.percent(self.faults.stall) {
            self.stalled = Some(order.to_vec());
        }
        if self.stalled.as_deref() == Some(order) || self.chance.percent(self.faults.lose_order) {
            return lost();
        }
        if self.chance.percent(self.faults.delay) {
            self.late.push((group, order.to_vec()));
            return lost();
        }
        let answer = self.execute(group, order);
        if self.chance.percent(self.faults.repeat) {
            self.late.push((group, order.to_vec()));
        }
        if self.chance.percent(self.faults.lose_answer) {
            return lost();
        }
        answer
    }

    fn execute(&mut self, group: GroupId, command: &[Vec<u8>]) -> Answer {
        if self.lacks_held && command[0] == b"_HELD" {
            return Err(Failure::Refused("ERR unknown command".to_owned()));
        }
        let replicas = &mut self.groups[group.0 as usize];
        let mut answers: Vec<Answer> = Vec::new();
        for state in replicas {
            answers.push(apply_at(state, self.levels[group.0 as usize], command));
        }
        assert!(
            answers.windows(2).all(|pair| pair[0] == pair[1]),
            "{answers:?}"
        );
        answers.swap_remove(0)
    }

    fn decide_something(&mut self) {
        let prefix = *self.chance.pick(&PREFIXES);
        let to = self.chance.below(GROUPS) as u32;
        match self.chance.below(5) {
            0 | 1 => self.decide("_DELEGATE", prefix, Some(to)),
            2 | 3 => self.decide("_MOVE", prefix, Some(to)),
            _ => self.decide("_DROP", prefix, None),
        }
    }

    /// Gives an operator's order to every group; those without the right to decide refuse.
    pub fn decide(&mut self, what: &str, prefix: &[u8], to: Option<u32>) {
        let mut command = vec![what.as_bytes().to_vec(), prefix.to_vec()];
        command.extend(to.map(|to| to.to_string().into_bytes()));
        let reaches = |group| !self.is_away(group as usize);
        let reached: Vec<u32> = (0..GROUPS as u32).filter(|group| reaches(*group)).collect();
        if to.is_some_and(|to| !reaches(to)) {
            return;
        }
        for group in reached {
            let _ = self.execute(GroupId(group), &command);
        }
    }

    fn some_key(&mut self) -> Vec<u8> {
        let prefix = *self.chance.pick(&PREFIXES);
        key(prefix, self.chance.below(KEYS))
    }

    pub fn write(&mut self, key: &[u8]) {
        self.writes += 1;
        let value = format!("value {}", self.writes);
        let expiry = NOW_MS + 1_000_000 + self.writes as i64;
        let command = [
            &b"SET"[..],
            key,
            value.as_bytes(),
            b"PXAT",
            expiry.to_string().as_bytes(),
        ]
        .map(<[u8]>::to_vec);
        if self.request(key, &command) {
            self.expected.insert(key.to_vec(), (value, expiry));
            self.doubtful.remove(key);
        }
    }

    fn write_or_delete(&mut self, key: &[u8]) {
        if self.chance.percent(75) {
            return self.write(key);
        }
        if self.request(key, &[b"DEL".to_vec(), key.to_vec()]) {
            self.expected.remove(key);
            self.doubtful.remove(key);
        }
    }

    /// Sends a client's request to all groups until one serves it; true if one has.
    fn request(&mut self, key: &[u8], command: &[Vec<u8>]) -> bool {
        for group in 0..GROUPS as u32 {
            if self.is_away(group as usize) {
                continue;
            }
            match self.execute(GroupId(group), command) {
                Ok(_) => return true,
                Err(Failure::NotServed(_)) => {}
                Err(failure) => panic!("{} {failure}", key.escape_ascii()),
            }
        }
        false
    }

    /// Clears the keys of every group that is not held.
    pub fn flush_all(&mut self) {
        for group in (0..GROUPS)
            .filter(|group| !self.is_away(*group))
            .collect::<Vec<_>>()
        {
            let served: Vec<Vec<u8>> = self.expected.keys().cloned().collect();
            let state = &self.groups[group][0];
            let is_here = |key: &Vec<u8>| state.authority.place(key) == Place::Here;
            let served: Vec<_> = served.into_iter().filter(is_here).collect();
            if self
                .execute(GroupId(group as u32), &[b"FLUSHALL".to_vec()])
                .is_ok()
            {
                for key in served {
                    self.expected.remove(&key);
                }
            }
        }
    }

    /// The group that serves a key.
    pub fn owner_of(&self, key: &[u8]) -> Option<usize> {
        let mut groups = self.groups.iter();
        groups.position(|group| group[0].authority.place(key) == Place::Here)
    }

    /// Number of times that copying began.
    pub fn attempts(&self) -> usize {
        self.attempts
    }

    /// Checks that no key has two servers, and that a group's replicas agree.
    pub fn check(&self) {
        for prefix in PREFIXES {
            for tail in ["", ":", "b", "1", "zz"] {
                let key = [prefix, tail.as_bytes()].concat();
                let serves = |group: &&Vec<State>| group[0].authority.place(&key) == Place::Here;
                let groups = self.groups.iter().enumerate();
                let groups = groups.filter(|(number, _)| !self.is_away(*number));
                let servers = groups.map(|(_, group)| group).filter(serves).count();
                let shown = key.escape_ascii();
                assert!(
                    servers <= 1,
                    "{shown}: {servers} servers{}",
                    self.describe()
                );
            }
        }
        for group in &self.groups {
            for state in group {
                state.authority.check_invariants();
            }
            assert_eq!(group[0].authority.digest(), group[1].authority.digest());
        }
    }

    /// Checks that the delegations of groups match what others serve, at the same epochs. Otherwise
    /// no listing of all keys is ever complete.
    fn check_delegations(&self) {
        let (mut handed, mut served) = (Vec::new(), Vec::new());
        for (number, group) in self.groups.iter().enumerate() {
            let authority = &group[0].authority;
            for (prefix, delegated) in authority.delegated() {
                handed.push((prefix, delegated.epoch, delegated.group.0 as usize));
            }
            for (prefix, owned) in authority.owned().filter(|(prefix, _)| !prefix.is_empty()) {
                served.push((prefix, owned.epoch, number));
            }
        }
        handed.sort_unstable();
        served.sort_unstable();
        assert_eq!(handed, served, "{}", self.describe());
    }

    /// Checks that every key has a server with the acknowledged value, and that there are no other
    /// keys.
    pub fn check_all_keys(&self) {
        for (key, (value, expiry)) in &self.expected {
            let shown = key.escape_ascii();
            let owner = self
                .owner_of(key)
                .unwrap_or_else(|| panic!("nobody serves {shown}"));
            let state = &self.groups[owner][0];
            let entry = state.keyspace.get(0, key, NOW_MS);
            let entry = entry.unwrap_or_else(|| panic!("{shown} is lost"));
            let found = commands::StringRef::of(entry).expect("a string").to_vec();
            assert_eq!(String::from_utf8_lossy(&found), *value, "{shown}");
            assert_eq!(entry.expires_at_ms(), Some(*expiry), "{shown}");
        }
        for group in &self.groups {
            assert_eq!(content(&group[0]), content(&group[1]));
        }
        self.check_delegations();
        let present: usize = self
            .groups
            .iter()
            .map(|group| group[0].keyspace.len())
            .sum();
        let is_rescued = |key: &&Vec<u8>| {
            let owner = self.owner_of(key);
            owner.is_some_and(|owner| self.groups[owner][0].keyspace.get(0, key, NOW_MS).is_some())
        };
        let rescued = self.doubtful.iter().filter(is_rescued).count();
        assert_eq!(present, self.expected.len() + rescued);
    }
}

/// All keys that clients may write.
fn all_keys() -> impl Iterator<Item = Vec<u8>> {
    let numbers = |prefix: &'static [u8]| (0..KEYS).map(move |number| key(prefix, number));
    PREFIXES.into_iter().flat_map(numbers)
}

fn key(prefix: &[u8], number: usize) -> Vec<u8> {
    [prefix, number.to_string().as_bytes()].concat()
}

pub fn begun(group: GroupId) -> State {
    begun_at(group, Level::CURRENT)
}

pub fn begun_at(group: GroupId, level: Level) -> State {
    let mut state = State::empty();
    let _ = execute(&mut state, level, |entry| entry.genesis(2, 9, group));
    state
}

fn execute(
    state: &mut State,
    level: Level,
    fill: impl FnOnce(&mut ProposalWriter<'_>),
) -> (Outcome, Vec<u8>) {
    let head = EntryHead {
        level,
        time_ms: NOW_MS,
        seed: 5,
    };
    execute_single(state, head, ScriptInput::NONE, Protocol::Resp2, fill)
}

pub fn apply(state: &mut State, command: &[Vec<u8>]) -> Answer {
    apply_at(state, Level::CURRENT, command)
}

pub fn apply_at(state: &mut State, level: Level, command: &[Vec<u8>]) -> Answer {
    let (mut bytes, mut ranges) = (Vec::new(), Vec::new());
    for arg in command {
        let start = bytes.len() as u32;
        bytes.extend_from_slice(arg);
        let end = bytes.len() as u32;
        ranges.push(ArgRange { start, end });
    }
    let args = Args::new(&bytes, &ranges);
    let (outcome, reply) = execute(state, level, |entry| entry.command(0, args));
    match outcome {
        Ok(()) => internal_request::parse(&reply),
        Err(CommandError::NotServed(not_served)) => Err(Failure::NotServed(*not_served)),
        Err(error) => Err(Failure::Refused(error.to_string())),
    }
}

/// The full content of a checkpoint.
pub fn content(state: &State) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut writer = FrozenState::of(state).into_writer();
    let mut sink = |block: &[u8]| {
        bytes.extend_from_slice(block);
        Ok(())
    };
    while writer.step(1 << 16, &mut sink).expect("the sink takes all") {}
    bytes
}
