//! INFO: the choice of sections, and their common form. The fields are in
//! [`info_state`](state), [`info_stats`](stats) and
//! [`replication`](replication).
//!
//! Sections about the group are written on a thread that may wait for the group's replica, the
//! others at once.

mod backup;
mod keyspace;
mod limits;
mod master;
mod modules;
mod newer;
mod readers;
mod redis;
pub(super) mod replication;
pub(super) mod state;
mod stats;
mod tier;
mod transactions;

use std::fmt::Display;

use bailiwick_directory::cluster_file::Port;
use bailiwick_frame::Args;
use bailiwick_group::attention::Condition;
use bailiwick_settings::logging::escape_controls;
use bailiwick_state_machine::commands::is_option;

use super::group::overview::Overview;
use super::{Flow, NodeContext, NodeOutcome};
use crate::counters::Counter;
use crate::node::{Node, key_counts};

/// Text in the form of INFO: headings and fields.
#[derive(Default)]
pub(super) struct Lines(String);

impl Lines {
    /// The lines under a heading.
    fn under(title: &str) -> Self {
        Self(format!("# {title}\r\n"))
    }

    /// Adds a field. It stays one line, whatever text of a client it has.
    pub(super) fn field(&mut self, name: &str, value: impl Display) {
        self.0 += &escape_controls(&format!("{name}:{value}"));
        self.0 += "\r\n";
    }

    /// Adds a field for each counter.
    fn counters<T>(&mut self, counters: &[Counter<T>], source: &T) {
        for counter in counters {
            self.field(counter.info_name, (counter.read)(source));
        }
    }

    /// Adds a number of bytes, and the same in readable form.
    pub(super) fn bytes(&mut self, name: &str, bytes: u64) {
        self.field(name, bytes);
        self.field(&format!("{name}_human"), human(bytes));
    }

    fn escape_colons_in_values(&mut self) {
        let escaped = |line: &str| match line.split_once(':') {
            Some((name, value)) => format!("{name}:{}", value.replace(':', "\\x3a")),
            None => line.to_owned(),
        };
        self.0 = self.0.split_inclusive('\n').map(escaped).collect();
    }

    /// Returns the text.
    pub(super) fn into_text(self) -> String {
        self.0
    }
}

struct InfoSection {
    title: &'static str,
    /// True if it is shown when no section is named.
    by_default: bool,
    content: Content,
}

type GroupContent = fn(&Node, &Overview<'_>, &mut Lines);

type Walker = fn(&Node, &mut Lines);

/// The function that writes a section.
#[derive(Clone, Copy)]
enum Content {
    Node(fn(&Node, &mut Lines)),
    /// The contents depend on the port.
    Port(fn(&Node, Port, &mut Lines)),
    /// The contents depend on whether the client's commands cover all nodes.
    Scope(fn(&Node, bool, &mut Lines)),
    Group(GroupContent),
    /// The function for a request that names the section, which may take long, and for others.
    Walk(Walker, fn(&Node, &mut Lines)),
}

/// A section of a reply: complete, or to be completed on a thread that may wait.
struct Part {
    lines: Lines,
    rest: Option<GroupContent>,
    walk: Option<Walker>,
}

static SECTIONS: &[InfoSection] = &[
    InfoSection {
        title: "Server",
        by_default: true,
        content: Content::Port(state::server),
    },
    InfoSection {
        title: "Clients",
        by_default: true,
        content: Content::Node(state::clients),
    },
    InfoSection {
        title: "Memory",
        by_default: true,
        content: Content::Node(state::memory),
    },
    InfoSection {
        title: "Persistence",
        by_default: true,
        content: Content::Group(state::persistence),
    },
    InfoSection {
        title: "Threads",
        by_default: false,
        content: Content::Node(newer::threads),
    },
    InfoSection {
        title: "Stats",
        by_default: true,
        content: Content::Node(stats::stats),
    },
    InfoSection {
        title: "Replication",
        by_default: true,
        content: Content::Group(replication::section),
    },
    InfoSection {
        title: "CPU",
        by_default: true,
        content: Content::Node(stats::cpu),
    },
    InfoSection {
        title: "Hotkeys",
        by_default: true,
        content: Content::Node(newer::hotkeys),
    },
    InfoSection {
        title: "Modules",
        by_default: true,
        content: Content::Node(modules::section),
    },
    InfoSection {
        title: "Commandstats",
        by_default: false,
        content: Content::Node(stats::commands),
    },
    InfoSection {
        title: "Errorstats",
        by_default: true,
        content: Content::Node(stats::errors),
    },
    InfoSection {
        title: "Latencystats",
        by_default: false,
        content: Content::Node(stats::latencies),
    },
    InfoSection {
        title: "Cluster",
        by_default: true,
        content: Content::Port(cluster),
    },
    InfoSection {
        title: "Transactions",
        by_default: false,
        content: Content::Node(transactions::section),
    },
    InfoSection {
        title: "Backup",
        by_default: false,
        content: Content::Node(backup::section),
    },
    InfoSection {
        title: "Readers",
        by_default: false,
        content: Content::Node(readers::section),
    },
    InfoSection {
        title: "Limits",
        by_default: false,
        content: Content::Node(limits::section),
    },
    InfoSection {
        title: "Tier",
        by_default: false,
        content: Content::Node(tier::section),
    },
    InfoSection {
        title: "Keyspace",
        by_default: true,
        content: Content::Scope(keyspace::keyspace),
    },
    InfoSection {
        title: "Keysizes",
        by_default: false,
        content: Content::Walk(newer::key_sizes, newer::recent_key_sizes),
    },
];

/// Writes the section Cluster. Where CLUSTER INFO is refused, probes find the node's health here.
fn cluster(node: &Node, port: Port, lines: &mut Lines) {
    state::cluster(node, port, lines);
    if node.has_standalone_view() && node.settings.cluster().is_some() {
        super::cluster::write_health(node, lines);
    }
    if node.has_unified_view() && node.settings.cluster().is_some() {
        lines.field(
            "keyspace_groups_uncounted",
            key_counts::of_cluster(node).uncounted,
        );
    }
}

/// Prefix of the connection names that a Sentinel uses for its commands.
pub(super) const SENTINEL: &str = "sentinel-";

pub(super) fn info(context: &mut NodeContext<'_>) -> NodeOutcome {
    let (node, wanted, port) = (context.node, context.args.from(1), context.session.port);
    // A transaction does not wait for a walk over all keys.
    let may_walk = |section: &InfoSection| {
        let is_named = |word: &[u8]| word.eq_ignore_ascii_case(section.title.as_bytes());
        !context.session.runs_transaction && wanted.iter().any(is_named)
    };
    let sections = SECTIONS.iter().filter(|section| is_wanted(section, wanted));
    let sections = Vec::from_iter(sections.map(|section| (section, may_walk(section))));
    let covers_cluster = context.covers_cluster();
    // Ray splits each line of this reply at its colons, and ends unless it gets two parts.
    let is_plain = covers_cluster && wanted.len() == 1 && is_option(wanted, 0, "cluster");
    let begin = move |node: &Node| {
        Vec::from_iter(sections.iter().map(|(section, may_walk)| {
            let mut part = section.begin(node, (port, covers_cluster), *may_walk);
            if is_plain {
                part.lines.escape_colons_in_values();
            }
            part
        }))
    };
    let is_for_sentinel = context.session.client.name.lock().starts_with(SENTINEL);
    // Sections wait for a group that runs a long script, which must not stall this thread's clients.
    let parts = (!node.attention.has(Condition::Scripted)).then(|| begin(node));
    let blocks = |part: &Part| part.walk.is_some() || part.rest.is_some() && Overview::blocks(node);
    let parts = match parts {
        Some(parts) if !parts.iter().any(blocks) => parts,
        parts => {
            let node = node.clone();
            return context.blocking(move |out| {
                let parts = parts.unwrap_or_else(|| begin(&node));
                let text = finish(parts, &node, is_for_sentinel, port);
                out.verbatim("txt", text.as_bytes());
                Ok(())
            });
        }
    };
    let text = finish(parts, node, is_for_sentinel, port);
    context.encoder().verbatim("txt", text.as_bytes());
    Ok(Flow::Continue)
}

impl InfoSection {
    fn begin(&self, node: &Node, (port, covers_cluster): (Port, bool), may_walk: bool) -> Part {
        let (mut lines, mut walk) = (Lines::under(self.title), None);
        let rest = match self.content {
            Content::Node(write) => {
                write(node, &mut lines);
                None
            }
            Content::Port(write) => {
                write(node, port, &mut lines);
                None
            }
            Content::Scope(write) => {
                write(node, covers_cluster, &mut lines);
                None
            }
            Content::Group(write) => Some(write),
            Content::Walk(write, _) if may_walk => {
                walk = Some(write);
                None
            }
            Content::Walk(_, write) => {
                write(node, &mut lines);
                None
            }
        };
        Part { lines, rest, walk }
    }
}

/// Writes the remaining sections, and joins all of them with empty lines.
fn finish(parts: Vec<Part>, node: &Node, is_for_sentinel: bool, port: Port) -> String {
    let mut overview = None;
    let texts = parts.into_iter().map(|mut part| {
        if let Some(write) = part.rest {
            let overview =
                overview.get_or_insert_with(|| Overview::for_client(node, port, is_for_sentinel));
            write(node, overview, &mut part.lines);
        }
        if let Some(write) = part.walk {
            write(node, &mut part.lines);
        }
        part.lines.into_text()
    });
    texts.collect::<Vec<_>>().join("\r\n")
}

fn is_wanted(section: &InfoSection, wanted: Args<'_>) -> bool {
    if wanted.is_empty() {
        return section.by_default;
    }
    wanted.iter().any(|word| {
        let is = |name: &str| word.eq_ignore_ascii_case(name.as_bytes());
        is(section.title) || is("all") || is("everything") || is("default") && section.by_default
    })
}

/// Formats a number of bytes in readable form, with Redis's units.
pub(super) fn human(bytes: u64) -> String {
    if bytes < 1024 {
        return format!("{bytes}B");
    }
    let mut value = bytes as f64;
    let mut units = "KMGTP".chars();
    let mut unit = 'B';
    while value >= 1024.0
        && let Some(next) = units.next()
    {
        value /= 1024.0;
        unit = next;
    }
    format!("{value:.2}{unit}")
}

/// Formats `part` of `whole` as a percentage.
pub(super) fn percent(part: u64, whole: u64) -> String {
    format!("{:.2}%", ratio(part, whole) * 100.0)
}

/// Returns `part` divided by `whole`, or 0 if `whole` is 0.
pub(super) fn ratio(part: u64, whole: u64) -> f64 {
    if whole == 0 {
        0.0
    } else {
        part as f64 / whole as f64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_written_as_redis_writes_them() {
        let sizes = [
            (0, "0B"),
            (1023, "1023B"),
            (1024, "1.00K"),
            (916_384, "894.91K"),
        ];
        for (bytes, text) in sizes {
            assert_eq!(human(bytes), text);
        }
        assert_eq!(human(25_276_502_016), "23.54G");
    }

    #[test]
    fn a_section_is_lines_under_a_heading() {
        let mut lines = Lines::under("A");
        lines.bytes("b", 2048);
        assert_eq!(lines.into_text(), "# A\r\nb:2048\r\nb_human:2.00K\r\n");
    }

    #[test]
    fn no_value_forges_a_field() {
        let mut lines = Lines::default();
        lines.field("host", "a\r\nrole:master");
        assert_eq!(lines.into_text(), "host:a\\r\\nrole:master\r\n");
    }
}
