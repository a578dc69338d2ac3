//! Allowed differences in the replies to pub/sub and server commands, in addition to `rules`.

use std::collections::BTreeSet;

use bailiwick_harness::client::Value;
use bailiwick_harness::regions::in_map;

use super::received::Frame;
use crate::differential::{Step, rules};

/// The fields that tell a client what it is connected to, and in which state. The others are
/// versions, addresses, IDs and measurements.
const HELLO_FIELDS: [&str; 4] = ["server", "proto", "mode", "role"];
const INFO_FIELDS: [&str; 7] = [
    "redis_mode",
    "role",
    "master_host",
    "connected_slaves",
    "cluster_enabled",
    "db0",
    "db1",
];
const CLIENT_FIELDS: [&str; 9] = [
    "name", "flags", "db", "sub", "psub", "ssub", "multi", "user", "resp",
];

pub(super) fn agree(step: &Step, ours: &[Frame], theirs: &[Frame], has_outsiders: bool) -> bool {
    if ours.len() != theirs.len() {
        return false;
    }

    // It counts the keys that the node stores.
    if has_outsiders && step.is("INFO") && step.has("keyspace") {
        return ours[0].text.contains("# Keyspace");
    }
    // The rest of the error names the Sentinel port.
    if step.is("SENTINEL") {
        return [ours, theirs]
            .iter()
            .all(|it| it[0].text.starts_with("-ERR unknown command"));
    }
    if step.words.len() == 1 && ours.len() > 1 {
        return unsubscriptions(ours) == unsubscriptions(theirs);
    }
    ours.iter().zip(theirs).all(|(ours, theirs)| {
        ours.text == theirs.text
            || !theirs.text.starts_with(['-', '+'])
                && ours.text[..1] == theirs.text[..1]
                && equivalent(step, &ours.value, &theirs.value)
    })
}

fn equivalent(step: &Step, ours: &Value, theirs: &Value) -> bool {
    if step.has("HELLO") {
        HELLO_FIELDS
            .iter()
            .all(|name| in_map(ours, name) == in_map(theirs, name))
    } else if step.has("INFO") {
        let names = if step.is("INFO") {
            &INFO_FIELDS[..]
        } else {
            &CLIENT_FIELDS
        };
        // Redis is reached through a Unix socket.
        let theirs = theirs
            .text()
            .replace("flags=U", "flags=N")
            .replace("U db=", " db=");
        fields(&ours.text(), names) == fields(&theirs, names)
    } else if step.is("ROLE") {
        // The offset between these is a position in the server's own log.
        [0, 2]
            .iter()
            .all(|at| ours.list().get(*at) == theirs.list().get(*at))
    } else {
        rules::equivalent(&step.words, ours, theirs)
    }
}

fn fields<'a>(text: &'a str, names: &[&str]) -> BTreeSet<&'a str> {
    let is_named = |field: &&str| {
        field
            .split_once([':', '='])
            .is_some_and(|it| names.contains(&it.0))
    };
    let fields = text.split_whitespace().filter(is_named);
    // The average is an estimate.
    fields
        .filter_map(|it| it.split(",avg_ttl").next())
        .collect()
}

/// Without arguments, subscriptions end in the order of a hash table. Returns the names, and the rest
/// of the confirmations in their order.
fn unsubscriptions(confirmations: &[Frame]) -> (BTreeSet<String>, Vec<[Option<&Value>; 2]>) {
    let lists = confirmations.iter().map(|it| it.value.list());
    let names = lists.clone().filter_map(|it| it.get(1)).map(Value::text);
    (
        names.collect(),
        lists.map(|it| [it.first(), it.get(2)]).collect(),
    )
}
