//! The report of `PREFIX INFO`: each of the groups concerned is asked for its part.
//!
//! If a group cannot be asked, its part is left out; only an unknown prefix is an error.

use std::time::{Duration, Instant};

use bailiwick_authority::authority::{Delegated, Phase, Status};
use bailiwick_cluster::routing::internal_request::{self, Reply};
use bailiwick_control::handoff::order;
use bailiwick_frame::{Encoder, ErrorCode};
use bailiwick_replication::GroupId;
use bailiwick_runtime::Wait;
use bailiwick_state_machine::commands::CommandError;

use super::policy::PolicyReport;
use super::spread::SpreadReport;
use super::{Row, only_row, open_info, under, write_row};
use crate::node::Node;

/// Maximum time for which the directory may know a prefix that its parent's owner does not know:
/// one of the two is behind.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Interval between two questions meanwhile.
const ASK_AGAIN: Duration = Duration::from_millis(20);
/// Maximum wait for the destination of a move: this time, and so many round trips.
const DESTINATION_TIMEOUT: Duration = Duration::from_secs(1);
const DESTINATION_ROUND_TRIPS: u32 = 4;
/// Maximum wait for links to the owner of the parent prefix.
const PARENT_TIMEOUT: Duration = Duration::from_secs(3);

/// Report about a prefix.
pub(crate) struct Report {
    row: Row,
    /// The parent prefix with its owner; `None` for the empty prefix.
    parent: Option<Row>,
    /// The prefixes directly below.
    children: Vec<Vec<u8>>,
    /// Keys and bytes in the group that serves it; `None` if that group cannot be asked.
    size: Option<(u64, u64)>,
    handoff: Option<Handoff>,
    spread: Option<SpreadReport>,
}

/// A move under way.
struct Handoff {
    to: GroupId,
    epoch: u64,
    drops: bool,
    phase: &'static str,
    /// Number of keys that have arrived at the destination.
    staged: Option<u64>,
    /// Keys and bytes sent, and the duration in milliseconds, if this node sends them.
    sent: Option<(u64, u64, u64)>,
}

impl Report {
    /// Asks the groups concerned. Blocks.
    pub(crate) fn of(node: &Node, prefix: &[u8]) -> Result<Self, CommandError> {
        let Some(cluster_node) = node.core.cluster_node() else {
            return Self::of_only(node, prefix);
        };
        let view = cluster_node.directory.view();
        let parent = view.parent_of(prefix).map(|(parent, owner)| Row {
            prefix: parent.to_vec(),
            epoch: owner.epoch,
            group: owner.group,
        });
        let children = view.children_of(prefix).map(|(child, _)| child.to_vec());
        let children = children.collect();
        drop(view);
        let decided = match &parent {
            Some(parent) => delegation_or_claim(node, prefix, parent.group)?,
            None => Status::default(),
        };
        let row = match decided.delegated {
            Some(delegated) => Row {
                prefix: prefix.to_vec(),
                epoch: delegated.epoch,
                group: delegated.group,
            },
            None => only_row(),
        };
        let spread = SpreadReport::of(node, prefix, row.group);
        let is_moving = decided.delegated.is_some_and(|it| it.moving.is_some());
        let is_lost_source = || is_moving && node.core.seems_lost(row.group);
        let served = status(node, row.group, prefix, is_lost_source).ok();
        let size = served.and_then(|status| status.owned.map(|_| (status.keys, status.bytes)));
        let mut report = Self {
            row,
            parent,
            children,
            size,
            handoff: None,
            spread,
        };
        report.add_handoff(node, &decided, served);
        if let Some(spread) = &report.spread {
            let sizes = report.size.zip(spread.size());
            report.size = sizes.map(|(own, ranges)| (own.0 + ranges.0, own.1 + ranges.1));
        }
        Ok(report)
    }

    fn of_only(node: &Node, prefix: &[u8]) -> Result<Self, CommandError> {
        if !prefix.is_empty() {
            return Err(no_prefix(prefix));
        }
        let group = node.core.group().ok_or(CommandError::Loading)?;
        let state = group.glance().ok_or_else(|| group.busy_error())?;
        let size = (state.keyspace.len(), state.keyspace.partition_bytes(prefix));
        Ok(Self {
            row: only_row(),
            parent: None,
            children: Vec::new(),
            size: Some((size.0 as u64, size.1 as u64)),
            handoff: None,
            spread: None,
        })
    }

    fn add_handoff(&mut self, node: &Node, decided: &Status, served: Option<Status>) {
        let Some(moving) = decided.delegated.and_then(|delegated| delegated.moving) else {
            return;
        };
        let prefix = &self.row.prefix;
        let round_trip = node.core.round_trip(moving.to).unwrap_or_default();
        let deadline = Instant::now() + DESTINATION_TIMEOUT + DESTINATION_ROUND_TRIPS * round_trip;
        let gives_up = || node.core.seems_lost(moving.to) || Instant::now() > deadline;
        let arriving = status(node, moving.to, prefix, gives_up).ok();
        let has_arrived = arriving.is_some_and(|status| {
            let owned = status.owned;
            owned.is_some_and(|owned| owned.epoch >= moving.epoch)
        });
        if has_arrived {
            let arrived = arriving.map(|status| (status.keys, status.bytes));
            self.size = arrived;
        }
        let staged = arriving.and_then(|status| {
            let (epoch, count) = status.staged?;
            (epoch == moving.epoch).then_some(count)
        });
        let running = node.handoffs.running();
        let own = running.iter().find(|progress| progress.prefix == *prefix);
        let phase = served.and_then(|status| Some(status.owned?.phase));
        self.handoff = Some(Handoff {
            to: moving.to,
            epoch: moving.epoch,
            drops: moving.drops,
            phase: match phase {
                _ if has_arrived => "settling",
                Some(Phase::Serving) => "starting",
                Some(Phase::Leaving { .. }) => "copying",
                Some(Phase::Frozen { .. }) => "frozen",
                None => "unknown",
            },
            staged,
            sent: own.map(|progress| {
                let sample = progress.sample();
                let ms = progress.since.elapsed().as_millis() as u64;
                (sample.keys, sample.bytes, ms)
            }),
        });
    }
}

/// Writes the report as a map.
pub(crate) fn write(node: &Node, report: &Report, out: &mut Encoder<'_>) {
    let opened = open_info::record(node, &report.row.prefix);
    let failed = opened.filter(|it| !it.failure.is_empty() && it.epoch() == report.row.epoch);
    let policy = PolicyReport::of(node, &report.row.prefix);
    out.map(
        9 + policy.pairs()
            + usize::from(failed.is_some())
            + 4 * usize::from(report.spread.is_some()),
    );
    write_row(node, &report.row, out);
    out.bulk(b"parent");
    match &report.parent {
        Some(parent) => out.bulk(&parent.prefix),
        None => out.null(),
    }
    out.bulk(b"parent-group");
    match &report.parent {
        Some(parent) => out.bulk(node.core.group_name(parent.group).as_bytes()),
        None => out.null(),
    }
    out.bulk(b"children");
    out.array(report.children.len());
    report.children.iter().for_each(|child| out.bulk(child));
    out.bulk(b"keys");
    number(report.size.map(|(keys, _)| keys), out);
    out.bulk(b"bytes");
    number(report.size.map(|(_, bytes)| bytes), out);
    out.bulk(b"handoff");
    match &report.handoff {
        Some(handoff) => write_handoff(node, handoff, out),
        None => out.null(),
    }
    if let Some(spread) = &report.spread {
        spread.write(node, out);
    }
    policy.write(out);
    if let Some(failed) = failed {
        open_info::text("failed-move", &failed.failure, out);
    }
}

fn write_handoff(node: &Node, handoff: &Handoff, out: &mut Encoder<'_>) {
    out.map(8);
    out.bulk(b"to");
    out.bulk(node.core.group_name(handoff.to).as_bytes());
    out.bulk(b"epoch");
    out.integer(super::shown_epoch(handoff.epoch));
    out.bulk(b"drops");
    out.integer(handoff.drops.into());
    out.bulk(b"phase");
    out.bulk(handoff.phase.as_bytes());
    out.bulk(b"staged-keys");
    number(handoff.staged, out);
    for (name, value) in [
        ("sent-keys", handoff.sent.map(|sent| sent.0)),
        ("sent-bytes", handoff.sent.map(|sent| sent.1)),
        ("running-ms", handoff.sent.map(|sent| sent.2)),
    ] {
        out.bulk(name.as_bytes());
        number(value, out);
    }
}

pub(super) fn number(number: Option<u64>, out: &mut Encoder<'_>) {
    match number {
        Some(number) => out.integer(number as i64),
        None => out.null(),
    }
}

/// Like [`delegation`]. If the parent's owner is lost, a group that serves the prefix is believed.
fn delegation_or_claim(
    node: &Node,
    prefix: &[u8],
    parent: GroupId,
) -> Result<Status, CommandError> {
    let claim = || {
        let group = node
            .core
            .cluster_node()?
            .directory
            .view()
            .owner_of_prefix(prefix)?
            .group;
        let is_lost = || group == parent || node.core.seems_lost(group);
        let owned = status(node, group, prefix, is_lost).ok()?.owned?;
        (owned.phase == Phase::Serving).then(|| Status {
            delegated: Some(Delegated {
                epoch: owned.epoch,
                group,
                moving: None,
            }),
            ..Status::default()
        })
    };
    // Only the parent's owner knows of a move that has not begun, so it gets time to return.
    let wait = Wait::at_most(PARENT_TIMEOUT).every(ASK_AGAIN);
    while node.core.seems_lost(parent) && wait.again() {}
    if node.core.seems_lost(parent)
        && let Some(claim) = claim()
    {
        return Ok(claim);
    }
    delegation(node, prefix).or_else(|error| match error.code() {
        ErrorCode::ClusterDown => claim().ok_or(error),
        _ => Err(error),
    })
}

/// Returns what the owner of the parent prefix has decided about this one.
pub(super) fn delegation(node: &Node, prefix: &[u8]) -> Result<Status, CommandError> {
    let wait = Wait::at_most(TIMEOUT).every(ASK_AGAIN);
    loop {
        let cluster_node = order::cluster_node(&node.core)?;
        let owner = order::parent_owner(&cluster_node.directory.view(), prefix);
        let status = status(node, owner, prefix, || false)?;
        if status.delegated.is_some() {
            return Ok(status);
        }
        let is_known = under(node, prefix, b"", 1)
            .first()
            .is_some_and(|row| row.prefix == prefix);
        if !is_known || !wait.again() {
            return Err(no_prefix(prefix));
        }
    }
}

/// Returns the status of a prefix in a group, unless the caller `gives_up` before the answer.
fn status(
    node: &Node,
    group: GroupId,
    prefix: &[u8],
    gives_up: impl Fn() -> bool,
) -> Result<Status, CommandError> {
    let reply =
        internal_request::send(&node.core, group, &[b"_STATUS", prefix]).wait_unless(gives_up);
    let reply = reply.map_err(|failure| order::explain(&node.core, &failure))?;
    let text = match &reply {
        Reply::Bulk(Some(text)) => std::str::from_utf8(text).ok(),
        _ => None,
    };
    text.and_then(Status::parse)
        .ok_or(CommandError::text("ERR unexpected reply from a group"))
}

pub(super) fn no_prefix(prefix: &[u8]) -> CommandError {
    CommandError::composed(format!(
        "ERR there is no prefix '{}'; see PREFIX LIST, or PREFIX OWNER for a key",
        prefix.escape_ascii()
    ))
}
