//! The manual's reference of our own commands names the fields that a cluster replies with.

use std::collections::BTreeSet;

use bailiwick_frame::Protocol;
use bailiwick_harness::client::Value;
use bailiwick_harness::cluster::{Cluster, Options};

const PAGE: &str = include_str!("../../../docs/reference/commands.md");

/// Each section of the page, and requests that together show all of its usual fields.
const SECTIONS: [(&str, &[&str]); 11] = [
    ("GROUP INFO", &["GROUP INFO"]),
    ("GROUP LIST", &["GROUP LIST"]),
    ("PREFIX OWNER", &["PREFIX OWNER cart:1", "PREFIX LIST"]),
    (
        "PREFIX INFO",
        &["PREFIX INFO eu:", "PREFIX INFO cart:", "PREFIX INFO s:"],
    ),
    ("ROUTE EXPLAIN", &["ROUTE EXPLAIN cart:1"]),
    ("CLUSTER MEMBERS", &["CLUSTER MEMBERS"]),
    ("CLUSTER PLAN", &["CLUSTER PLAN"]),
    ("CLUSTER RING", &["CLUSTER RING"]),
    ("CLUSTER TRANSACTIONS", &["CLUSTER TRANSACTIONS"]),
    ("CLUSTER UPGRADE", &["CLUSTER UPGRADE"]),
    ("CLUSTER LINKS", &["CLUSTER LINKS"]),
];

/// The names in the first column of a section's tables, and whether each is always there. The
/// meaning of the others begins with "only".
fn documented(section: &str) -> Vec<(&'static str, bool)> {
    let (_, text) = PAGE.split_once(&format!("\n### {section}\n")).unwrap();
    let lines = text.lines().take_while(|line| !line.starts_with('#'));
    let mut fields = Vec::new();
    for row in lines.filter(|line| line.starts_with("| `")) {
        let (names, meaning) = row.split_once(" | ").unwrap();
        let names = names.split('`').skip(1).step_by(2);
        fields.extend(names.map(|name| (name, !meaning.starts_with("only "))));
    }
    fields
}

/// Adds the keys of maps, and the names in lines of `name:value` and in lists of `name=value`.
fn add_fields(reply: &Value, fields: &mut BTreeSet<String>) {
    match reply {
        Value::Map(pairs) => {
            for (name, value) in pairs {
                fields.insert(name.text());
                if matches!(value, Value::Map(_) | Value::List(_)) {
                    add_fields(value, fields);
                }
            }
        }
        Value::List(elements) => elements.iter().for_each(|it| add_fields(it, fields)),
        Value::Error(error) => panic!("{error}"),
        _ => {
            for line in reply.text().lines() {
                let (name, value) = line.split_once(':').unwrap_or(("", line));
                let pairs = value.split(',').filter_map(|pair| pair.split_once('='));
                fields.extend(pairs.map(|(name, _)| name.to_owned()));
                if !name.is_empty() && !value.contains('=') {
                    fields.insert(name.to_owned());
                }
            }
        }
    }
}

/// A documented name that ends with a star stands for all fields that begin like it.
fn names(documented: &str, field: &str) -> bool {
    let start = documented.strip_suffix('*');
    start.map_or(documented == field, |start| field.starts_with(start))
}

#[test]
fn the_reference_has_exactly_the_fields_of_the_replies() {
    let cluster = Cluster::start(&Options::direct(3)).unwrap();
    let mut client = cluster.connect(cluster.wait_for_leader().unwrap()).unwrap();
    client.hello(Protocol::Resp3).unwrap();
    for order in [
        "PREFIX CREATE eu: GROUP root",
        "PREFIX CREATE cart: OPEN",
        "PREFIX SET s: SPREAD GROUPS root",
    ] {
        assert_eq!(client.run(order).unwrap(), Value::ok());
    }
    assert_eq!(PAGE.matches("\n### ").count(), SECTIONS.len());
    for (section, requests) in SECTIONS {
        let mut fields = BTreeSet::new();
        for request in requests {
            add_fields(&client.run(request).unwrap(), &mut fields);
        }
        let documented = documented(section);
        for field in &fields {
            let is_named = documented.iter().any(|(name, _)| names(name, field));
            assert!(is_named, "the section {section} lacks {field}");
        }
        for (name, _) in documented.iter().filter(|(_, is_usual)| *is_usual) {
            let is_shown = fields.iter().any(|field| names(name, field));
            assert!(is_shown, "the reply to {section} lacks {name}");
        }
    }
}
