//! The rules of prefixes in the cluster's file.

use bailiwick_authority::policy::{
    Feed, Policies, Policy, PolicyChange, PolicyError, is_rule_name,
};

use super::rules;
use crate::cluster_file::toml::{Entry, Toml, shown, start};
use crate::cluster_file::{Cluster, PrefixEntry, SpreadRule};

/// Reads the keys that are named after options of `PREFIX SET`.
pub(super) fn read(toml: &mut Toml<'_>, entry: &Entry<'_>) -> Option<Policy> {
    let (mut words, mut regions) = (Vec::new(), Vec::new());
    for key in ["within", "readers"] {
        if entry.table.contains_key(key) {
            let named = rules::words(toml, entry, key, r#"["eu", "us"]"#)?;
            words.push(key.to_owned());
            words.extend(named.iter().cloned());
            regions.extend(named);
        }
    }
    if let Some(item) = entry.table.get("fresh") {
        let Some(is_fresh) = item.as_bool() else {
            let message = format!(
                "fresh {} of {}: expected true or false",
                shown(item),
                entry.called
            );
            toml.fault(start(entry.table, "fresh", entry.at), message);
            return None;
        };
        words.extend(is_fresh.then(|| "fresh".to_owned()));
    }
    if entry.table.contains_key("each") {
        words.extend(["each".to_owned(), toml.string(entry, "each", ":")?.value]);
    }
    if entry.table.contains_key("feed") {
        let stream = toml.string(entry, "feed", "eu:changes")?;
        words.extend(["feed".to_owned(), stream.value]);
    }
    for key in [
        "maxbytes",
        "maxlen",
        "values",
        "follow",
        "maxops",
        "maxdisk",
        "maxmemory",
    ] {
        if let Some(item) = entry.table.get(key) {
            let quoted = item.as_str().map(str::to_owned);
            let amount = quoted.or_else(|| Some(item.as_integer()?.to_string()));
            words.extend([key.to_owned(), amount.unwrap_or_else(|| shown(item))]);
        }
    }
    for (key, example) in [("store", "disk"), ("maxmemory-policy", "allkeys-lru")] {
        if entry.table.contains_key(key) {
            words.extend([key.to_owned(), toml.string(entry, key, example)?.value]);
        }
    }
    let words = Vec::from_iter(words.iter().map(String::as_bytes));
    let is_region =
        |word: &[u8]| !is_rule_name(word) && regions.iter().any(|it| it.as_bytes() == word);
    let policy = PolicyChange::parse(&words, &is_region).and_then(|it| it.apply(Policy::default()));
    let fault = |reason| toml.fault(entry.at, format!("{}: {reason}", entry.called));
    policy.map_err(fault).ok()
}

/// Checks that the rules go together, and that the prefixes are placed as they demand.
pub(super) fn check(toml: &mut Toml<'_>, tables: &[Entry<'_>], cluster: &Cluster) {
    let policies = match cluster.policies() {
        Ok(policies) => policies,
        Err(reason) => return toml.fault(tables.first().map_or(0, |it| it.at), reason.to_string()),
    };
    let known = cluster.regions();
    for (table, entry) in tables.iter().zip(&cluster.prefixes) {
        let prefix = &entry.prefix;
        for region in PolicyChange::of(&entry.policy)
            .regions()
            .filter(|it| !known.contains(it))
        {
            toml.fault(
                table.at,
                format!("prefix {prefix:?}: no node has the region {region:?}"),
            );
        }
        if let Some((parent, _)) = policies.each(prefix.as_bytes())
            && (parent != prefix.as_bytes() || entry.spread.is_some())
        {
            let message = format!(
                "prefix {prefix:?}: \"{}\" has each, so it cannot be spread or have other prefixes \
                 below it",
                parent.escape_ascii()
            );
            toml.fault(table.at, message);
        }
        if let Err(reason) = check_feeds(&policies, entry) {
            toml.fault(table.at, reason.to_string());
        }
        let Some((at, allowed)) = policies.within(prefix.as_bytes()) else {
            continue;
        };
        if let Some(region) =
            regions_of(entry, cluster).find(|it| !allowed.iter().any(|ok| ok == it))
        {
            let message = format!(
                "prefix {prefix:?} would be on a node in {region:?}, which is outside within = \
                 {allowed:?} of \"{}\"",
                at.escape_ascii()
            );
            toml.fault(table.at, message);
        }
    }
}

/// Refuses a prefix that would part keys from the stream of their feed.
fn check_feeds(policies: &Policies, entry: &PrefixEntry) -> Result<(), PolicyError> {
    let prefix = entry.prefix.as_bytes();
    Feed::all(policies).try_for_each(|it| it.check_prefix(policies, prefix))?;
    let spread = Feed::of(policies, prefix).filter(|_| entry.spread.is_some());
    spread.map_or(Ok(()), |it| it.check_spread(prefix))
}

/// The regions of the groups that the file gives keys of a prefix.
fn regions_of<'a>(entry: &'a PrefixEntry, cluster: &'a Cluster) -> impl Iterator<Item = &'a str> {
    let (holders, region) = match &entry.spread {
        Some(SpreadRule::Groups(groups)) => (&groups[..], None),
        Some(SpreadRule::Region(region)) => (&[][..], Some(region.as_str())),
        None => (&[][..], None),
    };
    let groups = cluster.groups.iter();
    let groups = groups.filter(move |it| it.name == entry.group || holders.contains(&it.name));
    let of_groups = groups.flat_map(|group| {
        let members = cluster
            .nodes
            .iter()
            .filter(|node| group.nodes.contains(&node.id));
        let ruled = group
            .rule
            .iter()
            .flat_map(|rule| rule.regions().map(|it| it.0));
        members.map(|node| node.region.as_str()).chain(ruled)
    });
    of_groups.chain(region)
}
