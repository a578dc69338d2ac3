mod feeds;
mod limits;

use super::*;

/// Applies lines of a prefix and its options, in a cluster with a region `no`.
fn set(lines: &[&str]) -> Result<Policies, String> {
    let is_region = |word: &[u8]| matches!(word, b"eu" | b"us" | b"ap" | b"no");
    let policies = lines
        .iter()
        .try_fold(Policies::default(), |policies, line| {
            let words = Vec::from_iter(line.split(' ').map(str::as_bytes));
            policies.with(words[0], &PolicyChange::parse(&words[1..], &is_region)?)
        });
    policies.map_err(|error| error.to_string())
}

fn effective(lines: &[&str], key: &str) -> String {
    set(lines).unwrap().effective(key.as_bytes()).to_string()
}

#[test]
fn each_kind_of_rule_is_inherited_from_the_longest_prefix_that_has_it() {
    let lines = [
        "a: within us eu eu",
        "a:b: Readers eu fresh",
        "a:b:c: WITHIN eu",
    ];
    assert_eq!(effective(&lines, "a"), "");
    assert_eq!(effective(&lines, "a:x"), "WITHIN eu us");
    assert_eq!(effective(&lines, "a:b:x"), "WITHIN eu us READERS eu FRESH");
    assert_eq!(effective(&lines, "a:b:c:x"), "WITHIN eu READERS eu FRESH");
}

#[test]
fn a_change_leaves_the_rules_that_it_does_not_name() {
    let changed = |line| effective(&["r: EACH : FOLLOW 60 WITHIN eu", line], "r:");
    assert_eq!(changed("r: FOLLOW 5"), "WITHIN eu EACH \":\" FOLLOW 5");
    assert_eq!(changed("r: FOLLOW no"), "WITHIN eu EACH \":\"");
    assert_eq!(changed("r: EACH no"), "WITHIN eu");
    assert_eq!(changed("r: WITHIN NO"), "EACH \":\" FOLLOW 60");
    assert_eq!(changed("r: WITHIN no EACH NO"), "WITHIN no");
    assert!(set(&["r: EACH :", "r: EACH NO"]).unwrap().is_empty());
}

#[test]
fn rules_that_do_not_go_together_are_refused_in_either_order() {
    for (first, second, reason) in [
        (
            "a WITHIN eu",
            "ab WITHIN eu us",
            "'us' is outside WITHIN eu of 'a'",
        ),
        (
            "a WITHIN eu",
            "ab READERS us",
            "'us' is outside WITHIN eu of 'a'",
        ),
        (
            "ab WITHIN eu",
            "a READERS us",
            "'us' is outside WITHIN eu of 'ab'",
        ),
        ("a EACH :", "ab EACH /", "EACH of 'ab' is below EACH of 'a'"),
        (
            "a EACH :",
            "ab WITHIN eu",
            "WITHIN of 'ab' is below EACH of 'a'",
        ),
        ("a EACH :", "ab READERS us", "do not go together"),
        ("ab EACH :", "a READERS us", "do not go together"),
    ] {
        for lines in [[first, second], [second, first]] {
            assert!(set(&lines).unwrap_err().contains(reason), "{lines:?}");
        }
    }
    let exempt = ["ab WITHIN eu READERS eu", "a READERS us"];
    assert!(set(&exempt).is_ok());
    assert!(set(&[exempt[0], exempt[1], "ab READERS NO"]).is_err());
}

#[test]
fn wrong_options_say_what_is_expected() {
    for (line, reason) in [
        ("a WITHIN", "WITHIN needs regions"),
        ("a READERS FRESH", "READERS needs regions"),
        ("a WITHIN eu FRESH", "FRESH follows"),
        ("a WITHIN eu within us", "WITHIN is given twice"),
        ("a EACH ::", "EACH needs the one byte"),
        ("a FOLLOW 60", "needs EACH"),
        ("a EACH : FOLLOW 0", "FOLLOW needs 1 to"),
        ("a EACH : COPIES 3", "not 'COPIES'"),
    ] {
        assert!(set(&[line]).unwrap_err().contains(reason), "{line}");
    }
}

#[test]
fn a_table_is_read_as_it_was_written_and_a_torn_one_is_refused() {
    let policies = set(&["a WITHIN eu us READERS us FRESH", "b EACH : FOLLOW 300"]).unwrap();
    let mut table = policies.table().clone();
    assert_eq!(Policies::decode(table.clone()).unwrap().own, policies.own);
    table.content.truncate(table.content.len() - 1);
    assert!(Policies::decode(table).is_err());
}

#[test]
fn the_inverse_of_a_change_restores_the_policy() {
    let changes = [
        "WITHIN eu FEED log",
        "READERS us FRESH",
        "EACH : FOLLOW 5 MAXMEMORY 1mb MAXDISK NO STORE NO MAXMEMORY-POLICY allkeys-lru MAXOPS 9",
        "EACH NO STORE disk MAXMEMORY NO MAXDISK 1gb MAXOPS NO",
    ]
    .map(|line| {
        let words = Vec::from_iter(line.split(' ').map(str::as_bytes));
        PolicyChange::parse(&words, &|_| false).unwrap()
    });
    for first in &changes {
        let old = first.apply(Policy::default()).unwrap();
        for change in &changes {
            let changed = change.apply(old.clone()).unwrap();
            assert_eq!(change.inverse(&old).apply(changed).unwrap(), old);
        }
    }
}
