//! Every node lists and serves every key, and the members of each group hold the same data.
//!
//! Keys expire while the nodes are read, so one reading proves no difference. Waiting for agreement
//! would excuse every key that expires soon. So a difference counts when it is read twice, unchanged.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use bailiwick_harness::client::Value;
use bailiwick_harness::regions::in_map;

use super::{caller_of, members_in, number_in, on_each_node};
use crate::chaos::caller::Caller;
use crate::chaos::context::{Context, PATIENCE};

/// Time between two readings, in which all members come to see a key as expired.
const READ_AGAIN_AFTER: Duration = Duration::from_secs(1);
const KEYS_PER_PAGE: &str = "200";

/// What a node says of a key that it lists.
#[derive(Clone, Copy, Debug, PartialEq)]
struct KeyView {
    is_served: bool,
    expires_at_ms: Option<i64>,
    /// Unlike a digest, `DUMP` includes the consumer groups of a stream.
    dump_hash: u64,
}

/// What each node has, for each thing about which they disagree.
type Differences<T> = BTreeMap<String, BTreeMap<u32, T>>;

pub(super) fn check(context: &Context) -> Result<()> {
    for group in context.order("GROUP LIST")?.list() {
        let name = in_map(group, "group")
            .context("a group has no name")?
            .text();
        context.eventually(
            &format!("the members of {name} to apply the same entries"),
            || {
                let applied = ask_members(context, &name, &format!("GROUP INFO {name}"), |it| {
                    number_in(it, "applied")
                })?;
                ensure!(are_equal(applied.values()), "they are at {applied:?}");
                Ok(())
            },
        )?;
    }
    for database in databases_in_use(context)? {
        ensure_transient(|| differing_keys(context, database))
            .with_context(|| format!("database {database}"))?;
    }
    // Only in this view is the digest that of a node's own replica, with the keys that none lists.
    if context.scenario.has("standalone-view") {
        on_each_node(context, |node| {
            context.insist(node, &["CONFIG", "SET", "client-view", "member"])
        })?;
    }
    ensure_transient(|| {
        let digests = context.eventually("digests", || {
            ask_members(context, "root", "DEBUG DIGEST", |it| Ok(it.to_owned()))
        })?;
        let differs = !are_equal(digests.values());
        Ok(Differences::from_iter(differs.then(|| {
            ("the digest of the root group".to_owned(), digests)
        })))
    })
}

/// Reads until the nodes have agreed on each thing at least once.
fn ensure_transient<T: Debug + PartialEq>(
    mut read: impl FnMut() -> Result<Differences<T>>,
) -> Result<()> {
    let mut earlier = read()?;
    let started = Instant::now();
    while !earlier.is_empty() {
        thread::sleep(READ_AGAIN_AFTER);
        let mut later = read()?;
        later.retain(|subject, _| earlier.contains_key(subject));
        for (subject, views) in &later {
            let may_pass = earlier[subject] != *views && started.elapsed() < PATIENCE;
            ensure!(
                may_pass,
                "{subject} is not the same on all nodes, or not served: {views:?}"
            );
        }
        earlier = later;
    }
    Ok(())
}

fn differing_keys(context: &Context, database: u32) -> Result<Differences<Option<KeyView>>> {
    let listings = on_each_node(context, |node| {
        context.eventually("all keys to be served", || {
            read_keys(&mut caller_of(context, node), database)
        })
    })?;
    let all_nodes = Vec::from_iter(listings.keys().copied());
    let mut differences = Differences::new();
    for key in BTreeSet::from_iter(listings.values().flat_map(BTreeMap::keys)) {
        let views = listings
            .iter()
            .map(|(node, keys)| (*node, keys.get(key).copied()))
            .collect();
        if !is_sound(&views, &all_nodes) && !is_sound(&views, &replicas_of(context, key)?) {
            differences.insert(format!("key {}", key.escape_ascii()), views);
        }
    }
    Ok(differences)
}

/// Only replicas are compared: readers and open prefixes may encode the same value differently.
fn is_sound(views: &BTreeMap<u32, Option<KeyView>>, replicas: &[u32]) -> bool {
    views
        .values()
        .all(|view| view.is_some_and(|it| it.is_served))
        && are_equal(replicas.iter().map(|it| views.get(it)))
}

fn replicas_of(context: &Context, key: &[u8]) -> Result<Vec<u32>> {
    let route = context.insist(1, &[b"ROUTE", &b"EXPLAIN"[..], key])?;
    match in_map(&route, "kind").is_some_and(|it| it.text() == "open") {
        true => Ok(Vec::new()),
        false => members_in(&route),
    }
}

fn read_keys(caller: &mut Caller<'_>, database: u32) -> Result<BTreeMap<Vec<u8>, KeyView>> {
    caller.run(&format!("SELECT {database}"))?;
    let (mut views, mut cursor) = (BTreeMap::new(), "0".to_owned());
    loop {
        let page = caller.call(&["SCAN", &cursor, "COUNT", KEYS_PER_PAGE])?;
        let [next, Value::List(keys)] = page.list() else {
            bail!("SCAN gives {page:?}");
        };
        let expiries = ask_about_each(caller, "PEXPIRETIME", keys)?;
        // This makes a member answer from its own replica.
        caller.run("READONLY")?;
        let dumps = ask_about_each(caller, "DUMP", keys)?;
        caller.run("READWRITE")?;
        for ((key, expiry), dump) in keys.iter().zip(expiries).zip(dumps) {
            let mut hasher = DefaultHasher::new();
            bytes_of(&dump).hash(&mut hasher);
            let is_served = expiry != Value::Integer(-2) && dump != Value::Null;
            let expires_at_ms = expiry.as_integer().filter(|it| *it >= 0);
            views.insert(
                bytes_of(key).to_vec(),
                KeyView {
                    is_served,
                    expires_at_ms,
                    dump_hash: hasher.finish(),
                },
            );
        }
        cursor = next.text();
        if cursor == "0" {
            return Ok(views);
        }
    }
}

fn ask_about_each(caller: &mut Caller<'_>, command: &str, keys: &[Value]) -> Result<Vec<Value>> {
    let lines = Vec::from_iter(keys.iter().map(|key| [command.as_bytes(), bytes_of(key)]));
    let answers = caller.pipeline(&lines).into_iter().zip(keys);
    answers
        .map(|(answer, key)| answer.with_context(|| format!("{command} {}", key.text())))
        .collect()
}

/// Looks the members up each time, since the planner may still balance them.
fn ask_members<T>(
    context: &Context,
    group: &str,
    line: &str,
    parse: impl Fn(&str) -> Result<T>,
) -> Result<BTreeMap<u32, T>> {
    let groups = caller_of(context, 1).run("GROUP LIST")?;
    let entry = groups
        .list()
        .iter()
        .find(|entry| in_map(entry, "group").is_some_and(|it| it.text() == group));
    let members = members_in(entry.context("the group is gone")?)?;
    members
        .into_iter()
        .map(|node| Ok((node, parse(&caller_of(context, node).run(line)?.text())?)))
        .collect()
}

fn databases_in_use(context: &Context) -> Result<BTreeSet<u32>> {
    let infos = on_each_node(context, |node| {
        Ok(context.insist(node, &["INFO", "keyspace"])?.text())
    })?;
    let number = |line: &str| line.strip_prefix("db")?.split_once(':')?.0.parse().ok();
    Ok(infos
        .values()
        .flat_map(|it| it.lines())
        .filter_map(number)
        .chain([0])
        .collect())
}

fn bytes_of(value: &Value) -> &[u8] {
    match value {
        Value::Bytes(bytes) => bytes,
        _ => &[],
    }
}

fn are_equal<T: PartialEq>(mut items: impl Iterator<Item = T>) -> bool {
    items.next().is_none_or(|first| items.all(|it| it == first))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chaos::testing::{Mock, assert_fails, group_list, strings};

    #[test]
    fn all_nodes_must_serve_a_key_and_its_replicas_must_agree() {
        let view = KeyView {
            is_served: true,
            expires_at_ms: None,
            dump_hash: 1,
        };
        let passes = |other, replicas: &[u32]| {
            is_sound(&BTreeMap::from([(1, Some(view)), (2, other)]), replicas)
        };
        assert!(passes(Some(view), &[1, 2]));
        assert!(!passes(None, &[1]));
        assert!(!passes(
            Some(KeyView {
                is_served: false,
                ..view
            }),
            &[1]
        ));
        for other in [
            KeyView {
                dump_hash: 2,
                ..view
            },
            KeyView {
                expires_at_ms: Some(5),
                ..view
            },
        ] {
            assert!(passes(Some(other), &[1]) && !passes(Some(other), &[1, 2]));
        }
    }

    #[test]
    fn a_difference_counts_when_it_is_read_twice() {
        let passes = |subjects: [&str; 2]| {
            let mut readings = subjects
                .into_iter()
                .map(|it| (it.to_owned(), BTreeMap::from([(1, 'x'), (2, 'y')])));
            ensure_transient(|| Ok(Differences::from_iter(readings.next()))).is_ok()
        };
        assert!(passes(["one", "other"]));
        assert!(!passes(["one", "one"]));
    }

    #[test]
    fn a_member_that_lags_or_has_another_digest_is_found() {
        let check_with = |info: &'static str, digest: &'static str| {
            check(&Mock::new("three-nodes", move |node, words| match words {
                ["GROUP", "LIST"] => {
                    let mut entry = ["group", "root", "members"].map(Value::bytes).to_vec();
                    entry.push(Value::List((1..=3).map(Value::Integer).collect()));
                    Value::List(vec![Value::List(entry)])
                }
                ["GROUP", ..] => Value::bytes(if node == 3 { info } else { "applied:7" }),
                ["DEBUG", ..] => Value::bytes(if node == 3 { digest } else { "same" }),
                ["SCAN", ..] => Value::List(vec![Value::bytes("0"), strings(&[])]),
                _ => Value::ok(),
            }))
        };
        check_with("applied:7", "same").unwrap();
        assert_fails(check_with("applied:6", "same"), "they are at");
        assert_fails(
            check_with("applied:7", "other"),
            "the digest of the root group",
        );
    }

    #[test]
    fn a_listed_key_that_one_member_lacks_or_has_changed_is_a_difference() {
        let differences = |dump: Value| {
            let mock = Mock::new("three-nodes", move |node, words| match words[0] {
                "SCAN" => Value::List(vec![Value::bytes("0"), strings(&["key"])]),
                "ROUTE" => group_list("root", &[1, 2, 3], "").list()[0].clone(),
                "DUMP" if node == 3 => dump.clone(),
                _ => Value::bytes("same"),
            });
            differing_keys(&mock, 0).unwrap().len()
        };
        let dumps = [Value::bytes("same"), Value::bytes("other"), Value::Null];
        assert_eq!(dumps.map(differences), [0, 1, 1]);
    }
}
