//! The product of what is lost and how it is lost.

use std::io::Write as _;
use std::net::{SocketAddr, TcpStream};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::cores;
use bailiwick_harness::relay::Rule;
use bailiwick_harness::server::wait_until;

use super::checks::{self, HEALTHY, MEMBERS};
use super::{group, start};

const MAX_CLIENTS: u64 = 16;
/// Time after which a client of a lost group disconnects and retries.
const CLIENT_TIMEOUT: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug)]
enum Loss {
    FarGroup,
    ParentGroup,
    RootMajority,
    OtherRegions,
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    Killed,
    Hung,
    CutOff,
}

/// Where the groups are for a kind of loss. Nodes 4 and 5 are in regions of their own.
struct Scenario {
    root: &'static [u32],
    parent: &'static [u32],
    far: &'static [u32],
    lost_nodes: &'static [u32],
    lost_prefixes: &'static [&'static str],
}

impl Loss {
    fn scenario(self) -> Scenario {
        match self {
            Self::FarGroup => Scenario {
                root: &[1, 4, 5],
                parent: &[5],
                far: &[4],
                lost_nodes: &[4],
                lost_prefixes: &["far:"],
            },
            Self::ParentGroup => Scenario {
                root: &[1, 4, 5],
                parent: &[5],
                far: &[4],
                lost_nodes: &[5],
                lost_prefixes: &["org:"],
            },
            Self::RootMajority => Scenario {
                root: &[1, 4, 5],
                parent: &[3],
                far: &[3],
                lost_nodes: &[4, 5],
                lost_prefixes: &[""],
            },
            Self::OtherRegions => Scenario {
                root: &[4],
                parent: &[5],
                far: &[1, 4, 5],
                lost_nodes: &[4, 5],
                lost_prefixes: &["", "org:", "far:"],
            },
        }
    }
}

impl Fault {
    fn inject(self, cluster: &mut Cluster, node: u32) {
        match self {
            Self::Killed => cluster.kill(node).unwrap(),
            Self::Hung => cluster.stop(node).unwrap(),
            Self::CutOff => {
                for healthy in HEALTHY {
                    cluster.relay().set_both(node, healthy, Rule::HELD);
                }
            }
        }
    }
}

/// Sends requests for the lost prefixes, each over a new connection, until the channel is closed.
fn retry(addresses: [SocketAddr; 3], prefixes: &[&str], stop: &mpsc::Receiver<()>) {
    let requests = [
        "INCR {}n",
        "GET {}n",
        "BLPOP {}list 0",
        "FCALL bump 1 {}n",
        "PREFIX INFO {}n",
    ];
    for (request, prefix) in requests.iter().cycle().zip(prefixes.iter().cycle()) {
        let line = request.replace("{}", prefix) + "\r\n";
        // Connections fail while the nodes restart.
        let _connections = addresses.map(|address| {
            let mut stream = TcpStream::connect_timeout(&address, CLIENT_TIMEOUT)?;
            stream.write_all(line.as_bytes()).map(|()| stream)
        });
        if stop.recv_timeout(CLIENT_TIMEOUT) != Err(RecvTimeoutError::Timeout) {
            return;
        }
    }
}

fn run(loss: Loss, fault: Fault) {
    let _core = cores::take();
    println!("{loss:?}, {fault:?}");
    let scenario = loss.scenario();
    let mut options = Options::relayed(5)
        .with("--max-clients", &MAX_CLIENTS.to_string())
        .with("--notify-keyspace-events", "Ex");
    options.regions = (1..)
        .zip(["eu", "eu", "eu", "us", "ap"].map(String::from))
        .collect();
    let groups = [
        group("far", "far:", scenario.far),
        group("parent", "org:", scenario.parent),
        group("home", "org:eu:", &MEMBERS),
        group("spare", "spare:", &[3]),
    ];
    let cluster = &mut start(options, scenario.root, &groups);
    checks::prepare(cluster);
    for prefix in scenario.lost_prefixes {
        // These fall due when their group can no longer remove them.
        cluster
            .lines(1)
            .expect_texts(&[(&format!("SET {prefix}due 1 PX 500"), "+OK")]);
    }
    for node in scenario.lost_nodes {
        fault.inject(cluster, *node);
    }
    let addresses = HEALTHY.map(|node| cluster.address(node));
    thread::scope(|scope| {
        let (_retrying, stop) = mpsc::channel();
        scope.spawn(move || retry(addresses, scenario.lost_prefixes, &stop));
        await_retries(cluster);
        checks::run_all(cluster, "before");
        println!("restart");
        HEALTHY
            .into_iter()
            .for_each(|node| cluster.kill(node).unwrap());
        HEALTHY
            .into_iter()
            .for_each(|node| cluster.spawn(node).unwrap());
        for node in HEALTHY {
            cluster.wait_until_ready(node).unwrap();
            cluster.lines(node).await_text("GET org:eu:kept", "$3|yes");
        }
        checks::run_all(cluster, "after");
    });
}

/// Waits until the retrying clients have opened more connections than a node can hold.
fn await_retries(cluster: &Cluster) {
    let client = &mut cluster.lines(1);
    let mut accepted = || {
        client
            .info("stats", "total_connections_received")
            .parse::<u64>()
            .unwrap()
    };
    let enough = accepted() + MAX_CLIENTS + 8;
    wait_until("clients retry", || {
        thread::sleep(CLIENT_TIMEOUT);
        accepted() >= enough
    })
    .unwrap();
}

/// One test, since separate ones would each hold a thread while they wait for the core.
#[test]
fn a_region_works_with_each_loss_and_each_fault() {
    run(Loss::FarGroup, Fault::Hung);
    run(Loss::ParentGroup, Fault::Killed);
    run(Loss::RootMajority, Fault::Hung);
    run(Loss::OtherRegions, Fault::CutOff);
}

/// Generates a test of the long run for each combination.
macro_rules! outages {
    ($($name:ident: $loss:ident, $fault:ident;)*) => {$(
        #[test]
        #[ignore = "part of tests/run --long isolation"]
        fn $name() {
            run(Loss::$loss, Fault::$fault);
        }
    )*};
}

outages! {
    a_region_works_with_a_far_group_killed: FarGroup, Killed;
    a_region_works_with_a_far_group_hung: FarGroup, Hung;
    a_region_works_with_a_far_group_cut_off: FarGroup, CutOff;
    a_region_works_with_the_parent_group_killed: ParentGroup, Killed;
    a_region_works_with_the_parent_group_hung: ParentGroup, Hung;
    a_region_works_with_the_parent_group_cut_off: ParentGroup, CutOff;
    a_region_works_with_the_root_majority_killed: RootMajority, Killed;
    a_region_works_with_the_root_majority_hung: RootMajority, Hung;
    a_region_works_with_the_root_majority_cut_off: RootMajority, CutOff;
    a_region_works_with_all_other_regions_killed: OtherRegions, Killed;
    a_region_works_with_all_other_regions_hung: OtherRegions, Hung;
    a_region_works_with_all_other_regions_cut_off: OtherRegions, CutOff;
}
