//! The prefixes in the cluster's file, and how they are spread.

use bailiwick_authority::authority::MAX_PREFIX_BYTES;
use bailiwick_keyspace::slot_range::NAME_SUFFIX_MAX_BYTES;

use super::{PREFIX_KEYS, Reader, policies, rules};
use crate::cluster_file::toml::{Entry, Found, start};
use crate::cluster_file::{DEFAULT_GROUP, NodeEntry, PrefixEntry, SpreadRule};

impl Reader<'_> {
    /// `nodes` has `None` for those that could not be read.
    pub(super) fn prefix(
        &mut self,
        entry: &Entry<'_>,
        root: &str,
        nodes: &[Option<NodeEntry>],
    ) -> Option<PrefixEntry> {
        let prefix = self.toml.string(entry, "prefix", "eu:");
        let called = match &prefix {
            Some(prefix) => format!("prefix {:?}", prefix.value),
            None => entry.called.clone(),
        };
        let entry = Entry { called, ..*entry };
        self.toml.check_keys(&entry, PREFIX_KEYS);
        let has = |key| entry.table.contains_key(key);
        let is_spread = has("spread") || has("spread-region");
        let prefix = prefix.filter(|prefix| self.is_good_prefix(prefix, is_spread));
        let group = match is_spread && !has("group") {
            true => Some(root.to_owned()),
            false => self.toml.string(&entry, "group", "eu").map(|found| {
                self.check_group(&entry, &found.value, found.at);
                found.value
            }),
        };
        let policy = policies::read(&mut self.toml, &entry);
        let spread = match (has("spread"), has("spread-region")) {
            (false, false) => None,
            (true, false) => Some(self.spread_groups(&entry)?),
            (false, true) => Some(self.spread_region(&entry, nodes)?),
            (true, true) => {
                let message = format!(
                    "spread and spread-region of {}: give one of them",
                    entry.called
                );
                self.toml
                    .fault(start(entry.table, "spread", entry.at), message);
                return None;
            }
        };
        let (prefix, group) = (prefix?.value, group?);
        if prefix.is_empty() && group != root && self.knows_all_groups && self.has_group(&group) {
            let message = "group of prefix \"\": its home is the first group; leave this out";
            self.toml
                .fault(start(entry.table, "group", entry.at), message);
        }
        Some(PrefixEntry {
            prefix,
            group,
            spread,
            policy: policy?,
        })
    }

    fn spread_groups(&mut self, entry: &Entry<'_>) -> Option<SpreadRule<String>> {
        let names = rules::words(&mut self.toml, entry, "spread", r#"["a", "b"]"#)?;
        let at = start(entry.table, "spread", entry.at);
        for name in &names {
            self.check_group(entry, name, at);
        }
        let words = Vec::from_iter(["GROUPS"].into_iter().chain(names.iter().map(|it| &**it)));
        let fault = |reason| {
            self.toml
                .fault(at, format!("spread of {}: {reason}", entry.called))
        };
        SpreadRule::parse(&words).map_err(fault).ok()
    }

    fn spread_region(
        &mut self,
        entry: &Entry<'_>,
        nodes: &[Option<NodeEntry>],
    ) -> Option<SpreadRule<String>> {
        let Found { value, at } = self.toml.name(entry, "spread-region", "eu")?;
        let is_elsewhere =
            |node: &Option<NodeEntry>| node.as_ref().is_some_and(|it| it.region != value);
        if !nodes.is_empty() && nodes.iter().all(is_elsewhere) {
            let called = &entry.called;
            let message = format!("spread-region {value:?} of {called}: no node has this region");
            self.toml.fault(at, message);
        }
        Some(SpreadRule::Region(value))
    }

    fn check_group(&mut self, entry: &Entry<'_>, name: &str, at: usize) {
        if self.knows_all_groups && !self.has_group(name) {
            let message = format!(
                "group {name:?} of {}: there is no such group; write a [[group]] with this name",
                entry.called
            );
            self.toml.fault(at, message);
        }
    }

    /// Whether a prefix is valid and was not listed before.
    fn is_good_prefix(&mut self, prefix: &Found<String>, is_spread: bool) -> bool {
        let (value, at) = (&prefix.value, prefix.at);
        let (kind, lengths) = match is_spread {
            true => (
                "spread prefix",
                0..=MAX_PREFIX_BYTES - NAME_SUFFIX_MAX_BYTES,
            ),
            false => ("prefix", 1..=MAX_PREFIX_BYTES),
        };
        if !lengths.contains(&value.len()) {
            let (len, min, max) = (value.len(), lengths.start(), lengths.end());
            let message = format!("a {kind} of {len} bytes: expected {min} to {max}");
            self.toml.fault(at, message);
            return false;
        }
        let line = self.toml.line_of(at);
        if let Some(first) = self.prefixes.insert(value.clone(), line) {
            let message = format!(
                "prefix {value:?} is already on line {first}; a prefix belongs to one group"
            );
            self.toml.fault(at, message);
        }
        true
    }

    fn has_group(&self, name: &str) -> bool {
        self.group_names.contains_key(name) || self.group_names.is_empty() && name == DEFAULT_GROUP
    }
}

#[cfg(test)]
mod tests {
    use crate::cluster_file::Cluster;

    fn read(prefix: &str) -> Result<String, String> {
        let text = format!(
            "cluster='c'\n[[node]]\nid=1\nregion='eu'\nclient='h:1'\npeer='h:2'\n\
             [[group]]\nname='a'\nnodes=[1]\n[[group]]\nname='b'\nnodes=[1]\n[[prefix]]\n{prefix}"
        );
        let mut cluster = Cluster::parse(&text).map_err(|error| error.to_string())?;
        let entry = cluster.prefixes.remove(0);
        Ok(format!("{} {}", entry.group, entry.spread.unwrap()))
    }

    #[test]
    fn a_prefix_is_spread_over_groups_or_a_region_of_the_file() {
        assert_eq!(read("prefix=''\nspread=['a','b']").unwrap(), "a GROUPS a b");
        let entry = "prefix='p'\ngroup='b'\nspread-region='eu'";
        assert_eq!(read(entry).unwrap(), "b REGION eu");
        for (keys, fault) in [
            ("spread=['c']", "there is no such group"),
            ("spread=['a','a']", "named twice"),
            ("spread=[]", "1 to 256 groups"),
            ("spread=1", "expected a list"),
            ("spread-region='us'", "no node has this region"),
            ("spread=['a']\nspread-region='eu'", "give one of them"),
            ("spread=['a']\ngroup='b'", "its home is the first group"),
        ] {
            let told = read(&format!("prefix=''\n{keys}")).unwrap_err();
            assert!(told.contains(fault), "{keys}: {told}");
        }
        let long = |len| read(&format!("prefix='{}'\nspread=['a']", "p".repeat(len)));
        assert!(long(494).is_ok());
        assert!(long(495).unwrap_err().contains("expected 0 to 494"));
    }
}
