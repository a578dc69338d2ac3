//! Random commands on Bailiwick and Redis side by side; the program `differential` runs more seeds.

use std::thread;

use bailiwick_frame::Protocol;
use bailiwick_harness::seeds::seeds;
use bailiwick_workloads::differential::{Pair, WAYS, Way, run_push_seed, run_seed};

const STEPS: usize = 300;

#[test]
fn random_commands_get_the_replies_that_redis_gives() {
    let _core = bailiwick_harness::cores::take();
    let pair = Pair::start(Way::named("alone").unwrap()).unwrap();
    for seed in seeds(60, 600) {
        check(&pair, seed, Protocol::Resp2);
        check(&pair, 1000 + seed, Protocol::Resp3);
    }
}

#[test]
fn every_way_gives_the_replies_that_redis_gives() {
    thread::scope(|scope| {
        for (offset, way) in (2000..).step_by(10_000).zip(WAYS) {
            scope.spawn(move || {
                let pair = Pair::start(way).unwrap();
                for (seed, protocol) in seeds(8, 200).zip(pair.protocols().iter().cycle()) {
                    check(&pair, offset + seed, *protocol);
                }
                if pair.compares_pushes() {
                    compare_pushes(&pair, offset);
                }
            });
        }
    });
}

fn compare_pushes(pair: &Pair, offset: u64) {
    for (seed, protocol) in seeds(2, 40).zip(pair.protocols().iter().cycle()) {
        if let Some((_, text)) = run_push_seed(pair, offset + seed, STEPS, *protocol).unwrap() {
            panic!("{text}");
        }
    }
}

fn check(pair: &Pair, seed: u64, protocol: Protocol) {
    if let Some((_, text)) = run_seed(pair, seed, STEPS, protocol).unwrap() {
        panic!("{text}");
    }
}
