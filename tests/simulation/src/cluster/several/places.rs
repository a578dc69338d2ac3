//! The keys of the clients, and the prefixes that operators move under them.
//!
//! A *home* is a prefix of keys. All keys of a home begin with the same prefixes of [`PREFIXES`],
//! and have the same hash tag, so they always belong to one group together, whatever operators do.

use crate::cluster::mixed;
use crate::cluster::plan::Plan;

/// Prefixes that operators create, move and drop; some are nested.
pub(super) const PREFIXES: [&str; 4] = ["a", "a:", "a:b:", "b:"];
/// Prefixes of keys. Nested ones share a slot, so a range has to know what is below its prefix.
pub(super) const HOMES: [&str; 5] = ["{x}", "a{x}", "a:{y}", "a:b:{x}", "b:{y}"];
/// Registers in each home.
const NAMES: [&str; 9] = [
    "text:0",
    "count:0",
    "list:0",
    "hash:0/a",
    "hash:0/b",
    "set:0/a",
    "sorted:0/a",
    "sorted:0/b",
    "lasting:0",
];
/// Keys that elements are pushed to.
const QUEUES: [&str; 4] = ["queue:0", "queue:1", "ranked:0", "feed:0"];
/// Keys that are written together.
const PAIR: [&str; 2] = ["pair:0", "pair:1"];

/// The registers of a run. A step of the clocks changes expiry times, and keeps lifetimes.
fn names(plan: &Plan) -> [&'static str; NAMES.len()] {
    NAMES.map(|name| match name {
        "lasting:0" if plan.steps_all_clocks => "ageing:0",
        _ => name,
    })
}

/// All registers of single requests.
pub(super) fn all(plan: &Plan) -> impl Iterator<Item = String> + use<> {
    let names = names(plan);
    HOMES
        .iter()
        .flat_map(move |home| names.map(|name| format!("{home}{name}")))
}

/// All registers of pairs.
pub(super) fn all_of_pairs() -> impl Iterator<Item = String> {
    HOMES.iter().flat_map(|home| pair(home))
}

/// A random register.
pub(super) fn draw(rng: &mut fastrand::Rng, plan: &Plan) -> String {
    let home = HOMES[rng.usize(..HOMES.len())];
    format!("{home}{}", names(plan)[rng.usize(..NAMES.len())])
}

/// The two keys of a home that are written together.
pub(super) fn pair(home: &str) -> [String; 2] {
    PAIR.map(|name| format!("{home}{name}"))
}

/// The keys of a home that clients push to and wait for: a list, one to which its elements are
/// moved, a sorted set, a stream.
pub(super) fn queues(home: &str) -> [String; 4] {
    QUEUES.map(|name| format!("{home}{name}"))
}

/// Whether elements can move between these two keys.
pub(super) fn can_move_between(a: &str, b: &str) -> bool {
    let parts = |key: &str| {
        let name = QUEUES.into_iter().find(|name| key.ends_with(name));
        let name = name.unwrap_or_default();
        (key.len() - name.len(), name.split(':').next())
    };
    let (of_a, of_b) = (parts(a), parts(b));
    of_a == of_b && a[..of_a.0] == b[..of_b.0]
}

/// The counter of a home that is watched and set.
pub(super) fn counter(home: &str) -> String {
    format!("{home}count:0")
}

/// The string of a home.
pub(super) fn text(home: &str) -> String {
    format!("{home}text:0")
}

/// Maximum number of keys, over all homes: those of `all` and of pairs, keys for elements, keys of
/// commands of all kinds, and lasting keys.
pub(super) fn most_keys(stays: u64) -> u64 {
    // Registers of one hash, or of one sorted set, share a key.
    let registers = NAMES.len() - 2;
    let mixed = mixed::KEYS as usize;
    let in_home = (registers + PAIR.len() + QUEUES.len() + mixed) as u64 + stays;
    HOMES.len() as u64 * in_home
}

/// A key that is written once and stays.
pub(super) fn lasting(home: &str, number: u32) -> String {
    format!("{home}stays:{number}")
}
