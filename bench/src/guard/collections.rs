//! The tests of `guard`, and the values that those of `--collections` work on.
//!
//! How it fails: a server that ends, or answers with an error.

use std::ops::Range;

use anyhow::{Context, Result};

use crate::admin::Admin;
use crate::interrupt;
use crate::template::Names;

/// Elements that one request adds at most.
const AT_ONCE: u64 = 500;

/// The name of a row, the key of its collection if it has one, and the template of an operation.
pub(super) type GuardTest = (&'static str, Option<&'static str>, &'static str);

/// No test changes the size of its value, so the faster server is left with no more to do.
/// Tests of one key are neighbours.
#[rustfmt::skip]
pub(super) const TESTS: &[GuardTest] = &[
    ("get", None, "GET {key}"),
    ("set", None, "SET {key} {value}"),
    ("hget", Some("hash"), "HGET hash {key}"),
    ("hset", Some("hash"), "HSET hash {key} {value}"),
    ("script", Some("hash"), "EVAL @script 1 hash {key} {value}"),
    ("sismember", Some("set"), "SISMEMBER set {key}"),
    ("srem-sadd", Some("set"), "SREM set {key}; SADD set {same}"),
    ("zscore", Some("zset"), "ZSCORE zset {key}"),
    ("zadd", Some("zset"), "ZADD zset {number} {key}"),
    ("rpush-lpop", Some("list"), "RPUSH list {value}; LPOP list"),
    // Before the stream loses its first entry.
    ("xack", Some("stream"), "XGROUP SETID stream acked 0; \
        XREADGROUP GROUP acked {client} COUNT 1 STREAMS stream >; XACK stream acked 1-0"),
    // Before `xadd`, which leaves the group behind.
    ("xreadgroup", Some("stream"), "XADD stream MAXLEN ~ @length * f {value}; \
        XREADGROUP GROUP g c COUNT 1 NOACK STREAMS stream >"),
    ("xadd", Some("stream"), "XADD stream MAXLEN ~ @length * f {value}"),
    ("getbit", Some("bitmap"), "GETBIT bitmap {bit}"),
    ("setbit", Some("bitmap"), "SETBIT bitmap {bit} 1; SETBIT bitmap {bit} 0"),
    ("bf.exists", Some("bloom"), "BF.EXISTS bloom {key}"),
    ("json.get", Some("json"), "JSON.GET json @path"),
];

const SCRIPT: &str = "local old = redis.call('HGET', KEYS[1], ARGV[1]) \
    redis.call('HSET', KEYS[1], ARGV[1], ARGV[2]) return old";

/// No command adds several entries to a stream.
const ADD_ENTRIES: &str =
    "for i = 1, #ARGV do redis.call('XADD', KEYS[1], '1-*', 'f', ARGV[i]) end return 1";

/// What the templates refer to, for values of this length.
pub(super) fn names(length: u64) -> Names {
    vec![
        ("@script".to_owned(), SCRIPT.to_owned()),
        ("@length".to_owned(), length.to_string()),
        ("@path".to_owned(), format!("$[{}].id", length / 2)),
    ]
}

/// Makes the value of a key of `TESTS`, and returns by how much `used_memory` grew.
///
/// # Errors
/// See the module.
pub(super) fn fill(admin: &mut Admin, key: &str, length: u64, value: &str) -> Result<f64> {
    let empty = used_memory(admin)?;
    match key {
        "bloom" => admin.pipeline(&[format!("BF.RESERVE bloom 0.01 {length}")])?,
        "json" => admin.pipeline(&["JSON.SET json $ []".to_owned()])?,
        _ => {}
    }
    for from in (0..length).step_by(AT_ONCE as usize) {
        interrupt::check()?;
        admin.ask_all(&[request(key, from..length.min(from + AT_ONCE), value)])?;
    }
    if key == "stream" {
        for group in ["g", "acked"] {
            admin.ask(&["XGROUP", "CREATE", key, group, "$"])?;
        }
    }
    Ok(used_memory(admin)? - empty)
}

/// The request that adds the elements with these numbers.
fn request(key: &str, numbers: Range<u64>, value: &str) -> Vec<String> {
    let head: &[&str] = match key {
        "hash" => &["HSET", key],
        "set" => &["SADD", key],
        "zset" => &["ZADD", key],
        "list" => &["RPUSH", key],
        "stream" => &["EVAL", ADD_ENTRIES, "1", key],
        "bitmap" => &["APPEND", key, ""],
        "bloom" => &["BF.MADD", key],
        "json" => &["JSON.ARRAPPEND", key, "$"],
        _ => unreachable!("no test has the key {key}"),
    };
    let mut words: Vec<_> = head.iter().copied().map(str::to_owned).collect();
    for number in numbers {
        let member = || format!("key:{number:012}");
        match key {
            "hash" => words.extend([member(), value.to_owned()]),
            // Scattered over the range of `{number}`, as `zadd` leaves them.
            "zset" => words.extend([(100_000 + number * 7919 % 900_000).to_string(), member()]),
            "list" | "stream" => words.push(value.to_owned()),
            // Half of its bits are set, as `setbit` leaves them.
            "bitmap" => words[2].push('U'),
            "json" => words.push(format!(r#"{{"id":{number}}}"#)),
            _ => words.push(member()),
        }
    }
    words
}

fn used_memory(admin: &mut Admin) -> Result<f64> {
    let bytes = admin.info("memory", "used_memory")?;
    Ok(bytes.context("INFO shows no used_memory")?.parse()?)
}
