//! The rules `MAXMEMORY`, `MAXMEMORY-POLICY` and `MAXOPS`.

use super::{Eviction, Policies, effective, set};

#[test]
fn limits_survive_their_encoding_and_are_restored_together_with_each() {
    for (name, _) in Eviction::NAMED {
        let rule = format!("EACH : MAXMEMORY 1536mb MAXMEMORY-POLICY {name} MAXOPS 5");
        let policies = set(&[&format!("a: {rule}")]).unwrap();
        let decoded = Policies::decode(policies.table().clone()).unwrap();
        let words = Vec::from_iter(rule.split(' ').map(Vec::from));
        assert_eq!(decoded.own(b"a:").unwrap().rules(), [words]);
    }
    assert_eq!(effective(&["a: maxmemory 1k"], "a:b"), "MAXMEMORY 1000");
    let removed = set(&[
        "a: MAXMEMORY 1 MAXMEMORY-POLICY volatile-ttl",
        "a: MAXMEMORY NO",
    ]);
    assert!(removed.unwrap().is_empty());
}

#[test]
fn all_limits_above_a_key_hold_but_a_child_can_have_its_own() {
    let policies = set(&["t MAXOPS 90", "t: EACH : MAXOPS 5", "t:7: MAXOPS 20"]).unwrap();
    let scopes = |key: &str| {
        let all = policies.rate_limits().of(key.as_bytes());
        Vec::from_iter(all.map(|it| format!("{} {}", it.name.escape_ascii(), it.rule)))
    };
    assert_eq!(scopes("t:1:a:b"), ["t:1: 5", "t 90"]);
    assert_eq!(scopes("t:7:a"), ["t:7: 20", "t 90"]);
    assert_eq!(scopes("t:count"), ["t 90"]);
    assert!(scopes("u").is_empty() && scopes("").is_empty());
}

#[test]
fn limits_that_make_no_sense_are_refused() {
    for (lines, reason) in [
        ("a: MAXMEMORY", "needs a size"),
        ("a: MAXMEMORY 0", "needs a size"),
        ("a: MAXMEMORY 99999999999gb", "needs a size"),
        ("a: MAXOPS -1", "needs 1 to"),
        ("a: MAXOPS 1 MAXOPS 2", "twice"),
        ("a: MAXMEMORY 1 MAXMEMORY-POLICY lru", "allkeys-lru"),
        ("a: MAXMEMORY-POLICY allkeys-lru", "needs MAXMEMORY"),
        ("a: EACH : MAXMEMORY 1mb, a: EACH NO", "same command"),
        ("a: MAXOPS 1, a: EACH :", "same command"),
    ] {
        let refusal = set(&Vec::from_iter(lines.split(", "))).unwrap_err();
        assert!(refusal.contains(reason), "{lines}: {refusal}");
    }
}
