//! A replica that spills, crashes and sweeps at random must stay equal to one that has no disk.

use std::sync::Arc;

use bailiwick_frame::{Protocol, RequestBuf};
use bailiwick_ids::{GroupId, Level};
use bailiwick_keyspace::{AccessClock, AccessPolicy};

use super::{CheckpointPin, MemoryFiles, NeededValues, SpillGoal, Tier};
use crate::commands::{ScriptInput, lookup};
use crate::state::testing::restored;
use crate::state::{EntryHead, FrozenState, Restorer, State, execute_single};

mod damage;
mod expiring_fields;
mod failed_writes;

/// `K` and `J` stand for keys, and `N` for a number.
const COMMANDS: &[&str] = &[
    "SET K vN",
    "SET K N",
    "SET K vN PX N",
    "SET K N GET",
    "MSET K a J b",
    "INCR K",
    "APPEND K N",
    "GETDEL K",
    "GETEX K",
    "GETEX K PX N",
    "DEL K",
    "PEXPIRE K N",
    "PERSIST K",
    "RENAME K J",
    "COPY K J",
    "MOVE K 1",
    "HSET K N N",
    "HPEXPIRE K N FIELDS 1 N",
    "HSETEX K PX N FIELDS 1 N N",
    "HSETEX K PX N FIELDS 2 a N b N",
    "HGETALL K",
    "EXISTS K",
    "RPUSH K N",
    "LMOVE K J LEFT RIGHT",
    "SADD K N",
    "SPOP K",
    "ZADD K N N",
    "ZUNIONSTORE K 1 J",
    "XADD K * a N",
    "SET K N NX FENCE",
    "SWAPDB 0 1",
    "EVAL return(redis.call('dump','K')) 0",
    "EVAL return(redis.call('scan',0,'type','hash')) 0",
];

/// On a few large values. `V` stands for one of 300 long elements, `Q` for one in quotes, and `T`
/// for any of the values.
const PAGED_COMMANDS: &[&str] = &[
    "RPUSH l V V V V V V",
    "LPUSH l V V V V V V",
    "LPOP l 3",
    "LMOVE l l RIGHT LEFT",
    "LSET l N V",
    "LREM l 2 V",
    "LINSERT l AFTER V N",
    "LPOS l V",
    "XADD x * a V b V c V",
    "XGROUP CREATE x g 0",
    "XREADGROUP GROUP g c COUNT 1 STREAMS x >",
    "XTRIM x MAXLEN 60",
    "XINFO STREAM x",
    "HSET h V N N V",
    "HDEL h V N",
    "HPEXPIRE h N FIELDS 1 V",
    "HRANDFIELD h 3",
    "HSCAN h 0",
    "SADD s V V V",
    "SPOP s",
    "SINTERCARD 2 s s",
    "ZADD z N V N V N V",
    "ZPOPMIN z",
    "ZRANK z V",
    "ZCOUNT z N N",
    "ZSCAN z 0",
    "ZRANDMEMBER z -2",
    "BF.INSERT b CAPACITY 50000 ITEMS V V",
    "JSON.SET j $ [] NX",
    "JSON.ARRAPPEND j $ Q Q Q",
    "JSON.GET j $[7]",
    "COPY T K REPLACE",
    "RENAME K J",
    "DUMP T",
    "DEL K",
];

/// Small enough for many pages in values of some kilobytes.
const PAGE_BYTES: usize = 8192;

/// A state with a tier, its last checkpoint, and the log after that.
struct TieredReplica {
    state: State,
    files: Arc<MemoryFiles>,
    checkpoint: Vec<Vec<u8>>,
    pin: Option<Arc<CheckpointPin>>,
    log: Vec<String>,
}

/// An empty line removes expired keys, and a number does so with that limit.
fn run(state: &mut State, line: &str) -> Vec<u8> {
    let (is_new, seed) = (state.applied.0 == 0, state.applied.0);
    let head = EntryHead {
        level: Level::CURRENT,
        time_ms: state.time_ms + 1,
        seed,
    };
    let request = RequestBuf::of(line.split(' ').map(str::as_bytes));
    let (_, reply) = execute_single(
        state,
        head,
        ScriptInput::NONE,
        Protocol::Resp2,
        |it| match line {
            _ if is_new => it.genesis(2, 7, GroupId(0)),
            "" => it.expire(100),
            _ if line.starts_with(char::is_numeric) => it.expire(line.parse().unwrap()),
            _ => it.command(0, request.get(0)),
        },
    );
    drop(state.keyspace.take_garbage());
    reply
}

impl TieredReplica {
    fn new() -> Self {
        let files = Arc::<MemoryFiles>::default();
        let state = State::with_tier(Tier::open(files.clone(), true, Arc::default()).ok());
        let mut this = Self {
            state,
            files,
            checkpoint: Vec::new(),
            pin: None,
            log: Vec::new(),
        };
        this.tier().limit_pages(PAGE_BYTES);
        this.run("");
        this.save();
        this
    }

    fn tier(&self) -> Arc<Tier> {
        self.state.tier.clone().unwrap()
    }

    fn run(&mut self, line: &str) -> Vec<u8> {
        self.log.push(line.to_owned());
        run(&mut self.state, line)
    }

    fn spill_all(&mut self) {
        self.tier().limit_loading(0);
        self.state.spill_while_loading(AccessPolicy::default());
        self.tier().limit_loading(u64::MAX);
    }

    fn save(&mut self) {
        self.pin = Some(self.tier().pin(false));
        (self.checkpoint, self.log) = Default::default();
        let mut writer = FrozenState::of(&self.state)
            .into_writer()
            .leaving_cold_values(self.pin.clone());
        let mut sink = |block: &[u8]| {
            self.checkpoint.push(block.to_vec());
            Ok(())
        };
        while writer.step(3, &mut sink).unwrap() {}
    }

    fn crash(&mut self) {
        let left = self.files.0.lock().clone();
        self.files = Arc::new(MemoryFiles(left.into()));
        let tier = Tier::open(self.files.clone(), true, Arc::default()).unwrap();
        tier.limit_pages(PAGE_BYTES);
        self.pin = Some(tier.pin(true));
        let mut restorer = Restorer::new().with_tier(Some(tier));
        self.checkpoint
            .iter()
            .for_each(|it| restorer.block(it).unwrap());
        self.state = restorer.finish().unwrap();
        self.log
            .iter()
            .for_each(|it| drop(run(&mut self.state, it)));
    }
}

/// One of the commands with random words, or an empty line.
fn random_line(commands: &[&str], keys: u32, random: &mut fastrand::Rng) -> String {
    let mut key = || format!("{}:{}", ["k", "key"][random.usize(..2)], random.u32(..keys));
    let (one, other, number) = (key(), key(), random.u32(1..300).to_string());
    let words = commands
        .get(random.usize(..=commands.len()))
        .unwrap_or(&"")
        .split(' ');
    let words = words.map(|word| match word {
        "K" => one.clone(),
        "J" => other.clone(),
        "V" => format!("{:v<300}", random.u32(..300)),
        "Q" => format!("\"{number:q<300}\""),
        "T" => char::from(b"lxhszbj"[random.usize(..7)]).to_string(),
        "N" | "vN" => word.replace('N', &number),
        _ => word.replace("'K'", &format!("'{one}'")),
    });
    Vec::from_iter(words).join(" ")
}

#[test]
fn no_reply_depends_on_what_is_cold_and_no_value_is_lost_or_left() {
    for seed in 0..18 {
        let mut random = fastrand::Rng::with_seed(seed);
        let (commands, keys) =
            [(COMMANDS, 20), (COMMANDS, 1500), (PAGED_COMMANDS, 2)][seed as usize % 3];
        let (mut plain, mut tiered, mut step) = (State::empty(), TieredReplica::new(), None);
        let mut frozen = (FrozenState::of(&tiered.state), 0);
        run(&mut plain, "");
        for _ in 0..3000 {
            let (line, tier) = (random_line(commands, keys, &mut random), tiered.tier());
            assert_eq!(
                tiered.run(&line),
                run(&mut plain, &line),
                "seed {seed}: {line}"
            );
            match (random.u32(..400), step.take()) {
                // Commands run between the parts of a step.
                (0..100, None) => {
                    let (has_room, clock) = (random.bool(), &AccessClock::default());
                    let goal = SpillGoal {
                        excess_bytes: random.u64(..9000),
                        is_near_maxmemory: false,
                        writable_bytes: Some(u64::MAX),
                        has_room,
                        clock,
                    };
                    step.insert(tier.walk().plan(&tier, &tiered.state, goal))
                        .use_disk(&tier)
                        .unwrap();
                }
                (0..200, Some(mut step)) => step.apply(&mut tiered.state.keyspace),
                (200..203, _) => tiered.save(),
                (203, _) => tiered.crash(),
                (204..210, _) => drop(tier.sweep(|| true).unwrap()),
                (210, _) => {
                    let (old, digest) = std::mem::replace(
                        &mut frozen,
                        (FrozenState::of(&tiered.state), plain.digest_of_keys()),
                    );
                    let (mut writer, mut restorer) = (old.into_writer(), Restorer::new());
                    while writer
                        .step(9, |it| restorer.block(it).map_err(std::io::Error::other))
                        .unwrap()
                    {}
                    assert_eq!(
                        restorer.finish().unwrap().digest_of_keys(),
                        digest,
                        "seed {seed}"
                    );
                    tiered.state.check_invariants();
                }
                (_, kept) => step = kept,
            }
        }
        assert!(
            tiered.tier().usage().values > u64::from(keys) / 4,
            "seed {seed}"
        );
        assert_eq!(
            restored(&tiered.state).digest_of_keys(),
            plain.digest_of_keys(),
            "seed {seed}"
        );
        tiered.spill_all();
        assert_eq!(
            tiered.tier().usage().pages > 30,
            commands == PAGED_COMMANDS,
            "seed {seed}"
        );
        drop((step, frozen, tiered.run("FLUSHALL")));
        tiered.save();
        assert_eq!(tiered.tier().sweep(|| true).unwrap(), 0);
        assert_eq!(tiered.files.0.lock().len(), 1, "seed {seed}");
    }
}

#[test]
fn a_cold_key_of_16_bytes_takes_at_most_32_and_its_checkpoint_has_no_value() {
    let (mut replica, mut random, keys) =
        (TieredReplica::new(), fastrand::Rng::with_seed(1), 20_000);
    for _ in 0..keys {
        replica.run(&format!(
            "SET doc:{:012x} {}",
            random.u64(..1 << 48),
            "v".repeat(100)
        ));
    }
    replica.spill_all();
    replica.save();
    for _ in 0..2 {
        // One more byte counts the holders.
        assert!(
            replica.state.memory_bytes() <= 31 * keys,
            "{}",
            replica.state.memory_bytes()
        );
        replica.crash();
    }
    assert!(replica.checkpoint.concat().len() <= 31 * keys);
}

#[test]
fn commands_that_are_not_fetched_for_need_no_value_and_damage_is_named() {
    let mut replica = TieredReplica::new();
    for line in [
        "SET a 1",
        "SET a 1 XX KEEPTTL",
        "SETNX a 1",
        "SETEX a 9 1",
        "MSET a 1",
        "MSETNX a 1",
        "DEL a",
        "UNLINK a",
        "PEXPIRE a 1",
        "EXPIRE a 0",
        "PERSIST a",
        "TYPE a",
        "TTL a",
        "EXISTS a",
        "GET a",
    ] {
        replica.run("SET a value PX 2");
        replica.spill_all();
        replica
            .files
            .0
            .lock()
            .values_mut()
            .for_each(|it| it[0] = 0xee);
        let (request, mut needed) = (
            RequestBuf::of(line.split(' ').map(str::as_bytes)),
            NeededValues::default(),
        );
        needed.add(
            &replica.state.keyspace,
            0,
            &lookup(request.get(0)).unwrap(),
            request.get(0),
        );
        assert_eq!(needed.reads.len(), usize::from(line == "GET a"), "{line}");
        needed.unread().for_each(|it| it.run());
        match needed.first_missing() {
            Some((_, error)) => assert!(error.unwrap().0.ends_with("'a' is damaged on disk")),
            None => drop([line, "", "", ""].map(|it| replica.run(it))),
        }
    }
}

#[test]
fn cold_keys_keep_their_access_clocks_from_level_8() {
    const ACCESSES: [u32; 6] = [70_000, 70_000, 69_990, 71_000, 3, u32::MAX];
    let accesses = |state: &State| {
        let access = |at: usize| {
            state
                .keyspace
                .entry(0, at.to_string().as_bytes())
                .unwrap()
                .access()
        };
        Vec::from_iter((0..ACCESSES.len()).map(access))
    };
    for level in [Level::V7, Level::V8] {
        let mut replica = TieredReplica::new();
        for (at, access) in ACCESSES.into_iter().enumerate() {
            replica.run(&format!("SET {at} value"));
            let entry = replica.state.keyspace.entry(0, at.to_string().as_bytes());
            entry.unwrap().set_access(access);
        }
        replica.state.level = level;
        replica.spill_all();
        if level == Level::V7 {
            let found = accesses(&replica.state);
            assert!(found.iter().all(|it| *it == found[0]), "{found:?}");
            continue;
        }
        assert_eq!(accesses(&replica.state), ACCESSES);
        replica
            .state
            .keyspace
            .entry(0, b"0")
            .unwrap()
            .set_access(80_000);
        replica.spill_all();
        replica.save();
        replica.crash();
        assert_eq!(
            accesses(&replica.state),
            [&[80_000], &ACCESSES[1..]].concat()
        );
    }
}

#[test]
fn pages_hide_only_the_collections_in_their_lane_of_a_digest() {
    use crate::state::digest::agree;
    assert!(agree(0x7_0100_0304, 0x7_0102_0300));
    assert!(!agree(0x7_0100_0304, 0x7_0102_0400) && !agree(7 << 32, 8 << 32));
}

#[test]
fn a_paged_value_is_sent_whole_up_to_the_limit_of_its_node() {
    let mut replica = TieredReplica::new();
    for number in 0..400 {
        replica.run(&format!("RPUSH l {number:x<1000}"));
        replica.run(&format!("ZADD z {number} {number:x<1000}"));
    }
    replica.spill_all();
    for (limit, fits) in [(500_000, true), (300_000, false)] {
        replica.tier().limit_whole_values(limit);
        for key in [b"l", b"z"] {
            let entry = replica.state.keyspace.entry(0, key).unwrap();
            assert_eq!(entry.fits_in_memory(), fits);
            let reply = replica.run(&format!("_RECREATE {} 0", key.escape_ascii()));
            let reply = String::from_utf8_lossy(&reply);
            assert_eq!(reply.contains("RESTORE"), fits, "{reply:.200}");
            assert_eq!(reply.contains("raise maxmemory"), !fits);
        }
    }
}

#[test]
fn a_growing_queue_goes_to_disk_before_other_keys() {
    let mut replica = TieredReplica::new();
    replica.tier().limit_loading(4 << 20);
    for key in 0..2000 {
        replica.run(&format!("SET {key} value"));
    }
    for _ in 0..4000 {
        replica.run(&format!("RPUSH queue {}", "v".repeat(4000)));
        replica.state.spill_while_loading(AccessPolicy::default());
        assert!(replica.state.memory_bytes() <= 4 << 20);
    }
    let usage = replica.tier().usage();
    assert!(usage.values - usage.pages < 700, "{usage:?}");
}

#[test]
fn paged_values_go_as_a_whole_if_their_ends_fill_the_memory() {
    let mut replica = TieredReplica::new();
    replica.tier().limit_loading(5 << 20);
    let elements = format!(" {}", "v".repeat(20_000)).repeat(5);
    for key in 0..300 {
        replica.run(&format!("RPUSH {key}{elements}"));
        replica.state.spill_while_loading(AccessPolicy::default());
    }
    assert!(replica.state.memory_bytes() <= 5 << 20);
}

#[test]
fn pages_are_read_ahead_and_calls_leave_no_loans() {
    let mut replica = TieredReplica::new();
    for number in 0..400 {
        replica.run(&format!("RPUSH q {number:x<1000}"));
    }
    replica.spill_all();
    let needs_of = |replica: &TieredReplica, lines: &[&str]| {
        let mut needed = NeededValues::default();
        for line in lines {
            let request = RequestBuf::of(line.split(' ').map(str::as_bytes));
            let command = crate::commands::lookup_logged(request.get(0)).unwrap();
            needed.add(&replica.state.keyspace, 0, &command, request.get(0));
        }
        needed.unread().for_each(|it| it.run());
        needed
    };
    assert!(needs_of(&replica, &["RPUSH q x", "LLEN q", "MEMORY USAGE q"]).is_empty());
    for line in [
        "LINDEX q 300",
        "LREM q -1 absent",
        "EVAL return(redis.call('lindex','q',300)) 0",
        "EVAL_RO return(redis.call('lindex','q',300)) 0",
    ] {
        assert_ne!(replica.run(line)[0], b'-', "{line}");
        let usage = replica.state.keyspace.entry(0, b"q").unwrap().page_usage();
        assert!(usage.pages > 0 && usage.lent_bytes == 0, "{line}");
    }
    // This empties the cache.
    replica.save();
    replica.crash();
    let batch = ["LPOP q 30", "_BLOCK 1 1 1 2 0 BLMPOP 0 1 q LEFT COUNT 30"];
    let held = needs_of(&replica, &batch);
    assert!(held.reads.len() == 2 && !held.ahead().is_empty());
    replica.files.0.lock().clear();
    for line in batch {
        assert!(replica.run(line).len() > 30_000, "{line}");
    }
    let failed = needs_of(&replica, &["DUMP q"]);
    assert!(
        failed
            .first_missing()
            .unwrap()
            .1
            .unwrap()
            .0
            .ends_with("key 'q'")
    );
}

#[test]
fn a_walk_whose_values_never_leave_is_exhausted_until_the_next_entry() {
    let mut replica = TieredReplica::new();
    for line in ["", "SET k value"] {
        replica.run(line);
    }
    let (tier, clock) = (replica.state.tier.clone().unwrap(), &AccessClock::default());
    let goal = SpillGoal {
        excess_bytes: 1,
        is_near_maxmemory: false,
        writable_bytes: Some(u64::MAX),
        has_room: false,
        clock,
    };
    // No step is applied, so each round finds the same value.
    let round_is_exhausted = |state: &State| {
        let mut walk = tier.walk();
        while !walk.plan(&tier, state, goal).ends_round {}
        walk.is_exhausted()
    };
    assert!(!round_is_exhausted(&replica.state));
    assert!((0..20).any(|_| round_is_exhausted(&replica.state)));
    replica.run("SET other value");
    assert!(!round_is_exhausted(&replica.state));
}
