//! Sequences for one connection to a cluster that has other clients, and faults.

use std::collections::BTreeSet;

use super::pair::{LOOKS, with_key};
use super::{Step, sequence};

/// These reach the keys of other clients, or other databases.
const UNCONFINED: [&str; 9] = [
    "KEYS",
    "SCAN",
    "DBSIZE",
    "RANDOMKEY",
    "FLUSHDB",
    "FLUSHALL",
    "SWAPDB",
    "SELECT",
    "MOVE",
];
/// A watched key that moves counts as changed, and a key that is loaded again may change its encoding.
const SHOW_TRANSFERS: [&str; 2] = ["WATCH", "OBJECT"];
/// Commands and options that take or show a Unix time.
const TIMESTAMP_WORDS: [&str; 8] = [
    "EXPIREAT",
    "PEXPIREAT",
    "EXPIRETIME",
    "PEXPIRETIME",
    "EXAT",
    "PXAT",
    "TIME",
    "FULL",
];

/// A sequence that uses only keys below given prefixes.
pub(crate) struct Confined {
    pub steps: Vec<Step>,
    /// Steps that read all that the others can leave.
    pub looks: Vec<Step>,
    pub keys: BTreeSet<Vec<u8>>,
}

impl Confined {
    /// Selects from `count` generated steps; `with_times` says whether the servers' clocks agree.
    pub fn generate(seed: u64, count: usize, prefixes: &[String], with_times: bool) -> Self {
        let mut steps = sequence(seed, count);
        steps.retain(|it| it.connection == 0 && suits(it, with_times));
        let mut keys = BTreeSet::new();
        for step in &mut steps {
            for at in step.key_places() {
                // The patterns of SORT begin like the keys that they name.
                let hash: usize = step.words[at]
                    .iter()
                    .take(2)
                    .map(|it| usize::from(*it))
                    .sum();
                step.words[at].splice(..0, prefixes[hash % prefixes.len()].bytes());
                keys.insert(step.words[at].clone());
            }
        }
        let looks = keys
            .iter()
            .flat_map(|key| LOOKS.map(|look| with_key(look, key)));
        let looks = looks.filter(|it| suits(it, with_times)).collect();
        Self { steps, looks, keys }
    }
}

fn suits(step: &Step, with_times: bool) -> bool {
    let is_among = |names: &[&str]| names.iter().any(|it| step.is(it));
    let is_far_offset = |word: &Vec<u8>| {
        String::from_utf8_lossy(word)
            .parse::<u32>()
            .is_ok_and(|it| it > 100_000)
    };
    // These would stall a group, or exceed what a transaction may copy.
    let is_heavy = step.is("LCS")
        || is_among(&["SETBIT", "SETRANGE", "BITFIELD"]) && step.words.iter().any(is_far_offset);
    let is_unconfined = is_among(&UNCONFINED) || step.is("COPY") && step.has("DB");
    let needs_clock = TIMESTAMP_WORDS.iter().any(|it| step.has(it));
    step.pause_ms == 0
        && !is_heavy
        && !is_unconfined
        && !is_among(&SHOW_TRANSFERS)
        && (with_times || !needs_clock)
}
