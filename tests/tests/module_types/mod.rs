//! JSON documents, filters and sketches as keys like the others. `redis-8.6.rdb` is what Redis with
//! RedisJSON and RedisBloom 8.4.5 has saved after [`WRITES`].

mod alone;
mod cluster;
mod filters;

use bailiwick_harness::lines::Lines;

const WRITES: &[&str] = &[
    r#"JSON.SET a:json $ '{"z":1.0,"n":[1,"é"]}'"#,
    "BF.MADD a:bloom x y",
    "CF.INSERT a:cuckoo ITEMS x x",
    "CMS.INITBYDIM a:cms 50 3",
    "CMS.INCRBY a:cms x 7",
    "TOPK.RESERVE a:topk 1",
    "TOPK.INCRBY a:topk x 9 y 1",
    "TDIGEST.CREATE a:tdigest",
    "TDIGEST.ADD a:tdigest 1 2 3",
];

/// Writes a small key of each type, and a document and a filter of more than a megabyte.
fn fill(client: &mut Lines) {
    client.run_all(WRITES);
    client.run_all(&["JSON.SET a:long $ []", "BF.RESERVE a:wide 0.01 1000000"]);
    for first in (1..3000).step_by(100) {
        let (mut append, mut add) = (
            "JSON.ARRAPPEND a:long $".to_owned(),
            "BF.MADD a:wide".to_owned(),
        );
        for number in first..first + 100 {
            append += &format!(" '[{number},\"{number:0400}\"]'");
            add += &format!(" {number}");
        }
        client.run_all(&[&append, &add]);
    }
}

#[track_caller]
fn check_small(client: &mut Lines) {
    client.expect_texts(&[
        ("TYPE a:json", "+ReJSON-RL"),
        ("TYPE a:bloom", "+MBbloom--"),
        ("JSON.GET a:json", r#"|{"z":1.0,"n":[1,"é"]}"#),
        ("BF.MEXISTS a:bloom x z", "*2|:1|:0"),
        ("CF.COUNT a:cuckoo x", ":2"),
        ("CMS.QUERY a:cms x", "*1|:7"),
        ("TOPK.LIST a:topk WITHCOUNT", "x|:9"),
        ("TDIGEST.QUANTILE a:tdigest 0.5", "*1|$1|2"),
    ]);
}

#[track_caller]
fn check(client: &mut Lines) {
    check_small(client);
    client.expect_texts(&[
        ("JSON.GET a:long $[999::1000][0]", "[1000,2000,3000]"),
        ("BF.MEXISTS a:wide 1 3000 0", "*3|:1|:1|:0"),
    ]);
}
