//! `PREFIX ADVISE` for keys that are used together.

use std::thread;

use bailiwick_harness::lines::Lines;
use bailiwick_harness::server::{Launch, wait_until};

use super::shards::key_of_each_shard;
use super::three_regions;

/// Runs the one command that `operator` is advised while `client` repeats a request, and waits until
/// that request needs only one group. Returns the command.
fn take_advice(mut operator: Lines, mut client: Lines, request: &str) -> String {
    let mut advice = String::new();
    wait_until("a command is advised", || {
        advice = thread::scope(|scope| {
            let asked = scope.spawn(|| operator.call("PREFIX ADVISE SECONDS 1"));
            while !asked.is_finished() {
                client.call(request);
            }
            asked.join().unwrap()
        });
        advice.contains("|command|")
    })
    .unwrap();
    assert_eq!(advice.matches("|command|").count(), 1, "{advice}");
    let command = advice.rsplit('|').next().unwrap();
    operator.await_reply(command, "+OK");
    assert_eq!(client.call("ROUTE ATOMIC OFF"), "+OK");
    client.await_reply(request, "+OK");
    command.to_owned()
}

#[test]
fn advice_joins_prefixes_that_clients_of_another_node_use_together() {
    let world = three_regions();
    let (operator, client) = (world.cluster.lines(1), world.cluster.lines(2));
    let command = take_advice(operator, client, "MSET us:a 1 ap:a 1");
    assert_eq!(command, "PREFIX MOVE ap: GROUP us");
}

#[test]
fn advice_takes_no_replicas_from_keys() {
    let world = three_regions();
    let (mut operator, client) = (world.cluster.lines(1), world.cluster.lines(2));
    assert_eq!(operator.call("GROUP ADD ap 1"), "+OK");
    let is_listed = || operator.call("GROUP LIST").contains("|members|*2|");
    wait_until("the directory has the new member", is_listed).unwrap();
    let command = take_advice(operator, client, "MSET us:a 1 ap:a 1");
    assert_eq!(command, "PREFIX MOVE us: GROUP ap");
}

#[test]
fn advice_gives_keys_of_several_shards_a_prefix() {
    let launch = Launch::unsynced().unwrap().args(["--shards", "2"]);
    let server = launch.start().unwrap();
    let [a, b] = key_of_each_shard(&mut server.lines());
    let request = format!("MSET \"app:my jobs:{{{a}}}\" 1 \"app:my jobs:{{{b}}}:x\" 1");
    let command = take_advice(server.lines(), server.lines(), &request);
    assert!(
        command.starts_with("PREFIX CREATE 'app:my jobs:' GROUP shard-"),
        "{command}"
    );
}
