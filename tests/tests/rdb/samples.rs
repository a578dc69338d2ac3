//! Values around every size at which an encoding changes, and the comparison of two servers.

use std::ops::RangeInclusive;

use bailiwick_harness::client::{Client, Value, request};
use bailiwick_harness::server::Server;

use super::{bytes, keys};

/// Lengths of strings whose listpack entries have two forms.
pub(super) const AMBIGUOUS: [usize; 3] = [16_378, 2_097_146, 268_435_450];

/// Numbers, compression, embedded strings, thresholds, and the lengths in listpacks and RDB files.
const LENGTHS: [usize; 11] = [
    2,
    11,
    20,
    44,
    64,
    125,
    254,
    4096,
    8178,
    AMBIGUOUS[0],
    16_384,
];
/// Counts in RDB files, nodes of streams, and thresholds.
const COUNTS: [usize; 4] = [64, 100, 128, 512];
/// Widths of the integers in listpacks, sets and RDB files, without the sign.
const INTEGER_BITS: [u32; 6] = [7, 12, 15, 23, 31, 63];

/// When the streams expire.
pub(super) const EXPIRY_MS: u64 = 4_000_000_000_001;

pub(super) const ALL_TYPES: &[&str] = &[
    "string", "list", "set", "hash", "zset", "stream", "names", "hll",
];

pub(super) fn around(size: usize) -> RangeInclusive<usize> {
    size - 2..=size + 2
}

/// Runs a command that must not fail. `more` are arguments behind the words of `line`.
#[track_caller]
pub(super) fn must(client: &mut Client, line: &str, more: &[&[u8]]) -> Value {
    let words = line
        .split(' ')
        .map(str::as_bytes)
        .chain(more.iter().copied());
    let reply = client.call(Vec::from_iter(words)).expect(line);
    assert!(!matches!(reply, Value::Error(_)), "{line}: {reply:?}");
    reply
}

/// Writes a key of each of these types with the same elements.
fn write(client: &mut Client, types: &[&str], name: &str, elements: &[String]) {
    let singles = Vec::from_iter(elements.iter().map(String::as_bytes));
    let behind = |first: Option<&'static [u8]>| {
        Vec::from_iter(singles.iter().flat_map(|&it| [first.unwrap_or(it), it]))
    };
    for &kind in types {
        let (command, arguments) = match kind {
            "string" => ("SET", vec![singles[1]]),
            "list" => ("RPUSH", singles.clone()),
            "set" => ("SADD", singles.clone()),
            "hll" => ("PFADD", singles.clone()),
            "hash" => ("HSET", behind(None)),
            "zset" => ("ZADD", behind(Some(b"1.5"))),
            // One entry of a stream with all elements as names of its fields.
            "names" => ("XADD", [vec![&b"1-1"[..]], behind(None)].concat()),
            _ => {
                write_stream(client, &format!("{kind}:{name}"), &singles);
                continue;
            }
        };
        must(client, &format!("{command} {kind}:{name}"), &arguments);
    }
}

/// The stream expires, and its last entry is deleted while it is pending.
fn write_stream(client: &mut Client, key: &str, values: &[&[u8]]) {
    for (batch, values) in values.chunks(1000).enumerate() {
        let mut requests = Vec::new();
        for (number, &value) in values.iter().enumerate() {
            let id = (1 + 1000 * batch + number).to_string();
            requests.extend(request([
                b"XADD",
                key.as_bytes(),
                id.as_bytes(),
                b"f",
                value,
            ]));
        }
        client.send(&requests).unwrap();
        for _ in values {
            bytes(client.read().unwrap());
        }
    }
    for line in [
        "XADD @ 999999-5 last 1",
        "XGROUP CREATE @ g 0",
        "XREADGROUP GROUP g c COUNT 4 STREAMS @ >",
        "XDEL @ 999999-5",
        &format!("PEXPIREAT @ {EXPIRY_MS}"),
    ] {
        must(client, &line.replace('@', key), &[]);
    }
}

pub(super) fn write_length(client: &mut Client, types: &[&str], len: usize) {
    write(
        client,
        types,
        &len.to_string(),
        &["a".into(), "x".repeat(len), "z".into()],
    );
}

pub(super) fn write_count(client: &mut Client, count: usize) {
    for (prefix, types) in [("n", ALL_TYPES), ("", &["set"][..])] {
        let elements = Vec::from_iter((0..count).map(|it| format!("{prefix}{it}")));
        write(client, types, &format!("count:{prefix}{count}"), &elements);
    }
}

/// Writes the values that are small enough for every run.
pub(super) fn write_all(client: &mut Client) {
    for len in LENGTHS.into_iter().flat_map(around) {
        write_length(client, ALL_TYPES, len);
    }
    for count in COUNTS.into_iter().flat_map(around) {
        write_count(client, count);
    }
    for limit in INTEGER_BITS
        .into_iter()
        .flat_map(|bits| [1_i128 << bits, -1 << bits])
        .chain([0])
    {
        for number in limit - 2..=limit + 2 {
            write(
                client,
                ALL_TYPES,
                &format!("number:{number}"),
                &["7".into(), number.to_string()],
            );
        }
    }
}

/// Reads the value from both ends, and what a digest leaves out.
fn describe(client: &mut Client, key: &str) -> Vec<Value> {
    let mut ask = |line: &str| must(client, &line.replace('@', key), &[]);
    let kind = key.split(':').next().unwrap();
    if kind == "expiring" {
        return vec![ask("HMGET @ a b"), ask("HPEXPIRETIME @ FIELDS 2 a b")];
    }
    let mut all = vec![ask("DEBUG DIGEST-VALUE @")];
    if kind == "list" {
        all.push(ask("LPOS @ a RANK -1"));
    } else if kind == "stream" {
        all.extend(["PEXPIRETIME @", "XPENDING @ g", "XREVRANGE @ 1 -"].map(&mut ask));
        let shared = [
            "length",
            "last-generated-id",
            "max-deleted-entry-id",
            "entries-added",
            "last-delivered-id",
            "entries-read",
        ];
        for info in [&ask("XINFO STREAM @"), &ask("XINFO GROUPS @").list()[0]] {
            let pairs = info
                .list()
                .chunks(2)
                .filter(|it| shared.contains(&&*it[0].text()));
            all.extend(pairs.flatten().cloned());
        }
    }
    all
}

/// The keys of a server with their descriptions.
pub(super) struct Contents(pub(super) Vec<(String, Vec<Value>)>);

impl Contents {
    pub(super) fn of(server: &Server) -> Self {
        let client = &mut server.connect().unwrap();
        let keys = keys(client)
            .into_iter()
            .map(|it| String::from_utf8(it).unwrap());
        let all = Vec::from_iter(keys.map(|key| (key.clone(), describe(client, &key))));
        assert!(!all.is_empty());
        Self(all)
    }

    #[track_caller]
    pub(super) fn assert_in(&self, server: &Server, way: &str) {
        let client = &mut server.connect().unwrap();
        assert_eq!(keys(client).len(), self.0.len(), "keys by {way}");
        for (key, expected) in &self.0 {
            assert_eq!(&describe(client, key), expected, "{key} by {way}");
        }
    }
}
