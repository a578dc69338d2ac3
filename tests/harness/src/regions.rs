//! Clusters of regions: each region has its own nodes, a group that they form, and the prefix that
//! is its name and a colon.
//!
//! Nodes of different regions reach each other through a relay, so that a region can be cut off or
//! far away. By default the root group has one node in each region. This module owns the layout,
//! the waiting for the expected places of groups and prefixes, and the nodes' reports on owners.
//!
//! Failures: a state that is not reached within the deadline is an error with each node's report.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::thread;
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};

use crate::client::{Client, Value};
use crate::cluster::{Cluster, Options, field};
use crate::relay::Rule;
use crate::server::{DEADLINE, POLL};

/// Options of a cluster.
#[derive(Clone, Debug)]
pub struct Layout {
    /// Names of regions and of their groups; with a colon, of their prefixes.
    pub regions: Vec<String>,
    /// Number of nodes in each.
    pub nodes_each: u32,
    /// Additional prefixes, with the regions whose groups own them.
    pub prefixes: Vec<(String, String)>,
    /// Members of the root group; if it is empty, the first node of each region.
    pub root: Vec<u32>,
    /// True if nodes have a second port, for clients that follow redirects.
    pub redirects: bool,
    /// True if that port is only given by a flag, and not in the cluster's file.
    pub redirects_by_flag: bool,
    /// True if nodes have an HTTP port.
    pub http: bool,
    /// Additional arguments for each node.
    pub arguments: Vec<String>,
    /// The words to put before the programs of some nodes.
    pub through: BTreeMap<u32, Vec<String>>,
}

impl Layout {
    /// The regions eu, us and ap with this many nodes each, and default settings except for the
    /// number of threads, as nine nodes on one machine should not have too many.
    #[must_use]
    pub fn three(nodes_each: u32) -> Self {
        Self {
            regions: ["eu", "us", "ap"].map(str::to_owned).to_vec(),
            nodes_each,
            prefixes: Vec::new(),
            root: Vec::new(),
            redirects: false,
            redirects_by_flag: false,
            http: false,
            through: BTreeMap::new(),
            arguments: ["--threads", "1"].map(str::to_owned).to_vec(),
        }
    }

    /// Adds an argument for each node.
    #[must_use]
    pub fn with(mut self, flag: &str, value: &str) -> Self {
        self.arguments.extend([flag.to_owned(), value.to_owned()]);
        self
    }

    /// Adds a prefix that the group of a region owns.
    #[must_use]
    pub fn owning(mut self, prefix: &str, region: &str) -> Self {
        self.prefixes.push((prefix.to_owned(), region.to_owned()));
        self
    }

    /// The ids of a region's nodes.
    fn nodes(&self, region: usize) -> Vec<u32> {
        let first = region as u32 * self.nodes_each + 1;
        (first..first + self.nodes_each).collect()
    }

    /// All prefixes, with the groups that own them at the start.
    fn owners(&self) -> impl Iterator<Item = (String, String)> {
        let own = self.regions.iter().map(|it| (format!("{it}:"), it.clone()));
        self.prefixes.iter().cloned().chain(own)
    }

    fn options(&self) -> Result<Options> {
        let count = self.regions.len() as u32 * self.nodes_each;
        let mut options = Options::relayed(count);
        options.arguments.clone_from(&self.arguments);
        options.redirects = self.redirects;
        options.through.clone_from(&self.through);
        options.http = self.http;
        options.redirects_by_flag = self.redirects_by_flag;
        for (at, region) in self.regions.iter().enumerate() {
            let nodes = self.nodes(at);
            options.group.push(nodes[0]);
            let places = nodes.iter().map(|node| (*node, region.clone()));
            options.regions.extend(places);
            writeln!(
                options.tables,
                "\n[[group]]\nname = \"{region}\"\nnodes = {nodes:?}"
            )?;
        }
        if !self.root.is_empty() {
            options.group.clone_from(&self.root);
        }
        for (prefix, region) in self.owners() {
            writeln!(
                options.tables,
                "\n[[prefix]]\nprefix = \"{prefix}\"\ngroup = \"{region}\""
            )?;
        }
        Ok(options)
    }
}

/// The owner of a key, according to a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Owner {
    /// The prefix that determines the owner.
    pub prefix: String,
    /// Epoch of the prefix.
    pub epoch: i64,
    /// The name of the group.
    pub group: String,
}

/// A running cluster of regions.
pub struct World {
    /// Its nodes and the network between them.
    pub cluster: Cluster,
    layout: Layout,
}

impl World {
    /// Starts all nodes and waits until each of them serves every prefix, and knows it at its
    /// owner. Prefixes begin in the root group, and move to their owners.
    ///
    /// # Errors
    /// A node does not start, or does not serve every prefix in time.
    pub fn start(layout: &Layout) -> Result<Self> {
        let world = Self {
            cluster: Cluster::start(&layout.options()?)?,
            layout: layout.clone(),
        };
        world.wait_until_serving()?;
        for (prefix, group) in layout.owners() {
            world.wait_for_owner(&prefix, &group)?;
            world.wait_until_settled(world.node_in(&group), &prefix)?;
        }
        Ok(world)
    }

    /// The ids of a region's nodes.
    ///
    /// # Panics
    /// If there is no such region.
    #[must_use]
    pub fn nodes_of(&self, region: &str) -> Vec<u32> {
        self.layout.nodes(self.place(region))
    }

    /// The first node of a region, which by default is also in the root group.
    ///
    /// # Panics
    /// If there is no such region.
    #[must_use]
    pub fn node_in(&self, region: &str) -> u32 {
        self.nodes_of(region)[0]
    }

    /// Opens a connection to the first node of a region.
    ///
    /// # Errors
    /// The node does not listen.
    pub fn connect(&self, region: &str) -> Result<Client> {
        self.cluster.connect(self.node_in(region))
    }

    /// Sets the rule between a region and all others.
    pub fn set_around(&self, region: &str, rule: Rule) {
        let inside = self.nodes_of(region);
        for near in &inside {
            for far in self.cluster.nodes().filter(|node| !inside.contains(node)) {
                self.cluster.relay().set_both(*near, far, rule);
            }
        }
    }

    /// Waits until each node serves a key of every region and of the root group.
    ///
    /// # Errors
    /// A node does not serve one in time.
    pub fn wait_until_serving(&self) -> Result<()> {
        let of_regions = self
            .layout
            .regions
            .iter()
            .map(|region| format!("{region}:absent"));
        let keys: Vec<String> = of_regions.chain(["absent".to_owned()]).collect();
        for node in self.cluster.nodes() {
            for key in &keys {
                self.wait_for(&format!("node {node} does not answer for {key}"), || {
                    let answer = self.cluster.connect(node)?.call(["GET", key])?;
                    ensure!(answer == Value::Null, "{answer:?}");
                    let owner = self.owner(node, key)?;
                    let home = key.split_once(':').map_or("root", |(region, _)| region);
                    ensure!(owner.group == home, "{owner:?}");
                    Ok(())
                })?;
            }
        }
        Ok(())
    }

    /// The owner of a key, according to a node.
    ///
    /// # Errors
    /// The node does not report it.
    pub fn owner(&self, node: u32, key: &str) -> Result<Owner> {
        let answer = self.cluster.connect(node)?.call(["PREFIX", "OWNER", key])?;
        owner_in(&answer).with_context(|| format!("PREFIX OWNER {key} on node {node}: {answer:?}"))
    }

    /// Waits until all nodes report that this group owns exactly this prefix.
    ///
    /// # Errors
    /// They do not report it in time.
    pub fn wait_for_owner(&self, prefix: &str, group: &str) -> Result<()> {
        for node in self.cluster.nodes() {
            self.wait_for(
                &format!("{prefix} does not come to {group} for node {node}"),
                || {
                    let owner = self.owner(node, prefix)?;
                    ensure!(owner.prefix == prefix && owner.group == group, "{owner:?}");
                    Ok(())
                },
            )?;
        }
        Ok(())
    }

    /// Waits until no node knows this prefix.
    ///
    /// # Errors
    /// A node still knows it.
    pub fn wait_until_gone(&self, prefix: &str) -> Result<()> {
        for node in self.cluster.nodes() {
            self.wait_for(&format!("{prefix} stays for node {node}"), || {
                let owner = self.owner(node, prefix)?;
                ensure!(owner.prefix != prefix, "{owner:?}");
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Waits until no move of a prefix is in progress.
    ///
    /// # Errors
    /// A move does not end in time.
    pub fn wait_until_settled(&self, node: u32, prefix: &str) -> Result<()> {
        self.wait_for(&format!("{prefix} is moving for ever"), || {
            let answer = self
                .cluster
                .connect(node)?
                .call(["PREFIX", "INFO", prefix])?;
            let handoff = in_map(&answer, "handoff");
            ensure!(handoff == Some(&Value::Null), "{answer:?}");
            Ok(())
        })
    }

    /// Waits until a group has a running leader, and returns it.
    ///
    /// # Errors
    /// The group has no leader in time.
    pub fn wait_for_leader(&self, group: &str) -> Result<u32> {
        let members = match self.layout.regions.iter().any(|it| it == group) {
            true => self.nodes_of(group),
            false => self.cluster.nodes().collect(),
        };
        let mut found = None;
        self.wait_for(&format!("group {group} has no leader"), || {
            for member in &members {
                let Ok(leader) = self.leader_seen_by(*member, group) else {
                    continue;
                };
                // A leader reports itself.
                if leader == *member {
                    found = Some(leader);
                    return Ok(());
                }
            }
            bail!("no member says that it leads")
        })?;
        found.context("it was just found")
    }

    fn leader_seen_by(&self, node: u32, group: &str) -> Result<u32> {
        let answer = self.cluster.connect(node)?.call(["GROUP", "INFO", group])?;
        let leader = field(&answer.text(), "leader").map(str::to_owned);
        leader
            .and_then(|leader| leader.parse().ok())
            .with_context(|| format!("{answer:?}"))
    }

    /// Repeats an attempt until it succeeds.
    ///
    /// # Errors
    /// No attempt succeeds within the deadline; the error is that of the last one.
    pub fn wait_for(&self, what: &str, mut attempt: impl FnMut() -> Result<()>) -> Result<()> {
        let start = Instant::now();
        loop {
            let Err(error) = attempt() else {
                return Ok(());
            };
            if start.elapsed() > DEADLINE {
                return Err(error.context(format!("{what}: {}", self.cluster.states())));
            }
            thread::sleep(POLL);
        }
    }

    fn place(&self, region: &str) -> usize {
        let mut names = self.layout.regions.iter();
        let place = names.position(|name| name == region);
        place.unwrap_or_else(|| panic!("there is no region {region}"))
    }
}

/// The value of a name in a map, or in the list of names and values that replaces it in RESP2.
#[must_use]
pub fn in_map<'v>(map: &'v Value, name: &str) -> Option<&'v Value> {
    let is_it = |key: &Value| key.text() == name;
    match map {
        Value::Map(pairs) => pairs
            .iter()
            .find(|(key, _)| is_it(key))
            .map(|(_, value)| value),
        Value::List(words) => words
            .as_chunks::<2>()
            .0
            .iter()
            .find(|pair| is_it(&pair[0]))
            .map(|pair| &pair[1]),
        _ => None,
    }
}

fn owner_in(answer: &Value) -> Option<Owner> {
    Some(Owner {
        prefix: in_map(answer, "prefix")?.text(),
        epoch: in_map(answer, "epoch")?.as_integer()?,
        group: in_map(answer, "group")?.text(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_region_has_its_nodes_its_group_and_its_prefix() {
        let mut layout = Layout::three(2).owning("{tag}", "us");
        layout.redirects = true;
        let options = layout.options().unwrap();
        assert_eq!((options.nodes, &options.group[..]), (6, &[1, 3, 5][..]));
        assert_eq!(options.regions[&4], "us");
        assert!(options.redirects);
        for text in [
            "[[group]]\nname = \"us\"\nnodes = [3, 4]\n",
            "[[prefix]]\nprefix = \"ap:\"\ngroup = \"ap\"\n",
            "[[prefix]]\nprefix = \"{tag}\"\ngroup = \"us\"\n",
        ] {
            assert!(options.tables.contains(text), "{}", options.tables);
        }
    }

    #[test]
    fn owners_are_read_from_either_protocol() {
        let pairs = [
            ("prefix", Value::bytes("eu:")),
            ("epoch", Value::Integer(3)),
            ("group", Value::bytes("us")),
        ];
        let map = pairs
            .clone()
            .map(|(name, value)| (Value::bytes(name), value));
        let list = pairs
            .into_iter()
            .flat_map(|(name, value)| [Value::bytes(name), value]);
        let expected = Owner {
            prefix: "eu:".to_owned(),
            epoch: 3,
            group: "us".to_owned(),
        };
        assert_eq!(owner_in(&Value::Map(map.to_vec())), Some(expected.clone()));
        assert_eq!(owner_in(&Value::List(list.collect())), Some(expected));
        assert_eq!(owner_in(&Value::Null), None);
    }
}
