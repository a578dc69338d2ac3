//! Blocked clients of nodes that crash, hang or lose a link: each element that is pushed afterwards
//! reaches exactly one live client, or stays in its key.

use std::collections::BTreeMap;
use std::time::Duration;

use bailiwick_harness::client::{Client, Value};
use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::relay::Rule;
use bailiwick_harness::server::wait_until;
use bailiwick_workloads::blocking::begin_to_wait;

use super::reach::cut_a_follower_off;
use super::{NEVER_MS, connect, expect, leader_and_others};

/// Each blocking command that takes something, with `%` for its key. Keys that begin with `other:`
/// belong to a second group.
const COMMANDS: [&str; 12] = [
    "BLPOP % 0",
    "BRPOP % 0",
    "BLMPOP 0 1 % LEFT",
    "BLMOVE % done LEFT RIGHT 0",
    "BRPOPLPUSH % done 0",
    "BZPOPMIN % 0",
    "BZPOPMAX % 0",
    "BZMPOP 0 1 % MIN",
    "XREADGROUP GROUP g c COUNT 1 BLOCK 0 STREAMS % >",
    "XREADGROUP GROUP g c COUNT 1 BLOCK 0 NOACK STREAMS % >",
    "BLPOP other:empty % 0",
    "BLMOVE % other:done LEFT RIGHT 0",
];
const JOBS_PER_QUEUE: usize = 3;
const NON_MEMBER: u32 = 4;

/// A key, and the command with which workers wait for it.
struct Queue {
    key: String,
    command: &'static str,
}

impl Queue {
    fn all() -> impl Iterator<Item = Self> {
        (0..).zip(COMMANDS).map(|(number, command)| Self {
            key: format!("queue{number}"),
            command,
        })
    }

    fn jobs(&self) -> impl Iterator<Item = String> {
        (0..JOBS_PER_QUEUE).map(|number| format!("job:{}:{number}", self.key))
    }

    fn push(&self, job: &str) -> String {
        match &self.command[..2] {
            "BZ" => format!("ZADD {} 1 {job}", self.key),
            "XR" => format!("XADD {} * f {job}", self.key),
            _ => format!("RPUSH {} {job}", self.key),
        }
    }

    fn read_rest(&self) -> String {
        match &self.command[..2] {
            "BZ" => format!("ZRANGE {} 0 -1", self.key),
            "XR" => format!("XREADGROUP GROUP g rest STREAMS {} >", self.key),
            _ => format!("LRANGE {} 0 -1", self.key),
        }
    }
}

fn start(options: Options) -> Cluster {
    let tables = "[[group]]\nname = \"other\"\nnodes = [1, 2, 3]\n\
                  [[prefix]]\nprefix = \"other:\"\ngroup = \"other\"\n";
    let cluster = Cluster::start(&Options {
        group: vec![1, 2, 3],
        tables: tables.to_owned(),
        ..options.with("--request-timeout", NEVER_MS)
    })
    .unwrap();
    for node in cluster.nodes() {
        let mut client = cluster.lines(node);
        let has_prefix = || client.call("PREFIX LIST").contains("other:");
        wait_until("the prefix exists", has_prefix).unwrap();
    }
    expect(&cluster, 1, "CLUSTER PLAN PAUSE", &Value::ok());
    for queue in Queue::all().filter(|it| it.command.starts_with('X')) {
        let create = format!("XGROUP CREATE {} g $ MKSTREAM", queue.key);
        expect(&cluster, 1, &create, &Value::ok());
    }
    cluster
}

/// Blocks one client of a node on each queue.
fn workers(cluster: &Cluster, node: u32) -> Vec<Client> {
    let lines = Queue::all().map(|queue| queue.command.replace('%', &queue.key));
    let block = |line: String| begin_to_wait(|| cluster.connect(node), &line).unwrap();
    lines.map(block).collect()
}

fn wait_until_unlinked(cluster: &Cluster, lost: u32) {
    let is_down = |node| cluster.link(node, lost, "state").unwrap() != "up";
    let all_are_down = || cluster.group().filter(|it| *it != lost).all(is_down);
    wait_until("the links are down", all_are_down).unwrap();
}

fn push_jobs(cluster: &Cluster, node: u32) {
    let mut client = connect(cluster, node);
    for queue in Queue::all() {
        for job in queue.jobs() {
            let reply = client.run(&queue.push(&job)).unwrap();
            assert!(!matches!(reply, Value::Error(_)), "{job}: {reply:?}");
        }
    }
}

fn count_jobs(reply: &Value, counts: &mut BTreeMap<String, usize>) {
    assert!(!matches!(reply, Value::Error(_)), "{reply:?}");
    if let Some(count) = counts.get_mut(&reply.text()) {
        *count += 1;
    }
    reply.list().iter().for_each(|it| count_jobs(it, counts));
}

/// Waits until all workers are served, and checks that the other jobs are still in their queues.
fn check_jobs(cluster: &Cluster, node: u32, workers: Vec<Client>) {
    let mut counts = BTreeMap::new();
    for queue in Queue::all() {
        counts.extend(queue.jobs().map(|job| (job, 0)));
    }
    for (mut worker, command) in workers.into_iter().zip(COMMANDS.iter().cycle()) {
        let reply = worker.read().expect(command);
        assert_ne!(reply, Value::Null, "{command}");
        count_jobs(&reply, &mut counts);
    }
    let mut client = connect(cluster, node);
    for queue in Queue::all() {
        count_jobs(&client.run(&queue.read_rest()).unwrap(), &mut counts);
    }
    counts.retain(|_, count| *count != 1);
    let lost = counts.values().filter(|count| **count == 0).count();
    let doubled = counts.len() - lost;
    assert!(
        counts.is_empty(),
        "{lost} lost, {doubled} doubled: {counts:?}"
    );
}

/// Lets a node fail whose workers are first in line, while the group is quiet.
fn lose(mut cluster: Cluster, lost: u32, fail: fn(&mut Cluster, u32) -> anyhow::Result<()>) {
    let live = cluster.group().find(|node| *node != lost).unwrap();
    let (_lost_workers, live_workers) = (workers(&cluster, lost), workers(&cluster, live));
    let is_quiet = || cluster.group_info(live, "is_quiet") == Some(1);
    wait_until("the group is quiet", is_quiet).unwrap();
    fail(&mut cluster, lost).unwrap();
    wait_until_unlinked(&cluster, lost);
    push_jobs(&cluster, live);
    check_jobs(&cluster, live, live_workers);
}

#[test]
fn workers_of_a_follower_that_crashes_or_hangs_take_no_job() {
    for fail in [Cluster::kill, Cluster::stop] {
        let cluster = start(Options::direct(3));
        let (_, followers) = leader_and_others(&cluster);
        lose(cluster, followers[0], fail);
    }
}

#[test]
fn workers_of_a_leader_that_crashes_or_hangs_take_no_job_after_the_election() {
    for fail in [Cluster::kill, Cluster::stop] {
        let cluster = start(Options::direct(3));
        let leader = cluster.wait_for_leader().unwrap();
        lose(cluster, leader, fail);
    }
}

#[test]
fn workers_of_a_non_member_that_crashes_or_hangs_take_no_job() {
    lose(start(Options::direct(4)), NON_MEMBER, Cluster::kill);
    let on_demand = Options::direct(4).with("--mesh-nodes", "0");
    lose(start(on_demand), NON_MEMBER, Cluster::stop);
}

#[test]
fn workers_of_nodes_that_come_back_are_served() {
    let mut cluster = start(Options::direct(4));
    let (leader, followers) = leader_and_others(&cluster);
    let (paused, mut all) = ([NON_MEMBER, followers[0]], Vec::new());
    for node in paused {
        all.extend(workers(&cluster, node));
        cluster.stop(node).unwrap();
        wait_until_unlinked(&cluster, node);
    }
    push_jobs(&cluster, leader);
    expect(&cluster, leader, "LLEN queue0", &Value::Integer(3));
    for node in paused {
        cluster.cont(node).unwrap();
    }
    check_jobs(&cluster, leader, all);
}

#[test]
fn workers_of_a_non_member_without_a_link_to_the_leader_are_served() {
    let cluster = start(Options::relayed(4));
    let mut all = workers(&cluster, NON_MEMBER);
    let leader = cluster.wait_for_leader().unwrap();
    cluster.relay().set_both(leader, NON_MEMBER, Rule::CUT);
    all.extend(workers(&cluster, NON_MEMBER));
    expect(&cluster, NON_MEMBER, "BLPOP empty 0.7", &Value::Null);
    push_jobs(&cluster, leader);
    check_jobs(&cluster, leader, all);
}

#[test]
fn workers_of_a_member_without_a_link_to_the_leader_are_served() {
    let options = Options::relayed(3).with("--request-timeout", NEVER_MS);
    let cluster = Cluster::start(&options).unwrap();
    let block = |node| begin_to_wait(|| cluster.connect(node), "BLPOP l 0").unwrap();
    let mut all = [1, 2, 3].map(block);
    let (_, between) = cut_a_follower_off(&cluster);
    expect(&cluster, between, "RPUSH l a b c", &Value::Integer(3));
    let mut jobs = all.each_mut().map(|it| it.read().unwrap().list()[1].text());
    jobs.sort();
    assert_eq!(jobs, ["a", "b", "c"]);
}

/// Sends requests on a new connection, and returns once the node has read them.
fn begin(cluster: &Cluster, node: u32, lines: &str) -> Client {
    let (mut client, mut observer) = (connect(cluster, node), cluster.lines(node));
    let id = client.run("CLIENT ID").unwrap().as_integer().unwrap();
    client.send(format!("{lines}\r\n").as_bytes()).unwrap();
    let list = format!("CLIENT LIST ID {id}");
    wait_until(lines, || !observer.call(&list).contains("cmd=client|id")).unwrap();
    client
}

/// Like [`workers`], while the group does not answer.
fn held_workers(cluster: &Cluster, node: u32) -> Vec<Client> {
    let lines = Queue::all().map(|queue| queue.command.replace('%', &queue.key));
    lines.map(|line| begin(cluster, node, &line)).collect()
}

fn wait_until_cut_off(cluster: &Cluster, node: u32, peers: &[u32]) {
    let is_down = |peer: &u32| *peer == node || cluster.link(node, *peer, "state").unwrap() != "up";
    wait_until("the links are down", || peers.iter().all(is_down)).unwrap();
}

/// Lets workers leave before an outage ends, and waits until their requests are over.
fn leave(mut workers: Vec<Client>, end_outage: impl FnOnce()) {
    // To the node this looks like a disconnect, but the test can see the requests end.
    for worker in &mut workers {
        worker.finish_writing().unwrap();
    }
    // Requests that are younger than a second would still run.
    std::thread::sleep(Duration::from_millis(1500));
    end_outage();
    for (mut worker, command) in workers.into_iter().zip(COMMANDS.iter().cycle()) {
        let reply = String::from_utf8(worker.read_to_end().unwrap()).unwrap();
        assert!(
            !reply.contains("job:") && !reply.contains("GONE"),
            "{command}: {reply}"
        );
    }
}

#[test]
fn workers_that_leave_while_their_node_reaches_no_leader_take_no_job() {
    let cluster = start(Options::relayed(4));
    let (leader, followers) = leader_and_others(&cluster);
    push_jobs(&cluster, leader);
    let (mut leaving, mut patient) = (Vec::new(), Vec::new());
    for node in [NON_MEMBER, followers[0]] {
        // These are sent to the leader, and lost on the way.
        cluster.relay().set_all_of(node, Rule::HELD);
        leaving.extend(held_workers(&cluster, node));
        patient.extend(held_workers(&cluster, node));
        cluster.relay().set_all_of(node, Rule::CUT);
        wait_until_cut_off(&cluster, node, &[1, 2, 3, NON_MEMBER]);
        leaving.extend(held_workers(&cluster, node));
    }
    leave(leaving, || cluster.relay().heal());
    check_jobs(&cluster, leader, patient);
}

/// Stops all members but one. Workers of that one and of the non-member leave meanwhile, behind pushes
/// that wait for the group.
fn leave_without_majority(mut cluster: Cluster, survivor: u32) {
    let (nodes, mut leaving, mut patient) = ([survivor, NON_MEMBER], Vec::new(), Vec::new());
    for node in nodes {
        leaving.extend(workers(&cluster, node));
        patient.extend(workers(&cluster, node));
    }
    let stopped = Vec::from_iter(cluster.group().filter(|it| *it != survivor));
    stopped.iter().for_each(|it| cluster.stop(*it).unwrap());
    // A leader logs nothing behind this entry.
    let mut counter = begin(&cluster, survivor, "INCR counter");
    for node in nodes {
        wait_until_cut_off(&cluster, node, &stopped);
    }
    let mut pushes = Vec::new();
    for queue in Queue::all() {
        pushes.extend(queue.jobs().map(|job| queue.push(&job)));
    }
    let mut producer = begin(&cluster, survivor, &pushes.join("\r\n"));
    for node in nodes {
        leaving.extend(held_workers(&cluster, node));
    }
    leave(leaving, || {
        stopped.iter().for_each(|it| cluster.cont(*it).unwrap())
    });
    assert_eq!(counter.read().unwrap(), Value::Integer(1));
    for push in pushes {
        let reply = producer.read().unwrap();
        assert!(!matches!(reply, Value::Error(_)), "{push}: {reply:?}");
    }
    check_jobs(&cluster, survivor, patient);
}

#[test]
fn workers_that_leave_while_the_leader_has_no_majority_take_no_job() {
    let cluster = start(Options::direct(4));
    let leader = cluster.wait_for_leader().unwrap();
    leave_without_majority(cluster, leader);
}

#[test]
fn workers_that_leave_while_only_a_follower_runs_take_no_job() {
    let cluster = start(Options::direct(4));
    let (_, followers) = leader_and_others(&cluster);
    leave_without_majority(cluster, followers[0]);
}
