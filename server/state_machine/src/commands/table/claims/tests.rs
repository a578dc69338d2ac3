//! Runs every command about keys on sample values, and compares what it does with its row.
//!
//! Requests are generated from the row's `syntax`, so a new command is checked without further work.
//! The tests of `pages`, `effects` and `events` check those columns.

use std::collections::BTreeSet;

use bailiwick_frame::ReplyRef;
use bailiwick_keyspace::{Entry, rdb};

use super::{Change, Returns, Split};
use crate::commands::testing::{Fixture, run, run_raw, with_args};
use crate::commands::{Command, Flag, Handler, Keys, Sources, by_id, count, lookup};

/// Number of requests that are generated for each command and type.
const TRIES: u64 = 150;
/// Length of the elements that a short reply must not have.
const LONG_BYTES: usize = 600;

/// Commands that give the key `@` a value of each type. `~` is a long element.
const VALUES: [&str; 15] = [
    "DEL @",
    "SET @ ~",
    "SET @ 10",
    "RPUSH @ ~ a b ~",
    "SADD @ ~ a b",
    "HSET @ a ~ b 1 ~ 2",
    "GEOADD @ 1 1 ~ 1 2 a 2 1 b",
    "XADD @ 1-1 a ~; XADD @ 2-1 b ~; XGROUP CREATE @ g 0; XREADGROUP GROUP g c COUNT 1 STREAMS @ >",
    r#"JSON.SET @ $ '{"a":["~",1,"~"],"b":1,"c":"~","d":true}'"#,
    "PFADD @ a b",
    "BF.ADD @ a",
    "CF.ADD @ a",
    "CMS.INITBYDIM @ 8 2",
    "TOPK.RESERVE @ 2; TOPK.ADD @ ~ a",
    "TDIGEST.CREATE @; TDIGEST.ADD @ 1 2",
];

/// Requests whose arguments have to fit each other, which chance does not bring about.
const EXAMPLES: [&str; 6] = [
    "xreadgroup GROUP g c STREAMS k >",
    "xread STREAMS k 0",
    "xidmprecord k p i 1-1",
    "cms.merge k 1 l",
    "geosearchstore n k FROMLONLAT 1 1 BYRADIUS 900 km",
    "xcfgset k IDMP-MAXSIZE 5",
];
/// These take serialized values, or are only for open prefixes.
const UNGENERATED: [&str; 5] = [
    "restore",
    "stagekey",
    "bf.loadchunk",
    "cf.loadchunk",
    "versions",
];

/// Returns a value for an argument of this name.
fn argument(name: &str, rng: &mut fastrand::Rng) -> &'static str {
    let has = |parts: &[&str]| parts.iter().any(|it| name.contains(it));
    let choices: &[&str] = match () {
        () if name.starts_with("num") && name != "number" => &["1"],
        () if has(&["key", "source", "src", "dest", "dst"]) && !has(&["db"]) => {
            &["k", "k", "l", "n"]
        }
        () if has(&["group"]) => &["g", "g", "h"],
        () if has(&["consumer"]) => &["c"],
        () if has(&["path"]) => &["$", "$.a", "$.b", "$.c", "$.d"],
        () if has(&["member", "field", "element", "item", "pivot"]) => &["a", "b", "z"],
        () if has(&["encoding"]) => &["u8"],
        () if has(&["subcommand"]) => &["getreg", "memory"],
        () if has(&["error", "probab", "decay", "quantile"]) => &["0.1", "0.9"],
        () if has(&["min", "max", "start", "end", "stop"]) => {
            &["0", "1", "-1", "-", "+", "-inf", "inf"]
        }
        () if name.ends_with("id") => &["1-1", "2-1", "9-1"],
        () => &["0", "1", "1", "2", "100", "'\"s\"'"],
    };
    choices[rng.usize(..choices.len())]
}

/// Draws one alternative from the tokens up to the bracket that closes them.
fn draw<'t>(tokens: &mut impl Iterator<Item = &'t str>, rng: &mut fastrand::Rng) -> Vec<&'t str> {
    let mut alternatives = vec![Vec::new()];
    while let Some(token) = tokens.next() {
        let words = match token {
            "]" | ">" => break,
            "|" => {
                alternatives.push(Vec::new());
                continue;
            }
            "..." => Vec::new(),
            "<" => draw(tokens, rng),
            "[" => {
                let words = draw(tokens, rng);
                if rng.u8(..3) == 0 { words } else { Vec::new() }
            }
            name if name.starts_with(char::is_lowercase) => vec![argument(name, rng)],
            word => vec![word],
        };
        alternatives.last_mut().unwrap().extend(words);
    }
    alternatives.swap_remove(rng.usize(..alternatives.len()))
}

fn requests(command: &Command) -> BTreeSet<String> {
    let mut syntax = command.syntax.to_owned();
    for bracket in ["[", "]", "<", ">"] {
        syntax = syntax.replace(bracket, &format!(" {bracket} "));
    }
    let name = command.full_name().replace('|', " ");
    let drawn = (0..TRIES).map(|seed| {
        let words = draw(
            &mut syntax.split_whitespace(),
            &mut fastrand::Rng::with_seed(seed),
        );
        format!("{name} {}", words.join(" "))
    });
    let examples = EXAMPLES
        .iter()
        .filter(|it| it.split(' ').next() == Some(&name));
    drawn.chain(examples.map(ToString::to_string)).collect()
}

/// A keyspace in which `k` and `l` have such a value, and `n` has none.
fn fixture_with(value: &str) -> Fixture {
    let (mut fixture, long) = (Fixture::default(), "x".repeat(LONG_BYTES));
    for key in ["k", "l"] {
        for line in value.split("; ") {
            let reply = run(&mut fixture, &line.replace('@', key).replace('~', &long));
            assert!(!reply.starts_with('-'), "{line}: {reply}");
        }
    }
    fixture
}

/// What can be seen of a key from outside.
#[derive(Debug, PartialEq)]
struct Sight {
    dump: Vec<u8>,
    /// The number of clients that it could serve, if it is a list, a sorted set or a stream.
    supply: usize,
}

fn sights(fixture: &Fixture) -> [Option<Sight>; 3] {
    let sight = |entry: &Entry| Sight {
        dump: rdb::dump(entry),
        supply: match entry.type_name() {
            "list" | "zset" | "stream" => entry.value().elements().unwrap().len(),
            _ => 0,
        },
    };
    [b"k", b"l", b"n"].map(|key| fixture.keyspace.get(0, key, fixture.now_ms).map(sight))
}

/// One request that has succeeded.
struct Trial<'a> {
    request: &'a str,
    before: [Option<Sight>; 3],
    after: [Option<Sight>; 3],
    has_long_reply: bool,
}

impl Trial<'_> {
    fn has_changed(&self) -> bool {
        self.before != self.after
    }

    fn has_added_key(&self) -> bool {
        (self.before.iter().zip(&self.after)).any(|it| matches!(it, (None, Some(_))))
    }

    /// The greatest growth of a key by some measure.
    fn growth(&self, measure: fn(&Sight) -> usize) -> usize {
        let size = |it: &Option<Sight>| it.as_ref().map_or(0, measure);
        let pairs = self.before.iter().zip(&self.after);
        pairs
            .map(|(old, new)| size(new).saturating_sub(size(old)))
            .max()
            .unwrap()
    }

    /// Returns the claim of the row that it disproves.
    fn disproved(&self, command: &Command) -> Option<&'static str> {
        // Dumps are compressed, and have counters.
        const SLACK_BYTES: usize = 16;
        with_args(self.request, |args| {
            let supplied_max = match command.change {
                Change::Pushes => args.len() - 2,
                Change::Scores => (args.len() - 2) / 2,
                Change::Any => usize::MAX,
                Change::None | Change::Shrinks | Change::Removes | Change::Edits => 0,
            };
            let has_grown = self.has_added_key() || self.growth(|it| it.dump.len()) > SLACK_BYTES;
            let pops = command.pages.pop(args).is_some();
            let has_sources = Sources::of(command, args, 0).is_some();
            let has_several = command.keys.indexes(args).count() > 1;
            let claims = [
                (
                    command.change == Change::None && self.has_changed(),
                    "changes nothing",
                ),
                (command.only_removes() && has_grown, "only removes"),
                (
                    self.growth(|it| it.supply) > supplied_max,
                    "serves so few waiters",
                ),
                (
                    command.returns_for(args) == Returns::Short && self.has_long_reply,
                    "has a short reply",
                ),
                (
                    (command.returns == Returns::Popped) != pops,
                    "pops, or does not",
                ),
                (
                    (command.split == Split::Sources) != has_sources,
                    "has sources, or none",
                ),
                (command.split == Split::OneKey && has_several, "has one key"),
            ];
            claims.into_iter().find(|it| it.0).map(|it| it.1)
        })
    }
}

fn try_request<'a>(request: &'a str, value: &str) -> Option<Trial<'a>> {
    let mut fixture = fixture_with(value);
    let before = sights(&fixture);
    let reply = run_raw(&mut fixture, request);
    ReplyRef::error(&reply).is_none().then(|| Trial {
        request,
        before,
        after: sights(&fixture),
        has_long_reply: reply
            .windows(LONG_BYTES)
            .any(|it| it.iter().all(|it| *it == b'x')),
    })
}

/// Writes that neither add data nor only remove it: they change expiries, positions or caches.
fn is_neutral(command: &Command) -> bool {
    let has_expiry = command.name.contains("expire") || command.name == "persist";
    let others = [
        "xgroup|setid",
        "xsetid",
        "xnack",
        "xcfgset",
        "pfdebug",
        "move",
        "cf.compact",
    ];
    has_expiry
        || command.has(Flag::OnlyTimes)
        || command.change == Change::Edits
        || command.name.starts_with("json.num")
        || others.contains(&&*command.full_name())
}

#[test]
fn each_command_does_what_its_row_claims() {
    let is_about_keys = |it: &Command| {
        matches!(it.handler, Handler::Read(_) | Handler::Write(_))
            && it.keys != Keys::None
            && !it.has(Flag::Internal)
            && !it.runs_script()
            && !UNGENERATED.contains(&it.name)
    };
    let mut faults = BTreeSet::new();
    for command in (0..count()).map(by_id).filter(|it| is_about_keys(it)) {
        let (name, mut requests) = (command.full_name(), requests(&command));
        requests.retain(|it| with_args(it, |args| lookup(args).is_ok()));
        // A type that the first request does not accept is not worth the others.
        let accepted = VALUES.iter().filter(|value| {
            let first = requests.first().map(|it| run(&mut fixture_with(value), it));
            first.is_some_and(|it| !it.starts_with("-WRONGTYPE"))
        });
        let trials = Vec::from_iter(
            accepted.flat_map(|value| requests.iter().filter_map(|it| try_request(it, value))),
        );
        if let Some((trial, claim)) = trials
            .iter()
            .find_map(|it| Some((it, it.disproved(&command)?)))
        {
            faults.insert(format!("the row claims that `{}` {claim}", trial.request));
        }
        if trials.is_empty() {
            faults.insert(format!("{name} never succeeds; add a request to EXAMPLES"));
        }
        // A write that needs no memory and adds no key has to work on a full disk.
        let may_add = command.may_grow() || trials.iter().any(Trial::has_added_key);
        if command.is_write() && !may_add && !command.only_removes() && !is_neutral(&command) {
            faults.insert(format!(
                "{name} seems to only remove, but its row does not say so"
            ));
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
}

#[test]
fn a_row_that_carries_a_request_finds_its_pages_there() {
    for command in (0..count()).map(by_id) {
        let is_inner = matches!(command.pages, crate::commands::Pages::Inner);
        assert_eq!(
            is_inner,
            matches!(command.keys, Keys::Inner { .. }),
            "{}",
            command.name
        );
    }
}
