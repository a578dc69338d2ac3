//! What batches answer, what they return, and what they cost.

use bailiwick_authority::authority::NotServed;
use bailiwick_authority::transactions::PartReport;
use bailiwick_frame::Encoder;
use bailiwick_group::proposal::Unserved;

use super::*;

const HERE: GroupId = GroupId(1);
const NEAR: GroupId = GroupId(2);

/// What a group does instead of running a command.
#[derive(Debug)]
enum Mishap {
    Hangs,
    Reports(PartReport<'static>),
    Refuses(NotServed),
    Fails(CommandError),
}

/// Groups of which one has a mishap with the first commands of some kind. Pauses end at once.
struct TroubledGroups {
    inner: InstantGroups,
    target: (GroupId, &'static str),
    mishap: Mishap,
    times: Cell<u32>,
}

impl TroubledGroups {
    fn new(target: (GroupId, &'static str), mishap: Mishap, times: u32) -> Self {
        Self {
            inner: InstantGroups::new(),
            target,
            mishap,
            times: Cell::new(times),
        }
    }

    fn has_locks(&self) -> bool {
        let states = self.inner.states.borrow();
        states
            .iter()
            .any(|it| it.authority.transactions.has_locks())
    }
}

impl GroupAccess for TroubledGroups {
    type Sent = <InstantGroups as GroupAccess>::Sent;

    fn send(&self, group: GroupId, words: &RequestBuf) -> Self::Sent {
        let is_meant =
            group == self.target.0 && words.get(0).arg(0).starts_with(self.target.1.as_bytes());
        if !is_meant || self.times.get() == 0 {
            return self.inner.send(group, words);
        }
        self.times.set(self.times.get() - 1);
        let mut outcome = ProposalOutcome::default();
        let mut out = Encoder::new(&mut outcome.replies, Protocol::Resp2);
        match &self.mishap {
            Mishap::Hangs => return Box::pin(std::future::pending()),
            Mishap::Reports(report) => {
                out.array(1);
                out.bulk(&report.encode());
            }
            Mishap::Refuses(not_served) => outcome.unserved.push(Unserved {
                item: 0,
                reply: 0..0,
                not_served: not_served.clone(),
            }),
            Mishap::Fails(error) => out.error(&error.to_string()),
        }
        Box::pin(std::future::ready(outcome))
    }

    fn level(&self) -> Level {
        Level::CURRENT
    }

    fn routes(&self) -> Option<Routes> {
        self.inner.routes()
    }

    async fn rehearse(&self, rehearsal: Rehearsal) -> (Rehearsal, Progress) {
        self.inner.rehearse(rehearsal).await
    }

    fn distance(&self, group: GroupId) -> Distance {
        self.inner.distance(group)
    }

    fn hints(&self) -> &ScriptHints {
        self.inner.hints()
    }

    fn uses(&self, optimization: Optimization) -> bool {
        // A mishap leaves no lock that such a check could find.
        optimization != Optimization::RivalChecks
    }

    async fn take_census(
        &self,
        _: &ProposalRequest,
        _: &Cell<bool>,
    ) -> Result<Census, CommandError> {
        unreachable!("no item is about all keys")
    }

    fn next_id(&self) -> TransactionId {
        self.inner.next_id()
    }

    async fn line_up(&self, keys: &[&[u8]]) -> Priority {
        self.inner.line_up(keys).await
    }

    fn is_late(&self) -> bool {
        false
    }

    async fn pause(&self, _: Duration) {}

    async fn supply_script(&self, _: GroupId, _: &[u8]) {}
}

/// The commands are separated by "; ".
fn pipeline(lines: &str) -> Box<Proposal> {
    let mut proposal = Proposal::new(Arc::default(), 0);
    let request = &mut proposal.request;
    for (at, line) in lines.split("; ").enumerate() {
        request
            .requests
            .push(&mut request.buffer, line.split(' ').map(str::as_bytes));
        let command = lookup_logged(request.args(at)).unwrap();
        request.items.push(Item::Command {
            request: at,
            database: 0,
            command,
        });
    }
    proposal
}

/// Returns the outcomes and the silent groups.
pub(super) fn run_pipelines<const N: usize>(
    groups: &impl GroupAccess,
    pipelines: [&str; N],
) -> ([ProposalOutcome; N], Vec<GroupId>) {
    let mut proposals = pipelines.map(pipeline);
    let ended = run_batch(groups, &mut proposals);
    if let Some(releases) = ended.releases {
        let pending = std::cell::Cell::new(releases.participants().count());
        finish(releases.finish(groups, |_| pending.update(|it| it - 1)));
        assert_eq!(pending.get(), 0);
    }
    (proposals.map(|it| it.outcome), ended.silent)
}

#[test]
fn a_batch_replies_like_its_items_in_turn() {
    for middle in [
        "GET near:a",
        "RENAME near:a here:c",
        "EVAL return(redis.call('incr','near:a')) 1 here:b",
    ] {
        let pipelines = [
            "GET near:a; MSET near:a 1 here:b 2 near:a 3 near:d 4; LPUSH near:a v; GET near:old",
            middle,
            "INCR near:a; MGET near:d here:c near:old here:b near:a; DEL here:b near:d; GET here:b",
        ];
        let (batched, serial) = (InstantGroups::new(), InstantGroups::new());
        let compare = |line| assert_eq!(batched.cost(line).0, serial.cost(line).0);
        compare("SET near:old 7");
        for (outcome, lines) in run_pipelines(&batched, pipelines).0.iter().zip(pipelines) {
            let expected = String::from_iter(lines.split("; ").map(|it| serial.cost(it).0));
            let replies = String::from_utf8_lossy(&outcome.replies);
            assert_eq!(replies.replace("\r\n", "|"), expected, "{middle}");
        }
        compare("MGET near:a here:b here:c near:d near:old");
    }
}

#[test]
fn a_hundred_writes_in_two_far_groups_take_two_round_trips() {
    let groups = InstantGroups::new();
    let mut proposals = [pipeline(&["INCR x:n; INCR y:n"; 50].join("; "))];
    run_batch(&groups, &mut proposals);
    assert_eq!(proposals[0].outcome.answered, 100);
    assert_eq!((groups.now.get(), groups.entries.get()), (2, 3));
}

#[test]
fn a_setback_returns_only_the_items_that_it_concerns() {
    use Mishap::{Fails, Hangs, Refuses, Reports};
    use PartReport::{Aborted, Conflict, Excluded, Missing, TooLarge};

    let (prepare, decide, key) = ((NEAR, "_PREPARE"), (HERE, "_DECIDE"), &b"near:b"[..]);
    let held = NotServed::Held {
        prefix: key.to_vec(),
    };
    let gone = |group| NotServed::Gone {
        prefix: key.to_vec(),
        group,
        epoch: 9,
    };
    let too_large = CommandError::text("ERR the request is too large for the log");
    let asks = NotServed::Asks {
        question: Vec::new(),
    };
    for (target, mishap, times, answered) in [
        (prepare, Reports(Excluded(vec![key])), 1, [1, 1, 1]),
        (
            decide,
            Reports(Excluded(vec![b"here:unnamed"])),
            1,
            [3, 1, 0],
        ),
        (prepare, Reports(Conflict(key)), 2, [3, 1, 1]),
        (prepare, Reports(Conflict(key)), 3, [1, 1, 1]),
        (prepare, Hangs, 1, [1, 0, 1]),
        ((HERE, "_PEEK"), Hangs, 1, [0, 1, 0]),
        (prepare, Fails(CommandError::UNCERTAIN), 1, [1, 0, 1]),
        (decide, Fails(CommandError::OUT_OF_MEMORY), 1, [0, 1, 0]),
        (decide, Fails(CommandError::text("TRYAGAIN")), 1, [0, 1, 0]),
        (decide, Fails(CommandError::text("IOERR")), 1, [0, 1, 0]),
        (decide, Fails(too_large), 1, [0, 1, 0]),
        (prepare, Refuses(held), 1, [1, 1, 1]),
        (prepare, Refuses(gone(Some(NEAR))), 1, [3, 1, 1]),
        (prepare, Refuses(gone(Some(GroupId(3)))), 1, [1, 1, 1]),
        (prepare, Refuses(gone(None)), 1, [1, 1, 1]),
        (decide, Reports(Missing(vec![b"near:found"])), 1, [3, 1, 1]),
        (decide, Reports(Missing(vec![b"x:found"])), 1, [3, 1, 0]),
        (decide, Refuses(asks), 1, [3, 1, 0]),
        (prepare, Reports(TooLarge), 1, [3, 1, 0]),
        (decide, Reports(Aborted), 1, [3, 1, 1]),
        (decide, Reports(Aborted), 16, [0, 0, 0]),
    ] {
        let groups = TroubledGroups::new(target, mishap, times);
        let case = format!("{target:?} {:?} {times}", groups.mishap);
        let (outcomes, silent) = run_pipelines(
            &groups,
            [
                "INCR here:a; INCR near:b; INCR here:c",
                "INCR near:d",
                "EVAL return(redis.call('incr',KEYS[1])) 1 here:e",
            ],
        );
        for (outcome, count) in outcomes.iter().zip(answered) {
            assert_eq!(outcome.answered, count, "{case}");
            assert_eq!(outcome.replies, b":1\r\n".repeat(count), "{case}");
        }
        let hung = matches!(groups.mishap, Hangs).then_some(target.0);
        assert_eq!(silent, hung.as_slice(), "{case}");
        let written = groups
            .inner
            .cost("DEL here:a near:b here:c near:d here:e")
            .0;
        assert_eq!(
            written,
            format!(":{}|", answered.iter().sum::<usize>()),
            "{case}"
        );
    }
}

#[test]
fn an_unknown_decision_returns_and_aborts_nothing() {
    let groups = TroubledGroups::new((HERE, "_DECIDE"), Mishap::Fails(CommandError::UNCERTAIN), 1);
    let (outcomes, _) = run_pipelines(&groups, ["INCR near:a; INCR here:n", "INCR here:n"]);
    for (outcome, count) in outcomes.iter().zip([2, 1]) {
        assert!(outcome.is_uncertain);
        assert_eq!((outcome.answered, outcome.failures.len()), (count, count));
    }
    assert_eq!(outcomes[1].involved, [HERE]);
    assert!(groups.has_locks());
}

#[test]
fn an_item_that_does_not_fit_ends_the_prefix_and_leaves_its_class_alone() {
    let large = format!("SET z:k {}", "v".repeat(1 << 20));
    for unfit in [
        "DBSIZE",
        "EVAL return(1) 0",
        "XREAD STREAMS z:k here:k 0 0",
        &large,
    ] {
        let proposal = pipeline(&format!("MSET y:k 1 x:k 1; {unfit}; GET here:k"));
        let fit = fit(&InstantGroups::new(), &proposal.request);
        assert_eq!((fit.items, fit.steps, fit.scripts), (1, 1, 0));
        assert_eq!(fit.class.far, [GroupId(3), GroupId(4)]);
        assert!(!fit.class.is_central);
    }
}

#[test]
fn near_proposals_join_the_lane_of_scripts_only_while_their_keys_are_disputed() {
    let (groups, lanes) = (InstantGroups::new(), crate::Lanes::default());
    let lane_at = |line: &str, now_ms| {
        let (request, now) = (&pipeline(line).request, Duration::from_millis(now_ms));
        let is_disputed = || lanes.disputes.concern(request, now);
        fit(&groups, request).class.of_lane(is_disputed)
    };
    let scripts = lane_at("EVAL return(1) 2 here:jobs near:waiting", 0);
    let keys = ["near:active", "x:active"].map(|it| it.as_bytes().into());
    lanes.disputes.note(&keys.into(), Duration::ZERO);
    for (line, joins) in [
        ("LMOVE here:waiting near:active LEFT RIGHT", true),
        ("SET here:k 1; LREM near:active 0 1", true),
        ("LMOVE here:waiting near:other LEFT RIGHT", false),
        ("MSET here:k 1 near:k 1", false),
    ] {
        assert_eq!(lane_at(line, 29_999) == scripts, joins, "{line}");
        assert_ne!(lane_at(line, 30_000), scripts, "{line}");
    }
    assert!(!lane_at("DEL here:k x:active", 0).is_central);
}

#[test]
fn long_replies_return_their_items_before_the_decision() {
    let hot = ["INCR here:n"; 20].join("; ");
    for (key, reads, answered) in [("here:v", 2, 3), ("here:v", 9, 0), ("near:v", 17, 0)] {
        let groups = InstantGroups::new();
        groups.cost(&format!("SET {key} {}", "v".repeat(1 << 20)));
        let long = format!("GET {key}; ").repeat(reads) + "INCR near:n";
        let (outcomes, _) = run_pipelines(&groups, [&long, &hot]);
        assert_eq!(outcomes.map(|it| it.answered), [answered, 20], "{key}");
        let written = groups.cost("DEL near:n").0;
        assert_eq!(written, format!(":{}|", answered.min(1)), "{key}");
    }
}

#[test]
fn pops_of_many_bytes_are_returned_before_they_take_anything() {
    let fill = format!(" {}", "v".repeat(1 << 19)).repeat(40);
    for (pop, answered) in [
        ("LMPOP 2 near:none here:l LEFT", 1),
        ("LMPOP 2 near:none here:l LEFT COUNT 10", 0),
        ("RPOP here:l 10", 0),
    ] {
        let groups = InstantGroups::new();
        groups.cost(&format!("RPUSH here:l{fill}"));
        let (outcomes, _) = run_pipelines(&groups, [pop; 4]);
        assert_eq!(outcomes.map(|it| it.answered), [answered; 4], "{pop}");
        assert_eq!(
            groups.cost("LLEN here:l").0,
            format!(":{}|", 40 - 4 * answered)
        );
    }

    // One of the lists is called, so the decider's estimate misses its elements.
    let groups = InstantGroups::new();
    for key in ["here:l", "near:l"] {
        groups.cost(&format!("RPUSH {key}{fill}"));
    }
    let (outcomes, _) = run_pipelines(&groups, ["LMPOP 2 near:l here:l LEFT"; 20]);
    assert_eq!(outcomes.map(|it| it.answered), [0; 20]);
    assert_eq!(groups.cost("LLEN near:l").0, ":40|");
}

#[test]
fn near_keys_are_locked_only_after_the_far_groups_have_answered() {
    let lines = "INCR x:n; INCR here:n; INCR near:n";
    let groups = InstantGroups::new();
    run_batch(&groups, &mut [pipeline(lines)]);
    assert_eq!(groups.now.get(), 1);

    let far = GroupId(3);
    let groups = TroubledGroups::new((far, "_PREPARE"), Mishap::Hangs, 1);
    assert_eq!(run_pipelines(&groups, [lines]).1, [far]);
    let near = &groups.inner.states.borrow()[1];
    assert_eq!(near.authority.transactions.lock_changes(), 0);
}

#[test]
fn a_batch_waits_its_turn_for_a_key_of_several_items() {
    for (conflicts, answered) in [(63, 3), (64, 2)] {
        let mishap = Mishap::Reports(PartReport::Conflict(b"near:n"));
        let groups = TroubledGroups::new((NEAR, "_PREPARE"), mishap, conflicts);
        let (outcomes, _) = run_pipelines(&groups, ["INCR here:n; INCR here:n; INCR near:n"; 2]);
        assert_eq!(outcomes.map(|it| it.answered), [answered; 2]);
    }
}

#[test]
fn a_read_whose_snapshots_fail_is_left_to_a_batch() {
    let (line, key) = ("MGET here:k near:k", b"near:k".to_vec());
    // Three conflicts end the snapshots, and the batch outlasts the others.
    let groups = TroubledGroups::new((NEAR, "_P"), Mishap::Refuses(NotServed::Locked { key }), 30);
    let mut proposal = pipeline(line);
    run_lone(&groups, &mut proposal, None);
    assert_eq!((proposal.outcome.answered, groups.times.get()), (0, 27));
    let ([outcome], _) = run_pipelines(&groups, [line]);
    assert_eq!(outcome.replies, b"*2\r\n$-1\r\n$-1\r\n");
    assert!(!groups.has_locks());
}

#[test]
fn a_waiter_returns_only_pipelines_of_level_8_that_could_depend_on_it() {
    let script = "EVAL return(redis.call('rpush','here:q',1)) 2 near:k here:q";
    let scripts = format!("{script}; {script}");
    for (waiting, first, second, answered) in [
        ("BLPOP here:q", "RPUSH here:q a", "RPUSH here:q b", [1, 1]),
        ("BLPOP here:q", script, script, [1, 1]),
        (
            "BLPOP here:q",
            "RPUSH here:q a; DEL here:q",
            "INCR near:m",
            [0, 1],
        ),
        ("BLPOP here:q", &scripts, "INCR near:m", [0, 1]),
        (
            "BRPOPLPUSH here:q here:r",
            "RPUSH here:q a",
            "RPUSH here:q b",
            [1, 1],
        ),
        (
            "BRPOPLPUSH here:q here:r",
            "RPUSH here:q a; DEL here:r",
            "INCR near:m",
            [0, 1],
        ),
    ] {
        let whole = [first.split("; ").count(), 1];
        for (level, answered) in [(Level::V8, answered), (Level::V9, whole)] {
            let groups = InstantGroups::at(level);
            let block = format!("_BLOCK 1 1 1 2 0 {waiting} 0");
            finish(groups.send(HERE, &RequestBuf::of(block.split(' ').map(str::as_bytes))));
            let waiters = || groups.states.borrow()[0].waiters.len();
            assert_eq!(waiters(), 1);
            let (outcomes, _) = run_pipelines(&groups, [first, second, "INCR near:n"]);
            assert_eq!(outcomes.map(|it| it.answered)[..2], answered, "{first}");
            assert_eq!(waiters(), usize::from(answered[0] == 0), "{first}");
        }
    }
}

#[test]
fn a_reader_of_a_stream_returns_pipelined_scripts_only_at_level_8_if_it_would_miss_entries() {
    let script = |call: &str| format!("EVAL return(redis.call({call})) 2 here:s near:s");
    let add = script("'xadd',KEYS[N],'*','f','v'");
    let (reader, consumer) = (
        "XREAD BLOCK 0 STREAMS KEY $",
        "XREADGROUP GROUP g c BLOCK 0 STREAMS KEY >",
    );
    for (waiting, second, answered) in [
        (reader, add.clone(), 2),
        (reader, script("'xtrim',KEYS[N],'maxlen',2"), 2),
        (reader, script("'xtrim',KEYS[N],'maxlen',0"), 0),
        (reader, script("'xadd',KEYS[N],'maxlen',1,'*','f','v'"), 0),
        (reader, script("'del',KEYS[N]"), 0),
        (reader, format!("{}; {add}", script("'del',KEYS[N]")), 0),
        (consumer, add.clone(), 0),
    ] {
        // Both streams are large, so one is in the decider and the other is called.
        let whole = 1 + second.split("; ").count();
        for (group, key, level, answered) in [
            (HERE, "here:s", Level::V8, answered),
            (NEAR, "near:s", Level::V8, answered),
            (HERE, "here:s", Level::V9, whole),
            (NEAR, "near:s", Level::V9, whole),
        ] {
            let groups = InstantGroups::at(level);
            for key in ["here:s", "near:s"] {
                groups.cost(&format!("XADD {key} 1 f {}", "v".repeat(5000)));
                groups.cost(&format!("XGROUP CREATE {key} g $"));
                groups.hints.note_large(key.as_bytes());
            }
            let block = format!("_BLOCK 1 1 1 2 0 {}", waiting.replace("KEY", key));
            finish(groups.send(group, &RequestBuf::of(block.split(' ').map(str::as_bytes))));
            let waiters = || groups.states.borrow()[group.0 as usize - 1].waiters.len();
            assert_eq!(waiters(), 1);
            let scripts = format!("{add}; {second}").replace('N', &group.0.to_string());
            let ([outcome], _) = run_pipelines(&groups, [&scripts]);
            assert_eq!(outcome.answered, answered, "{scripts}");
            assert_eq!(waiters(), usize::from(answered == 0), "{scripts}");
        }
    }
}

#[test]
fn a_returned_item_is_retried_if_the_answer_to_its_prepare_is_lost() {
    let groups = TroubledGroups::new(
        (NEAR, "_PREPARE"),
        Mishap::Fails(CommandError::UNCERTAIN),
        2,
    );
    let mut proposal = pipeline("MSET here:a 1 near:b 2");
    let conclusion = run_lone(&groups, &mut proposal, None);
    assert_eq!(proposal.outcome.replies, b"+OK\r\n");
    assert_eq!(conclusion.effort.attempts, 3);
}
