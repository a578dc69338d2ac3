//! The console, and foreign pages, in Chromium. Screenshots go to `target/tmp/console`.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use bailiwick_harness::child::die_with_this_thread;
use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::regions::{Layout, World};
use bailiwick_harness::relay::Rule;

use super::{SCRATCH, script, start};

#[test]
fn the_console_works_and_foreign_pages_change_nothing() {
    let _core = bailiwick_harness::cores::take();
    let mut command = script("browser.mjs");
    // The browser may keep the processors from the nodes for a while.
    let mut layout = Layout::three(1)
        .with("--election-period", "500")
        .with("--request-timeout", "60000");
    layout.http = true;
    let world = World::start(&layout).unwrap();
    let (_server, single) = start(&[]);
    let in_region = |region| world.cluster.http_address(world.node_in(region));
    let addresses = [in_region("eu"), in_region("us"), single];
    command.args(addresses.map(|address| format!("http://{address}")));
    command.arg(format!("{SCRATCH}/console"));
    die_with_this_thread(&mut command);
    let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
    for line in BufReader::new(child.stdout.take().unwrap()).lines() {
        match &*line.unwrap() {
            // No connection is closed, so nodes have to notice the silence.
            "isolate ap" => world.set_around("ap", Rule::HELD),
            "reconnect ap" => world.set_around("ap", Rule::OPEN),
            line => println!("{line}"),
        }
    }
    assert!(child.wait().unwrap().success());
    world.wait_for_owner("eu:", "us").unwrap();
}

#[test]
fn the_console_answers_an_operator_while_a_node_is_down() {
    let _core = bailiwick_harness::cores::take();
    let mut command = script("browser_operating.mjs");
    let mut options = Options::direct(3)
        .with("--fsync", "never")
        .with("--election-period", "500")
        .with("--request-timeout", "60000");
    options.http = true;
    let mut cluster = Cluster::start(&options).unwrap();
    cluster.wait_for_leader().unwrap();
    command.args([1, 2].map(|node| format!("http://{}", cluster.http_address(node))));
    command.arg(cluster.address(2).to_string());
    command.arg(format!("{SCRATCH}/console"));
    die_with_this_thread(&mut command);
    let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
    for line in BufReader::new(child.stdout.take().unwrap()).lines() {
        let line = line.unwrap();
        match line.strip_prefix("kill ") {
            Some(node) => cluster.kill(node.parse().unwrap()).unwrap(),
            None => println!("{line}"),
        }
    }
    assert!(child.wait().unwrap().success());
}
