use std::sync::Mutex;

use bailiwick_authority::transactions::{KeyWrite, PreparedPart, Verdict, WriteSet};
use bailiwick_keyspace::{AccessClock, Entry, NewValue, Stamp};

use super::*;
use crate::commands::Counters;
use crate::commands::testing::{Fixture, START_MS, run, with_args};
use crate::state::State;

const DECIDER: GroupId = GroupId(0);
const PARTICIPANT: GroupId = GroupId(1);

/// The participant has the keys that begin with `p`. Both groups have the same content.
struct TwoGroups {
    state: Mutex<State>,
    local: &'static [GroupId],
}

impl LocalGroups for TwoGroups {
    fn home(&self, key: &[u8]) -> Option<GroupId> {
        Some(if key.starts_with(b"p") {
            PARTICIPANT
        } else {
            DECIDER
        })
    }

    fn visit(&self, group: GroupId, look: &mut dyn FnMut(GroupView<'_>)) -> bool {
        let is_local = self.local.contains(&group);
        if is_local {
            look(self.state.lock().unwrap().view(START_MS));
        }
        is_local
    }
}

impl TwoGroups {
    /// One for each way in which a node can hold them. All values but `pjob` are large.
    fn all() -> [Self; 3] {
        let ways: [&[GroupId]; 3] = [&[DECIDER, PARTICIPANT], &[DECIDER], &[]];
        ways.map(|local| {
            let (mut fixture, mut state) = (Fixture::default(), State::empty());
            for key in ["pqueue", "pidle"] {
                run(
                    &mut fixture,
                    &format!("RPUSH {key} pjob {}", "x".repeat(5000)),
                );
            }
            for head in ["SET ptext", "XADD pevents * f"] {
                run(&mut fixture, &format!("{head} {}", "x".repeat(5000)));
            }
            run(&mut fixture, "SET pjob body");
            state.keyspace = fixture.keyspace;
            Self {
                state: Mutex::new(state),
                local,
            }
        })
    }

    /// Returns the prediction, and the number of rounds of requests.
    fn predict(
        &self,
        lines: &[&str],
        verdicts: Vec<(GroupId, TransactionId, Vec<u8>)>,
    ) -> (Prediction, usize) {
        let step = |line: &&str| (0, with_args(line, |args| RequestBuf::of(args.iter())));
        let mut rehearsal = Rehearsal::new(RehearsalSetup {
            steps: lines.iter().map(step).collect(),
            max_loan_bytes: usize::MAX,
            level: Level::CURRENT,
            protocol: Protocol::Resp2,
            decider: DECIDER,
            seed: 1,
            priority: Priority::default(),
            policies: None,
            planned_rules: BTreeSet::new(),
            lacks_memory: false,
            pins: BTreeMap::new(),
            homes: [(Key::from(&b"pidle"[..]), PARTICIPANT)].into(),
            moved: BTreeMap::new(),
            child_homes: BTreeMap::new(),
            stops_at_many_keys: false,
            has_met_move: false,
            is_batch: false,
            is_command: false,
            callable: None,
            census: Vec::new(),
            open_prefixes: Vec::new(),
            awaited: BTreeSet::new(),
            large: BTreeSet::new(),
            verdicts,
        });
        for rounds in 0..100 {
            let requests = match rehearsal.run(self, false) {
                Progress::Done(prediction) => return (prediction, rounds),
                Progress::Ask(requests) => requests,
                other => panic!("{other:?}"),
            };
            for (index, (_, request)) in requests.iter().enumerate() {
                let (state, mut reply) = (self.state.lock().unwrap(), Vec::new());
                let (clock, counters) = (AccessClock::default(), Counters::default());
                let ctx = state.read_context(0, START_MS + rounds as i64, &clock, &counters);
                try_calls(
                    &ctx,
                    request.get(0),
                    &mut Encoder::new(&mut reply, Protocol::Resp2),
                )
                .unwrap();
                rehearsal.answered(index, &reply);
            }
        }
        panic!("it does not end");
    }
}

fn shown<W: AsRef<[u8]>>(words: impl IntoIterator<Item = W>) -> String {
    let words = words
        .into_iter()
        .map(|it| it.as_ref().escape_ascii().to_string());
    Vec::from_iter(words).join(" ")
}

fn calls_in(prediction: &Prediction) -> Vec<String> {
    prediction.calls[&PARTICIPANT]
        .calls
        .iter()
        .map(|it| shown(&it.words))
        .collect()
}

#[test]
fn large_keys_are_called_wherever_the_replicas_are() {
    let script = "EVAL \"local id = redis.call('lpop', 'pqueue') \
                  redis.call('rpush', 'pqueue', redis.call('get', id))\" 1 pidle";
    for groups in TwoGroups::all() {
        let (prediction, rounds) = groups.predict(&["SET own 1", script], Vec::new());
        assert_eq!(calls_in(&prediction), ["lpop pqueue", "rpush pqueue body"]);
        assert_eq!(shown(&prediction.calls[&PARTICIPANT].keys), "pidle pqueue");
        assert_eq!(
            Vec::from_iter(prediction.used.iter().map(shown)),
            ["own", "pqueue pjob"]
        );
        assert_eq!(rounds == 0, groups.local.len() == 2);
    }
}

#[test]
fn a_value_is_lent_only_if_it_leaves_its_group() {
    for groups in TwoGroups::all() {
        let (prediction, _) =
            groups.predict(&["RENAME pidle own", "RENAME pqueue pnew"], Vec::new());
        assert_eq!(shown(&prediction.whole), "own pidle");
        assert_eq!(calls_in(&prediction), ["RENAME pqueue pnew"]);
    }
}

#[test]
fn many_renamed_values_do_not_take_a_run_each() {
    let script = "EVAL \"for i = 1, 120 do redis.pcall('rename', 'p' .. i, 'own' .. i) end\" 0";
    for groups in TwoGroups::all() {
        let mut fixture = Fixture::default();
        for number in 1..=120 {
            run(&mut fixture, &format!("SET p{number} {}", "x".repeat(5000)));
        }
        groups.state.lock().unwrap().keyspace = fixture.keyspace;
        let (prediction, rounds) = groups.predict(&[script], Vec::new());
        assert!(prediction.whole.contains(&b"p120"[..]));
        assert!(rounds < 40, "{rounds}");
    }
}

#[test]
fn absent_keys_and_cheap_values_are_lent_however_many_they_are() {
    let script = "EVAL \"for i = 1, 1000 do redis.call('del', 'p' .. i, 'pnone' .. i) end \
                  redis.call('del', 'pwide', 'p1')\" 0";
    for groups in TwoGroups::all() {
        let mut fixture = Fixture::default();
        for number in 1..=1000 {
            run(&mut fixture, &format!("SET p{number} {}", "x".repeat(900)));
        }
        run(&mut fixture, &format!("SET pwide {}", "x".repeat(2000)));
        groups.state.lock().unwrap().keyspace = fixture.keyspace;
        let (prediction, _) = groups.predict(&[script], Vec::new());
        assert_eq!(calls_in(&prediction), ["del pwide"]);
        assert_eq!(prediction.used[0].len(), 2001);
    }
}

#[test]
fn a_long_chain_of_calls_fetches_its_value() {
    let script =
        "EVAL \"local n = 0 for _ = 1, 300 do n = redis.call('rpush', 'pqueue', n) end\" 0";
    for groups in TwoGroups::all() {
        let (prediction, rounds) = groups.predict(&[script], Vec::new());
        assert_eq!(calls_in(&prediction)[299], "rpush pqueue 301");
        assert!(rounds < 10, "{rounds}");
    }
}

#[test]
fn prepared_writes_and_unreleased_verdicts_are_seen() {
    let changes = |key: &[u8], value: &[u8]| {
        let entry = Some(Entry::new(
            key,
            NewValue::String(value),
            None,
            Stamp::default(),
        ));
        WriteSet {
            writes: vec![KeyWrite {
                database: 0,
                key: key.into(),
                entry,
            }],
            ..WriteSet::default()
        }
    };
    let script =
        "EVAL \"redis.call('rpush', 'pqueue', unpack(redis.call('mget', 'pjob', 'pid')))\" 0";
    for groups in TwoGroups::all() {
        let part = PreparedPart {
            priority: Priority {
                since_us: 1,
                ..Priority::default()
            },
            decider: DECIDER,
            since_ms: START_MS,
            due_ms: START_MS,
            keys: vec!["pjob".into(), "pid".into()],
            is_whole_group: false,
            is_disowned: false,
            writes: changes(b"pjob", b"kept"),
            memory_bytes: 0,
        };
        let id = TransactionId::default();
        groups
            .state
            .lock()
            .unwrap()
            .authority
            .transactions
            .lock(id, part);
        let verdict = Verdict::Commit(&changes(b"pid", b"lent").encode(100).unwrap()).encode();
        let (prediction, _) = groups.predict(&[script], vec![(PARTICIPANT, id, verdict)]);
        assert_eq!(calls_in(&prediction), ["rpush pqueue kept lent"]);
    }
}

#[test]
fn replies_that_a_script_ignores_may_change_in_every_round() {
    let script = "EVAL \"redis.call('xadd', 'pevents', '*', 'f', 'v') local n = 5000 \
                  for _ = 1, 6 do n = redis.call('setrange', 'ptext', n, 'x') end\" 0";
    for groups in TwoGroups::all() {
        let (prediction, _) = groups.predict(&[script], Vec::new());
        assert_eq!(calls_in(&prediction)[6], "setrange ptext 5005 x");
    }
}
