//! Counts what transactions cost without faults: round trips between regions, and log entries.

mod batches;
mod loan_times;
mod lost_groups;
mod many_keys;
mod narrowing;
mod rehearsals;
mod rivals;
mod time_floors;

use std::cell::{Cell, RefCell};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bailiwick_authority::authority::Share;
use bailiwick_authority::transactions::{Priority, TransactionId};
use bailiwick_cluster::routing::Routes;
use bailiwick_directory::directory::Directory;
use bailiwick_directory::directory::keys::KeyPins;
use bailiwick_directory::directory::record::{DirectoryMember, GroupRecord};
use bailiwick_frame::{Protocol, RequestBuf};
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_group::proposal::{Item, Proposal, ProposalOutcome, ProposalRequest};
use bailiwick_replication::{GroupId, Level, NodeId};
use bailiwick_state_machine::commands::{
    CommandError, GroupView, LocalGroups, Progress, Rehearsal, ScriptInput, lookup_logged,
};
use bailiwick_state_machine::state::{EntryHead, ProposalWriter, State, execute_single};

use super::*;
use crate::request::TransactionRequest;
use crate::{Census, Distance, Optimization, ScriptHints, fit};

/// The prefix of each group but the root group, and its distance.
const PLACES: [(&str, Distance); 5] = [
    ("here:", Distance::Here),
    ("near:", Distance::Near),
    ("x:", Distance::Far),
    ("y:", Distance::Far),
    ("z:", Distance::Far),
];

const START_MS: i64 = 1_700_000_000_000;

/// Groups that execute at once, and serve whatever they are asked for.
struct InstantGroups {
    level: Level,
    directory: Directory,
    states: RefCell<Vec<State>>,
    /// The time, in round trips between regions.
    now: Rc<Cell<u32>>,
    ids: Cell<u64>,
    entries: Cell<u32>,
    /// The steady time of each group.
    times_ms: Cell<[i64; PLACES.len()]>,
    /// The time that passes before each command.
    delay_ms: i64,
    /// The time after the start at which a transaction is late, if there is a limit.
    timeout: Option<Duration>,
    extra_time: Cell<Duration>,
    hints: ScriptHints,
    /// The size of all commands and their replies.
    bytes: Cell<usize>,
    /// That of the last command.
    effort: Cell<Effort>,
    /// What another node sends during the waits for its locks, in reverse order.
    rival_commands: RefCell<Vec<Option<RequestBuf>>>,
    /// What another node sends to a group ahead of this one's command with that index in `events`.
    intrusion: RefCell<Option<(usize, RequestBuf)>>,
    /// The prefix of a group that seems lost, and of one that is.
    suspected: Option<&'static str>,
    down: Option<&'static str>,
    /// The names of all commands with the prefixes of their groups, and the ends of turns.
    events: RefCell<Vec<String>>,
    has_turn: Cell<bool>,
}

/// The node has replicas of the groups that are not far.
struct NearReplicas<'a> {
    states: &'a [State],
    times_ms: [i64; PLACES.len()],
}

impl LocalGroups for NearReplicas<'_> {
    fn home(&self, key: &[u8]) -> Option<GroupId> {
        let at = PLACES
            .iter()
            .position(|it| key.starts_with(it.0.as_bytes()))?;
        Some(GroupId(at as u32 + 1))
    }

    fn visit(&self, group: GroupId, look: &mut dyn FnMut(GroupView<'_>)) -> bool {
        let at = group.0 as usize - 1;
        let is_local = PLACES[at].1 != Distance::Far;
        if is_local {
            look(self.states[at].view(self.times_ms[at]));
        }
        is_local
    }
}

fn execute(
    state: &mut State,
    (level, time_ms): (Level, i64),
    fill: impl FnOnce(&mut ProposalWriter<'_>),
) -> Vec<u8> {
    let head = EntryHead {
        level,
        time_ms,
        seed: 1,
    };
    execute_single(state, head, ScriptInput::NONE, Protocol::Resp2, fill).1
}

fn finish<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => output,
        Poll::Pending => unreachable!("nothing waits"),
    }
}

/// Runs a single item. A read tries snapshots first.
fn run_lone<G: GroupAccess>(
    groups: &G,
    proposal: &mut Box<Proposal>,
    met: Option<Vec<u8>>,
) -> Conclusion<G::Sent> {
    let is_snapshot = TransactionRequest::of(&proposal.request).only_reads();
    finish(run(
        groups,
        std::slice::from_mut(proposal),
        Start { met, is_snapshot },
    ))
}

/// Runs items with locks.
fn run_batch<G: GroupAccess>(groups: &G, proposals: &mut [Box<Proposal>]) -> Conclusion<G::Sent> {
    finish(run(groups, proposals, Start::default()))
}

impl InstantGroups {
    fn new() -> Self {
        Self::at(Level::CURRENT)
    }

    fn at(level: Level) -> Self {
        let root = GroupRecord {
            id: ROOT_GROUP,
            name: "root".to_owned(),
            configuration: 1,
            members: vec![DirectoryMember {
                node: NodeId(1),
                disk: 1,
            }],
            hash_seed: 0,
            databases: 1,
        };
        let (directory, mut states) = (Directory::new(root, KeyPins::new()), Vec::new());
        for (group, (prefix, _)) in (1..).zip(PLACES) {
            directory.learn_prefix(prefix.as_bytes(), 1, Some(GroupId(group)));
            let mut state = State::empty();
            execute(&mut state, (level, 0), |entry| {
                entry.genesis(1, 9, ROOT_GROUP)
            });
            states.push(state);
        }
        Self {
            level,
            directory,
            states: RefCell::new(states),
            now: Rc::default(),
            ids: Cell::new(0),
            entries: Cell::new(0),
            times_ms: Cell::new([START_MS; PLACES.len()]),
            delay_ms: 0,
            timeout: None,
            extra_time: Cell::default(),
            hints: ScriptHints::default(),
            bytes: Cell::new(0),
            effort: Cell::default(),
            rival_commands: RefCell::default(),
            intrusion: RefCell::default(),
            suspected: None,
            down: None,
            events: RefCell::default(),
            has_turn: Cell::new(false),
        }
    }

    /// Runs a command whose words are separated by spaces. Returns its reply, the round trips until
    /// then, and the entries in all logs.
    fn cost(&self, line: &str) -> (String, u32, u32) {
        self.cost_after(line, None)
    }

    /// The same for a script that has `met` a key of another group.
    fn cost_after(&self, line: &str, met: Option<&str>) -> (String, u32, u32) {
        let words = RequestBuf::of(line.split(' ').map(str::as_bytes));
        let mut proposal = Proposal::new(Arc::default(), 0);
        proposal.request.set_request(words.get(0));
        let command = lookup_logged(words.get(0)).unwrap();
        proposal.request.items.push(Item::Command {
            request: 0,
            database: 0,
            command,
        });
        let conclusion = run_lone(self, &mut proposal, met.map(Vec::from));
        self.effort.set(conclusion.effort);
        let trips = self.now.get();
        if let Some(releases) = conclusion.releases {
            finish(releases.finish(self, drop));
        }
        self.now.set(0);
        for state in &*self.states.borrow() {
            let transactions = &state.authority.transactions;
            assert!(
                !transactions.has_locks() && transactions.committed().count() == 0,
                "{line}"
            );
        }
        let reply = String::from_utf8_lossy(&proposal.outcome.replies).replace("\r\n", "|");
        (reply, trips, self.entries.take())
    }
}

impl GroupAccess for InstantGroups {
    type Sent = Pin<Box<dyn Future<Output = ProposalOutcome>>>;

    fn send(&self, group: GroupId, words: &RequestBuf) -> Self::Sent {
        let (at, index) = (group.0 as usize - 1, self.events.borrow().len());
        let intrusion = self.intrusion.borrow_mut().take_if(|it| it.0 == index);
        if let Some((_, words)) = intrusion {
            drop(self.send(group, &words));
        }
        let event = format!("{} {}", words.get(0).arg(0).escape_ascii(), PLACES[at].0);
        self.events.borrow_mut().push(event);
        if self.down == Some(PLACES[at].0) {
            return Box::pin(std::future::ready(ProposalOutcome {
                replies: b"-CLUSTERDOWN No leader\r\n".to_vec(),
                ..ProposalOutcome::default()
            }));
        }
        let is_write = lookup_logged(words.get(0)).unwrap().is_write();
        self.entries.set(self.entries.get() + u32::from(is_write));
        let times_ms = self.times_ms.get().map(|it| it + self.delay_ms);
        self.times_ms.set(times_ms);
        let state = &mut self.states.borrow_mut()[at];
        let replies = execute(state, (self.level, times_ms[at]), |entry| {
            entry.command(0, words.get(0))
        });
        let sent: usize = words.get(0).iter().map(<[u8]>::len).sum();
        self.bytes.set(self.bytes.get() + sent + replies.len());
        let now = self.now.clone();
        let arrival = now.get() + u32::from(self.distance(group) == Distance::Far);
        Box::pin(async move {
            now.set(now.get().max(arrival));
            ProposalOutcome {
                replies,
                ..ProposalOutcome::default()
            }
        })
    }

    fn level(&self) -> Level {
        self.level
    }

    fn routes(&self) -> Option<Routes> {
        Some(Routes::new(self.directory.view()))
    }

    fn hints(&self) -> &ScriptHints {
        &self.hints
    }

    async fn take_census(
        &self,
        _: &ProposalRequest,
        _: &Cell<bool>,
    ) -> Result<Census, CommandError> {
        let states = self.states.borrow();
        let shares = states
            .iter()
            .map(|it| Share::of(&it.authority, b"").encode());
        Ok(Census::from_iter((1..).map(GroupId).zip(shares)))
    }

    async fn rehearse(&self, mut rehearsal: Rehearsal) -> (Rehearsal, Progress) {
        let (states, times_ms) = (self.states.borrow(), self.times_ms.get());
        let progress = rehearsal.run(
            &NearReplicas {
                states: &states,
                times_ms,
            },
            false,
        );
        (rehearsal, progress)
    }

    fn distance(&self, group: GroupId) -> Distance {
        PLACES[group.0 as usize - 1].1
    }

    fn seems_lost(&self, group: GroupId) -> bool {
        self.suspected == Some(PLACES[group.0 as usize - 1].0)
    }

    fn end_turn(&self) {
        self.has_turn.set(false);
        self.events.borrow_mut().push("end of turn".to_owned());
    }

    fn next_id(&self) -> TransactionId {
        self.ids.set(self.ids.get() + 1);
        TransactionId {
            node: 1,
            incarnation: 1,
            number: self.ids.get(),
        }
    }

    async fn line_up(&self, _: &[&[u8]]) -> Priority {
        self.has_turn.set(true);
        Priority {
            since_us: 1,
            first: self.next_id(),
        }
    }

    fn set_extra_time(&self, extra_time: Duration) {
        self.extra_time.set(extra_time);
    }

    fn is_late(&self) -> bool {
        let elapsed = Duration::from_millis(self.times_ms.get()[0].abs_diff(START_MS));
        (self.timeout).is_some_and(|it| elapsed >= it + self.extra_time.get())
    }

    async fn pause(&self, _: Duration) {
        assert!(
            !self.rival_commands.borrow().is_empty(),
            "there are no conflicts"
        );
    }

    fn visit_replica(&self, group: GroupId, visit: &mut dyn FnMut(GroupView<'_>)) {
        let at = group.0 as usize - 1;
        // The others have to be asked.
        if self.distance(group) == Distance::Here {
            visit(self.states.borrow()[at].view(self.times_ms.get()[at]));
        }
    }

    async fn await_lock_change(&self, group: GroupId, _: Duration) {
        if let Some(words) = self.rival_commands.borrow_mut().pop().expect("a rival") {
            drop(self.send(group, &words));
        }
    }

    async fn supply_script(&self, _: GroupId, _: &[u8]) {}
}

#[test]
fn one_far_group_costs_one_round_trip_and_any_number_two() {
    let groups = InstantGroups::new();
    for (prefixes, trips, reading_trips) in [
        (&["here:", "near:"][..], 0, 0),
        (&["here:", "x:"], 1, 1),
        (&["x:", "near:", "here:"], 1, 1),
        (&["near:", "x:", "y:", "z:"], 1, 2),
        (&["x:", "y:"], 2, 2),
        (&["x:", "y:", "z:"], 2, 2),
    ] {
        let count = prefixes.len();
        let each = |text: &str| String::from_iter(prefixes.iter().map(|it| format!(" {it}{text}")));
        let writes = [
            (format!("MSET{}", each("k 1")), "+OK|".to_owned()),
            (format!("MSETNX{}", each("k 1")), ":0|".to_owned()),
            (
                format!(
                    "EVAL return(redis.call('del',unpack(KEYS))) {count}{}",
                    each("k")
                ),
                format!(":{count}|"),
            ),
        ];
        for (line, reply) in writes {
            // Two in each group. Several participants also forget the verdicts for each other.
            let entries = if count == 2 { 4 } else { 3 * count as u32 - 1 };
            assert_eq!(groups.cost(&line), (reply, trips, entries), "{line}");
        }
        for (line, reply) in [
            (format!("EXISTS{}", each("k")), ":0|"),
            (format!("SUNION{}", each("k")), "*0|"),
        ] {
            assert_eq!(
                groups.cost(&line),
                (reply.to_owned(), reading_trips, 0),
                "{line}"
            );
        }
    }
}
