//! A keyspace for running commands in unit tests, without a node or a log.
//!
//! [`run`] takes a line as typed into redis-cli and returns the reply in a compact format, see
//! [`show`]. Commands of the node are refused, as they have no meaning here.

use std::sync::Arc;

use bailiwick_authority::authority::Authority;
use bailiwick_authority::cluster_table::ClusterTable;
use bailiwick_authority::record::{put_chunk, put_head, put_record_within};
use bailiwick_frame::{Args, Encoder, Limits, Parser, Protocol, Requests};
use bailiwick_ids::{GroupId, Level};
use bailiwick_keyspace::{AccessClock, Keyspace, Stamp};

use super::{
    Answers, Command, Counters, GivenAnswers, Handler, Outcome, ReadContext, ScriptInput,
    ScriptObserver, Scripts, StepBudget, WriteContext, lookup_logged,
};
use crate::node_numbers::NodeNumbers;
use crate::upstream::Upstream;
use crate::waiters::Waiters;

/// Start time of tests. It is not a round number, so that errors in calculations with it are
/// noticed.
pub(super) const START_MS: i64 = 1_700_000_000_123;

/// A keyspace with everything that a command's context depends on.
pub(super) struct Fixture {
    pub(super) keyspace: Keyspace,
    pub(super) authority: Authority,
    pub(super) upstream: Upstream,
    pub(super) scripts: Scripts,
    pub(super) users: ClusterTable,
    pub(super) settings: ClusterTable,
    pub(super) nodes: NodeNumbers,
    pub(super) database: usize,
    pub(super) now_ms: i64,
    pub(super) level: Level,
    pub(super) random: u64,
    pub(super) protocol: Protocol,
    pub(super) counters: Counters,
    pub(super) waiters: Waiters,
    pub(super) lacks_memory: bool,
    pub(super) growth_left: u64,
    pub(super) script_bytes: u64,
    pub(super) observer: Option<Arc<dyn ScriptObserver>>,
    pub(super) answers: Option<Answers>,
    pub(super) may_be_killed: bool,
    pub(super) step_budget: Option<StepBudget>,
}

impl Default for Fixture {
    fn default() -> Self {
        Self {
            keyspace: Keyspace::new(16, 42),
            authority: Authority::new(GroupId(0)),
            upstream: Upstream::default(),
            scripts: Scripts::default(),
            users: ClusterTable::default(),
            settings: ClusterTable::default(),
            nodes: NodeNumbers::default(),
            database: 0,
            now_ms: START_MS,
            level: Level::CURRENT,
            random: 7,
            protocol: Protocol::Resp2,
            counters: Counters::default(),
            waiters: Waiters::default(),
            lacks_memory: false,
            growth_left: u64::MAX,
            script_bytes: u64::MAX,
            observer: None,
            answers: None,
            may_be_killed: false,
            step_budget: None,
        }
    }
}

impl Fixture {
    /// Calls `run` with a step budget for scripts, and also returns the steps of the last one.
    pub(super) fn counting<R>(&mut self, steps: u64, run: impl FnOnce(&mut Self) -> R) -> (R, u64) {
        self.step_budget = Some(StepBudget::new(steps));
        let result = run(self);
        let budget = self.step_budget.take();
        (result, budget.map_or(0, |it| it.spent_steps()))
    }

    /// Calls `run` with a step budget for scripts; `None` if its reply says that one exceeded it.
    pub(super) fn within<R: std::fmt::Debug>(
        &mut self,
        steps: u64,
        run: impl FnOnce(&mut Self) -> R,
    ) -> Option<R> {
        let exceeded = super::CommandError::StepBudget.to_string();
        Some(self.counting(steps, run).0).filter(|reply| !format!("{reply:?}").contains(&exceeded))
    }
}

/// Runs a command line, quoted as for redis-cli, and formats its reply.
pub(super) fn run(fixture: &mut Fixture, line: &str) -> String {
    show(&run_raw(fixture, line))
}

/// Splits a command line into its arguments.
pub(crate) fn with_args<T>(line: &str, with: impl FnOnce(Args<'_>) -> T) -> T {
    let mut buf = format!("{line}\r\n").into_bytes();
    let mut requests = Requests::default();
    Parser::default()
        .parse(&mut buf, &Limits::default(), 1, &mut requests)
        .expect("test commands are well-formed");
    with(requests.args(0, &buf))
}

/// Runs a command line and returns the bytes of its reply.
pub(super) fn run_raw(fixture: &mut Fixture, line: &str) -> Vec<u8> {
    with_args(line, |args| {
        let mut reply = Vec::new();
        let mut out = Encoder::new(&mut reply, fixture.protocol);
        let from = fixture.counters.key_changes.len();
        let found = lookup_logged(args);
        let before = found
            .as_ref()
            .map(|it| snapshots(fixture, it, args))
            .unwrap_or_default();
        let outcome =
            (found.clone()).and_then(|command| execute(fixture, &command, args, &mut out));
        if let Ok(command) = found {
            super::events::name(&command, args, &fixture.counters.key_changes, from);
            for (old, new) in before.iter().zip(snapshots(fixture, &command, args)) {
                assert!(
                    old.revision != new.revision || old.record == new.record,
                    "{line} changes a key, but not its revision"
                );
            }
        }
        if let Err(error) = outcome {
            reply.clear();
            Encoder::new(&mut reply, fixture.protocol).error(&error.to_string());
        }
        fixture.keyspace.check_invariants();
        reply
    })
}

/// A key at one moment, for checking that every command raises the revisions of what it changes.
struct KeySnapshot {
    revision: u64,
    /// Empty if the key is absent. Of a large value, only the beginning.
    record: Vec<u8>,
}

fn put_beginning(entry: &bailiwick_keyspace::Entry, database: usize, record: &mut Vec<u8>) {
    const BYTES: usize = 1024;
    let value = entry.value();
    let Some(elements) = value.elements() else {
        put_record_within(entry, (database, Stamp::default()), BYTES, record);
        return;
    };
    put_head(entry, database, Stamp::default(), record);
    for from in (0..elements.pieces()).step_by(elements.pieces_at_once()) {
        if record.len() > BYTES {
            return;
        }
        put_chunk(elements, from, &mut Vec::new(), record);
    }
    assert!(elements.least_bytes() <= record.len());
}

fn snapshots(fixture: &Fixture, command: &Command, args: Args<'_>) -> Vec<KeySnapshot> {
    let (keyspace, database, now_ms) = (&fixture.keyspace, fixture.database, fixture.now_ms);
    if fixture.level < Level::V8 || !command.is_write() {
        return Vec::new();
    }
    let snapshot = |key| {
        let mut record = Vec::new();
        if let Some(entry) = keyspace.get(database, key, now_ms) {
            put_beginning(entry, database, &mut record);
        }
        KeySnapshot {
            revision: keyspace.revision(database, key, now_ms),
            record,
        }
    };
    command
        .keys
        .indexes(args)
        .filter_map(|at| args.get(at))
        .map(snapshot)
        .collect()
}

/// Runs a command on the keyspace.
pub(super) fn execute(
    fixture: &mut Fixture,
    command: &Command,
    args: Args<'_>,
    out: &mut Encoder<'_>,
) -> Outcome {
    let clock = AccessClock::new(Default::default(), fixture.now_ms, 1);
    let script = &ScriptInput {
        observer: fixture.observer.as_deref(),
        may_be_killed: fixture.may_be_killed,
        memory_bytes: fixture.script_bytes,
        step_budget: fixture.step_budget.as_ref(),
        answers: (fixture.answers.as_ref()).map(|answers| GivenAnswers {
            answers,
            may_ask: true,
        }),
        ..ScriptInput::NONE
    };
    match command.handler {
        Handler::Read(handler) => {
            let context = ReadContext {
                keyspace: &fixture.keyspace,
                authority: &fixture.authority,
                scripts: &fixture.scripts,
                waiters: &fixture.waiters,
                database: fixture.database,
                now_ms: fixture.now_ms,
                level: fixture.level,
                clock: &clock,
                touch: true,
                counters: &fixture.counters,
                may_wait: false,
                is_scripted: false,
                script,
                chance: None,
                detached: &[],
                copies: None,
            };
            handler(&context, args, out)
        }
        Handler::Write(handler) => {
            let mut context = WriteContext {
                keyspace: &mut fixture.keyspace,
                authority: &mut fixture.authority,
                upstream: &mut fixture.upstream,
                scripts: &mut fixture.scripts,
                users: &mut fixture.users,
                settings: &mut fixture.settings,
                nodes: &mut fixture.nodes,
                database: fixture.database,
                now_ms: fixture.now_ms,
                level: fixture.level,
                random: fixture.random,
                clock: &clock,
                counters: &fixture.counters,
                waiters: &mut fixture.waiters,
                may_wait: false,
                is_scripted: false,
                script,
                is_proxied: false,
                lacks_memory: fixture.lacks_memory,
                growth_left: &mut fixture.growth_left,
                is_tiered: false,
            };
            let outcome =
                super::WriteCaller::Wrapper.run(&mut context, command, handler, args, out);
            fixture.random = context.random;
            outcome
        }
        Handler::Node(_) | Handler::Container => panic!("no keyspace command: {}", command.name),
    }
}

/// Runs several lines and compares each reply with the expected output of [`show`].
pub(super) fn check(fixture: &mut Fixture, script: &[(&str, &str)]) {
    for (line, expected) in script {
        assert_eq!(run(fixture, line), *expected, "{line}");
    }
}

/// Formats a reply in one line: bulk strings in quotes, integers bare, null as `nil`, errors with
/// `-`, simple strings with `+`, aggregates in brackets (`{}` maps, `~[]` sets), RESP3's other
/// scalars with their type byte.
pub(crate) fn show(reply: &[u8]) -> String {
    let mut at = 0;
    let shown = show_from(reply, &mut at);
    assert_eq!(
        at,
        reply.len(),
        "more than one reply: {}",
        reply.escape_ascii()
    );
    shown
}

fn show_from(reply: &[u8], at: &mut usize) -> String {
    let len = reply[*at..]
        .windows(2)
        .position(|pair| pair == b"\r\n")
        .expect("a line end");
    let line = std::str::from_utf8(&reply[*at..*at + len]).expect("a header is text");
    let (kind, text) = line.split_at(1);
    *at += len + 2;
    let mut list = |count: usize| {
        (0..count)
            .map(|_| show_from(reply, at))
            .collect::<Vec<_>>()
            .join(" ")
    };
    let number = || text.parse::<usize>().expect("a length");
    match kind {
        _ if text == "-1" && kind != ":" => "nil".to_owned(),
        "_" => "nil".to_owned(),
        ":" => text.to_owned(),
        "*" => format!("[{}]", list(number())),
        "~" => format!("~[{}]", list(number())),
        "%" => format!("{{{}}}", list(2 * number())),
        "$" | "=" => {
            let bytes = &reply[*at..*at + number()];
            *at += bytes.len() + 2;
            format!("\"{}\"", bytes.escape_ascii())
        }
        _ => line.to_owned(),
    }
}
