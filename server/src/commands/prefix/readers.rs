//! Readers in the commands about prefixes.

use std::collections::BTreeSet;

use bailiwick_cluster::remote::RemoteRequest;
use bailiwick_control::handoff::order;
use bailiwick_frame::{Encoder, Protocol, ReplyRef};
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::{CommandError, Outcome};

use super::open_info::text;
use super::report::number;
use crate::node::Node;
use crate::status::readers::ReaderReport;

/// The readers of a prefix with the names of their groups, as a part of `PREFIX INFO`.
pub(super) struct ReaderList(Vec<(String, ReaderReport)>);

impl ReaderList {
    /// Asks the leaders of the groups that serve the prefix; one that cannot be reached is left out.
    /// Blocks.
    pub(super) fn of(node: &Node, prefix: &[u8]) -> Self {
        let Some(view) = node.core.cluster_node().map(|it| it.directory.snapshot()) else {
            return Self(Vec::new());
        };
        let (home, owner) = view.home(prefix);
        let ranges = view.ranges_of(home).map(|(_, owner)| owner.group);
        let groups = BTreeSet::from_iter(ranges.chain([owner.group]));
        let policies = node.core.policies().clone();
        let regions = policies.readers(prefix).map_or(&[][..], |it| &it.1.regions);
        let mut all = Vec::new();
        for group in groups.into_iter().filter(|it| !node.core.seems_lost(*it)) {
            let readers = ask_leader(node, group).into_iter().flatten();
            let readers = readers.filter(|it| regions.contains(&it.region));
            all.extend(readers.map(|it| (node.core.group_name(group), it)));
        }
        Self(all)
    }

    /// Writes one pair.
    pub(super) fn write(&self, out: &mut Encoder<'_>) {
        out.bulk(b"readers");
        out.array(self.0.len());
        for (group, reader) in &self.0 {
            out.map(4);
            text("region", &reader.region, out);
            text("group", group, out);
            out.bulk(b"node");
            number(reader.node, out);
            out.bulk(b"age-ms");
            number(reader.age_ms, out);
        }
    }
}

fn ask_leader(node: &Node, group: GroupId) -> Option<Vec<ReaderReport>> {
    let reply = (node.core).ask_member(group, RemoteRequest::Readers(group), Protocol::Resp2)?;
    serde_json::from_slice(ReplyRef::bulk(&reply)?).ok()
}

/// Refuses `READERS` for keys that no group serves.
pub(super) fn check_feasible(node: &Node, prefix: &[u8]) -> Outcome {
    let view = order::cluster_node(&node.core)?.directory.view();
    view.open()
        .route(prefix)
        .map_or(Ok(()), |(open, _)| Err(is_open(open)))
}

/// The error for readers of an open prefix.
pub(super) fn is_open(open: &[u8]) -> CommandError {
    CommandError::composed(format!(
        "ERR READERS copy from a group, but '{}' is open; give it nodes in these regions instead",
        open.escape_ascii()
    ))
}
