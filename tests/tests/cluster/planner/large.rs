//! Nine nodes in three regions with thirty groups, under load. This takes a quarter of an hour, and
//! prints how long each repair took.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::regions::in_map;
use bailiwick_harness::relay::Rule;
use bailiwick_workloads::counting::Counting;

use super::{Listed, await_plan, column, groups, order, plan};

const REGIONS: [&str; 3] = ["eu", "us", "ap"];
const GROUPS: usize = 30;
/// The nodes with clients, which stay up except in the rolling restart.
const STEADY: [u32; 2] = [1, 4];
/// Time for which a cluster at rest is watched, unless the variable says otherwise.
const WATCHED_S: (u64, &str) = (600, "PLANNER_WATCHED_SECONDS");

fn region_of(node: u32) -> usize {
    (node.max(1) as usize - 1) / 3
}

/// The region in which a group is to be led.
fn home_of(group: &str) -> usize {
    group
        .strip_prefix('g')
        .map_or(0, |number| number.parse::<usize>().unwrap() % 3)
}

/// A third of the groups is led in each region. Half have three members, half five.
fn start() -> Cluster {
    let options = Options {
        group: vec![1, 4, 7],
        regions: (1..=9)
            .map(|id| (id, REGIONS[region_of(id)].to_owned()))
            .collect(),
        ..Options::relayed(9).with("--replace-after", "5")
    };
    let cluster = Cluster::start(&options).unwrap();
    order(
        &cluster,
        1,
        "GROUP SET root REGIONS eu:1 us:1 ap:1 LEADER eu",
    );
    for number in 0..GROUPS {
        let [home, next, last] = [0, 1, 2].map(|at| REGIONS[(number + at) % 3]);
        let near = 1 + number % 2;
        let rule = format!("REGIONS {home}:{near} {next}:{near} {last}:1 LEADER {home} {next}");
        order(&cluster, 1, &format!("GROUP CREATE g{number} {rule}"));
        order(
            &cluster,
            1,
            &format!("PREFIX CREATE g{number}: GROUP g{number}"),
        );
        let filled = cluster
            .connect(1)
            .unwrap()
            .run(&format!("SETRANGE g{number}:data 500000 x"));
        assert_eq!(filled.unwrap().as_integer(), Some(500_001));
    }
    cluster
}

/// Runs `during` while a client counts in each group.
fn under_load(cluster: &mut Cluster, during: impl FnOnce(&mut Cluster)) {
    let start = |number| Counting::start(cluster, &format!("g{number}"), [STEADY[number % 2]], 1);
    let clients = Vec::from_iter((0..GROUPS).map(|number| start(number).unwrap()));
    during(cluster);
    let mut longest = Duration::ZERO;
    for (number, clients) in clients.into_iter().enumerate() {
        clients.wait_for(4).unwrap();
        let count = clients.stop().unwrap().remove(0);
        longest = longest.max(count.longest);
        let mut client = cluster.connect(1).unwrap();
        let last = client.run(&format!("GETDEL {}", count.key)).unwrap();
        assert_eq!(last.text(), count.total.to_string());
        let length = client.run(&format!("STRLEN g{number}:data")).unwrap();
        assert_eq!(length.as_integer(), Some(500_001));
    }
    println!("  longest request: {longest:.1?}");
}

/// Waits until the planner has nothing to do or report, and all groups are as `holds` wants.
fn await_rest(cluster: &Cluster, what: &str, holds: impl Fn(&str, &Listed) -> bool) {
    let (began, mut moved) = (Instant::now(), Instant::now());
    let mut last = BTreeMap::new();
    loop {
        let (plan, now) = (plan(cluster, 1), groups(cluster, 1));
        let is_idle = in_map(&plan, "state").is_some_and(|it| it.text() == "idle");
        let is_right = |(name, group): (&String, &Listed)| {
            holds(name, group) && group.leader > 0 && region_of(group.leader) == home_of(name)
        };
        if is_idle && column(&plan, "unmet", "reason").is_empty() && now.iter().all(is_right) {
            return println!("{what}: at rest after {:.1?}", began.elapsed());
        }
        if now != last {
            (last, moved) = (now, Instant::now());
        }
        assert!(
            moved.elapsed() < Duration::from_secs(60),
            "{what}: {plan:?}\n{last:?}"
        );
        assert!(
            began.elapsed() < Duration::from_secs(600),
            "{what}: {plan:?}"
        );
        thread::sleep(Duration::from_millis(250));
    }
}

fn expect_even_leaders(cluster: &Cluster) {
    let groups = groups(cluster, 1);
    let led = |node| groups.values().filter(|it| it.leader == node).count();
    let counts = Vec::from_iter((1..=9).map(led));
    println!("  leaders: {counts:?}");
    for region in counts.chunks(3) {
        assert!(region.iter().max().unwrap() - region.iter().min().unwrap() <= 1);
    }
}

fn configurations(cluster: &Cluster) -> BTreeMap<String, i64> {
    let groups = groups(cluster, 1).into_iter();
    groups
        .map(|(name, group)| (name, group.configuration))
        .collect()
}

#[test]
#[ignore = "takes a quarter of an hour; part of tests/run --long"]
fn nine_nodes_in_three_regions_look_after_themselves() {
    let mut cluster = start();
    await_rest(&cluster, "created", |_, _| true);

    under_load(&mut cluster, |cluster| {
        let before = configurations(cluster);
        cluster.kill(3).unwrap();
        cluster.wipe(3).unwrap();
        cluster.spawn(3).unwrap();
        await_rest(cluster, "emptied", |name, it| {
            !it.members.contains(&3) || it.configuration > before[name]
        });
    });
    under_load(&mut cluster, |cluster| {
        order(cluster, 1, "CLUSTER DRAIN 5");
        await_rest(cluster, "drained", |_, it| !it.members.contains(&5));
        order(cluster, 1, "CLUSTER DRAIN 5 CANCEL");
        await_rest(cluster, "filled", |_, _| true);
    });
    under_load(&mut cluster, |cluster| {
        let before = configurations(cluster);
        let cut = |rule| {
            for (near, far) in (1..=6).flat_map(|near| (7..=9).map(move |far| (near, far))) {
                cluster.relay().set_both(near, far, rule);
            }
        };
        cut(Rule::HELD);
        thread::sleep(Duration::from_secs(20));
        assert_eq!(in_map(&plan(cluster, 1), "state").unwrap().text(), "halted");
        assert_eq!(configurations(cluster), before);
        cut(Rule::default());
        await_rest(cluster, "healed", |name, it| {
            it.configuration == before[name]
        });
    });

    for node in 1..=9 {
        cluster.terminate(node).unwrap();
        cluster.restart(node).unwrap();
    }
    await_rest(&cluster, "restarted", |_, _| true);
    expect_even_leaders(&cluster);
    let before = groups(&cluster, 1);
    let seconds = std::env::var(WATCHED_S.1).map_or(WATCHED_S.0, |it| it.parse().unwrap());
    for _ in 0..seconds {
        thread::sleep(Duration::from_secs(1));
        assert_eq!(column(&plan(&cluster, 1), "steps", "command"), [""; 0]);
    }
    assert_eq!(groups(&cluster, 1), before);

    under_load(&mut cluster, |cluster| {
        cluster.kill(8).unwrap();
        await_rest(cluster, "killed", |_, it| !it.members.contains(&8));
    });
    await_plan(&cluster, 1, "the dead node can be forgotten", || {
        cluster
            .connect(1)
            .unwrap()
            .run("CLUSTER FORGET 8")
            .unwrap()
            .text()
            == "OK"
    });
}
