//! The settings of an open prefix: as operators write them, and as its record holds them.
//!
//! ```text
//! settings = format u8 | flags u8 | hash seed | copies | read | write | node*
//! node     = id | weight | since | region
//! ```

use std::collections::BTreeMap;

use bailiwick_authority::authority::{OpenRecord, OpenStage};
use bailiwick_keyspace::codec::{DecodeError, Reader, put_bytes, put_varint};
use bailiwick_open::{Config, Conflicts, Member};
use bailiwick_replication::NodeId;
use bailiwick_state_machine::commands::CommandError;

const FORMAT: u8 = 1;
/// The flags. Builds below level 7 would take the second for the first.
const REFUSES_CONFLICTS: u8 = 1;
const SPANS_REGIONS: u8 = 2;
const DEFAULT_COPIES: usize = 3;
const MAX_COPIES: usize = 9;
/// Maximum number of nodes of an open prefix.
pub const OPEN_NODES_MAX: usize = 64;
const MAX_WEIGHT: usize = 16;
const KEYWORDS: [&str; 7] = [
    "NODES",
    "REGIONS",
    "FORGET",
    "COPIES",
    "READ",
    "WRITE",
    "CONFLICTS",
];

/// A node that keeps copies of an open prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenNode {
    pub id: NodeId,
    /// 0 while the node hands over its keys in order to leave.
    pub weight: u32,
    /// The version of the record that added it. Copies that it had before are void.
    pub since: u64,
    pub region: String,
}

/// The settings in force. Invariant: `1 <= read, write <= copies <=` nodes with a weight.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OpenSettings {
    /// That of the groups, so that a cursor of SCAN means the same for all keys.
    pub hash_seed: u64,
    pub nodes: Vec<OpenNode>,
    pub copies: usize,
    pub read: usize,
    pub write: usize,
    /// True if reading conflicting values is an error.
    pub refuses_conflicts: bool,
    /// True if its nodes were not named, so that the planner keeps it on all nodes of its regions.
    pub spans_regions: bool,
}

/// The settings that a command names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OpenOptions {
    weights: BTreeMap<NodeId, u32>,
    regions: Vec<String>,
    forgotten: Vec<NodeId>,
    copies: Option<usize>,
    read: Option<usize>,
    write: Option<usize>,
    refuses_conflicts: Option<bool>,
}

impl OpenOptions {
    /// Whether an option begins with this word.
    #[must_use]
    pub fn is_keyword(word: &[u8]) -> bool {
        (KEYWORDS.iter()).any(|it| word.eq_ignore_ascii_case(it.as_bytes()))
    }

    /// The options that name nodes with their weights, and one to forget.
    pub(super) fn of_nodes(weights: BTreeMap<NodeId, u32>, forgotten: Option<NodeId>) -> Self {
        Self {
            weights,
            forgotten: forgotten.into_iter().collect(),
            ..Self::default()
        }
    }

    /// Names these regions, unless the options name nodes or regions already.
    pub(super) fn default_to<'r>(&mut self, regions: impl Iterator<Item = &'r String>) {
        if self.weights.is_empty() && self.regions.is_empty() {
            self.regions.extend(regions.cloned());
        }
    }

    /// Whether they name a node, or its region.
    pub(super) fn names(&self, node: NodeId, region: &String) -> bool {
        self.weights.contains_key(&node) || self.regions.contains(region)
    }

    /// Parses options such as `NODES 1 2:3 COPIES 2`.
    pub fn parse(words: &[&[u8]]) -> Result<Self, CommandError> {
        let words: Vec<_> = words
            .iter()
            .map(|word| String::from_utf8_lossy(word))
            .collect();
        let words: Vec<&str> = words.iter().map(|word| &**word).collect();
        let mut options = Self::default();
        for option in words.chunk_by(|_, next| !Self::is_keyword(next.as_bytes())) {
            options.take(&option[0].to_ascii_uppercase(), &option[1..])?;
        }
        if !options.weights.is_empty() && !options.regions.is_empty() {
            return Err(invalid("give either NODES or REGIONS"));
        }
        Ok(options)
    }

    /// Parses what may follow an order to make a prefix strong; true for `CONFLICTS newest`.
    pub fn parse_rule(words: &[&[u8]]) -> Result<bool, CommandError> {
        let mut options = Self::parse(words).map_err(|_| CommandError::Syntax)?;
        let keeps_newest = options.refuses_conflicts.take() == Some(false);
        (options == Self::default())
            .then_some(keeps_newest)
            .ok_or(CommandError::Syntax)
    }

    fn take(&mut self, name: &str, values: &[&str]) -> Result<(), CommandError> {
        match (name, values) {
            ("NODES", [_, ..]) => {
                for value in values {
                    let (id, weight) = value.split_once(':').unwrap_or((value, "1"));
                    let weight = count("a weight", weight, MAX_WEIGHT)? as u32;
                    if self.weights.insert(node_id(id)?, weight).is_some() {
                        return Err(invalid(&format!("node {id} is named twice")));
                    }
                }
            }
            ("REGIONS", [_, ..]) => self.regions.extend(values.iter().map(|&it| it.to_owned())),
            ("FORGET", [_, ..]) => {
                self.forgotten = values
                    .iter()
                    .map(|id| node_id(id))
                    .collect::<Result<_, _>>()?
            }
            ("COPIES", [value]) => self.copies = Some(count(name, value, MAX_COPIES)?),
            ("READ", [value]) => self.read = Some(count(name, value, MAX_COPIES)?),
            ("WRITE", [value]) => self.write = Some(count(name, value, MAX_COPIES)?),
            ("CONFLICTS", [rule]) if rule.eq_ignore_ascii_case("newest") => {
                self.refuses_conflicts = Some(false)
            }
            ("CONFLICTS", [rule]) if rule.eq_ignore_ascii_case("error") => {
                self.refuses_conflicts = Some(true)
            }
            _ => {
                return Err(invalid(
                    "the options of an open prefix are NODES id[:weight]..., REGIONS name..., \
                     FORGET id..., COPIES n, READ r, WRITE w and CONFLICTS newest|error",
                ));
            }
        }
        Ok(())
    }
}

impl OpenSettings {
    /// Returns the settings of a record; `None` if it is closed.
    #[must_use]
    pub fn of(record: &OpenRecord) -> Option<Self> {
        Self::decode(&record.settings)
            .ok()
            .filter(|_| record.stage != OpenStage::Closed)
    }

    /// Applies options, or fills in new settings. `cluster` has the region of each node, and
    /// `version` is that of the record to be.
    pub(super) fn change(
        &mut self,
        options: &OpenOptions,
        cluster: &BTreeMap<NodeId, String>,
        version: u64,
    ) -> Result<(), CommandError> {
        let is_new = self.nodes.is_empty();
        if is_new || !options.weights.is_empty() || !options.regions.is_empty() {
            self.choose_nodes(options, cluster, version)?;
            self.spans_regions = options.weights.is_empty();
        }
        for id in &options.forgotten {
            let at = self.nodes.iter().position(|node| node.id == *id);
            self.nodes.remove(
                at.ok_or_else(|| invalid(&format!("node {id} has no copies of this prefix")))?,
            );
        }
        let nodes = self.nodes.iter().filter(|node| node.weight > 0).count();
        if is_new {
            (self.copies, self.read, self.write) = (nodes.clamp(1, DEFAULT_COPIES), 1, 1);
        }
        self.copies = options.copies.unwrap_or(self.copies);
        self.read = options.read.unwrap_or(self.read);
        self.write = options.write.unwrap_or(self.write);
        self.refuses_conflicts = options.refuses_conflicts.unwrap_or(self.refuses_conflicts);
        let copies = self.copies;
        if self.nodes.len() > OPEN_NODES_MAX {
            Err(invalid(&format!(
                "an open prefix has at most {OPEN_NODES_MAX} nodes; name them with NODES"
            )))
        } else if copies > nodes {
            Err(invalid(&format!(
                "COPIES {copies} needs as many nodes, but the prefix would have {nodes}"
            )))
        } else if self.read.max(self.write) > copies {
            Err(invalid(&format!(
                "READ and WRITE cannot exceed COPIES, which is {copies}"
            )))
        } else {
            Ok(())
        }
    }

    /// Gives the named nodes their weights, and lets all others leave.
    fn choose_nodes(
        &mut self,
        options: &OpenOptions,
        cluster: &BTreeMap<NodeId, String>,
        since: u64,
    ) -> Result<(), CommandError> {
        let OpenOptions {
            weights, regions, ..
        } = options;
        if let Some(id) = weights.keys().find(|id| !cluster.contains_key(id)) {
            return Err(invalid(&format!(
                "there is no node {id}; see CLUSTER MEMBERS"
            )));
        }
        if let Some(name) = regions
            .iter()
            .find(|name| !cluster.values().any(|it| it == *name))
        {
            return Err(invalid(&format!(
                "no node is in region '{}'; see CLUSTER MEMBERS",
                name.escape_debug()
            )));
        }
        self.nodes.iter_mut().for_each(|node| node.weight = 0);
        for (&id, region) in cluster {
            let is_included =
                weights.is_empty() && (regions.is_empty() || regions.contains(region));
            let weight = weights.get(&id).copied().unwrap_or(is_included.into());
            match self.nodes.iter_mut().find(|node| node.id == id) {
                Some(node) => node.weight = weight,
                None if weight == 0 => {}
                None => self.nodes.push(OpenNode {
                    id,
                    weight,
                    since,
                    region: region.clone(),
                }),
            }
        }
        self.nodes.sort_by_key(|node| node.id);
        Ok(())
    }

    /// Returns the entry of a node, if it keeps copies.
    #[must_use]
    pub fn node(&self, id: NodeId) -> Option<&OpenNode> {
        self.nodes.iter().find(|node| node.id == id)
    }

    /// Returns what an engine has to know at this version of the record.
    pub(super) fn config(&self, record: &OpenRecord) -> Config {
        let member = |node: &OpenNode| Member {
            id: node.id.0,
            region: node.region.clone(),
            weight: node.weight,
        };
        Config {
            id: self.hash_seed,
            epoch: record.version,
            members: self.nodes.iter().map(member).collect(),
            copies: self.copies,
            read: self.read,
            write: self.write,
            conflicts: if self.refuses_conflicts {
                Conflicts::Error
            } else {
                Conflicts::Newest
            },
            sealed: record.stage == OpenStage::Sealed,
        }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let flag = |is_on, bit| if is_on { bit } else { 0 };
        let flags = flag(self.refuses_conflicts, REFUSES_CONFLICTS)
            | flag(self.spans_regions, SPANS_REGIONS);
        let mut out = vec![FORMAT, flags];
        put_varint(&mut out, self.hash_seed);
        for number in [self.copies, self.read, self.write] {
            put_varint(&mut out, number as u64);
        }
        for node in &self.nodes {
            for number in [node.id.0, node.weight.into(), node.since] {
                put_varint(&mut out, number);
            }
            put_bytes(&mut out, node.region.as_bytes());
        }
        out
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(bytes);
        let [FORMAT, flags] = reader.array()? else {
            return Err(DecodeError::Malformed(0));
        };
        let mut settings = Self {
            refuses_conflicts: flags & REFUSES_CONFLICTS != 0,
            spans_regions: flags & SPANS_REGIONS != 0,
            hash_seed: reader.varint()?,
            copies: reader.length()?,
            read: reader.length()?,
            write: reader.length()?,
            nodes: Vec::new(),
        };
        while !reader.is_done() {
            settings.nodes.push(OpenNode {
                id: NodeId(reader.varint()?),
                weight: reader.length()?.min(MAX_WEIGHT) as u32,
                since: reader.varint()?,
                region: String::from_utf8_lossy(reader.string()?).into_owned(),
            });
        }
        Ok(settings)
    }
}

fn count(what: &str, word: &str, max: usize) -> Result<usize, CommandError> {
    let number = word
        .parse()
        .ok()
        .filter(|number| (1..=max).contains(number));
    number.ok_or_else(|| invalid(&format!("{what} is a number from 1 to {max}")))
}

fn node_id(word: &str) -> Result<NodeId, CommandError> {
    let id = word.parse().map(NodeId);
    id.map_err(|_| {
        invalid(&format!(
            "'{}' is not the number of a node",
            word.escape_debug()
        ))
    })
}

fn invalid(reason: &str) -> CommandError {
    CommandError::composed(format!("ERR {reason}"))
}
