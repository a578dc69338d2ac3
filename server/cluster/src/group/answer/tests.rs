//! Tests that replaying the log and running the requests give the same decisions, whatever was not
//! served, and wherever an entry was suspended.

use std::sync::Arc;
use std::time::Duration;

use bailiwick_frame::{Limits, Parser, RequestBuf};
use bailiwick_keyspace::{AccessClock, AccessPolicy};
use bailiwick_replication::{GroupId, Level, LogIndex};
use bailiwick_state_machine::commands::{Counters, lookup};
use bailiwick_state_machine::state::{
    Admission, EntryHead, EntryWriter, Origin, Replay, State, Watched,
};
use proptest::prelude::*;

use super::super::Mailbox;
use super::super::encode::encode_items;
use super::super::state_lock::StateLock;
use super::*;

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
    Replay::default()
        .apply(state, index, entry, AccessPolicy::default(), &counters)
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

/// Runs the items as their proposer does: written to the log and answered.
fn propose(
    state: &mut State,
    items: Vec<Item>,
    buffer: (Vec<u8>, Requests),
) -> (Box<Proposal>, Vec<u8>) {
    let mut proposal = Proposal::new(Arc::new(Mailbox::default()), 0);
    (proposal.buffer, proposal.requests) = buffer;
    proposal.items = items;
    let mut proposals = [proposal];
    let refusals = Refusals::default();
    let head = head(state.applied.0 + 1);
    let mut entry = Vec::new();
    let mut writer = EntryWriter::new(&mut entry, head);
    let sequence = state.applied.0 + 1;
    let mut written = writer.proposal(NODE, sequence, 0);
    encode_items(&mut written, &proposals, &refusals);
    written.finish();
    let (counters, clock) = (
        Counters::default(),
        AccessClock::new(AccessPolicy::default(), 0, 1),
    );
    let mut applier = state.begin(LogIndex(sequence), head, &clock, &counters);
    assert_eq!(applier.admit(NODE, sequence, 0), Admission::New);
    answer_all(&mut applier, &mut proposals, &refusals);
    applier.finish();
    state.check_invariants();
    let [proposal] = proposals;
    (proposal, entry)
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
            prop_assert!(is_fenced || proposal.unserved.is_empty());
            for unserved in &proposal.unserved {
                prop_assert!(unserved.item < count);
                let reply = &proposal.replies[unserved.reply.clone()];
                let expected = format!("-{}\r\n", unserved.not_served);
                prop_assert_eq!(reply, expected.as_bytes());
            }
        }
    }
}

/// Calls of one command take a short cut on the proposer, and none on a reader of the log.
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
        let run = |state: &mut State, lines: &[String]| {
            let Proposal {
                items,
                buffer,
                requests,
                ..
            } = *proposal_of(lines);
            propose(state, items, (buffer, requests))
        };
        for lines in &runs {
            let (proposal, entry) = run(&mut proposer, lines);
            replay(&mut reader, &entry);
            assert_eq!(content(&proposer), content(&reader), "{}", lines[0]);
            let singly: Vec<_> = lines
                .chunks(1)
                .map(|line| run(&mut single, line).0)
                .collect();
            let failed = singly.iter().map(|it| it.failures.len()).sum();
            let unserved = (0..lines.len()).filter(|at| !singly[*at].unserved.is_empty());
            assert_eq!(
                (proposal.answered, proposal.failures.len()),
                (lines.len(), failed)
            );
            assert!(proposal.unserved.iter().map(|it| it.item).eq(unserved));
        }
    }
}

#[test]
fn one_step_that_has_strayed_keeps_the_whole_transaction_from_running() {
    let mut state = state(true);
    let (proposal, _) = propose(
        &mut state,
        vec![transaction(&[0, 4], Vec::new())],
        Default::default(),
    );
    assert_eq!(proposal.unserved.len(), 1);
    assert!(proposal.is_discarded);
    assert!(proposal.replies.starts_with(b"-TRYAGAIN Prefix 'held:'"));
    assert!(content(&state).is_empty());
    let watched = Watched {
        database: 0,
        key: b"gone:1".to_vec(),
        state: state.keyspace.watch_state(0, b"gone:1", 0),
    };
    let items = vec![transaction(&[0], vec![watched])];
    let (proposal, _) = propose(&mut state, items, Default::default());
    assert!(proposal.replies.starts_with(b"-TRYAGAIN Prefix 'gone:'"));
    let (proposal, _) = propose(
        &mut state,
        vec![transaction(&[0, 9], Vec::new())],
        Default::default(),
    );
    assert!(proposal.unserved.is_empty() && !proposal.is_discarded);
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
    r#"EVAL_RO "redis.call('get', 'a') for i = 1, 4e4 do end return 7" 0"#,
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
        proposal.requests.push(&mut proposal.buffer, args.iter());
        let command = lookup(args).expect("known");
        proposal.items.push(Item::Command {
            request,
            database: 0,
            command,
        });
    }
    proposal.note_scripts();
    proposal
}

/// Applies one entry, and returns all that can be seen of it, and whether it was suspended.
fn apply_within(pipelines: &[Vec<usize>], steps: Option<u64>) -> (String, bool) {
    let mut proposals: Vec<_> = pipelines.iter().map(|lines| pipeline(lines)).collect();
    let (counters, clock, refusals) = (
        Counters::default(),
        AccessClock::default(),
        Refusals::default(),
    );
    counters.key_changes.switch_on();
    let lock = StateLock::new(state(false));
    let mut state = lock.write();
    let mut applier = state.begin(LogIndex(2), head(2), &clock, &counters);
    let is_suspended = !answer_within(&mut applier, (&mut proposals, 0), &refusals, steps);
    if is_suspended {
        let position = applier.suspend();
        lock.hand_over(state);
        assert!(lock.try_read().is_none());
        assert!(lock.try_read_for(Duration::ZERO).is_none());
        state = lock.take_over();
        applier = state.resume(position, &clock, &counters);
        let at = proposals.iter().take_while(|it| it.is_answered()).count();
        let first = proposals[at].answered;
        assert!(answer_within(
            &mut applier,
            (&mut proposals[at..], first),
            &refusals,
            None
        ));
    }
    applier.finish();
    drop(state);
    let state = lock.read();
    state.check_invariants();
    let mut seen = format!("{:?} {:?} {counters:?}", content(&state), state.scripts);
    for proposal in &proposals {
        proposal.check_answered();
        let calls: u64 = proposal.timings.iter().map(|timing| timing.calls).sum();
        seen += &format!(
            "{} {calls} {}",
            proposal.replies.escape_ascii(),
            proposal.failures.len()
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
