//! Steps of the wall clocks change the time that clients see, and no lifetime.

use std::fs;
use std::ops::Range;
use std::time::UNIX_EPOCH;

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::lines::Lines;
use bailiwick_harness::regions::{Layout, World};
use bailiwick_harness::server::{Launch, Server, wait_until};
use bailiwick_harness::wrong_clock::WrongClock;

const HOUR: i64 = 3600;
const YEAR: i64 = 365 * 24 * HOUR;
const LIFETIME_MS: i64 = 1_800_000;
/// Nodes compare their clocks by messages, which a stall delays.
const SLACK_MS: i64 = 10_000;
/// A smaller difference between two clocks is not a step.
const STEP_MS: i64 = 500;

/// A key that was given [`LIFETIME_MS`] within a known period.
struct Mortal {
    key: String,
    born_ms: Range<i64>,
}

impl Mortal {
    #[track_caller]
    fn set(client: &mut Lines, key: &str) -> Self {
        Self::set_by(client, key, &format!("SET {key} v PX {LIFETIME_MS}"))
    }

    #[track_caller]
    fn set_by(client: &mut Lines, key: &str, line: &str) -> Self {
        let sent_ms = now_ms();
        assert_eq!(client.call(line), "+OK", "{line}");
        Self {
            key: key.to_owned(),
            born_ms: sent_ms..now_ms(),
        }
    }

    /// Asserts that the key has aged by the time that has really passed.
    #[track_caller]
    fn check(&self, client: &mut Lines) {
        let least = now_ms() - self.born_ms.end - SLACK_MS;
        let age = LIFETIME_MS - number(client, &format!("PTTL {}", self.key));
        let right = least..=now_ms() - self.born_ms.start + SLACK_MS;
        assert!(right.contains(&age), "{}: {age}, not {right:?}", self.key);
    }

    #[track_caller]
    fn deadline(&self, client: &mut Lines) -> i64 {
        number(client, &format!("PEXPIRETIME {}", self.key))
    }

    /// Waits until the key's group shows a time that is ahead by so much, and checks the key.
    #[track_caller]
    fn check_ahead(&self, client: &mut Lines, seconds: i64) {
        self.check(client);
        await_time(client, &self.key, seconds);
        self.check(client);
    }
}

fn now_ms() -> i64 {
    UNIX_EPOCH.elapsed().unwrap().as_millis() as i64
}

fn clock() -> WrongClock {
    WrongClock::new(env!("CARGO_TARGET_TMPDIR")).unwrap()
}

#[track_caller]
fn number(client: &mut Lines, line: &str) -> i64 {
    let reply = client.await_accepted(line, |it| it.starts_with(':'));
    reply[1..].parse().unwrap()
}

/// Waits until a script in the key's group gets a time that is ahead by so much.
#[track_caller]
fn await_time(client: &mut Lines, key: &str, seconds: i64) {
    let script = "local now = redis.call('TIME') return now[1] * 1000 + now[2] / 1000";
    let mut sent_ms = now_ms();
    client.await_accepted(&format!("EVAL \"{script}\" 1 {key}"), |reply| {
        // A slow reply could hide an error of a second.
        let right = now_ms() - STEP_MS..=sent_ms + STEP_MS;
        sent_ms = now_ms();
        let shown_ms = reply[1..].parse::<i64>();
        shown_ms.is_ok_and(|it| right.contains(&(it - seconds * 1000)))
    });
}

/// Three members, of which the first two share the first clock.
fn three_members([majority, third]: &[WrongClock; 2]) -> Cluster {
    let through = (1..).zip([majority, majority, third].map(WrongClock::settable));
    let options = Options {
        through: through.collect(),
        ..Options::direct(3)
    };
    Cluster::start(&options).unwrap()
}

fn kill_all(cluster: &mut Cluster) {
    cluster.nodes().for_each(|it| cluster.kill(it).unwrap());
}

/// Makes the next start of a killed node look like the first one after a reboot.
fn forget_boot(cluster: &Cluster, node: u32) {
    fs::remove_file(cluster.data_path(node).join("clocks")).unwrap();
}

#[test]
fn a_single_node_shows_each_step_and_keeps_its_lifetimes() {
    let clock = clock();
    let launch = Launch::bailiwick().unwrap().through(clock.settable());
    let mut node = launch.start().unwrap();
    let mut client = node.lines();
    let old = Mortal::set(&mut client, "old");
    let deadline = old.deadline(&mut client);
    for seconds in [1, -1, YEAR, -YEAR] {
        clock.set_ahead(seconds).unwrap();
        old.check_ahead(&mut client, seconds);
        let shift_ms = old.deadline(&mut client) - deadline;
        assert!((shift_ms - seconds * 1000).abs() < STEP_MS, "{shift_ms}");
        let new = Mortal::set(&mut client, "new");
        node.kill().unwrap();
        node = launch.start().unwrap();
        client = node.lines();
        old.check_ahead(&mut client, seconds);
        clock.set_ahead(0).unwrap();
        new.check_ahead(&mut client, 0);
        assert_eq!(old.deadline(&mut client), deadline, "after {seconds} s");
    }
}

#[test]
fn an_idle_group_shows_the_steps_of_its_majority() {
    let clocks = [clock(), clock()];
    let cluster = three_members(&clocks);
    let mut client = cluster.lines(3);
    let key = Mortal::set(&mut client, "key");
    let deadline = key.deadline(&mut client);
    for seconds in [YEAR, -HOUR, 0] {
        let is_quiet = |node| cluster.group_info(node, "is_quiet") == Some(1);
        wait_until("the group is quiet", || cluster.nodes().all(is_quiet)).unwrap();
        clocks[0].set_ahead(seconds).unwrap();
        // A read of the node's own replica does not wake the group.
        client.await_reply("READONLY", "+OK");
        wait_until("the step is shown", || {
            (key.deadline(&mut client) - deadline - seconds * 1000).abs() < SLACK_MS
        })
        .unwrap();
        client.await_reply("READWRITE", "+OK");
        key.check_ahead(&mut client, seconds);
    }
    assert_eq!(key.deadline(&mut client), deadline);
    cluster.wait_for_agreement().unwrap();
}

#[test]
fn lifetimes_survive_restarts_of_all_members_during_and_across_steps() {
    let clocks = [clock(), clock()];
    let mut cluster = three_members(&clocks);
    let key = Mortal::set(&mut cluster.lines(1), "key");
    let deadline = key.deadline(&mut cluster.lines(1));
    for seconds in [YEAR, YEAR, -HOUR, 0] {
        kill_all(&mut cluster);
        clocks[0].set_ahead(seconds).unwrap();
        cluster.heal().unwrap();
        key.check_ahead(&mut cluster.lines(1), seconds);
    }
    assert_eq!(key.deadline(&mut cluster.lines(1)), deadline);
    cluster.wait_for_agreement().unwrap();
}

#[test]
fn lifetimes_survive_a_reboot_of_one_member_ahead_and_of_all_behind() {
    let clocks = [clock(), clock()];
    let mut cluster = three_members(&clocks);
    let mut key = Mortal::set(&mut cluster.lines(1), "key");
    let deadline = key.deadline(&mut cluster.lines(1));
    cluster.kill(3).unwrap();
    forget_boot(&cluster, 3);
    clocks[1].set_ahead(YEAR).unwrap();
    cluster.restart(3).unwrap();
    let mut client = cluster.lines(3);
    key.check(&mut client);
    client.await_reply("GROUP TRANSFER root 3", "+OK");
    key.check_ahead(&mut client, 0);
    assert_eq!(key.deadline(&mut client), deadline);

    kill_all(&mut cluster);
    cluster.nodes().for_each(|it| forget_boot(&cluster, it));
    clocks.iter().for_each(|it| it.set_ahead(-YEAR).unwrap());
    cluster.heal().unwrap();
    let mut client = cluster.lines(1);
    await_time(&mut client, "key", -YEAR);
    // No clock has measured the downtime, so the key need not have aged.
    key.born_ms.end = now_ms();
    let new = Mortal::set(&mut client, "new");
    clocks.iter().for_each(|it| it.set_ahead(0).unwrap());
    key.check_ahead(&mut client, 0);
    new.check(&mut client);
}

#[test]
fn a_single_node_passes_its_lifetimes_to_nodes_that_join_during_and_after_a_step() {
    let clock = clock();
    let launch = || Launch::bailiwick().unwrap().through(clock.settable());
    let replace = |old: &Server, id: u32| {
        let seed = format!("127.0.0.1:{}", old.port());
        let new = launch().args(["--join", &seed]).start().unwrap();
        old.lines()
            .await_reply(&format!("GROUP ADD root {}", id + 1), "+OK");
        old.lines()
            .await_reply(&format!("GROUP REMOVE root {id}"), "+OK");
        let leader = format!("|leader:{}|", id + 1);
        new.lines()
            .await_accepted("GROUP INFO", |it| it.contains(&leader));
        new
    };
    let first = launch().start().unwrap();
    let key = Mortal::set(&mut first.lines(), "key");
    let deadline = key.deadline(&mut first.lines());
    clock.set_ahead(YEAR).unwrap();
    key.check_ahead(&mut first.lines(), YEAR);
    let second = replace(&first, 1);
    key.check_ahead(&mut second.lines(), YEAR);
    clock.set_ahead(0).unwrap();
    key.check_ahead(&mut second.lines(), 0);
    let third = replace(&second, 2);
    key.check_ahead(&mut third.lines(), 0);
    assert_eq!(key.deadline(&mut third.lines()), deadline);
}

/// Three regions of one node each, of which these have the clock.
fn regions(clock: &WrongClock, nodes: &[u32]) -> World {
    let mut layout = Layout::three(1).owning("moving:", "eu");
    layout.through = nodes.iter().map(|it| (*it, clock.settable())).collect();
    World::start(&layout).unwrap()
}

/// Sends lifetimes from eu to us and back in each way. If `is_exact`, deadlines must not change.
fn check_transfers(world: &World, is_exact: bool) {
    let take = format!(
        "EVAL \"redis.call('INCR', KEYS[2]) \
         return redis.call('SET', KEYS[1], 'v', 'NX', 'PX', {LIFETIME_MS})\" 2"
    );
    for (from, to) in [("eu", "us"), ("us", "eu")] {
        let node = world.node_in(to);
        let client = &mut world.cluster.lines(node);
        let key = format!("{from}:lock");
        let take = format!("{take} {key} {to}:attempts");
        let mut lock = Mortal::set(client, &key);
        let moving = Mortal::set(client, "moving:key");
        let deadlines = [&lock, &moving].map(|it| it.deadline(client));
        assert_eq!(client.call(&take), "$-1", "{to} takes a lock of {from}");

        lock.key = format!("{to}:renamed");
        assert_eq!(client.call(&format!("RENAME {key} {}", lock.key)), "+OK");
        lock.check(client);
        Mortal::set_by(client, &key, &take).check(client);

        client.await_reply(&format!("PREFIX MOVE moving: GROUP {to}"), "+OK");
        world.wait_for_owner("moving:", to).unwrap();
        world.wait_until_settled(node, "moving:").unwrap();
        moving.check(client);
        if is_exact {
            assert_eq!([&lock, &moving].map(|it| it.deadline(client)), deadlines);
        }
    }
}

#[test]
fn lifetimes_travel_unchanged_during_and_after_the_step_of_a_region() {
    let clock = clock();
    let world = regions(&clock, &[2]);
    let mut client = world.cluster.lines(2);
    let key = Mortal::set(&mut client, "us:key");
    for seconds in [HOUR, -YEAR, 0] {
        clock.set_ahead(seconds).unwrap();
        key.check_ahead(&mut client, seconds);
        check_transfers(&world, seconds == 0);
    }
}

#[test]
fn lifetimes_travel_unchanged_between_groups_whose_steady_times_differ_by_a_year() {
    let clock = clock();
    clock.set_ahead(YEAR).unwrap();
    let world = regions(&clock, &[2]);
    let mut client = world.cluster.lines(2);
    let key = Mortal::set(&mut client, "us:key");
    check_transfers(&world, false);
    clock.set_ahead(0).unwrap();
    key.check_ahead(&mut client, 0);
    check_transfers(&world, true);

    client.await_reply("PREFIX MOVE us: OPEN", "+OK");
    client.await_accepted("PREFIX INFO us:", |it| it.contains("balanced"));
    key.check(&mut client);
    client.await_reply("PREFIX MOVE us: GROUP eu", "+OK");
    world.wait_for_owner("us:", "eu").unwrap();
    key.check(&mut client);
}

#[test]
fn a_child_keeps_its_lifetimes_in_a_group_that_is_a_year_ahead() {
    let clock = clock();
    clock.set_ahead(YEAR).unwrap();
    let world = regions(&clock, &[2]);
    let mut client = world.cluster.lines(1);
    client.await_reply("PREFIX SET room: EACH :", "+OK");
    let key = Mortal::set(&mut client, "room:1:key");
    for to in ["us", "eu"] {
        client.await_reply(&format!("PREFIX MOVE room:1: GROUP {to}"), "+OK");
        let has_arrived = || world.owner(1, &key.key).is_ok_and(|it| it.group == to);
        wait_until("the child has moved", has_arrived).unwrap();
        key.check(&mut client);
    }
}

#[test]
fn an_open_prefix_keeps_its_lifetimes_through_the_steps_of_a_majority() {
    let clock = clock();
    let world = regions(&clock, &[1, 2]);
    let mut clients = [1, 3].map(|it| world.cluster.lines(it));
    clients[0].await_reply("PREFIX CREATE open: OPEN READ 2 WRITE 2", "+OK");
    for client in &mut clients {
        client.await_accepted("PREFIX INFO open:", |it| it.contains("balanced"));
    }
    let mut keys = vec![Mortal::set(&mut clients[0], "open:first")];
    let deadline = keys[0].deadline(&mut clients[0]);
    for seconds in [YEAR, -HOUR, 0] {
        clock.set_ahead(seconds).unwrap();
        let slack_ms = if seconds == 0 { 0 } else { SLACK_MS };
        for client in &mut clients {
            wait_until("the step is shown", || {
                keys[0].check(client);
                (keys[0].deadline(client) - deadline - seconds * 1000).abs() <= slack_ms
            })
            .unwrap();
            keys.push(Mortal::set(client, &format!("open:{}", keys.len())));
            keys.iter().for_each(|it| it.check(client));
        }
    }
}
