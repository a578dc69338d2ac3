//! Tests that the node of a client and a reader of the log come to the same state, whatever was not
//! served, and wherever an entry was suspended.

mod order;

use std::sync::Arc;
use std::time::Duration;

use bailiwick_frame::{Limits, Parser, RequestBuf, Requests};
use bailiwick_keyspace::AccessPolicy;
use bailiwick_replication::Level;
use bailiwick_state_machine::commands::lookup;
use bailiwick_state_machine::state::{
    EntryHead, EntryWriter, Environment, Executor, LocalClients, Origin, State, Watched,
};
use proptest::prelude::*;

use super::*;
use crate::group::state_lock::StateLock;
use crate::group::write::encode::encode_items;
use crate::proposal::{Mailbox, Transaction, TransactionStep};

const NODE: Origin = Origin {
    node: 1,
    incarnation: 1,
};
const COMMANDS: &[&str] = &[
    "SET here:1 x",
    "SET held:1 x",
    "SET gone:1 x",
    "GET here:1",
    "GET held:1",
    "MSET here:2 1 gone:2 2",
    "APPEND here:1 y",
    "DEL here:1 held:1",
    "DBSIZE",
    "SET thawed:1 x",
    "EVAL_RO return 0",
    "SPOP here:s",
];

fn head(seed: u64) -> EntryHead {
    EntryHead {
        level: Level::CURRENT,
        time_ms: 1_700_000_000_000,
        seed,
    }
}

fn replay(state: &mut State, entry: &[u8]) {
    let (index, counters) = (state.applied.next(), Counters::default());
    Executor::default()
        .replay(state, index, entry, AccessPolicy::default(), &counters)
        .expect("applies");
    state.check_invariants();
}

fn parse(line: &str) -> (Vec<u8>, Requests) {
    let mut buffer = format!("{line}\r\n").into_bytes();
    let mut requests = Requests::default();
    Parser::default()
        .parse(&mut buffer, &Limits::default(), 1, &mut requests)
        .expect("well formed");
    (buffer, requests)
}

/// A group that serves everything but two prefixes, one of which is only held.
fn state(is_fenced: bool) -> State {
    let mut state = State::empty();
    let mut entry = Vec::new();
    let mut writer = EntryWriter::new(&mut entry, head(1));
    let mut proposal = writer.proposal(NODE, 1, 0);
    proposal.genesis(2, 9, GroupId(0));
    let lines: &[&str] = if is_fenced {
        &[
            "_DELEGATE thawed: 1",
            "_DELEGATE held: 1",
            "_FREEZE held: 2",
            "_DELEGATE gone: 1",
            "_FREEZE gone: 2",
            "_DEPART gone: 2 1",
        ]
    } else {
        &[]
    };
    for line in lines {
        let (buffer, requests) = parse(line);
        proposal.command(0, requests.args(0, &buffer));
    }
    proposal.finish();
    replay(&mut state, &entry);
    state
}

fn transaction(lines: &[usize], watched: Vec<Watched>) -> Item {
    let mut transaction = Transaction {
        watched,
        ..Transaction::default()
    };
    for &line in lines {
        let mut arguments = RequestBuf::default();
        let (buffer, requests) = parse(COMMANDS[line]);
        let args = requests.args(0, &buffer);
        arguments.push(args.iter());
        transaction.steps.push(TransactionStep::Command {
            request: transaction.arguments.push(args.iter()),
            database: 0,
            command: lookup(args).expect("known"),
        });
    }
    Item::Transaction(Box::new(transaction))
}

struct Waiting<'a>(&'a mut [Box<Proposal>], &'a Refusals, &'a Counters);

impl LocalClients for Waiting<'_> {
    fn sink_for(&mut self, _: Origin, _: u64) -> Option<impl ReplySink> {
        ClientReplies::new(self.0, self.1, self.2, ScriptInput::NONE)
    }
}

/// Returns the state's next entry, with these proposals.
fn entry_of(state: &State, proposals: &[Box<Proposal>]) -> Vec<u8> {
    let (sequence, mut entry) = (state.applied.0 + 1, Vec::new());
    let mut writer = EntryWriter::new(&mut entry, head(sequence));
    let mut written = writer.proposal(NODE, sequence, 0);
    encode_items(&mut written, proposals, &Refusals::default());
    written.finish();
    entry
}

/// Executes the next entry, or the rest of a suspended one, as the node of its clients does.
fn execute(
    state: &mut State,
    entry: &[u8],
    proposals: &mut [Box<Proposal>],
    environment: Environment<'_>,
) {
    let index = if state.is_suspended() {
        state.applied
    } else {
        state.applied.next()
    };
    let clients = &mut Waiting(proposals, &Refusals::default(), environment.counters);
    let executed = Executor::default().execute(state, index, entry, environment, clients);
    executed.expect("applies");
}

/// Logs and answers a proposal; also returns its entry.
fn submit(state: &mut State, proposal: Box<Proposal>) -> (Box<Proposal>, Vec<u8>) {
    let (mut proposals, counters) = ([proposal], Counters::default());
    let entry = entry_of(state, &proposals);
    execute(
        state,
        &entry,
        &mut proposals,
        Environment::new(AccessPolicy::default(), &counters),
    );
    state.check_invariants();
    let [proposal] = proposals;
    proposal.check_answered();
    (proposal, entry)
}

fn propose(
    state: &mut State,
    items: Vec<Item>,
    buffer: (Vec<u8>, Requests),
) -> (Box<Proposal>, Vec<u8>) {
    let mut proposal = Proposal::new(Arc::new(Mailbox::default()), 0);
    (proposal.request.buffer, proposal.request.requests) = buffer;
    proposal.request.items = items;
    submit(state, proposal)
}

fn content(state: &State) -> Vec<String> {
    let mut lines: Vec<String> = (0..2)
        .flat_map(|database| {
            let entries = state.keyspace.iter(database);
            entries.map(move |entry| format!("{database} {entry:?} {}", entry.version()))
        })
        .collect();
    lines.sort();
    lines
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn proposer_and_reader_of_the_log_decide_alike(
        is_fenced in any::<bool>(),
        batches in proptest::collection::vec(
            (any::<bool>(), proptest::collection::vec(0..COMMANDS.len(), 1..5), 0..3usize),
            1..12,
        ),
    ) {
        let (mut proposer, mut reader) = (state(is_fenced), state(is_fenced));
        for (is_transaction, lines, watch) in batches {
            let keys: [&[u8]; 3] = [b"here:1", b"held:9", b"none"];
            let watched = Watched {
                database: 0,
                key: keys[watch].to_vec(),
                state: proposer.keyspace.watch_state(0, keys[watch], 0),
            };
            let (items, buffer) = if is_transaction {
                (vec![transaction(&lines, vec![watched])], Default::default())
            } else {
                let all: Vec<_> = lines.iter().map(|&line| COMMANDS[line]).collect();
                let mut buffer = (all.join("\r\n") + "\r\n").into_bytes();
                let mut requests = Requests::default();
                Parser::default()
                    .parse(&mut buffer, &Limits::default(), 9, &mut requests)
                    .expect("well formed");
                let items = (0..lines.len()).map(|request| Item::Command {
                    request,
                    database: 0,
                    command: lookup(requests.args(request, &buffer)).expect("known"),
                });
                (items.collect(), (buffer, requests))
            };
            let count = items.len();
            let (proposal, entry) = propose(&mut proposer, items, buffer);
            replay(&mut reader, &entry);
            prop_assert_eq!(content(&proposer), content(&reader));
            prop_assert_eq!(proposer.keyspace.watch_counters(), reader.keyspace.watch_counters());
            prop_assert!(is_fenced || proposal.outcome.unserved.is_empty());
            for unserved in &proposal.outcome.unserved {
                prop_assert!(unserved.item < count);
                let reply = &proposal.outcome.replies[unserved.reply.clone()];
                let expected = format!("-{}\r\n", unserved.not_served);
                prop_assert_eq!(reply, expected.as_bytes());
            }
        }
    }
}

#[test]
fn repeated_commands_do_what_single_ones_do() {
    let keys = ["here:s", "here:s", "here:n", "held:s", "here:s", "gone:s"];
    let runs = ["SADD @ #", "INCR @", "SPOP @", "SET @ #", "SET @ x#"].map(|command| {
        let line = |n: usize| {
            command
                .replace('@', keys[n % 6])
                .replace('#', &n.to_string())
        };
        (0..if command == "SPOP @" { 20 } else { 50 })
            .map(line)
            .collect::<Vec<_>>()
    });
    for is_fenced in [false, true] {
        let (mut proposer, mut reader) = (state(is_fenced), state(is_fenced));
        let mut single = state(is_fenced);
        let run = |state: &mut State, lines: &[String]| submit(state, proposal_of(lines));
        for lines in &runs {
            let (proposal, entry) = run(&mut proposer, lines);
            replay(&mut reader, &entry);
            assert_eq!(content(&proposer), content(&reader), "{}", lines[0]);
            let singly: Vec<_> = lines
                .chunks(1)
                .map(|line| run(&mut single, line).0)
                .collect();
            let failed = singly.iter().map(|it| it.outcome.failures.len()).sum();
            let unserved = (0..lines.len()).filter(|at| !singly[*at].outcome.unserved.is_empty());
            assert_eq!(
                (proposal.outcome.answered, proposal.outcome.failures.len()),
                (lines.len(), failed)
            );
            assert!(
                proposal
                    .outcome
                    .unserved
                    .iter()
                    .map(|it| it.item)
                    .eq(unserved)
            );
        }
    }
}

/// With answers, even a read-only script is logged as a writing command, and has a random sequence.
#[test]
fn a_script_with_answers_in_a_transaction_leaves_all_replicas_the_same_random_numbers() {
    let (mut proposer, mut reader) = (state(false), state(false));
    let members: Vec<_> = (0..1000).map(|n| format!("SADD here:s {n}")).collect();
    let (_, entry) = submit(&mut proposer, proposal_of(&members));
    replay(&mut reader, &entry);
    let mut proposal = Proposal::new(Arc::new(Mailbox::default()), 0);
    proposal.request.items = vec![transaction(&[10, 11], Vec::new())];
    proposal.request.given = Some((Arc::default(), false));
    proposal.request.note_scripts();
    let (_, entry) = submit(&mut proposer, proposal);
    replay(&mut reader, &entry);
    let members = |state| {
        submit(state, proposal_of(&["SMEMBERS here:s"]))
            .0
            .outcome
            .replies
    };
    assert!(members(&mut proposer) == members(&mut reader));
}

#[test]
fn one_step_that_has_strayed_keeps_the_whole_transaction_from_running() {
    let mut state = state(true);
    let (proposal, _) = propose(
        &mut state,
        vec![transaction(&[0, 4], Vec::new())],
        Default::default(),
    );
    assert_eq!(proposal.outcome.unserved.len(), 1);
    assert!(proposal.outcome.is_discarded);
    assert!(
        proposal
            .outcome
            .replies
            .starts_with(b"-TRYAGAIN Prefix 'held:'")
    );
    assert!(content(&state).is_empty());
    let watched = Watched {
        database: 0,
        key: b"gone:1".to_vec(),
        state: state.keyspace.watch_state(0, b"gone:1", 0),
    };
    let items = vec![transaction(&[0], vec![watched])];
    let (proposal, _) = propose(&mut state, items, Default::default());
    assert!(
        proposal
            .outcome
            .replies
            .starts_with(b"-TRYAGAIN Prefix 'gone:'")
    );
    let (proposal, _) = propose(
        &mut state,
        vec![transaction(&[0, 9], Vec::new())],
        Default::default(),
    );
    assert!(proposal.outcome.unserved.is_empty() && !proposal.outcome.is_discarded);
    assert_eq!(content(&state).len(), 2);
}

/// Scripts that draw random numbers, short and long ones, and other commands between them.
const WITH_SCRIPTS: &[&str] = &[
    "SADD s 1 2 3 4 5 6 7 8 9",
    "SPOP s",
    "LRANGE l 0 -1",
    r#"EVAL "return redis.call('rpush', 'l', math.random(1e6))" 0"#,
    r#"EVAL "redis.call('get', 'a') redis.call('incr', 'a') redis.log(0, 'x')" 0"#,
    r#"EVAL "redis.call('rpush', 'l', math.random(1e6), redis.call('time')[2]) redis.call('spop', 's') for i = 1, 4e4 do end" 0"#,
    r#"EVAL "redis.call('flushall') for i = 1, 40 do pcall(coroutine.wrap, function() end) end error('x')" 0"#,
];

fn pipeline(lines: &[usize]) -> Box<Proposal> {
    proposal_of(
        &lines
            .iter()
            .map(|line| WITH_SCRIPTS[*line])
            .collect::<Vec<_>>(),
    )
}

fn proposal_of(lines: &[impl AsRef<str>]) -> Box<Proposal> {
    let mut proposal = Proposal::new(Arc::new(Mailbox::default()), 0);
    for (request, line) in lines.iter().enumerate() {
        let (buffer, requests) = parse(line.as_ref());
        let args = requests.args(0, &buffer);
        proposal
            .request
            .requests
            .push(&mut proposal.request.buffer, args.iter());
        let command = lookup(args).expect("known");
        proposal.request.items.push(Item::Command {
            request,
            database: 0,
            command,
        });
    }
    proposal.request.note_scripts();
    proposal
}

/// Applies one entry, and returns all that can be seen of it, and whether it was suspended.
fn apply_within(pipelines: &[Vec<usize>], steps: Option<u64>) -> (String, bool) {
    let mut proposals: Vec<_> = pipelines.iter().map(|lines| pipeline(lines)).collect();
    let counters = Counters::default();
    counters.key_changes.switch_on();
    let whole = Environment::new(AccessPolicy::default(), &counters);
    let lock = StateLock::new(state(false));
    let mut state = lock.write();
    let entry = entry_of(&state, &proposals);
    execute(
        &mut state,
        &entry,
        &mut proposals,
        Environment {
            suspends_after: steps,
            ..whole
        },
    );
    let is_suspended = state.is_suspended();
    if is_suspended {
        lock.hand_over(state);
        assert!(lock.try_read().is_none());
        assert!(lock.try_read_for(Duration::ZERO).is_none());
        state = lock.take_over();
        let at = proposals.iter().take_while(|it| it.is_answered()).count();
        execute(&mut state, &entry, &mut proposals[at..], whole);
        assert!(!state.is_suspended());
    }
    drop(state);
    let state = lock.read();
    state.check_invariants();
    let mut seen = format!("{:?} {:?} {counters:?}", content(&state), state.scripts);
    for proposal in &proposals {
        proposal.check_answered();
        let calls: u64 = proposal
            .outcome
            .timings
            .iter()
            .map(|timing| timing.calls)
            .sum();
        seen += &format!(
            "{} {calls} {}",
            proposal.outcome.replies.escape_ascii(),
            proposal.outcome.failures.len()
        );
    }
    (seen, is_suspended)
}

#[test]
fn an_entry_is_suspended_at_a_long_script_or_after_many_short_ones() {
    assert!(!apply_within(&[vec![3; 10]], Some(100_000)).1);
    assert!(apply_within(&[vec![3; 100]], Some(100_000)).1);
    for long in 4..WITH_SCRIPTS.len() {
        assert!(apply_within(&[vec![long]], Some(100_000)).1, "{long}");
    }
}

proptest! {
    #[test]
    fn a_suspended_entry_ends_as_if_it_had_been_applied_at_once(
        pipelines in prop::collection::vec(prop::collection::vec(0..WITH_SCRIPTS.len(), 0..5), 1..4),
        steps in 0..5000u64,
    ) {
        prop_assert_eq!(apply_within(&pipelines, Some(steps)).0, apply_within(&pipelines, None).0);
    }
}
