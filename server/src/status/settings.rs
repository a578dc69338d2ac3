//! Settings that should be the same on all nodes, since a client or a group may meet any of them.

use std::collections::BTreeMap;

use bailiwick_group::attention::Condition;
use bailiwick_services::credentials::digest;
use bailiwick_settings::config;

use super::snapshot::ClusterStatus;
use super::text::list;
use crate::node::Node;

/// Those whose value on the leader decides for its group, or that change what clients may rely on.
const SHARED: [&str; 7] = [
    "fsync",
    "functions-require-all-groups",
    "lease-reads",
    "maxmemory-policy",
    "replace-after",
    "restore-protection",
    "upgrade-finish-after",
];
const PASSWORD: &str = "requirepass";

/// Returns their values on this node; none while it loads, and may not know those of its cluster.
pub(super) fn of(node: &Node) -> BTreeMap<String, String> {
    if node.attention.has(Condition::Loading) {
        return BTreeMap::new();
    }
    let settings = node.settings.load();
    // Beside `member`, any other view has advice of its own.
    let names = SHARED
        .into_iter()
        .chain(node.has_standalone_view().then_some("client-view"));
    let value = |name: &str| Some((name.to_owned(), config::find(name)?.0.value(&settings)));
    let mut values = BTreeMap::from_iter(names.filter_map(value));
    let mut passwords = node
        .users
        .default_user()
        .rules()
        .password_digests()
        .to_vec();
    passwords.sort_unstable();
    if !passwords.is_empty() {
        values.insert(PASSWORD.to_owned(), digest(passwords.as_flattened()));
    }
    values
}

/// Removes the values from the reports, and returns advice on those that differ.
pub(super) fn take_differences(status: &mut ClusterStatus) -> Vec<String> {
    let mut nodes = BTreeMap::<String, BTreeMap<String, Vec<u64>>>::new();
    for node in &mut status.nodes {
        let values = node
            .report
            .as_mut()
            .map(|it| std::mem::take(&mut it.settings));
        for (name, value) in values.into_iter().flatten() {
            nodes
                .entry(name)
                .or_default()
                .entry(value)
                .or_default()
                .push(node.id);
        }
    }
    nodes.retain(|_, by_value| by_value.len() > 1);
    let advice = |(name, by_value): (&String, &BTreeMap<String, Vec<u64>>)| {
        if name == PASSWORD {
            let alike =
                Vec::from_iter(by_value.values().map(|ids| list(ids))).join("; another on ");
            return format!(
                "Nodes differ in the password of the default user: one is valid on {alike}. Set it for \
                 all with ACL SETUSER default resetpass >PASSWORD."
            );
        }
        let each = by_value
            .iter()
            .map(|(value, ids)| format!("{value} on {}", list(ids)));
        let each = Vec::from_iter(each).join("; ");
        format!(
            "Nodes differ in {name}: it is {each}. Set it for all with CONFIG CLUSTER SET {name}."
        )
    };
    nodes.iter().map(advice).collect()
}
