//! Intersections and differences of a small set and large ones.

use super::InstantGroups;

/// Far less than one large set.
const MAX_BYTES: usize = 30_000;

/// Gives the groups with these prefixes a small set and two large ones, as sets and as sorted sets.
fn with_sets(prefixes: [&str; 3]) -> InstantGroups {
    let groups = InstantGroups::new();
    for (at, (prefix, count)) in prefixes.into_iter().zip([5, 4000, 5000]).enumerate() {
        let members = (0..count).map(|it| (it, format!("{:0100}", it * (at + 1))));
        let (mut set, mut sorted) = (format!("SADD {prefix}s{at}"), format!("ZADD {prefix}z{at}"));
        for (number, member) in members {
            set += &format!(" {member}");
            sorted += &format!(" {number}.1 {member}");
        }
        groups.cost(&set);
        groups.cost(&sorted);
    }
    groups.cost(&format!("SET {}text 1", prefixes[0]));
    groups
}

/// Runs a command in which `A:`, `B:` and `C:` stand for the prefixes.
fn run(groups: &InstantGroups, [a, b, c]: [&str; 3], line: &str) -> String {
    groups.bytes.set(0);
    groups
        .cost(&line.replace("A:", a).replace("B:", b).replace("C:", c))
        .0
}

#[test]
fn they_cost_what_the_small_set_holds_and_reply_as_in_one_group() {
    let places = [["here:"; 3], ["here:", "near:", "x:"], ["x:", "y:", "z:"]];
    let worlds = places.map(with_sets);
    for line in [
        "SINTER B:s1 A:s0 C:s2",
        "SINTERCARD 3 A:s0 B:s1 C:s2 LIMIT 1",
        "SINTER B:absent B:s1 C:s2",
        "SINTER A:s0 B:s1 C:s2 A:text",
        "SDIFF A:s0 B:s1 C:s2",
        "SDIFFSTORE A:out A:s0 B:s1 C:s2",
        "SMEMBERS A:out",
        "ZINTER 3 C:z2 B:s1 A:z0 WEIGHTS 0.3 7 1e16 WITHSCORES",
        "ZINTERCARD 3 C:z2 B:z1 A:z0",
        "ZDIFF 3 A:z0 B:z1 C:z2 WITHSCORES",
        "ZINTERSTORE B:out 3 A:z0 B:z1 C:z2 AGGREGATE MAX",
        "ZRANGE B:out 0 -1 WITHSCORES",
        "SINTERSTORE A:s0 A:s0 B:s1 C:s2",
        "SMEMBERS A:s0",
    ] {
        let expected = run(&worlds[0], places[0], line);
        for (groups, prefixes) in worlds.iter().zip(places).skip(1) {
            assert_eq!(
                run(groups, prefixes, line),
                expected,
                "{line} in {prefixes:?}"
            );
            let bytes = groups.bytes.get();
            assert!(bytes < MAX_BYTES, "{line} in {prefixes:?}: {bytes} bytes");
        }
    }
}
