//! Logged writes that meet damage on the only member of a group.

use bailiwick_frame::RequestBuf;
use bailiwick_ids::Level;
use bailiwick_keyspace::AccessPolicy;

use super::{COMMANDS, PAGED_COMMANDS, TieredReplica, random_line, run};
use crate::commands::Counters;
use crate::state::{EntryHead, EntryWriter, Executor, Origin, State, moment_of, with_failures};

/// It writes before and after the command, and ignores its errors.
const SCRIPT: &str =
    "EVAL redis.call('incr','n');redis.pcall(unpack(ARGV));redis.call('incr','m') 0";

/// Those that the comparison of replies lacks, and that read pages in other ways.
const FURTHER_COMMANDS: &[&str] = &[
    "SPOP s 9",
    "SREM s V V V",
    "SRANDMEMBER s 5",
    "SINTERSTORE K s s",
    "SORT l BY nosort LIMIT N 2 STORE K",
    "SORT s ALPHA LIMIT 0 1 GET h*->1 STORE K",
    "HGETDEL h FIELDS 2 V N",
    "HINCRBY h N 1",
    "ZREM z V V V",
    "ZPOPMAX z 9",
    "ZREMRANGEBYRANK z 0 5",
    "LTRIM l 2 -3",
    "RPOP l 4",
    "XAUTOCLAIM x g d 0 0 COUNT 3",
    "JSON.ARRPOP j $ N",
    "JSON.SET j $[N] 1",
];

fn entry_of(state: &State, level: Level, lines: &[String]) -> Vec<u8> {
    let (index, time_ms, mut entry) = (state.applied.next().0, state.time_ms + 1, Vec::new());
    let head = EntryHead {
        level,
        time_ms,
        seed: index,
    };
    let mut writer = EntryWriter::new(&mut entry, head);
    for (node, lines) in (1..).zip(lines.chunks(3)) {
        let origin = Origin {
            node,
            incarnation: 1,
        };
        let mut proposal = writer.proposal(origin, index, index - 1);
        proposal.moment(7);
        for line in lines {
            match line.is_empty() {
                true => proposal.expire(100),
                false => {
                    proposal.command(0, RequestBuf::of(line.split(' ').map(str::as_bytes)).get(0))
                }
            }
        }
        proposal.finish();
    }
    entry
}

fn execute(state: &mut State, entry: &[u8], counters: &Counters) {
    let (index, policy) = (state.applied.next(), AccessPolicy::default());
    (Executor::default().replay(state, index, entry, policy, counters)).unwrap();
}

/// Leaves nothing in memory that can be on disk.
fn restart(replica: &mut TieredReplica) {
    replica.save();
    replica.crash();
    replica.spill_all();
    replica.save();
    replica.crash();
}

#[test]
fn a_replay_without_damage_fails_the_same_writes() {
    let paged = [PAGED_COMMANDS, FURTHER_COMMANDS].concat();
    for (seed, commands, keys) in [(0, COMMANDS, 20), (1, &paged, 2), (2, &paged, 2)] {
        let (mut plain, mut tiered) = (State::empty(), TieredReplica::new());
        let (mut random, mut failed) = (fastrand::Rng::with_seed(seed), 0);
        run(&mut plain, "");
        for _ in 0..2000 {
            let line = random_line(
                &commands[..commands.len().min(PAGED_COMMANDS.len())],
                keys,
                &mut random,
            );
            assert_eq!(tiered.run(&line), run(&mut plain, &line));
        }
        for _ in 0..20 {
            restart(&mut tiered);
            let intact = tiered.files.0.lock().clone();
            (tiered.files.0.lock()).retain(|id, _| *id == 0 || random.bool());
            for _ in 0..10 {
                let lines = Vec::from_iter((0..6).map(|_| {
                    let line = random_line(commands, keys, &mut random);
                    // A swap would part the two counters of the script.
                    match random.bool() && !line.is_empty() && !line.starts_with("SWAPDB") {
                        true => format!("{SCRIPT} {line}"),
                        false => line,
                    }
                }));
                let (entry, counters) = (entry_of(&plain, Level::V9, &lines), Counters::default());
                counters.damage.set_catching(true);
                execute(&mut tiered.state, &entry, &counters);
                let failures = counters.damage.take_new();
                let logged = with_failures(&entry, &failures).unwrap();
                assert_eq!(moment_of(&logged), moment_of(&entry));
                execute(&mut plain, &logged, &Counters::default());
                failed += failures.len();
            }
            tiered.files.0.lock().extend(intact);
            restart(&mut tiered);
            assert_eq!(
                tiered.state.digest_of_keys(),
                plain.digest_of_keys(),
                "seed {seed}"
            );
            assert_eq!(
                tiered.state.keyspace.last_write(),
                plain.keyspace.last_write()
            );
            assert_eq!(tiered.run("GET n"), run(&mut plain, "GET m"), "seed {seed}");
        }
        assert!(failed > 50, "seed {seed}: {failed}");
    }
}

#[test]
#[should_panic(expected = "key 'k'")]
fn no_write_fails_below_level_9() {
    let (mut replica, counters) = (TieredReplica::new(), Counters::default());
    replica.run("SET k value");
    restart(&mut replica);
    replica.files.0.lock().clear();
    replica.state.level = Level::V8;
    counters.damage.set_catching(true);
    let entry = entry_of(&replica.state, Level::V8, &["APPEND k x".to_owned()]);
    execute(&mut replica.state, &entry, &counters);
}
