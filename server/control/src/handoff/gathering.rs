//! Chooses one group for keys that are used together, and the commands that bring them there.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};

use bailiwick_cluster::node_core::NodeCore;
use bailiwick_cluster::residency::check_group;
use bailiwick_cluster::routing::locator::Locator;
use bailiwick_directory::directory::{View, choose_home};
use bailiwick_replication::GroupId;

use super::crossings::LinkedStems;
use super::demand::Demand;

/// A prefix with more requests than this for each transaction across groups stays as it is.
const REQUESTS_PER_CROSSING_MAX: u64 = 100;

/// A command that brings keys into the group of those that they are used with.
pub struct GatherAdvice {
    /// A child, or a prefix that may have yet to be created.
    pub prefix: Vec<u8>,
    pub to: GroupId,
    /// The number of its transactions across groups.
    pub crossings: u64,
    /// As typed into `redis-cli`.
    pub command: String,
}

/// What the advice is based on.
pub(super) struct GatherPlanner<'a> {
    pub(super) node: &'a NodeCore,
    pub(super) view: &'a View,
    pub(super) children: &'a Locator,
    pub(super) demands: &'a HashMap<Vec<u8>, Demand>,
}

impl GatherPlanner<'_> {
    /// Returns the commands that disturb the fewest requests; none if no group can take all stems.
    pub(super) fn plan(&self, stems: &LinkedStems) -> Vec<GatherAdvice> {
        let groups = BTreeSet::from_iter(stems.keys().flat_map(|it| self.groups_of(it)));
        let groups = Vec::from_iter(groups.into_iter().filter(|it| !self.node.seems_lost(*it)));
        // Unrelated sets should not all end up in one group.
        let preferred = stems.keys().next().and_then(|it| choose_home(it, &groups));
        let plans = groups
            .iter()
            .filter_map(|to| Some((*to, self.plan_for(stems, *to)?)));
        let best = plans.min_by_key(|(to, plan)| {
            let requests: u64 = plan.iter().map(|it| self.requests(&it.prefix)).sum();
            (requests, plan.len(), Reverse(preferred == Some(*to)))
        });
        best.map(|it| it.1).unwrap_or_default()
    }

    fn plan_for(&self, stems: &LinkedStems, to: GroupId) -> Option<Vec<GatherAdvice>> {
        let (view, group, mut plan) = (self.view, self.node.group_name(to), Vec::new());
        for (stem, &crossings) in stems {
            let home = view.home(stem).0;
            let is_new = home != &stem[..] && view.children().child_of(stem).is_none();
            if self.groups_of(stem).iter().all(|it| *it == to) || is_new && stems.contains_key(home)
            {
                continue;
            }
            if self.requests(stem) > crossings.saturating_mul(REQUESTS_PER_CROSSING_MAX)
                || self.loses_replicas(stem, to)
            {
                return None;
            }
            check_group(self.node, &self.node.policies(), stem, to).ok()?;
            let name = as_argument(stem);
            let command = if is_new {
                let literal = if stem.contains(&b'*') { " LITERAL" } else { "" };
                format!("PREFIX CREATE {name} GROUP {group}{literal}")
            } else if view.is_spread(stem) {
                // SPREAD NO would choose the home, which may have fewer members.
                format!("PREFIX SET {name} SPREAD GROUPS {group}")
            } else if stem.is_empty() {
                return None;
            } else {
                format!("PREFIX MOVE {name} GROUP {group}")
            };
            plan.push(GatherAdvice {
                prefix: stem.clone(),
                to,
                crossings,
                command,
            });
        }
        Some(plan)
    }

    /// Whether some keys of a stem have more replicas now than they would have in `to`.
    fn loses_replicas(&self, stem: &[u8], to: GroupId) -> bool {
        let size = |group| Some(self.view.group(group)?.members.len());
        let largest = self.groups_of(stem).into_iter().filter_map(size).max();
        largest.zip(size(to)).is_some_and(|(now, then)| then < now)
    }

    /// The groups that have keys of a stem; none for a child without a home.
    fn groups_of(&self, stem: &[u8]) -> BTreeSet<GroupId> {
        let (home, owner) = self.view.home(stem);
        match self.children.homes.get(stem) {
            _ if self.children.homeless.contains(stem) => BTreeSet::new(),
            Some(group) => [*group].into(),
            None if self.view.is_spread(home) => {
                self.view.ranges_of(home).map(|it| it.1.group).collect()
            }
            None => [owner.group].into(),
        }
    }

    fn requests(&self, stem: &[u8]) -> u64 {
        self.demands.get(stem).map_or(0, Demand::total)
    }
}

/// Quotes a name so that redis-cli reads it back. So does a shell, unless the name needs escapes.
fn as_argument(name: &[u8]) -> String {
    let is_plain = |it: char| it.is_alphanumeric() || "_-.:/@+=".contains(it);
    let needs_escape = |it: char| it.is_control() || it == '\'';
    match std::str::from_utf8(name) {
        Ok("") => "\"\"".to_owned(),
        Ok(text) if text.chars().all(is_plain) => text.to_owned(),
        // For redis-cli, a last backslash would escape the quote.
        Ok(text) if !text.contains(needs_escape) && !text.ends_with('\\') => format!("'{text}'"),
        _ => format!("\"{}\"", name.escape_ascii()),
    }
}

#[cfg(test)]
mod tests {
    use super::as_argument;

    #[test]
    fn names_stay_text_and_are_quoted_against_the_shell() {
        let cases: [(&[u8], &str); 8] = [
            (b"", r#""""#),
            ("café:".as_bytes(), "café:"),
            (b"job$id:", "'job$id:'"),
            (br"App\Jobs:", r"'App\Jobs:'"),
            (br"App\", r#""App\\""#),
            (b"my *:", "'my *:'"),
            (b"it's:", r#""it\'s:""#),
            (b"\xff:", r#""\xff:""#),
        ];
        for (name, quoted) in cases {
            assert_eq!(as_argument(name), quoted);
        }
    }
}
