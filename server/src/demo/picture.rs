//! The display of a demo with regions: where each prefix lives, who leads there, and what a command
//! on its keys costs from each region.
//!
//! On a terminal it is a table that is redrawn in place. Elsewhere it writes a line when a prefix
//! has a new group or leader, as soon as its cost has been measured from all regions. A change of
//! costs alone does not cause a line, since they vary all the time.
//!
//! All information comes from the running nodes of this process; while none runs, nothing is known.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::io::{self, Write as _};
use std::sync::Arc;

use bailiwick_directory::cluster_file::Cluster;
use bailiwick_replication::{GroupId, NodeId};

use super::greeting::COLUMNS;
use super::probe::Probes;
use crate::node::Node;

/// Maximum number of prefixes shown; further ones are only counted.
const PREFIXES_MAX: usize = 12;

/// Maximum width of a prefix, in columns; longer ones are cut.
const PREFIX_COLUMNS: usize = 24;

/// Place of a prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
struct PrefixLocation {
    prefix: Vec<u8>,
    /// Name of its group.
    group: String,
    /// Leader of the group, as far as its members in this process know.
    leader: Option<NodeId>,
}

/// The display: its current contents, and what was last shown.
pub(super) struct Picture<'a> {
    cluster: &'a Cluster,
    probes: Probes,
    is_terminal: bool,
    /// Number of lines drawn on the terminal.
    drawn_lines: usize,
    drawn: String,
    places: Vec<PrefixLocation>,
    /// Places that a line has reported, if the output is not a terminal.
    told: BTreeMap<Vec<u8>, PrefixLocation>,
}

impl<'a> Picture<'a> {
    /// Creates an empty display.
    ///
    /// # Errors
    /// The threads that measure cannot be started.
    pub(super) fn new(cluster: &'a Cluster, is_terminal: bool) -> io::Result<Self> {
        let mut regions = BTreeMap::<String, Vec<_>>::new();
        for node in &cluster.nodes {
            let addresses = regions.entry(node.region.clone()).or_default();
            addresses.extend(node.client.resolve()?);
        }
        Ok(Self {
            cluster,
            probes: Probes::start(regions)?,
            is_terminal,
            drawn_lines: 0,
            drawn: String::new(),
            places: Vec::new(),
            told: BTreeMap::new(),
        })
    }

    /// Draws the table again below other output.
    pub(super) fn begin_anew(&mut self) {
        self.drawn_lines = 0;
        self.drawn.clear();
    }

    /// Updates the display from the running `nodes`, and shows what has changed.
    pub(super) fn refresh(&mut self, nodes: &[&Arc<Node>]) {
        self.look(nodes);
        let text = if self.is_terminal {
            let table = self.table(nodes.len());
            if table == self.drawn {
                return;
            }
            let back = match self.drawn_lines {
                0 => String::new(),
                lines => format!("\x1b[{lines}A"),
            };
            self.drawn_lines = table.lines().count();
            let text = format!("{back}\r\x1b[J{table}");
            self.drawn = table;
            text
        } else {
            self.news()
        };
        // If the output is closed, the demo goes on.
        let mut out = io::stdout();
        let _ = out.write_all(text.as_bytes()).and_then(|()| out.flush());
    }

    fn look(&mut self, nodes: &[&Arc<Node>]) {
        let places = places(nodes);
        if places == self.places {
            return;
        }
        let shown = places.iter().take(PREFIXES_MAX);
        let prefixes = shown.map(|place| place.prefix.clone()).collect();
        self.probes.set_prefixes(prefixes);
        for place in places.iter().filter(|place| !self.places.contains(place)) {
            self.probes.forget(&place.prefix);
        }
        self.places = places;
    }

    fn table(&self, nodes_up: usize) -> String {
        let regions = self.regions();
        let mut head = vec![
            "prefix".to_owned(),
            "lives in".to_owned(),
            "leader".to_owned(),
        ];
        head.extend(regions.iter().map(|region| format!("from {region}")));
        let mut rows = vec![head];
        for place in self.places.iter().take(PREFIXES_MAX) {
            let mut row = vec![
                keys_of(&place.prefix),
                place.group.clone(),
                self.leader_of(place),
            ];
            row.extend(regions.iter().map(|region| self.cost_of(place, region)));
            rows.push(row);
        }
        let mut text = aligned(&rows, columns());
        let hidden = self.places.len().saturating_sub(PREFIXES_MAX);
        if hidden > 0 {
            let _ = writeln!(text, "... and {hidden} more: PREFIX LIST");
        }
        let all = self.cluster.nodes.len();
        let _ = writeln!(text, "GET / SET in ms; {nodes_up} of {all} nodes up");
        text
    }

    /// Returns a line for each prefix whose place differs from the last report and has been
    /// measured.
    fn news(&mut self) -> String {
        let mut text = String::new();
        let regions = self.regions();
        self.told.retain(|prefix, place| {
            let is_there = self.places.iter().any(|known| known.prefix == *prefix);
            if !is_there {
                let keys = keys_of(prefix);
                let _ = writeln!(text, "{keys} is no longer assigned to {}", place.group);
            }
            is_there
        });
        for place in self.places.iter().take(PREFIXES_MAX) {
            if self.told.get(&place.prefix) == Some(place) {
                continue;
            }
            let costs = regions.iter().map(|region| {
                let cost = self.probes.cost(&place.prefix, region)?;
                Some(format!("{region} {cost}"))
            });
            let Some(costs) = costs.collect::<Option<Vec<_>>>() else {
                continue;
            };
            let _ = writeln!(
                text,
                "{} lives in {}, {} leads; GET / SET in ms from {}",
                keys_of(&place.prefix),
                place.group,
                self.leader_of(place),
                costs.join(", ")
            );
            self.told.insert(place.prefix.clone(), place.clone());
        }
        text
    }

    /// Returns the regions in the order of the cluster's file.
    fn regions(&self) -> Vec<&'a str> {
        let mut regions: Vec<&str> = Vec::new();
        for node in &self.cluster.nodes {
            if !regions.contains(&&*node.region) {
                regions.push(&node.region);
            }
        }
        regions
    }

    fn leader_of(&self, place: &PrefixLocation) -> String {
        let leader = place.leader.and_then(|leader| self.cluster.node(leader));
        leader.map_or_else(
            || "nobody".to_owned(),
            |node| format!("node {} in {}", node.id, node.region),
        )
    }

    fn cost_of(&self, place: &PrefixLocation, region: &str) -> String {
        let cost = self.probes.cost(&place.prefix, region);
        cost.map_or_else(|| "...".to_owned(), |cost| cost.to_string())
    }
}

/// Returns the places of all prefixes in byte order; the remaining keys come first.
fn places(nodes: &[&Arc<Node>]) -> Vec<PrefixLocation> {
    // Use the node that knows most, since records reach nodes one by one.
    let views = nodes
        .iter()
        .filter_map(|node| Some(node.core.cluster_node()?.directory.view()));
    let Some(view) = views.max_by_key(|view| view.prefix_count()) else {
        return Vec::new();
    };
    let mut leaders = BTreeMap::new();
    let places = view.under(b"").map(|(prefix, owner)| {
        // Of a spread prefix, this is the group whose cost is measured.
        let holders = BTreeSet::from_iter(view.ranges_of(prefix).map(|(_, it)| it.group));
        let id = match holders.is_empty() {
            true => owner.group,
            false => view.owner(&[prefix, super::probe::KEY].concat()).1.group,
        };
        let leader = *leaders.entry(id).or_insert_with(|| leader(nodes, id));
        let name = view.group(id).map(|group| group.name.to_string());
        let name = name.unwrap_or_else(|| format!("group {}", id.0));
        PrefixLocation {
            prefix: prefix.to_vec(),
            group: match holders.len() {
                0 | 1 => name,
                groups => format!("{name} and {} more", groups - 1),
            },
            leader,
        }
    });
    places.collect()
}

/// Returns the leader of a group, according to its members in this process.
fn leader(nodes: &[&Arc<Node>], id: GroupId) -> Option<NodeId> {
    let group_replicas = nodes
        .iter()
        .filter_map(|node| node.core.group_replicas.get(id));
    let seen = group_replicas.filter_map(|group| group.group_replica()?.describe());
    super::leader(&seen.collect::<Vec<_>>())
}

/// Returns the label for the keys with a prefix.
fn keys_of(prefix: &[u8]) -> String {
    if prefix.is_empty() {
        return "all others".to_owned();
    }
    let mut name = prefix.escape_ascii().to_string();
    if name.len() > PREFIX_COLUMNS {
        name.truncate(PREFIX_COLUMNS);
        name.push_str("..");
    }
    name
}

/// Returns the width of the terminal, or of the narrowest supported one if it is unknown.
fn columns() -> usize {
    let mut size = libc::winsize {
        ws_row: 0,
        ws_col: 0,
        ws_xpixel: 0,
        ws_ypixel: 0,
    };
    // SAFETY: the call writes into `size` alone, which is what this request takes.
    let told = unsafe { libc::ioctl(libc::STDOUT_FILENO, libc::TIOCGWINSZ, &mut size) };
    match usize::from(size.ws_col) {
        columns if told == 0 && columns > 0 => columns,
        _ => COLUMNS,
    }
}

/// Formats rows of cells as lines with columns, none of them wider than `limit`. A line that the
/// terminal wraps would not be counted, and the table would then be drawn over the output above it.
fn aligned(rows: &[Vec<String>], limit: usize) -> String {
    let columns = rows.first().map_or(0, Vec::len);
    let width = |column: usize| rows.iter().map(|row| row[column].len()).max();
    let widths: Vec<usize> = (0..columns).filter_map(width).collect();
    let mut text = String::new();
    for row in rows {
        let cells = row.iter().zip(&widths);
        let line: String = cells
            .map(|(cell, width)| format!("  {cell:<width$}"))
            .collect();
        let line = line.trim_end();
        match line.char_indices().nth(limit) {
            None => text.push_str(line),
            Some(_) => {
                text.extend(line.chars().take(limit - 1));
                text.push('>');
            }
        }
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned() {
        let row = |cells: [&str; 2]| cells.map(str::to_owned).to_vec();
        let rows = [row(["prefix", "lives in"]), row(["eu:shop:", "ap"])];
        let expected = "  prefix    lives in\n  eu:shop:  ap\n";
        assert_eq!(aligned(&rows, 80), expected);
        // Text beyond the edge would wrap into an uncounted line.
        assert_eq!(aligned(&rows, 14), "  prefix    l>\n  eu:shop:  ap\n");
    }

    #[test]
    fn prefixes_are_shown_as_they_are_written_and_the_rest_by_name() {
        assert_eq!(keys_of(b""), "all others");
        assert_eq!(keys_of(b"eu:"), "eu:");
        assert_eq!(keys_of(b"\xff\n"), "\\xff\\n");
        let long = keys_of(&[b'x'; 100]);
        assert!(long.ends_with("x..") && long.len() < 30, "{long}");
    }
}
