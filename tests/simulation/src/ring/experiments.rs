//! The measurements. Each takes a ring that has settled.

use std::collections::{BTreeMap, BTreeSet};

use bailiwick_ring::{COPIES, Config, Id};

use super::{Answer, Samples, World};

/// The timing of the Chord paper's experiments.
pub const PAPER_TIMING: Config = Config {
    successors: 3,
    round_ms: 30_000,
    timeout_ms: 500,
};
/// Time after which every look-up has ended.
const PATIENCE_S: u64 = 50;

/// The outcome of many look-ups.
#[derive(Debug)]
pub struct Lookups {
    pub hops: Samples,
    /// Number of those without an answer, or with one from a wrong node.
    pub failed: usize,
}

/// The outcome of a broadcast.
#[derive(Debug)]
pub struct Spread {
    /// Number of nodes that it did not reach.
    pub missed: usize,
    pub messages: u64,
    pub time_ms: u64,
}

/// Looks up random keys from random nodes, all at once.
pub fn look_up(world: &mut World, count: usize) -> Lookups {
    for _ in 0..count {
        let (node, key) = (world.any(), world.random.u64(..));
        ask(world, node, key);
    }
    outcome(world, count, |answer| answer.is_right)
}

/// The number of links of each node, whichever side needs them.
#[must_use]
pub fn links(world: &World) -> Samples {
    let mut links: BTreeMap<Id, BTreeSet<Id>> = BTreeMap::new();
    for node in world.living() {
        for other in world.table(node).neighbours() {
            links.entry(node).or_default().insert(other);
            links.entry(other).or_default().insert(node);
        }
    }
    links.values().map(BTreeSet::len).collect()
}

/// The number of copies that each node holds of `count` records.
pub fn records(world: &mut World, count: usize) -> Samples {
    let mut held: BTreeMap<Id, usize> = world.living().into_iter().map(|id| (id, 0)).collect();
    for _ in 0..count {
        let key = world.random.u64(..);
        holders(world, key)
            .into_iter()
            .for_each(|id| *held.entry(id).or_default() += 1);
    }
    held.into_values().collect()
}

/// Messages that a node sends in a second when nothing changes.
pub fn idle_traffic(world: &mut World) -> f64 {
    const SECONDS: u64 = 8;
    let before = world.messages;
    world.run(SECONDS * 1000);
    (world.messages - before) as f64 / SECONDS as f64 / world.living().len() as f64
}

/// Broadcasts from a random node.
///
/// # Panics
/// A node hears twice.
pub fn broadcast(world: &mut World) -> Spread {
    let (origin, began_ms, before) = (world.any(), world.now_ms(), world.broadcast_messages);
    world.act(origin, |ring| ring.broadcast(b"a new owner"));
    world.run(2000);
    let heard = std::mem::take(&mut world.heard);
    let reached: BTreeSet<Id> = heard.iter().map(|(id, _)| *id).chain([origin]).collect();
    assert_eq!(reached.len(), heard.len() + 1, "a node has heard twice");
    Spread {
        missed: world
            .living()
            .iter()
            .filter(|id| !reached.contains(id))
            .count(),
        messages: world.broadcast_messages - before,
        time_ms: heard.last().map_or(0, |(_, at_ms)| at_ms - began_ms),
    }
}

/// Crashes a part of the nodes, and looks up `count` records in the same moment. A look-up fails
/// unless it ends at a copy. Also returns the number of records of which no copy is left.
pub fn crash(world: &mut World, part: f64, count: usize) -> (Lookups, usize) {
    let copies = place(world, count);
    let crashed = choose(world, part);
    crashed.iter().for_each(|id| world.crash(*id));
    let lost = copies
        .values()
        .filter(|ids| ids.iter().all(|id| crashed.contains(id)));
    (fetch(world, &copies), lost.count())
}

/// Looks up ten keys a second, while `rate` nodes join in a second and as many go. Half of those
/// crash. The nodes that ask stay, so that every look-up has an outcome.
pub fn churn(world: &mut World, rate: f64, count: usize) -> Lookups {
    const STEP_MS: u64 = 100;
    let askers = choose(world, 0.1);
    for &asker in askers.iter().cycle().take(count) {
        let key = world.random.u64(..);
        ask(world, asker, key);
        let mean = rate * STEP_MS as f64 / 1000.0;
        for _ in 0..(mean + world.random.f64()) as usize {
            world.join();
        }
        for _ in 0..(mean + world.random.f64()) as usize {
            match (0..100)
                .map(|_| world.any())
                .find(|id| !askers.contains(id))
            {
                Some(id) if world.random.bool() => world.crash(id),
                Some(id) => world.leave(id),
                None => {}
            }
        }
        world.run(STEP_MS);
    }
    outcome(world, count, |answer| answer.is_right)
}

/// Cuts a part of the nodes off for a minute. Returns the seconds that the ring takes afterwards to
/// be one again; `None` if five minutes are not enough.
pub fn partition(world: &mut World, part: f64) -> Option<u64> {
    world.island = choose(world, part);
    world.run(60_000);
    world.island.clear();
    (1..=300).find(|_| {
        world.run(1000);
        world.is_whole()
    })
}

/// Looks up keys while a part of the nodes cannot send to one of their neighbours. A look-up
/// fails unless it ends at a copy: a node that cannot reach its predecessor answers in its place.
pub fn one_way_cuts(world: &mut World, part: f64, count: usize) -> Lookups {
    for node in choose(world, part) {
        let neighbours = world.table(node).neighbours();
        world
            .cuts
            .extend(world.random.choice(neighbours).map(|other| (node, other)));
    }
    let copies = place(world, count);
    world.run(15_000);
    let lookups = fetch(world, &copies);
    world.cuts.clear();
    lookups
}

/// Random keys with their holders.
fn place(world: &mut World, count: usize) -> BTreeMap<u64, Vec<Id>> {
    let keys: Vec<u64> = (0..count).map(|_| world.random.u64(..)).collect();
    keys.iter()
        .map(|key| (*key, holders(world, *key)))
        .collect()
}

fn fetch(world: &mut World, copies: &BTreeMap<u64, Vec<Id>>) -> Lookups {
    for key in copies.keys() {
        let node = world.any();
        ask(world, node, *key);
    }
    outcome(world, copies.len(), |answer| {
        copies[&answer.key].contains(&answer.holder)
    })
}

fn choose(world: &mut World, part: f64) -> BTreeSet<Id> {
    let mut living = world.living();
    world.random.shuffle(&mut living);
    let count = (living.len() as f64 * part).ceil() as usize;
    living.truncate(count.min(living.len() - 1));
    living.into_iter().collect()
}

/// The nodes that take a key for their own.
fn holders(world: &World, key: u64) -> Vec<Id> {
    let near = world.successors(key).take(2 * COPIES);
    near.filter(|id| world.table(*id).share(COPIES).contains(key))
        .collect()
}

fn ask(world: &mut World, node: Id, key: u64) {
    world.act(node, |ring| {
        ring.look_up(key, Vec::new());
    });
}

fn outcome(world: &mut World, count: usize, is_good: impl Fn(&Answer) -> bool) -> Lookups {
    for _ in 0..PATIENCE_S {
        if world.answers.len() < count {
            world.run(1000);
        }
    }
    let answers = std::mem::take(&mut world.answers);
    Lookups {
        hops: answers.iter().map(|answer| answer.hops).collect(),
        failed: count - answers.iter().filter(|answer| is_good(answer)).count(),
    }
}
