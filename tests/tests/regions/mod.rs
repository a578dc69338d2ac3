//! Regions as real processes, with the distance between them: any node answers for any key, a
//! region needs no other for its own keys, and clients notice the move of a key only as a wait.
//!
//! `serving` tests commands on keys of other regions, `listings` commands on all keys, `prefixes`
//! ownership, `cut` regions that are cut off, `lost` one that does not come back, `moves` moves
//! under load while leaders die, `membership` what nodes know of each other, `clients` client
//! libraries, `locks` tokens of locks that move, `blocking` clients that wait for keys, `pubsub`
//! messages between clients, `caching` clients that cache, `replies` requests whose keys are
//! separated meanwhile, `scripts` scripts and functions in all groups, `script_flushes`
//! flushes that a group misses, `pipelines` what the
//! requests of a pipeline share, `open` open prefixes, `near` reads from copies, `children`
//! homes by first use, `transfers` what travels with a key, `clocks` steps of wall clocks,
//! `narrow_lines` bulk transfers with little bandwidth.

mod blocking;
mod caching;
mod children;
mod clients;
mod clocks;
mod cut;
mod functions;
mod listings;
mod locks;
mod lost;
mod membership;
mod moves;
mod narrow_lines;
mod near;
mod no_centre;
mod open;
mod pipelines;
mod prefixes;
mod pubsub;
mod replies;
mod script_flushes;
mod scripts;
mod serving;
mod transfers;

use bailiwick_harness::client::{Client, Value};
use bailiwick_harness::regions::World;

/// Runs a command through a region's first node and checks the answer.
#[track_caller]
fn expect(world: &World, region: &str, line: &str, wanted: &Value) {
    expect_on(&mut world.connect(region).unwrap(), line, wanted);
}

/// Runs a command on a connection and checks the answer.
#[track_caller]
fn expect_on(client: &mut Client, line: &str, wanted: &Value) {
    let answer = client.run(line);
    let answer = answer.unwrap_or_else(|error| panic!("{line}: {error:#}"));
    assert_eq!(answer, *wanted, "{line}");
}

/// Runs a command through a region's first node and checks the first word of the error.
#[track_caller]
fn expect_error(world: &World, region: &str, line: &str, code: &str) -> String {
    match world.connect(region).unwrap().run(line).unwrap() {
        Value::Error(text) if text.split(' ').next() == Some(code) => text,
        other => panic!("{line} in {region} was answered {other:?}, and not with {code}"),
    }
}

/// All keys that a scan with these options returns, including repetitions.
#[track_caller]
fn scan(client: &mut Client, options: &str) -> Vec<String> {
    let (mut cursor, mut found) = ("0".to_owned(), Vec::new());
    loop {
        let line = format!("SCAN {cursor}{options}");
        let answer = client.run(&line).unwrap();
        let [next, keys] = answer.list() else {
            panic!("{line}: {answer:?}");
        };
        found.extend(keys.list().iter().map(Value::text));
        cursor = next.text();
        if cursor == "0" {
            return found;
        }
    }
}
