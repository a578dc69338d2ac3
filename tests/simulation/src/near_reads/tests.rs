use bailiwick_harness::seeds::seeds;

use super::*;

#[test]
fn no_read_is_older_than_its_bound() {
    let (mut bounded, mut linearizable, seeds) = (0, 0, seeds(20, 5000));
    let mut from_previous_copy = 0;
    for seed in seeds.clone() {
        let answered = run(seed, None).unwrap();
        from_previous_copy += answered.from_previous_copy;
        bounded += answered.bounded;
        linearizable += answered.linearizable;
    }
    // Readers that decline everything would be right, too.
    let least = 100 * seeds.count() as u64;
    assert!(from_previous_copy > least / 10, "{from_previous_copy}");
    assert!(
        bounded > least && linearizable > least,
        "{bounded} {linearizable}"
    );
}

#[test]
#[cfg(debug_assertions)]
fn each_planted_bug_is_found() {
    for bug in BUGS {
        let found = (1..=200).find_map(|seed| run(seed, Some(bug)).err());
        println!("{bug:?}: {}", found.expect("the bug is noticed"));
    }
}
