//! Replies, limits and dumps of the probabilistic types.

use bailiwick_frame::Protocol;
use bailiwick_keyspace::{Entry, rdb};

use crate::commands::testing::{Fixture, check, run};

/// Returns requests that make the key `k`, with Redis's dump of it.
fn recorded() -> impl Iterator<Item = (&'static str, Vec<u8>)> {
    let lines = include_str!("dumps.txt")
        .lines()
        .filter_map(|line| line.split_once(" = "));
    lines.map(|(requests, hex)| {
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        (requests, (0..hex.len()).step_by(2).map(byte).collect())
    })
}

fn run_all(fixture: &mut Fixture, requests: &str) {
    requests
        .split("; ")
        .for_each(|line| drop(run(fixture, line)));
}

fn after(requests: &str) -> Fixture {
    let mut fixture = Fixture::default();
    run_all(&mut fixture, requests);
    fixture
}

fn restore(fixture: &mut Fixture, dump: &[u8]) -> bool {
    let escaped: String = dump.iter().map(|byte| format!("\\x{byte:02x}")).collect();
    run(fixture, &format!("RESTORE k 0 \"{escaped}\" REPLACE")) == "+OK"
}

fn entry(fixture: &Fixture) -> &Entry {
    fixture.keyspace.entry(0, b"k").unwrap()
}

#[test]
fn the_same_requests_give_the_value_that_redis_dumps() {
    for (requests, dump) in recorded() {
        let mut fixture = after(requests);
        let ours = rdb::dump(entry(&fixture));
        assert!(restore(&mut fixture, &dump), "{requests}");
        assert_eq!(rdb::dump(entry(&fixture)), ours, "{requests}");
        // Redis's other dumps hold pointers, or lack a single observation.
        if !requests.starts_with('T') {
            assert_eq!(rdb::without_footer(&ours), rdb::without_footer(&dump));
        }
    }
}

#[test]
fn a_damaged_dump_is_refused_or_gives_a_usable_value() {
    let uses = "BF.MADD k 1 2 3 4 5; BF.DEBUG k; CF.INSERT k ITEMS 1 2 3; CF.DEL k a; \
                CMS.INCRBY k a 1; CMS.MERGE k 2 k k; TOPK.ADD k a x y; TOPK.LIST k; \
                TDIGEST.ADD k 3; TDIGEST.MERGE k 1 k; TDIGEST.QUANTILE k 0.3; TDIGEST.RANK k 4";
    let mut fixture = Fixture::default();
    for (_, dump) in recorded() {
        let value = rdb::without_footer(&dump).unwrap();
        for at in 1..value.len() {
            let mut cut = value[..at].to_vec();
            rdb::put_footer(&mut cut);
            assert!(!restore(&mut fixture, &cut));
            for byte in [0, 1, 0x3f, 0x7f, 0xff] {
                let mut damaged = value.to_vec();
                damaged[at] = byte;
                rdb::put_footer(&mut damaged);
                if restore(&mut fixture, &damaged) {
                    run_all(&mut fixture, uses);
                }
            }
        }
    }
}

#[test]
fn filters_answer_with_booleans_in_resp3() {
    let mut fixture = after("BF.RESERVE b 0.001 2 NONSCALING; CF.RESERVE c 100");
    check(
        &mut fixture,
        &[("BF.ADD b x", "1"), ("TYPE b", "+MBbloom--")],
    );
    fixture.protocol = Protocol::Resp3;
    check(
        &mut fixture,
        &[
            ("BF.ADD b x", "#f"),
            ("BF.ADD b y", "#t"),
            ("BF.ADD b z", "-ERR non scaling filter is full"),
            ("CF.INSERT c ITEMS x", "[#t]"),
            ("CF.INSERTNX c ITEMS x", "[0]"),
            ("BF.EXISTS c x", "#f"),
            ("CF.DEL c x", "#t"),
        ],
    );
    assert!(run(&mut fixture, "BF.ADD c x").starts_with("-WRONGTYPE"));
}

#[test]
fn memory_is_claimed_for_creation_and_growth() {
    let mut fixture =
        after("BF.INSERT b CAPACITY 1 EXPANSION 1000 ITEMS a; CF.RESERVE c 4 EXPANSION 1024");
    for line in [
        "BF.ADD k a",
        "CF.ADD k a",
        "CMS.INITBYDIM k 100 5",
        "TOPK.RESERVE k 5",
        "TDIGEST.CREATE k",
        "BF.ADD b b",
        "CF.INSERT c ITEMS 1 2 3 4 5",
    ] {
        fixture.growth_left = 100;
        assert!(run(&mut fixture, line).starts_with("-OOM"), "{line}");
    }
    check(&mut fixture, &[("EXISTS k", "0"), ("BF.CARD b", "1")]);
}

#[test]
fn sizes_are_limited_without_maxmemory() {
    for line in [
        "BF.RESERVE k 1e-300 1073741824",
        "CF.RESERVE k 1073741824",
        "CMS.INITBYDIM k 9223372036854775807 1",
        "CMS.INITBYDIM k 1 1025",
        "TOPK.RESERVE k 100001",
        "TDIGEST.CREATE k COMPRESSION 9223372036854775807",
    ] {
        assert!(
            run(&mut Fixture::default(), line).contains("size limit"),
            "{line}"
        );
    }
}

#[test]
fn reads_and_idle_writes_keep_value_and_version() {
    for (setup, requests) in [
        ("BF.INSERT k CAPACITY 1 NONSCALING ITEMS a", "BF.MADD k a b"),
        (
            "CF.RESERVE k 4 EXPANSION 0; CF.INSERT k ITEMS 1 2 3 4 5 6 7 8",
            "CF.ADD k a; CF.DEL k b",
        ),
        (
            "CMS.INITBYDIM k 9 2; CMS.INCRBY k a 1",
            "CMS.MERGE k 1 k WEIGHTS -1; CMS.INCRBY k a 0",
        ),
        (
            "TDIGEST.CREATE k; TDIGEST.ADD k 3 1 2",
            "TDIGEST.CDF k 2; TDIGEST.MERGE other 1 k",
        ),
    ] {
        let mut fixture = after(setup);
        let before = entry(&fixture).clone();
        run_all(&mut fixture, requests);
        assert_eq!(entry(&fixture).value(), before.value(), "{requests}");
        assert_eq!(entry(&fixture).version(), before.version(), "{requests}");
    }
}

#[test]
fn a_request_that_is_half_done_says_so_and_undoes_its_script() {
    let mut fixture = after("BF.RESERVE b 0.001 1 EXPANSION 30000");
    fixture.growth_left = 1000;
    let script = "EVAL \"redis.pcall('BF.MADD', 'b', 'x', 'y')\" 0";
    for (line, words, count) in [
        (script, "Nothing was done", "0"),
        ("BF.MADD b x y", "first items", "1"),
    ] {
        assert!(run(&mut fixture, line).contains(words), "{line}");
        check(&mut fixture, &[("BF.CARD b", count)]);
    }
}

#[test]
fn many_items_are_refused_only_with_extreme_parameters() {
    let items: String = (0..3000).map(|it| format!(" {it} 99999")).collect();
    for (ordinary, extreme, request) in [
        (
            "CF.RESERVE k 9000",
            " BUCKETSIZE 255 MAXITERATIONS 65535",
            "CF.INSERT k ITEMS",
        ),
        ("TOPK.RESERVE k 1", " 1 1024 0.9999999", "TOPK.INCRBY k"),
        ("TOPK.RESERVE k 10", "0000", "TOPK.QUERY k"),
    ] {
        let reply = |setup: &str| run(&mut after(setup), &format!("{request}{items}"));
        assert!(reply(ordinary).starts_with('['), "{request}");
        assert!(
            reply(&format!("{ordinary}{extreme}")).starts_with("-ERR too much work"),
            "{request}"
        );
    }
}

#[test]
fn a_merge_counts_as_steps_and_looks_at_no_key_that_it_has_not_declared() {
    check(
        &mut after("CMS.INITBYDIM k 2000000 1"),
        &[
            (
                "EVAL \"redis.call('CMS.MERGE', 'k', 1, 'k') return os.clock() > 0.01\" 0",
                "1",
            ),
            (
                "CMS.MERGE none 0 k",
                "-CMS: Number of keys must be positive",
            ),
            (
                "TDIGEST.MERGE k x k",
                "-ERR T-Digest: error parsing numkeys",
            ),
        ],
    );
}
