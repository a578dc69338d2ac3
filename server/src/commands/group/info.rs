//! `GROUP INFO [group]`: lines in the form of INFO.

use std::sync::Arc;

use bailiwick_cluster::remote::RemoteRequest;
use bailiwick_cluster::routing::internal_request::{self, Reply};
use bailiwick_frame::Protocol;
use bailiwick_group::group::{Group, MemberDescription};
use bailiwick_state_machine::commands::CommandError;

use super::NamedGroup;
use super::builds::Builds;
use super::overview::Overview;
use crate::commands::info::Lines;
use crate::commands::{Flow, NodeContext, NodeOutcome};
use crate::node::Node;

pub(crate) fn info(context: &mut NodeContext<'_>) -> NodeOutcome {
    let named = match context.args.len() {
        2 => None,
        3 => Some(NamedGroup::find(context.node, context.args.arg(2))?),
        _ => return Err(context.subcommand_error()),
    };
    let node = context.node.clone();
    if !Overview::blocks(&node) {
        // Without a cluster, the node's data is unknown before it is loaded.
        if node.settings.cluster().is_none() {
            context.group()?;
        }
        let text = text(&node, node.core.group());
        context.encoder().verbatim("txt", text.as_bytes());
        return Ok(Flow::Continue);
    }
    context.blocking(move |out| {
        let text = match &named {
            None => text(&node, node.core.group()),
            Some(named) => of_named(&node, named)?,
        };
        out.verbatim("txt", text.as_bytes());
        Ok(())
    })
}

/// The lines about one of this node's replicas. Blocks.
pub(crate) fn text(node: &Node, group: Option<&Arc<Group>>) -> String {
    describe(&Overview::of_group(node, group), &Builds::known_to(node))
}

/// A node that is no member, and is not on its way to becoming one, asks a member.
fn of_named(node: &Node, named: &NamedGroup) -> Result<String, CommandError> {
    let local = named
        .local
        .as_ref()
        .map(|it| Overview::of_group(node, Some(it)));
    let is_concerned = local.as_ref().is_some_and(|it| {
        it.own().is_some() || it.description.is_stranger || it.description.download.is_some()
    });
    let remote = if is_concerned {
        None
    } else {
        of_member(node, named)
    };
    let local = || Some(describe(&local?, &Builds::known_to(node)));
    remote.or_else(local).ok_or_else(|| named.unanswered(node))
}

/// The lines of a member, with those about the answering node put right.
fn of_member(node: &Node, named: &NamedGroup) -> Option<String> {
    let request = RemoteRequest::GroupInfo(named.id);
    let reply = node.core.ask_member(named.id, request, Protocol::Resp2)?;
    let Ok(Reply::Bulk(Some(text))) = internal_request::parse(&reply) else {
        return None;
    };
    let (own, mut lines) = (node.core.host()?.me().node, Lines::default());
    let text = String::from_utf8_lossy(&text);
    for (name, value) in text.lines().filter_map(|line| line.split_once(':')) {
        match name {
            "this_node" => {
                lines.field(name, own);
                lines.field("reported_by", value);
            }
            "is_member" => lines.field(name, 0),
            _ => lines.field(name, value),
        }
    }
    Some(lines.into_text())
}

/// Returns the lines of `GROUP INFO`. Without consensus, its fields are left out.
fn describe(overview: &Overview<'_>, builds: &Builds) -> String {
    let mut lines = Lines::default();
    let description = &overview.description;
    let decided = overview.own().map_or(overview.applied, |own| own.decided);
    lines.field("group", &overview.group);
    lines.field("configuration", description.configuration.0);
    lines.field("this_node", description.node);
    lines.field("is_member", u8::from(overview.own().is_some()));
    lines.field("leader", description.leader.unwrap_or_default());
    lines.field("decided", decided);
    lines.field("applied", overview.applied);
    lines.field("waiters", overview.waiters);
    if overview.cluster.is_some() {
        consensus(overview, &mut lines);
    }
    lines.field("members", description.members.len());
    for member in &description.members {
        let (version, level) = builds.of(member.node);
        let line = format!(
            "{},version={version},level={level}",
            member_line(overview, member)
        );
        lines.field(&format!("member{}", member.node), line);
    }
    lines.into_text()
}

fn consensus(overview: &Overview<'_>, lines: &mut Lines) {
    let description = &overview.description;
    lines.field("end", description.end);
    lines.field("trimmed", description.trimmed);
    if let Some(own) = overview.own() {
        lines.field("durable", own.durable);
        lines.field("checkpoint", own.checkpoint);
    }
    lines.field("ballot", description.ballot);
    // Like a time to live in Redis, a lease that never ends is -1.
    let lease_left_ms = description.lease_left_ms.map_or(-1, |ms| ms as i64);
    lines.field("lease_left_ms", lease_left_ms);
    lines.field("is_stranger", u8::from(description.is_stranger));
    lines.field("is_quiet", u8::from(description.is_quiet));
    lines.field("overlapping_entries", description.overlapping_entries);
    lines.field("held_entries", description.held_entries);
    if let Some(download) = &description.download {
        lines.field("transfer_source", download.source);
        lines.field("transfer_checkpoint", download.index);
        lines.field("transfer_received_bytes", download.received_bytes);
        lines.field("transfer_total_bytes", download.total_bytes);
    }
}

fn member_line(overview: &Overview<'_>, member: &MemberDescription) -> String {
    let role = if member.is_catching_up {
        "catching-up"
    } else if member.leads {
        "leader"
    } else {
        "follower"
    };
    let lag = overview.last_decided().0.saturating_sub(member.applied.0);
    let last_contact_ms = member.last_contact_ms.map_or(-1, |ms| ms as i64);
    let mut line = format!(
        "role={role},connected={connected},decided={decided},applied={applied},durable={durable},\
         checkpoint={checkpoint},lag={lag},last_contact_ms={last_contact_ms},full={full}",
        connected = u8::from(member.is_connected),
        decided = member.decided,
        applied = member.applied,
        durable = member.durable,
        checkpoint = member.checkpoint,
        full = u8::from(member.is_full),
    );
    if overview.cluster.is_some() {
        let (host, port) = overview.client_address(member.node);
        line += &format!(",host={host},port={port}");
    }
    line
}

#[cfg(test)]
mod tests {
    use super::super::overview::testing::{FILE, seen_by};
    use super::*;
    use bailiwick_directory::cluster_file::Cluster;
    use bailiwick_replication::{Level, NodeId, Version};

    #[test]
    fn a_group_is_described_in_lines() {
        let cluster = Cluster::parse(FILE).expect("a file");
        let expected = "group:orders|configuration:4|this_node:1|is_member:1|leader:2|decided:98|\
            applied:98|waiters:0|end:103|trimmed:30|durable:98|checkpoint:40|ballot:7|lease_left_ms:250|\
            is_stranger:0|is_quiet:0|overlapping_entries:0|held_entries:0|members:3|\
            member1:role=follower,connected=1,decided=98,applied=98,durable=98,checkpoint=40,\
            lag=2,last_contact_ms=12,full=0,host=10.0.0.1,port=7101,version=0.2.0,level=7|\
            member2:role=leader,connected=1,decided=100,applied=100,durable=100,checkpoint=40,\
            lag=0,last_contact_ms=12,full=0,host=10.0.0.2,port=7102,version=0.1.0,level=6|\
            member3:role=catching-up,connected=0,decided=0,applied=0,durable=0,checkpoint=40,\
            lag=100,last_contact_ms=-1,full=0,host=fd00::3,port=7103,version=unknown,level=0|";
        let build = |version, level| (Version::parse(version).expect("a version"), Level(level));
        let builds = [
            (NodeId(1), build("0.2.0", 7)),
            (NodeId(2), build("0.1.0", 6)),
        ];
        let text = describe(&seen_by(1, &cluster), &Builds(builds.into())).replace("\r\n", "|");
        assert_eq!(text, expected);
    }
}
