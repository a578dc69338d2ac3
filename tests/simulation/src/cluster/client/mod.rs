//! Clients of a single group, whether a cluster or a node alone: their requests, and their interpretation of the replies.
//!
//! A client stays with one node and has one request under way. All operations on keys are recorded
//! in the history. In addition:
//!
//! * `pair:a` and `pair:b` are only ever written together, so a client that reads them together
//!   must see the same value (*transactions are whole*).
//! * `steady` is only incremented, so no session on one node may see it go back, in its own replies
//!   or in READONLY reads (*sessions go forward*).
//! * `log` is only appended to, and each piece is different from all others (*applied once*, *not
//!   lost*).

mod checks;

use std::collections::BTreeMap;
use std::sync::Arc;

use bailiwick_group::group::Shared;
use bailiwick_group::proposal::Proposal;
use bailiwick_state_machine::state::Watched;
use bailiwick_workloads::history::{Begun, Operation, Outcome, Reply};

use super::agenda::Event;
use super::case::{Case, SimClient};
use super::requests::{self, Answer, Words};
use super::subject::Subject;
use super::{MS, Simulation, levels, mixed, scripts};

/// The counter that is only incremented.
pub(super) const STEADY: &str = "steady";
/// The key that is only appended to.
pub(super) const LOG: &str = "log";
/// Registers that are elements of larger values.
pub(super) const ELEMENTS: [&str; 7] = [
    "list:0",
    "hash:0/a",
    "hash:0/b",
    "set:0/a",
    "set:0/b",
    "sorted:0/a",
    "sorted:0/b",
];
const PAIR: [&str; 2] = ["pair:a", "pair:b"];
/// Size of a long value in bytes.
const LONG: usize = 400 << 10;

/// A case whose clients ask a single group.
pub(super) trait SingleGroup: Case<Client = Client> {
    /// Whether a node takes requests now.
    fn is_serving(simulation: &Simulation<Self>, node: u64) -> bool;

    /// What a node's connections can read without waiting, and its monotonic clock.
    fn readable(simulation: &Simulation<Self>, node: u64) -> Option<(Arc<Shared>, u64)>;

    fn submit(simulation: &mut Simulation<Self>, node: u64, proposal: Box<Proposal>);

    /// The highest value of the steady counter that sessions on each node have seen.
    fn seen(&mut self) -> &mut BTreeMap<u64, i64>;
}

/// A client.
pub(super) struct Client {
    pub(super) node: u64,
    /// The request under way.
    asked: Option<OpenRequest>,
    /// Counts written values, so that none is repeated.
    values: u64,
    /// The watched key, and the number read after WATCH.
    watched: Option<(Watched, i64)>,
}

/// A request under way.
struct OpenRequest {
    since: u64,
    parts: Vec<(Begun, String, Operation)>,
    kind: RequestKind,
}

#[derive(Clone, Debug)]
enum RequestKind {
    /// Expects one reply for each part.
    Pipeline,
    /// Expects one reply that contains one for each part.
    Transaction,
    /// Sets a watched counter to this number.
    Swap(i64),
    /// Reads the watched counter, which is then set to one more unless another client was faster.
    Watch(Watched),
    /// The reply is ignored.
    Aside,
}

impl Client {
    pub(super) fn new(node: u64) -> Self {
        Self {
            node,
            asked: None,
            values: 0,
            watched: None,
        }
    }
}

impl SimClient for Client {
    fn node(&self) -> u64 {
        self.node
    }

    fn asks_since(&self) -> Option<u64> {
        self.asked.as_ref().map(|asked| asked.since)
    }

    fn disconnect(&mut self) {
        self.asked = None;
        self.watched = None;
    }
}

impl<C: SingleGroup> Simulation<C> {
    /// Makes a client act, if it has no request under way.
    pub(super) fn act(&mut self, client: usize) {
        let node = self.clients[client].node;
        let pause = MS / 10 + self.rng.u64(..self.plan.think_ns);
        self.agenda.at(self.now + pause, Event::Client(client));
        let is_able = C::is_serving(self, node);
        let is_over = !self.faults && self.clients[client].asked.is_none();
        if !is_able || is_over || self.clients[client].asked.is_some() || self.skips_work() {
            return;
        }
        if let Some((watched, number)) = self.clients[client].watched.take() {
            return self.swap(client, watched, number);
        }
        match self.rng.u32(..100) {
            0..=9 => self.read_stale(client),
            10..=17 => self.write_pair(client),
            18..=23 => self.read_pair(client),
            24..=33 => self.watch(client),
            34..=38 => self.aside(client),
            _ => self.ask_some(client),
        }
    }

    /// Sends one request, sometimes several.
    fn ask_some(&mut self, client: usize) {
        let count = if self.rng.u32(..4) == 0 {
            self.rng.usize(2..=3)
        } else {
            1
        };
        let parts: Vec<_> = (0..count).map(|_| self.choose(client)).collect();
        if let [(key, Operation::Get)] = &parts[..] {
            return self.read(client, key);
        }
        self.ask(client, parts, RequestKind::Pipeline);
    }

    fn choose(&mut self, client: usize) -> (&'static str, Operation) {
        let value = self.value(client);
        let slot = self.rng.usize(..2);
        match self.rng.u32(..100) {
            0..=9 => (STEADY, Operation::Increment),
            10..=14 => (STEADY, Operation::Get),
            15..=24 => (LOG, Operation::Append(value)),
            25..=29 => (LOG, Operation::Get),
            30..=54 => {
                let operation = match self.rng.u32(..20) {
                    0..=8 => Operation::Get,
                    9..=18 => Operation::Increment,
                    _ => Operation::Delete,
                };
                (["count:0", "count:1"][slot], operation)
            }
            55..=69 => {
                let name = ELEMENTS[self.rng.usize(..ELEMENTS.len())];
                let mut operations = Subject::of(name).operations(value);
                // Deletions are rare, so that values can grow.
                if self.rng.u32(..4) > 0 {
                    operations.pop();
                }
                let at = self.rng.usize(..operations.len());
                (name, operations.swap_remove(at))
            }
            _ => {
                let operation = match self.rng.u32(..20) {
                    0..=8 => Operation::Get,
                    9..=13 => Operation::Set(value),
                    14 | 15 => Operation::Swap(value),
                    16..=18 => Operation::Append(value),
                    _ => Operation::Delete,
                };
                (["text:0", "text:1"][slot], operation)
            }
        }
    }

    fn value(&mut self, client: usize) -> Vec<u8> {
        let values = &mut self.clients[client].values;
        *values += 1;
        format!("{client:02}-{values:05};").into_bytes()
    }

    /// Reads a key: under the lease at once, otherwise through the group.
    pub(super) fn read(&mut self, client: usize, key: &'static str) {
        let readable = C::readable(self, self.clients[client].node);
        let bytes = readable.and_then(|(shared, clock)| {
            let state = shared.linearizable(|| clock)?;
            Some(requests::get(&state, key, shared.time_ms(&state, clock)))
        });
        let Some(bytes) = bytes else {
            return self.ask(client, vec![(key, Operation::Get)], RequestKind::Pipeline);
        };
        self.counts.reads_under_lease += 1;
        self.record(client, vec![(key, Operation::Get)], RequestKind::Pipeline);
        self.take_answer(client, &bytes);
    }

    /// Reads under READONLY whatever this node has, as soon as it may show it.
    fn read_stale(&mut self, client: usize) {
        let id = self.clients[client].node;
        let Some((shared, clock)) = C::readable(self, id) else {
            return;
        };
        if !shared.standing().shows_copies() || shared.lacks_keys() {
            return;
        }
        let state = shared.state();
        let bytes = requests::get(&state, STEADY, shared.time_ms(&state, clock));
        drop(state);
        match requests::answers(&bytes).as_deref() {
            Ok([Answer::Nil]) => self.see(id, 0),
            Ok([Answer::Bytes(bytes)]) => {
                let number = std::str::from_utf8(bytes)
                    .ok()
                    .and_then(|text| text.parse().ok());
                match number {
                    Some(number) => self.see(id, number),
                    None => self.fail(format!("the counter {STEADY} holds {bytes:?}")),
                }
            }
            other => self.fail(format!("a READONLY read is answered with {other:?}")),
        }
    }

    /// Notes that a session on this node sees the steady counter at this number, whichever start of
    /// the node it is.
    fn see(&mut self, node: u64, number: i64) {
        let seen = self.case.seen().entry(node).or_default();
        let before = *seen;
        *seen = before.max(number);
        if number < before {
            self.fail(format!(
                "node {node} shows {STEADY} at {number} after it has shown {before}"
            ));
        }
    }

    fn write_pair(&mut self, client: usize) {
        let mut value = self.value(client);
        if self.plan.long_values {
            value.resize(LONG, b'x');
        }
        let parts = PAIR.map(|key| (key, Operation::Set(value.clone())));
        self.ask(client, parts.to_vec(), RequestKind::Transaction);
    }

    fn read_pair(&mut self, client: usize) {
        let parts = PAIR.map(|key| (key, Operation::Get));
        self.ask(client, parts.to_vec(), RequestKind::Transaction);
    }

    fn watch(&mut self, client: usize) {
        let Some((shared, clock)) = C::readable(self, self.clients[client].node) else {
            return;
        };
        let state = shared.state();
        let watched = requests::watch(&state, "count:0", shared.time_ms(&state, clock));
        drop(state);
        self.ask(
            client,
            vec![("count:0", Operation::Get)],
            RequestKind::Watch(watched),
        );
    }

    fn swap(&mut self, client: usize, watched: Watched, number: i64) {
        let next = number + 1;
        let words: Words = vec![
            b"SET".to_vec(),
            b"count:0".to_vec(),
            next.to_string().into(),
        ];
        let proposal = requests::transaction(&[words], vec![watched], client);
        self.record(
            client,
            vec![("count:0", Operation::Increment)],
            RequestKind::Swap(next),
        );
        self.propose(client, proposal);
    }

    /// Sends a request that no history can check: on keys of any type that expire and are drawn
    /// from at random.
    fn aside(&mut self, client: usize) {
        let count = self.rng.usize(1..=4);
        let commands = (0..count).map(|_| mixed::command(&mut self.rng, ""));
        let mut commands: Vec<Words> = commands.collect();
        if !self.plan.levels.is_empty() && self.rng.bool() {
            let level = self.nodes[&self.clients[client].node].level;
            commands.extend(levels::newer_command(&mut self.rng, level));
        }
        let scripts = commands.iter().filter(|words| scripts::is_script(words));
        self.counts.scripts += scripts.count() as u64;
        self.record(client, Vec::new(), RequestKind::Aside);
        self.propose(client, requests::pipeline(&commands, client));
    }

    /// Sends one operation, which may stay unanswered.
    pub(super) fn ask_one(&mut self, client: usize, key: &'static str, operation: Operation) {
        self.ask(client, vec![(key, operation)], RequestKind::Pipeline);
    }

    fn ask(&mut self, client: usize, parts: Vec<(&'static str, Operation)>, kind: RequestKind) {
        let mut words = Vec::new();
        for (key, operation) in &parts {
            let command = requests::words(key, operation);
            let is_scripted = self.plan.has_slow_scripts && self.rng.u32(..6) == 0;
            words.push(match is_scripted {
                true => scripts::around(&mut self.rng, command),
                false => command,
            });
        }
        let proposal = match kind {
            RequestKind::Transaction => requests::transaction(&words, Vec::new(), client),
            _ => requests::pipeline(&words, client),
        };
        self.record(client, parts, kind);
        self.propose(client, proposal);
    }

    fn record(&mut self, client: usize, parts: Vec<(&'static str, Operation)>, kind: RequestKind) {
        let now = self.now;
        let parts = parts.into_iter().map(|(key, operation)| {
            let begun = self
                .history
                .begin(client as u32, key, operation.clone(), now);
            (begun, key.to_owned(), operation)
        });
        let parts = parts.collect();
        self.clients[client].asked = Some(OpenRequest {
            since: now,
            parts,
            kind,
        });
        self.counts.operations += 1;
    }

    fn propose(&mut self, client: usize, proposal: Box<Proposal>) {
        C::submit(self, self.clients[client].node, proposal);
    }

    /// Handles proposals that the group has answered.
    pub(super) fn take_answers(&mut self, answered: Vec<Box<Proposal>>) {
        for proposal in answered {
            proposal.check_answered();
            if proposal.ticket == requests::NOBODY {
                continue;
            }
            self.take_answer(proposal.ticket, &proposal.outcome.replies);
        }
    }

    /// Handles proposals that a node would forward after it has left the group: they were certainly
    /// not done, and the simulation does not forward them.
    pub(super) fn take_passed_on(&mut self, passed_on: Vec<Box<Proposal>>) {
        for proposal in passed_on {
            let client = proposal.ticket;
            let Some(asked) = self.clients[client].asked.take() else {
                return self.fail(format!("client {client} is answered twice"));
            };
            for (begun, ..) in asked.parts {
                self.finish(begun, Outcome::Refused);
            }
        }
    }

    fn take_answer(&mut self, client: usize, bytes: &[u8]) {
        let Some(asked) = self.clients[client].asked.take() else {
            return self.fail(format!("client {client} is answered twice"));
        };
        if let Err(violation) = self.judge(client, asked, bytes) {
            self.fail(violation);
        }
    }

    fn judge(&mut self, client: usize, asked: OpenRequest, bytes: &[u8]) -> Result<(), String> {
        let answers = requests::answers(bytes)?;
        let answers = match (&asked.kind, &answers[..]) {
            (RequestKind::Aside, _) => return Ok(()),
            (RequestKind::Swap(number), [answer]) => {
                return self.judge_swap(&asked, *number, answer);
            }
            (RequestKind::Transaction, [Answer::Array(answers)]) => answers,
            (RequestKind::Transaction, [error @ Answer::Error(_)]) => {
                &vec![error.clone(); asked.parts.len()]
            }
            (RequestKind::Pipeline | RequestKind::Watch(_), answers) => answers,
            _ => return Err(format!("{:?} is answered with {answers:?}", asked.kind)),
        };
        if answers.len() != asked.parts.len() {
            return Err(format!("{:?} is answered with {answers:?}", asked.parts));
        }
        if let (RequestKind::Transaction, [a @ (Answer::Bytes(_) | Answer::Nil), b]) =
            (&asked.kind, answers)
            && a != b
        {
            return Err(format!("half of a transaction shows: {a:?} and {b:?}"));
        }
        let node = self.clients[client].node;
        for ((begun, key, operation), answer) in asked.parts.iter().zip(answers) {
            let outcome = match answer {
                Answer::Error(text) => self.refusal(text)?,
                _ => requests::outcome(key, operation, answer)?,
            };
            if key == STEADY
                && let Outcome::Answered(Reply::Number(number)) = outcome
            {
                self.see(node, number);
            }
            if let (RequestKind::Watch(watched), Outcome::Answered(Reply::Value(value))) =
                (&asked.kind, &outcome)
            {
                let text = value
                    .as_ref()
                    .and_then(|value| std::str::from_utf8(value).ok());
                let number = text.map_or(Ok(0), str::parse);
                let number = number.map_err(|_| format!("a counter holds {value:?}"))?;
                self.clients[client].watched = Some((watched.clone(), number));
            }
            self.finish(*begun, outcome);
        }
        Ok(())
    }

    fn refusal(&self, text: &str) -> Result<Outcome, String> {
        let text = text.trim_start_matches("EXECABORT Transaction discarded because of: ");
        match text.starts_with("OOM ") && self.plan.max_memory_bytes > 0 {
            true => Ok(Outcome::Refused),
            false => requests::refusal(text),
        }
    }

    fn judge_swap(
        &mut self,
        asked: &OpenRequest,
        number: i64,
        answer: &Answer,
    ) -> Result<(), String> {
        let outcome = match answer {
            Answer::Error(text) => self.refusal(text)?,
            Answer::Nil => Outcome::Refused,
            Answer::Array(answers) if answers[..] == [Answer::Simple] => {
                self.counts.swaps += 1;
                Outcome::Answered(Reply::Number(number))
            }
            _ => return Err(format!("a transaction is answered with {answer:?}")),
        };
        for (begun, ..) in &asked.parts {
            self.finish(*begun, outcome.clone());
        }
        Ok(())
    }
}
