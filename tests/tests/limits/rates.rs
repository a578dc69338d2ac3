//! `MAXOPS`, and the rights of users.

use std::time::Instant;

use bailiwick_harness::server::{Launch, wait_until};

use super::{FULL, figure, pipeline};
use crate::feeds::places::two_regions;

#[test]
fn a_pipeline_is_slowed_to_the_rate_without_errors() {
    let server = Launch::unsynced().unwrap().start().unwrap();
    let client = &mut server.lines();
    client.expect_texts(&[("PREFIX SET t: MAXOPS 500", "+OK")]);
    let lines = ["MULTI", "INCR t:n", "EXEC", "GET t:n", "INCR other"].repeat(300);
    let started = Instant::now();
    let replies = pipeline(client, &Vec::from_iter(lines.into_iter().map(String::from)));
    assert!(
        started.elapsed().as_millis() >= 1090,
        "600 turns, less the burst"
    );
    for (count, replies) in (1..).zip(replies.chunks(5)) {
        let len = format!("{count}").len();
        assert_eq!(
            replies.join(" "),
            format!("+OK +QUEUED *1|:{count} ${len}|{count} :{count}")
        );
    }
}

#[test]
fn a_request_whose_turn_is_far_away_is_refused_with_its_transaction() {
    let server = Launch::unsynced().unwrap().start().unwrap();
    let (admin, mut clients) = (&mut server.lines(), [(); 8].map(|()| server.lines()));
    admin.expect_texts(&[("PREFIX SET t: MAXOPS 2", "+OK")]);
    let (mut done, mut refused) = (0, 0);
    wait_until("too many wait", || {
        clients
            .iter_mut()
            .for_each(|it| it.send("MULTI\nINCR both\nINCR t:n\nEXEC\nINCR other"));
        for client in &mut clients {
            let [_, _, queued, exec, _] = [(); 5].map(|()| client.read());
            if queued == "+QUEUED" {
                done += 1;
            } else {
                assert!(
                    queued.starts_with("-THROTTLED") && queued.contains("prefix 't:'"),
                    "{queued}"
                );
                assert!(exec.starts_with("-EXECABORT"), "{exec}");
                refused += 1;
            }
        }
        refused > 0
    })
    .unwrap();
    assert_eq!(figure(admin, "t:", "refused-requests"), Some(refused));
    for (key, count) in [("t:n", done), ("both", done), ("other", done + refused)] {
        assert_eq!(admin.call(&format!("INCRBY {key} 0")), format!(":{count}"));
    }
}

#[test]
fn a_user_can_neither_lift_its_limits_nor_use_up_those_of_another() {
    let server = Launch::unsynced().unwrap().start().unwrap();
    let (admin, client) = (&mut server.lines(), &mut server.lines());
    admin.expect_texts(&[
        ("ACL SETUSER t on >p ~t:* +@all", "+OK"),
        ("ACL SETUSER u on >p ~u:* +@all", "+OK"),
        ("PREFIX SET t: MAXOPS 20 MAXMEMORY 1", "+OK"),
    ]);
    let mut flood_as = |user: &str| {
        pipeline(
            client,
            &[
                vec![format!("AUTH {user} p")],
                vec!["GET t:a".to_owned(); 10],
            ]
            .concat(),
        )
    };
    assert!(
        flood_as("u")[1..]
            .iter()
            .all(|it| it.starts_with("-NOPERM"))
    );
    assert_eq!(figure(admin, "t:", "delayed-requests"), Some(0));
    assert_eq!(flood_as("t")[1..], ["$-1"; 10]);
    assert!(figure(admin, "t:", "delayed-requests") > Some(0));
    client.expect_texts(&[
        ("PREFIX SET t: MAXOPS NO", "-NOPERM"),
        ("PREFIX SET t:a MAXMEMORY 1gb", "+OK"),
        ("SET t:a 1", "+OK"),
        ("EVAL \"return redis.call('SET','t:a',2)\" 0", FULL),
        ("EVAL \"return redis.call('DEL',KEYS[1])\" 1 t:a", ":1"),
    ]);
}

#[test]
fn the_clients_of_two_nodes_share_the_rate_of_an_open_prefix() {
    let world = two_regions();
    let mut clients = [1, 2].map(|it| world.cluster.lines(it));
    clients[0].expect_texts(&[("PREFIX CREATE t: OPEN MAXOPS 100", "+OK")]);
    // With the whole rate, a node would need less than a second for these.
    wait_until("each node has half", || {
        let started = Instant::now();
        clients
            .iter_mut()
            .for_each(|it| it.send(&["GET t:a"; 100].join("\n")));
        for client in &mut clients {
            (0..100).for_each(|_| assert_eq!(client.read(), "$-1"));
        }
        started.elapsed().as_millis() >= 1700
    })
    .unwrap();
}
