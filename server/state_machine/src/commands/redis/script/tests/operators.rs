//! Tests of the cost of operators on long strings.

use super::eval;
use crate::commands::testing::Fixture;

/// The steps of 20,000 runs of a statement, with strings `a` and `b` of this length.
fn steps(statement: &str, len: usize, seed: u64) -> u64 {
    let statement = statement.replace("LITERAL", &format!("'{}1'", " ".repeat(len - 1)));
    let script = format!(
        "local a, b = (' '):rep({len} - 1) .. '1', (' '):rep({len} - 1) .. '2'
             for i = 1, 20000 do {statement} end return 1"
    );
    let mut fixture = Fixture {
        random: seed,
        ..Fixture::default()
    };
    let (reply, steps) = fixture.counting(u64::MAX, |it| eval(it, &script));
    assert_eq!(reply, "1");
    steps
}

#[test]
fn operators_cost_by_the_length_of_their_strings_and_the_same_on_every_replica() {
    for (statement, each) in [
        ("local c = a .. b", 8192 / 32),
        ("local c = a < b", 4096 / 8),
        ("local c = a >= LITERAL", 4096 / 8),
        ("local c = a * b", 8192 / 8),
        ("local c = i + LITERAL", 4096 / 8),
        ("local c = -a", 4096 / 8),
        ("for j = a, 0 do end", 4096 / 8),
        ("coroutine.wrap(function() return a < b end)()", 4096 / 8),
    ] {
        let long = steps(statement, 4096, 1);
        assert_eq!(long, steps(statement, 4096, 1), "{statement}");
        let extra = long - steps(statement, 4, 1);
        let expected = 20_000 * each;
        assert!(
            (expected / 2..expected + 200_000).contains(&extra),
            "{statement}: {extra}"
        );
    }
}

#[test]
fn zero_bytes_make_a_comparison_dearer() {
    let statement = "if i == 1 then a, b = ('\\0'):rep(#a), ('\\0'):rep(#a) end local c = a < b";
    assert!(steps(statement, 1024, 1) > 10 * steps("local c = a < b", 1024, 1));
}

#[test]
fn long_strings_that_are_only_held_or_indexed_cost_nothing() {
    let statement = "local c = a:byte(1) + #b + (a == b and 1 or 2)";
    for seed in 0..5 {
        assert!(steps(statement, 4096, seed) < steps(statement, 4, seed) + 10_000);
    }
}
