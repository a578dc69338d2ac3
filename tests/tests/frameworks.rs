//! Frameworks as their users have them, at the versions pinned in `clients/`: job queues (BullMQ,
//! Celery, RQ, Sidekiq) and caches (Django's own, django-redis). None of them supports clusters; each
//! is used through a node that runs alone, through followers, with its keys in another region than
//! the clients, and with its keys scattered over three groups.
//!
//! The scripts in `clients/` define the tests. The key names of RQ and Sidekiq cannot be configured.

use std::path::Path;
use std::process::Command;

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::regions::{Layout, World};
use bailiwick_harness::server::Launch;
use bailiwick_harness::slots::scattered;
use bailiwick_workloads::libraries::{self, SCRIPTS, run};

/// Directory in which libraries are installed.
const INSTALLED: &str = env!("CARGO_TARGET_TMPDIR");

/// The key prefix that frameworks are configured with; in a cluster of regions, it belongs to the
/// first one.
const PREFIX: &str = "eu:";

/// Runs `script` with each kind of cluster in turn, with two ports: one for requests, one for
/// workers.
fn everywhere(mut script: impl FnMut(&[String])) {
    let alone = Launch::bailiwick().unwrap().start().unwrap();
    script(&vec![alone.port().to_string(); 2]);
    drop(alone);

    let cluster = Cluster::start(&Options::direct(3)).unwrap();
    let leader = cluster.wait_for_leader().unwrap();
    let followers = cluster.group().filter(|node| *node != leader);
    let ports = followers.map(|node| cluster.address(node).port().to_string());
    script(&ports.collect::<Vec<_>>());
    drop(cluster);

    // Jobs are added in the region of their keys, and processed in another one.
    let layout = Layout::three(1).owning("rq:", "eu").owning("queue:", "eu");
    let world = World::start(&layout).unwrap();
    let ports = ["eu", "us"].map(|region| world.cluster.address(world.node_in(region)).port());
    script(&ports.map(|port| port.to_string()));
    drop(world);

    let cluster = scattered(Options::direct(3).with("--fsync", "never")).unwrap();
    script(&[2, 3].map(|node| cluster.address(node).port().to_string()));
}

fn python(script: &str, arguments: &[&str]) {
    let interpreter = libraries::python_frameworks(Path::new(INSTALLED)).unwrap();
    everywhere(|ports| {
        let mut command = Command::new(&interpreter);
        command.arg("-B").arg(format!("{SCRIPTS}/{script}"));
        run(command.args(arguments).args(ports)).unwrap();
    });
}

#[test]
fn bullmq_works() {
    let directory = libraries::node(Path::new(INSTALLED)).unwrap();
    everywhere(|ports| {
        let mut command = Command::new("node");
        command
            .current_dir(&directory)
            .arg(format!("{SCRIPTS}/bullmq.mjs"));
        run(command.arg(format!("{PREFIX}bull")).args(ports)).unwrap();
    });
}

#[test]
fn celery_works() {
    python("celery_py.py", &[PREFIX]);
}

#[test]
fn rq_works() {
    python("rq_py.py", &[]);
}

#[test]
fn sidekiq_works() {
    let script = format!("{SCRIPTS}/sidekiq_rb.rb");
    everywhere(|ports| run(Command::new("ruby").arg(&script).args(ports)).unwrap());
}

#[test]
fn caches_of_django_work() {
    python("django_py.py", &[PREFIX]);
}
