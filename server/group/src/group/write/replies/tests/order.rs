//! Tests that nothing overtakes a request that is not served, that transactions are undone as a whole,
//! and that a decider finds its own keys: for the client's node and for a reader of the log alike.

use crate::proposal::pack_writes;
use bailiwick_authority::authority::NotServed;
use bailiwick_authority::transactions::{PartReport, TransactionId, TransactionPart};
use bailiwick_frame::ReplyRef;
use bailiwick_state_machine::commands::{ANONYMOUS_READER, CallRecording, lookup_logged};
use bailiwick_state_machine::state::{PROXIED, ProxiedReply, decode_replies};

use super::*;

const MEETS_GONE: &str =
    r#"EVAL "redis.call('incr', KEYS[1]) redis.call('get', 'gone:1')" 1 here:n"#;
const MEETS_LOCK: &str = r#"EVAL "redis.call('incr', 'here:n') redis.call('get', 'locked')" 0"#;
const READS_GONE: &str = r#"EVAL_RO "return redis.call('get', 'gone:1')" 0"#;
const NOISY: &str = r#"EVAL "redis.call('publish', 'c', redis.call('incr', 'here:n'))" 0"#;

/// Items; the steps of a transaction are separated by semicolons.
const ITEMS: &[&str] = &[
    "INCR here:n",
    "INCR here:n",
    "APPEND here:1 x",
    "GET here:n",
    "MGET here:n here:1",
    "INCR locked",
    "GET locked",
    "SET held:1 x",
    "DEL here:n gone:1",
    MEETS_GONE,
    MEETS_LOCK,
    NOISY,
    "GET here:1;GET here:n",
    "GET here:1;GET locked",
    "INCR here:n;APPEND here:1 y",
    "INCR here:n;SET locked 1",
    r#"INCR here:n;EVAL "redis.call('del', 'here:1')" 0;EVAL "redis.call('get', 'gone:1')" 0"#,
    r#"INCR here:n;EVAL_RO "return redis.call('get', 'locked')" 0"#,
    r#"INCR here:n;EVAL_RO "return redis.call('get', 'here:n')" 0"#,
    "RPUSH here:l 1;SORT here:l GET gone:*",
    "RPUSH here:l 1;SORT_RO here:l GET here:*",
];

fn words(line: &str) -> RequestBuf {
    let (buffer, requests) = parse(line);
    RequestBuf::of(requests.args(0, &buffer).iter())
}

fn push_command(proposal: &mut Proposal, words: &RequestBuf) {
    let (asked, args) = (&mut proposal.request, words.get(0));
    asked.items.push(Item::Command {
        request: asked.requests.len(),
        database: 0,
        command: lookup_logged(args).expect("known"),
    });
    asked.requests.push(&mut asked.buffer, args.iter());
    asked.note_scripts();
}

/// The proposal of a connection in a cluster.
fn ordered(items: &[&str]) -> Box<Proposal> {
    let mut proposal = Proposal::new(Arc::default(), 0);
    (proposal.request.keeps_order, proposal.request.is_atomic) = (true, true);
    for item in items {
        if !item.contains(';') {
            push_command(&mut proposal, &words(item));
            continue;
        }
        let mut transaction = Transaction {
            multi: Some(0),
            ..Transaction::default()
        };
        for step in item.split(';').map(words) {
            transaction.steps.push(TransactionStep::Command {
                request: transaction.arguments.push(step.get(0).iter()),
                database: 0,
                command: lookup(step.get(0)).expect("known"),
            });
        }
        (proposal.request.items).push(Item::Transaction(Box::new(transaction)));
    }
    proposal.request.note_scripts();
    proposal
}

/// A proposal of a part without loans, with at most one step.
fn part(name: &str, number: u64, key: &str, step: Option<&str>) -> Box<Proposal> {
    let step = step.map(words);
    let step: Vec<_> = step.iter().flat_map(|it| it.get(0).iter()).collect();
    let head = TransactionPart {
        id: TransactionId {
            number,
            ..TransactionId::default()
        },
        steps: Vec::from_iter((!step.is_empty()).then_some((0, step.len()))),
        ..TransactionPart::default()
    };
    let (head, mut proposal) = (head.encode(), Proposal::new(Arc::default(), 0));
    let front = [name.as_bytes(), &head, b"1", key.as_bytes()];
    push_command(
        &mut proposal,
        &RequestBuf::of(front.into_iter().chain(step)),
    );
    proposal
}

/// A group like [`state`], in which the key `locked` is locked.
fn locked_state() -> State {
    let mut state = state(true);
    submit(&mut state, part("_PREPARE", 1, "locked", None));
    assert!(state.authority.transactions.is_locked(b"locked"));
    state
}

/// Counters that record everything.
fn observed() -> Counters {
    let counters = Counters::default();
    counters.key_changes.switch_on();
    counters.calls.prepare(CallRecording {
        clock: || 0,
        shows: true,
        serves_others: false,
    });
    counters
}

/// Runs proposals in one entry, as their node and as a reader of the log, which must agree.
fn run_both(states: &mut [State; 2], proposals: &mut [Box<Proposal>]) -> Counters {
    let ([proposer, reader], counters) = (states, observed());
    let entry = entry_of(proposer, proposals);
    let environment = Environment::new(AccessPolicy::default(), &counters);
    execute(proposer, &entry, proposals, environment);
    replay(reader, &entry);
    proposer.check_invariants();
    let seen = |it: &State| {
        let (scripts, locks) = (&it.scripts, &it.authority.transactions);
        let watches = it.keyspace.watch_counters();
        (content(it), format!("{watches:?} {scripts:?} {locks:?}"))
    };
    assert_eq!(seen(proposer), seen(reader));
    counters
}

fn reasons(proposal: &Proposal) -> Vec<(usize, NotServed)> {
    let unserved = proposal.outcome.unserved.iter();
    unserved
        .map(|it| (it.item, it.not_served.clone()))
        .collect()
}

fn locked() -> NotServed {
    let key = b"locked".to_vec();
    NotServed::Locked { key }
}

fn scattered() -> NotServed {
    let key = b"gone:1".to_vec();
    NotServed::Scattered { key }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn each_pipeline_runs_up_to_its_first_unserved_item(
        clients in prop::collection::vec(
            (any::<bool>(), prop::collection::vec(prop::sample::select(ITEMS), 1..7)),
            1..4,
        ),
    ) {
        let propose = |(logs_reads, items): &(bool, Vec<&str>)| {
            let mut proposal = ordered(items);
            let last = proposal.request.items.iter().rposition(Item::is_write);
            proposal.request.logs_reads_before = last.filter(|_| *logs_reads).unwrap_or(0);
            proposal
        };
        let mut proposals: Vec<_> = clients.iter().map(propose).collect();
        let (mut states, mut single) = ([locked_state(), locked_state()], locked_state());
        run_both(&mut states, &mut proposals);
        for ((logs_reads, items), proposal) in clients.iter().zip(&mut proposals) {
            let first = reasons(proposal).into_iter().next();
            prop_assert_eq!(proposal.hand_back_behind_unserved(), first.as_ref().map(|it| it.0));
            proposal.check_answered();
            let mut replies = Vec::new();
            for item in &items[..proposal.request.items.len()] {
                if first.as_ref().is_some_and(|it| it.1 == NotServed::Postponed)
                    && replies.len() == proposal.outcome.unserved[0].reply.start
                {
                    prop_assert!(!logs_reads);
                    proposal.outcome.replies.truncate(replies.len());
                    break;
                }
                replies.append(&mut submit(&mut single, ordered(&[item])).0.outcome.replies);
            }
            prop_assert_eq!(&proposal.outcome.replies, &replies);
        }
        prop_assert_eq!(content(&states[0]), content(&single));
    }
}

#[test]
fn only_the_rest_of_the_same_client_is_postponed() {
    let mut proposals = [
        ordered(&["INCR a", "INCR locked", "INCR a", "INCR a;INCR a"]),
        ordered(&["INCR a"]),
        ordered(&[MEETS_GONE, "INCR a"]),
        ordered(&["INCR a", "GET a"]),
    ];
    run_both(&mut [locked_state(), locked_state()], &mut proposals);
    let postponed = |item| (item, NotServed::Postponed);
    assert_eq!(
        reasons(&proposals[0]),
        [(1, locked()), postponed(2), postponed(3)]
    );
    assert_eq!(proposals[1].outcome.replies, b":2\r\n");
    assert_eq!(reasons(&proposals[2]), [(0, scattered()), postponed(1)]);
    assert_eq!(proposals[3].outcome.replies, b":3\r\n$1\r\n3\r\n");
}

#[test]
fn a_read_outside_the_log_postpones_writes_only_where_there_are_locks() {
    for (make, count) in [(locked_state as fn() -> State, 1), (|| state(true), 0)] {
        let mut proposals = [ordered(&["GET a", "INCR a"])];
        run_both(&mut [make(), make()], &mut proposals);
        assert_eq!(proposals[0].outcome.unserved.len(), count);
    }
}

#[test]
fn proxied_pipelines_keep_their_order_from_level_7_on() {
    for (level, last) in [
        (Level::V6, ProxiedReply::Done(b":1\r\n")),
        (Level::V7, ProxiedReply::NotServed(NotServed::Postponed)),
    ] {
        let (mut state, mut entry) = (state(true), Vec::new());
        let origin = Origin {
            node: 7 | PROXIED,
            incarnation: 1,
        };
        let mut proposals = [ordered(&["GET held:1", "INCR a"]), ordered(&["INCR b"])];
        proposals[0].request.author = 5;
        let mut writer = EntryWriter::new(&mut entry, EntryHead { level, ..head(2) });
        writer.append_encoded(&pack_writes(&proposals, origin, 1, 0, || level));
        replay(&mut state, &entry);
        let kept = state.origins.reply(origin, 1).expect("they are kept");
        let replies = decode_replies(kept).expect("well formed");
        assert_eq!(replies[1..], [last, ProxiedReply::Done(b":1\r\n")]);
    }
}

#[test]
fn a_transaction_that_meets_an_unserved_key_leaves_no_trace() {
    for (step, reason) in [
        (MEETS_GONE, scattered()),
        (MEETS_LOCK, locked()),
        (READS_GONE, scattered()),
        ("SORT l GET gone:*", scattered()),
    ] {
        let mut states = [locked_state(), locked_state()];
        run_both(&mut states, &mut [ordered(&["RPUSH l 1"])]);
        let before = content(&states[0]);
        let mut proposals = [ordered(&[&format!("RPUSH l 1;INCR l;{NOISY};{step}")])];
        let counters = run_both(&mut states, &mut proposals);
        let expected = format!("+OK\r\n{}-{reason}\r\n", "+QUEUED\r\n".repeat(4));
        assert_eq!(proposals[0].outcome.replies, expected.as_bytes(), "{step}");
        assert_eq!(reasons(&proposals[0]), [(0, reason)]);
        assert_eq!(content(&states[0]), before);
        assert!(proposals[0].outcome.failures.is_empty());
        assert!(counters.key_changes.is_empty() && counters.published.borrow().is_empty());
        assert!(counters.calls.take().is_none() && counters.changes.get() == 0);
    }
}

#[test]
fn a_transaction_that_must_stay_in_its_group_only_waits_for_locks() {
    let mut states = [locked_state(), locked_state()];
    for first in ["INCR a", "GET a"] {
        let reads_lock = READS_GONE.replace("gone:1", "locked");
        let steps = [READS_GONE, &reads_lock].map(|step| format!("{first};{step}"));
        for is_atomic in [false, true] {
            let mut proposals = steps.each_ref().map(|it| ordered(&[it]));
            (proposals.iter_mut()).for_each(|it| it.request.is_atomic = is_atomic);
            run_both(&mut states, &mut proposals);
            let undone = Vec::from_iter(is_atomic.then(|| (0, scattered())));
            assert_eq!(reasons(&proposals[0]), undone);
            assert_eq!(proposals[0].outcome.failures.len(), usize::from(!is_atomic));
            assert_eq!(reasons(&proposals[1]), [(0, locked())]);
        }
    }
    assert_eq!(
        submit(&mut states[0], ordered(&["GET a"]))
            .0
            .outcome
            .replies,
        b"$1\r\n1\r\n"
    );
}

#[test]
fn replicas_agree_on_a_transaction_whose_read_only_script_draws_its_key() {
    let mut states = [state(true), state(true)];
    let draws = r#"EVAL_RO "redis.call('get', math.random(2) == 1 and 'a' or 'gone:1')" 0"#;
    let mut proposals: Vec<_> = (0..64)
        .map(|_| ordered(&[&format!("INCR a;{draws}")]))
        .collect();
    run_both(&mut states, &mut proposals);
    let undone = proposals.iter().filter(|it| it.outcome.is_discarded);
    assert!((1..64).contains(&undone.count()));
}

/// Follows keys that name the next one, and counts its runs.
const CHAIN: &str = r#"EVAL "redis.call('publish', 'c', redis.call('incr', 'runs')) local key = KEYS[1] while key do key = redis.call('get', key) end" 1 k0"#;

/// Decides [`CHAIN`] where this many keys lead to `last`. Returns the keys that are missing.
fn decide_chain(links: usize, last: &str) -> (Vec<String>, Counters) {
    let mut states = [locked_state(), locked_state()];
    let chain: String = (1..links).map(|n| format!(" k{n} k{n}")).collect();
    run_both(
        &mut states,
        &mut [ordered(&[&format!("MSET k0{chain} {last}")])],
    );
    let mut proposals = [part("_DECIDESCRIPT", 2, "k0", Some(CHAIN))];
    let counters = run_both(&mut states, &mut proposals);
    let replies = ReplyRef::elements(&proposals[0].outcome.replies).expect("an array");
    let report = replies.last().and_then(|it| ReplyRef::bulk(it));
    let missing = match report.and_then(PartReport::decode) {
        Some(PartReport::Committed(_)) => Vec::new(),
        Some(PartReport::Missing(keys)) => keys,
        other => panic!("{other:?}"),
    };
    let has_run = content(&states[0]).len() > links;
    assert_eq!(has_run, missing.is_empty());
    let missing = missing.iter().map(|it| it.escape_ascii().to_string());
    (missing.collect(), counters)
}

#[test]
fn a_decider_adds_its_own_keys_and_only_the_last_run_shows() {
    let (missing, counters) = decide_chain(4, "end");
    assert!(missing.is_empty(), "{missing:?}");
    let published = counters.published.borrow();
    assert!(matches!(&published[..], [only] if *only.payload == *b"1"));
    assert_eq!(counters.calls.take().expect("it has called").shown.len(), 7);
}

#[test]
fn a_decider_reports_keys_that_are_foreign_locked_or_too_deep() {
    for last in ["gone:1", "held:1", "locked"] {
        let (missing, counters) = decide_chain(2, last);
        let mut expected = ["k1", "runs", last];
        expected.sort_unstable();
        assert_eq!(missing, expected);
        assert!(counters.published.borrow().is_empty() && counters.calls.take().is_none());
    }
    assert_eq!(decide_chain(20, "end").0.len(), 1 + 8);
}

#[test]
fn the_keys_that_scripts_read_are_in_the_outcome_and_recorded_only_for_clients() {
    let script = r#"EVAL "redis.call('get', 'a') redis.call('incr', 'b')" 0"#;
    let mut proposals = [ANONYMOUS_READER, 5, 0].map(|reader| {
        let mut proposal = proposal_of(&[script, "GET c"]);
        proposal.request.reader = reader;
        proposal
    });
    let counters = run_both(&mut [state(false), state(false)], &mut proposals);
    let keys = || Some([Box::from(&b"a"[..])].into());
    assert_eq!(
        proposals.map(|it| it.outcome.script_reads),
        [keys(), keys(), None]
    );
    assert_eq!(
        counters.calls.take().expect("they have called").read,
        [(5, keys())].into()
    );
}
