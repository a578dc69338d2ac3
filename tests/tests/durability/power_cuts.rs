//! A real node loses power before one of its syncs, while it takes checkpoints and purges files.

use std::fs;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};

use bailiwick_harness::lines::Lines;
use bailiwick_harness::power_cut::{DiskModel, SyncWatch};
use bailiwick_harness::seeds::seeds;
use bailiwick_harness::server::{ALL_COLD, Launch, directory};

use super::aged::{await_cold_values, founder, order, value};

/// A seed cuts before every so many syncs, so that as many seeds in a row cover all steps.
const STRIDE: u64 = 24;
/// The second has a group of its own, except on a node that runs alone.
const PREFIXES: [&str; 2] = ["busy:", "quiet:"];

struct Cut {
    remains: PathBuf,
    /// Number of rounds of transactions that were known to be synced.
    synced_rounds: usize,
}

#[test]
fn with_fsync_always_every_acknowledged_transaction_stays() {
    check("always");
}

#[test]
fn with_fsync_interval_only_whole_unsynced_transactions_are_lost() {
    check("interval");
}

#[test]
#[ignore = "part of tests/run --long variants"]
fn with_fsync_never_only_whole_unsynced_transactions_are_lost() {
    check("never");
}

fn check(fsync: &str) {
    for seed in seeds(1, STRIDE) {
        for has_groups in [false, true] {
            check_seed(fsync, seed, has_groups);
        }
    }
}

fn check_seed(fsync: &str, seed: u64, has_groups: bool) {
    let launch = if has_groups {
        founder()
    } else {
        Launch::bailiwick().unwrap()
    };
    let launch = launch
        .args(ALL_COLD)
        .args(["--fsync", fsync, "--repl-local-keys", "yes"]);
    let (disk, holder) = (directory().unwrap(), directory().unwrap());
    let (synced, (sender, cuts)) = (Arc::new(AtomicUsize::new(0)), mpsc::channel());
    let before_sync = {
        let (synced, holder) = (synced.clone(), holder.clone());
        let (mut rng, mut step) = (fastrand::Rng::with_seed(seed), seed);
        move |model: &mut DiskModel| {
            step += 1;
            let synced_rounds = synced.load(Ordering::SeqCst);
            if step.is_multiple_of(STRIDE) && synced_rounds > 0 {
                let remains = holder.path().join(step.to_string());
                model.cut(&mut rng, &remains).unwrap();
                sender
                    .send(Cut {
                        remains,
                        synced_rounds,
                    })
                    .unwrap();
            }
        }
    };
    let watch = SyncWatch::start(env!("CARGO_TARGET_TMPDIR"), disk.path(), before_sync).unwrap();
    let node = launch
        .clone()
        .data(disk.path())
        .through(watch.through())
        .start()
        .unwrap();
    let client = &mut node.lines();
    if has_groups {
        client.await_text("PREFIX CREATE quiet: NODES 1 AS quiet", "+OK");
        client.await_text("PREFIX OWNER quiet:", "|quiet|");
        client.await_text("PREFIX CREATE open: OPEN COPIES 1", "+OK");
        client.await_text("VERSIONS open:0", "*2|");
    }
    let upkeep = [
        "SAVE",
        "PREFIX PURGE gone:",
        "SAVE",
        "SAVE",
        "PREFIX PURGE gone:",
    ];
    for (round, command) in (1..).zip(upkeep) {
        write_round(client, round);
        if fsync == "always" {
            synced.store(round, Ordering::SeqCst);
        }
        await_cold_values(client, round);
        order(client, command);
        synced.store(round, Ordering::SeqCst);
    }
    watch.finish().unwrap();
    drop(node);
    let cuts = Vec::from_iter(cuts);
    assert!(cuts.len() >= 3, "only {} cuts", cuts.len());
    for cut in cuts {
        println!(
            "seed {seed}, groups: {has_groups}, {}",
            cut.remains.display()
        );
        if has_groups {
            // The node is to take the directory for its own, not for a copy.
            fs::remove_file(cut.remains.join("PLACE")).unwrap();
        }
        let node = launch.clone().data(&cut.remains).start().unwrap();
        check_rounds(&mut node.lines(), cut.synced_rounds);
        // `SAVE` does not sync the journal of an open prefix, so otherwise it only has to answer.
        let expected = if fsync == "always" {
            value(cut.synced_rounds)
        } else {
            "$".to_owned()
        };
        node.lines()
            .await_text(&format!("GET open:{}", cut.synced_rounds), &expected);
    }
}

fn write_round(client: &mut Lines, round: usize) {
    order(client, &format!("SET open:{round} {}", value(round)));
    for prefix in PREFIXES {
        order(client, "MULTI");
        client.call(&format!("SET {prefix}{round} {}", value(round)));
        client.call(&format!("INCR {prefix}rounds"));
        assert_eq!(client.call("EXEC"), format!("*2|+OK|:{round}"));
    }
}

fn check_rounds(client: &mut Lines, synced_rounds: usize) {
    for prefix in PREFIXES {
        let reply = client.call(&format!("INCR {prefix}rounds"));
        let next: usize = reply[1..].parse().expect(&reply);
        assert!(
            next > synced_rounds,
            "{prefix} lacks round {next} of {synced_rounds}"
        );
        for round in 1..next {
            let reply = client.call(&format!("GET {prefix}{round}"));
            assert!(reply.ends_with(&value(round)), "{prefix}{round}: {reply}");
        }
        assert_eq!(client.call(&format!("EXISTS {prefix}{next}")), ":0");
    }
}
