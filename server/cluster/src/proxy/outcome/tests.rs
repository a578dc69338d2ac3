//! Tests that the keys that scripts read come back on each way through the proxy.

use std::sync::Arc;

use bailiwick_group::group::proxy_message::RequestBatch;
use bailiwick_group::proposal::pack_writes;
use bailiwick_keyspace::{AccessClock, AccessPolicy};
use bailiwick_replication::{GroupId, Level, LogIndex, NodeId};
use bailiwick_state_machine::commands::{
    Answers, CallRecording, Counters, Listening, ScriptReads, lookup,
};
use bailiwick_state_machine::state::{
    EntryHead, EntryWriter, Executor, Origin, PROXIED, ReadView, ReplyLimits, State,
};

use super::*;
use crate::proxy::proxy_handler::{self, ProxyHandler};
use crate::proxy::request_batch::pack_reads;

const ASKER: Origin = Origin {
    node: 7 | PROXIED,
    incarnation: 1,
};

fn scripts(reader: u64, name: &str, texts: &[&str]) -> Box<Proposal> {
    let mut proposal = Proposal::new(Arc::default(), 0);
    let asked = &mut proposal.request;
    for (request, text) in texts.iter().enumerate() {
        let words = [name, text, "0"].map(str::as_bytes);
        asked.requests.push(&mut asked.buffer, words);
        let command = lookup(asked.args(request)).unwrap();
        asked.items.push(Item::Command {
            request,
            database: request,
            command,
        });
    }
    (asked.reader, asked.runs_script) = (reader, true);
    proposal
}

fn clients(name: &str) -> [Box<Proposal>; 4] {
    [
        scripts(
            1,
            name,
            &["redis.call('get', 'a')", "redis.call('get', 'b')"],
        ),
        scripts(0, name, &["redis.call('get', 'c')"]),
        scripts(2, name, &["return 1"]),
        scripts(3, name, &["redis.call('get', 'd') error('failed')"]),
    ]
}

fn keys(letters: &str) -> ScriptReads {
    Some(letters.bytes().map(|it| Box::from([it])).collect())
}

fn expected(level: Level) -> [ScriptReads; 4] {
    [keys("ab"), None, keys(""), keys("d")].map(|it| it.filter(|_| level >= Level::V8))
}

fn counters(serves_others: bool) -> Counters {
    let counters = Counters::default();
    counters.calls.prepare(CallRecording {
        clock: || 0,
        shows: false,
        serves_others,
    });
    counters
}

/// Answers proposals through the log of a new group.
fn run_logged(proposals: &mut [Box<Proposal>], level: Level, counters: &Counters) -> State {
    let (mut state, mut entry) = (State::empty(), Vec::new());
    let mut writer = EntryWriter::new(
        &mut entry,
        EntryHead {
            level,
            time_ms: 1,
            seed: 1,
        },
    );
    let mut first = writer.proposal(Origin { node: 1, ..ASKER }, 1, 0);
    first.genesis(2, 1, GroupId(0));
    first.finish();
    writer.append_encoded(&pack_writes(proposals, ASKER, 1, 0, || level));
    let policy = AccessPolicy::default();
    Executor::default()
        .replay(&mut state, LogIndex(1), &entry, policy, counters)
        .unwrap();
    distribute(state.origins.reply(ASKER, 1).unwrap(), proposals, false).unwrap();
    state
}

#[test]
fn every_replica_lists_the_keys_of_logged_scripts_from_level_8_on() {
    for (level, leads) in [(Level::V7, true), (Level::V8, true), (Level::V8, false)] {
        let (mut proposals, counters) = (clients("EVAL"), counters(leads));
        run_logged(&mut proposals, level, &counters);
        assert_eq!(proposals.map(|it| it.outcome.script_reads), expected(level));
        assert_eq!(
            counters.calls.take().map(|it| it.read.len()),
            leads.then_some(0)
        );
    }
}

#[test]
fn too_many_keys_are_unknown_for_their_client_only() {
    let texts = ["for n = 0, 10000 do redis.call('get', n) end", "return 1"];
    let mut proposals = [scripts(1, "EVAL", &texts), scripts(2, "EVAL", &texts[1..])];
    run_logged(&mut proposals, Level::V8, &counters(true));
    assert_eq!(
        proposals.map(|it| it.outcome.script_reads),
        [None, keys("")]
    );
}

#[test]
fn a_logged_script_counts_the_subscribers_of_the_asking_node() {
    let mut proposals = [scripts(
        0,
        "EVAL",
        &["return redis.call('publish', 'c', 1)"],
    )];
    let listeners = [(Listening::Channel, b"c"[..].into(), 3)];
    let answers = Answers::of_listeners(listeners.into(), false);
    proposals[0].request.given = Some((Arc::new(answers), false));
    run_logged(&mut proposals, Level::V7, &counters(true));
    assert_eq!(proposals[0].outcome.replies, b":3\r\n");
}

#[test]
fn read_only_scripts_list_their_keys_from_level_8_on() {
    for level in [Level::V7, Level::V8] {
        let (mut proposals, counters) = (clients("EVAL_RO"), counters(false));
        let view = ReadView {
            state: &run_logged(&mut clients("EVAL"), level, &counters),
            now_ms: 1,
            clock: &AccessClock::default(),
            counters: &counters,
            entry_level: None,
        };
        let sections = proxy_handler::unpack(&pack_reads(&proposals, || level)).unwrap();
        let (limits, mut body) = (ReplyLimits::default(), Vec::new());
        assert!(proxy_handler::read(
            &view,
            &sections,
            limits,
            || true,
            None,
            &mut body
        ));
        distribute(&body, &mut proposals, true).unwrap();
        assert_eq!(proposals.map(|it| it.outcome.script_reads), expected(level));
        assert!(counters.calls.take().unwrap().read.is_empty());
    }
}

#[test]
fn deferred_reads_pass_on_the_keys_of_their_outcome() {
    let mut proposals = [scripts(1, "EVAL_RO", &["return 1"])];
    let mut sections = proxy_handler::unpack(&pack_reads(&proposals, || Level::V8)).unwrap();
    let batch = RequestBatch {
        group: GroupId(0),
        reads: true,
        id: 1,
    };
    let (mut handler, limits) = (ProxyHandler::default(), ReplyLimits::default());
    handler.defer((NodeId(7), batch), &mut sections, &Arc::default(), limits);
    let outcome = &mut sections[0].outcome;
    (outcome.replies, outcome.ends) = (b":1\r\n".to_vec(), vec![4]);
    outcome.script_reads = keys("ab");
    let served = handler.note_answered(&mut sections[0]).unwrap();
    distribute(&served.outcomes, &mut proposals, true).unwrap();
    assert_eq!(proposals[0].outcome.script_reads, keys("ab"));
}
