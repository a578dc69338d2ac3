//! Feeds, as whole log entries write them.

use std::collections::BTreeSet;

use bailiwick_authority::policy::PolicyChange;
use bailiwick_authority::transactions::{
    BatchMarks, CallingItem, PartItems, PartReport, TransactionId, TransactionPart, Verdict,
    WriteSet,
};
use bailiwick_frame::{Protocol, RequestBuf};
use bailiwick_ids::{GroupId, Level};
use bailiwick_keyspace::stream::Stream;
use bailiwick_keyspace::{AccessClock, AccessPolicy, Aggregate, ClockOffset, StreamId, ValueRef};
use proptest::prelude::*;

use crate::commands::testing::{show, with_args};
use crate::commands::{Counters, ScriptInput};
use crate::state::testing::restored;
use crate::state::{
    Applier, EntryHead, EntryWriter, Executor, Origin, ProposalWriter, State, execute_single,
};

/// A group whose keys under `d:` have the stream `log`.
struct FedGroup {
    state: State,
    time_ms: i64,
    /// The last entry that [`FedGroup::news`] has returned.
    seen: StreamId,
}

fn stream_in(state: &State) -> Option<&Stream> {
    match state.keyspace.entry(0, b"log")?.value() {
        ValueRef::Object(object) => Stream::of(object),
        _ => None,
    }
}

impl FedGroup {
    fn new(options: &str) -> Self {
        let mut group = Self {
            state: State::empty(),
            time_ms: 1000,
            seen: StreamId::MIN,
        };
        group.apply(|it| it.genesis(2, 9, GroupId(0)));
        group.rule("d:", &format!("FEED log {options}"));
        assert_eq!(group.news("event"), "start");
        group
    }

    fn head(&self) -> EntryHead {
        EntryHead {
            level: Level::CURRENT,
            time_ms: self.time_ms,
            seed: 5,
        }
    }

    /// Applies an entry, and returns its replies. A replica that comes from a checkpoint and has
    /// subscribers has to get the same stream.
    fn apply(&mut self, fill: impl Fn(&mut ProposalWriter<'_>)) -> Vec<u8> {
        let (mut other, head, index) = (
            restored(&self.state),
            self.head(),
            self.state.applied.next(),
        );
        let (mut entry, counters) = (Vec::new(), Counters::default());
        let mut writer = EntryWriter::new(&mut entry, head);
        let mut proposal = writer.proposal(Origin::default(), index.0, index.0 - 1);
        fill(&mut proposal);
        proposal.finish();
        counters.key_changes.switch_on();
        Executor::default()
            .replay(
                &mut other,
                index,
                &entry,
                AccessPolicy::default(),
                &counters,
            )
            .unwrap();
        let (_, replies) = execute_single(
            &mut self.state,
            head,
            ScriptInput::NONE,
            Protocol::Resp2,
            fill,
        );
        self.state.check_invariants();
        assert_eq!(stream_in(&self.state), stream_in(&other));
        replies
    }

    fn words(&mut self, words: &[&[u8]]) -> String {
        let request = RequestBuf::of(words.iter().copied());
        show(&self.apply(|it| it.command(0, request.get(0))))
    }

    fn call(&mut self, line: &str) -> String {
        show(&self.run(&[line]))
    }

    fn run(&mut self, lines: &[&str]) -> Vec<u8> {
        self.apply(|it| {
            lines
                .iter()
                .for_each(|line| with_args(line, |args| it.command(0, args)))
        })
    }

    fn multi(&mut self, lines: &[&str]) {
        self.apply(|it| {
            it.transaction(&[], lines.len());
            for line in lines {
                with_args(line, |args| it.transaction_command(0, args));
            }
        });
    }

    fn rule(&mut self, prefix: &str, options: &str) {
        let words = Vec::from_iter(options.split_whitespace().map(str::as_bytes));
        let change = PolicyChange::parse(&words, &|_| false).unwrap();
        let next = self
            .state
            .authority
            .policies()
            .with(prefix.as_bytes(), &change)
            .unwrap();
        let version = (next.version() + 1).to_string();
        assert_eq!(
            self.words(&[b"_COPYPOLICIES", version.as_bytes(), &next.table().content]),
            "+OK"
        );
    }

    /// Sends the part of a batch in which each line is an item, with its key behind the command's name.
    /// The second item has a name.
    fn batch(&mut self, command: &str, lines: &[&str], is_itemized: bool) -> String {
        let steps = Vec::from_iter(lines.iter().map(|it| Vec::from_iter(it.split(' '))));
        let keys = BTreeSet::from_iter(steps.iter().map(|it| it[1]));
        let mut names = vec![None; lines.len()];
        names[1] = TransactionId::parse(b"7-7-7");
        let step_marks = vec![BatchMarks::ENDS_ITEM; steps.len()];
        let key_marks = vec![BatchMarks::COPIED; keys.len()];
        let part = TransactionPart {
            decider: 9,
            patience_ms: 1000,
            steps: steps.iter().map(|it| (0, it.len())).collect(),
            batch: Some(BatchMarks {
                steps: &step_marks,
                keys: &key_marks,
            }),
            items: is_itemized.then(|| PartItems {
                of_steps: CallingItem::list(0..steps.len(), &names),
                ..PartItems::default()
            }),
            ..TransactionPart::default()
        };
        let (part, count) = (part.encode(), keys.len().to_string());
        let mut words = vec![command.as_bytes(), &part, count.as_bytes()];
        words.extend(keys.into_iter().chain(steps.concat()).map(str::as_bytes));
        self.words(&words)
    }

    /// Commits the prepared part, if there is one.
    fn release(&mut self) {
        let nothing = WriteSet::default().encode(usize::MAX).unwrap();
        self.words(&[b"_RELEASE", b"0-0-0", &Verdict::Commit(&nothing).encode()]);
    }

    /// These fields of the entries since the last call.
    fn news(&mut self, fields: &str) -> String {
        let stream = stream_in(&self.state).unwrap();
        let from = std::mem::replace(&mut self.seen, stream.last_id())
            .next()
            .unwrap();
        let shown = stream.range(from, StreamId::MAX).map(|entry| {
            let value = |name: &str| entry.pairs().find(|it| it.0.to_vec() == name.as_bytes());
            let values = fields.split(' ').filter_map(value);
            Vec::from_iter(values.map(|it| it.1.to_vec().escape_ascii().to_string())).join(" ")
        });
        Vec::from_iter(shown).join(", ")
    }
}

#[test]
fn each_command_transaction_and_script_has_its_bounds() {
    let mut group = FedGroup::new("");
    group.run(&[
        "SET d:a 1",
        "SET d:a 2",
        "SET x 1",
        "SETNX d:a 3",
        "MSET d:a 1 x 2 d:b 2",
    ]);
    assert_eq!(
        group.news("key tx left"),
        "d:a 1001-2 0, d:a 1001-3 0, d:a 1001-4 1, d:b 1001-4 0"
    );
    group.multi(&["INCR d:a", "GET d:none", "RENAME d:b y", "MOVE d:a 1"]);
    assert_eq!(
        group.news("event db left"),
        "incrby 0 3, rename_from 0 2, move_from 0 1, move_to 1 0"
    );
    group.call("EVAL \"redis.call('rpush','d:l',1) redis.call('lpop','d:l')\" 0");
    assert_eq!(group.news("event left"), "rpush 2, lpop 1, del 0");
}

#[test]
fn a_script_that_is_undone_leaves_nothing() {
    let mut group = FedGroup::new("");
    group.run(&["_DELEGATE far: 1", "_FREEZE far: 2 1"]);
    let reply = group.call("EVAL \"redis.call('set','d:a',1) redis.call('get','far:k')\" 1 d:a");
    assert!(reply.starts_with('-'), "{reply}");
    group.call("SETNX d:a 2");
    assert_eq!(group.news("event key left"), "set d:a 0");
}

#[test]
fn expiry_and_eviction_are_changes_and_the_stream_is_not_evicted() {
    let mut group = FedGroup::new("");
    group.run(&[
        "SET d:a 1 PX 5",
        "SET d:b 1 PX 5",
        "HSET d:h f 1 g 2",
        "HPEXPIRE d:h 5 FIELDS 1 f",
    ]);
    assert_eq!(group.news("event"), "set, set, hset, hexpire");
    group.time_ms += 10;
    group.call("INCR d:b");
    group.apply(|it| {
        it.expire(100);
        it.evict(0, b"d:b");
        it.evict(0, b"log");
    });
    assert_eq!(
        group.news("event key"),
        "expired d:b, incrby d:b, expired d:a, hexpired d:h, evicted d:b"
    );
}

#[test]
fn entries_have_unix_times_and_steady_ids() {
    let mut group = FedGroup::new("VALUES");
    group.state.keyspace.clock_offset = ClockOffset(7000);
    group.call("SET d:a 1 PX 50");
    assert_eq!(group.news("expires"), "8050");
    assert_eq!(group.seen.ms, 1001);
    group.call("HSETEX d:h PX 50 FIELDS 2 f v g v");
    group.news("dump");
    group.call("HDEL d:h g");
    let dump = format!("\"{}\"", group.news("dump"));
    assert_eq!(dump, group.call("DUMP d:h"));
}

#[test]
fn the_last_entry_of_a_key_has_its_state_unless_that_is_too_large() {
    let (mut group, large) = (FedGroup::new("VALUES 40"), "x".repeat(41));
    group.multi(&["SET d:a 1", "SET d:a 2 PX 50", &format!("SET d:b {large}")]);
    group.run(&["DEL d:b", &format!("SADD d:s {large}")]);
    assert_eq!(
        group.news("key type value dump expires"),
        "d:a, d:a string 2 1050, d:b string, d:b none, d:s set"
    );
    group.call("HSET d:h f v");
    assert_eq!(
        format!("\"{}\"", group.news("dump")),
        group.call("DUMP d:h")
    );
}

#[test]
fn flushes_and_swaps_leave_the_stream_with_its_groups() {
    let mut group = FedGroup::new("");
    group.run(&[
        "XGROUP CREATE log g $",
        "SET d:a 1",
        "SWAPDB 0 1",
        "SWAPDB 1 1",
        "FLUSHDB",
    ]);
    assert_eq!(
        group.news("event db"),
        "set 0, swapdb 0, swapdb 1, flushdb 0"
    );
    group.multi(&["SET d:a 1", "FLUSHALL", "SET d:b 1"]);
    assert_eq!(
        group.news("event key left"),
        "set d:a 2, flushall 1, set d:b 0"
    );
    assert_eq!(group.state.keyspace.len(), 2);
    assert!(
        group
            .call("XREADGROUP GROUP g c COUNT 1 STREAMS log >")
            .contains("1001-2")
    );
}

#[test]
fn a_reader_is_told_exactly_if_an_entry_is_gone() {
    let mut group = FedGroup::new("MAXLEN ~ 10");
    group.call("XGROUP CREATE log g $");
    group.run(&["INCR d:a"; 250]);
    let first = stream_in(&group.state).unwrap().first_id().seq;
    assert!((100..=242).contains(&first), "{first}");
    let mut is_told = |line: &str| group.call(line).starts_with("-TRIMMED The feed 'log'");
    assert!(is_told(&format!("XREAD STREAMS log 1001-{}", first - 2)));
    assert!(!is_told(&format!("XREAD STREAMS log 1001-{}", first - 1)));
    assert!(!is_told("XREAD STREAMS log 0"));
    assert!(is_told("XREADGROUP GROUP g c STREAMS log >"));
    group.run(&["XGROUP SETID log g $", "XTRIM log MAXLEN 0"]);
    assert_eq!(group.call("XREADGROUP GROUP g c STREAMS log >"), "nil");
    assert!(
        group
            .call("XREAD STREAMS log 1001-250")
            .starts_with("-TRIMMED")
    );
}

#[test]
fn a_stream_that_may_lack_changes_starts_again() {
    let mut group = FedGroup::new("");
    group.run(&["SET log mine", "SET d:a 1"]);
    assert_eq!(group.call("GET log"), "\"mine\"");
    group.time_ms += 1;
    group.run(&["DEL log", "SET d:b 1"]);
    assert_eq!(group.news("event key"), "start, set d:b");
    group.run(&["RENAME log aside", "SET d:c 1", "RENAME aside log"]);
    assert_eq!(group.news("event"), "start");
    group.rule("d:", "FEED log MAXLEN 5");
    group.rule("d:e:", "FEED other");
    group.call("SET d:e:1 1");
    group.rule("d:e:", "FEED NO");
    group.rule("d:", "FEED NO");
    group.call("SET d:a 2");
    assert_eq!(group.news("event"), "start, start, stop");
}

#[test]
fn a_restore_marks_the_feeds_that_it_concerns() {
    let mut group = FedGroup::new("");
    let (clock, counters, head) = (AccessClock::default(), Counters::default(), group.head());
    for (prefix, news) in [("", "restored"), ("d:e:", "restored"), ("e:", "")] {
        let mut applier = Applier::new(&mut group.state, head, &clock, &counters);
        applier
            .write_context(1, &ScriptInput::NONE)
            .note_restored(prefix.as_bytes());
        applier.serve();
        assert_eq!(group.news("event"), news);
    }
}

#[test]
fn a_transaction_that_has_locked_the_stream_loses_no_entry() {
    let mut group = FedGroup::new("");
    let part = TransactionPart {
        decider: 9,
        steps: vec![(0, 5), (0, 3)],
        ..TransactionPart::default()
    };
    let encoded = part.encode();
    let mut words = vec![&b"_PREPARE"[..], &encoded];
    words.extend(
        "2 log d:t XGROUP CREATE log g $ SET d:t 1"
            .split(' ')
            .map(str::as_bytes),
    );
    group.words(&words);
    assert!(group.call("XLEN log").contains("locked"));
    assert_eq!(group.call("SET d:a 1"), "+OK");
    group.release();
    assert_eq!(group.news("key tx"), "d:a 1001-2, d:t 0-0-0");
    assert!(
        group
            .call("XREADGROUP GROUP g c STREAMS log >")
            .contains("d:a")
    );
}

#[test]
fn each_item_of_a_batch_has_its_own_entries() {
    for command in ["_DECIDE", "_PREPARE"] {
        let mut group = FedGroup::new("VALUES");
        let lines = ["SET d:a 1 PX 5", "INCR d:a", "SET x 1", "DEL d:a"];
        group.batch(command, &lines, true);
        group.release();
        assert_eq!(
            group.news("event tx left type expires value"),
            "set 1001-2 0 string 1005 1, incrby 7-7-7 0 string 1005 2, del 1001-4 0 none",
            "{command}"
        );
    }
}

#[test]
fn a_key_that_expired_before_a_batch_is_no_change_of_its_first_item() {
    let mut group = FedGroup::new("VALUES");
    group.call("SET d:old 1 PX 1");
    group.news("event");
    group.time_ms += 2;
    group.batch("_PREPARE", &["SET d:a 1", "SET d:old 2"], true);
    group.release();
    assert_eq!(
        group.news("event key left type"),
        "expired d:old 0 none, set d:a 0 string, set d:old 0 string"
    );
}

#[test]
fn the_rule_at_the_commit_of_a_batch_chooses_the_fields() {
    for (rule, expected) in [("VALUES 1", "string 9, string"), ("", ", ")] {
        let mut group = FedGroup::new("VALUES");
        group.batch("_PREPARE", &["SET d:a 9", "INCR d:a"], true);
        group.rule("d:", &format!("FEED log {rule}"));
        group.release();
        assert_eq!(group.news("type value"), expected);
    }
}

#[test]
fn a_batch_excludes_what_it_cannot_record() {
    let mut group = FedGroup::new("VALUES 1048576");
    let many_copies = ["SETRANGE d:a 1000000 x"; 20];
    for (lines, is_itemized, key) in [
        (&["SET d:a 1", "SET x 1"][..], false, "d:a"),
        (&["SET d:a 1", "XLEN log"], true, "log"),
        (&many_copies, true, "d:a"),
    ] {
        let report = PartReport::Excluded(vec![key.as_bytes()]).encode();
        let expected = format!("[\"{}\"]", report.escape_ascii());
        assert_eq!(group.batch("_PREPARE", lines, is_itemized), expected);
        assert_eq!(group.call("EXISTS d:a"), "0");
    }
}

/// `#` and `%` stand for keys.
const WRITES: [&str; 18] = [
    "SET # 1 PX 3",
    "INCREX #",
    "RENAME # %",
    "COPY # % REPLACE",
    "RPUSH # a b",
    "LMOVE # % LEFT RIGHT",
    "HSET # f 1 g 2",
    "HPEXPIRE # 2 FIELDS 1 f",
    "HSETEX # PX 2 FIELDS 1 g 1",
    "HPERSIST # FIELDS 1 f",
    "SADD # a",
    "SMOVE # % a",
    "SPOP # 5",
    "DEL # %",
    "XADD # MAXLEN 1 * f v",
    "GETEX # PERSIST",
    "SORT # ALPHA STORE %",
    "MSET # 1 % 2",
];

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn every_changed_key_is_named_on_every_replica_alike(
        batches in prop::collection::vec(prop::collection::vec((0..WRITES.len(), 0..3usize, 0..3usize), 1..5), 12),
    ) {
        let (mut group, keys) = (FedGroup::new("VALUES"), ["d:a", "d:b", "x"]);
        let states = |group: &FedGroup| keys.map(|key| {
            let entry = group.state.keyspace.entry(0, key.as_bytes());
            entry.map(|it| (bailiwick_keyspace::rdb::dump(it), it.expires_at_ms()))
        });
        for (number, batch) in batches.iter().enumerate() {
            let line = |it: &(usize, usize, usize)| WRITES[it.0].replace('#', keys[it.1]).replace('%', keys[it.2]);
            let (lines, before) = (Vec::from_iter(batch.iter().map(line)), states(&group));
            let lines = Vec::from_iter(lines.iter().map(String::as_str));
            match number % 4 {
                0 => drop(group.run(&lines)),
                1 => drop(group.apply(|it| it.expire(10))),
                _ => group.multi(&lines),
            }
            let (news, after) = (group.news("key"), states(&group));
            prop_assert!((0..2).all(|at| before[at] == after[at] || news.contains(keys[at])));
            prop_assert!(!news.contains('x'));
            group.time_ms += 2;
        }
    }
}

#[test]
fn a_frozen_stream_gets_its_mark_when_it_is_thawed_even_after_a_checkpoint() {
    let mut group = FedGroup::new("");
    assert_eq!(group.call("_DELEGATE p: 1"), "+OK");
    group.rule("p:", "FEED p:log");
    let digest = group.state.authority.feeds_digest(b"p:");
    assert_eq!(group.call("_FREEZE p: 2 1"), "+OK");
    group.rule("p:", "FEED NO");
    group.rule("d:", "FEED NO");
    group.state = restored(&group.state);
    assert_eq!(group.state.authority.feeds_digest(b"p:"), digest);
    assert_eq!(group.call("_THAW p: 2 1"), "+OK");
    assert_ne!(group.state.authority.feeds_digest(b"p:"), digest);
    assert_eq!(group.call("XRANGE p:log - +").matches("stop").count(), 1);
    assert_eq!(group.news("event"), "stop");
}
