//! GROUP: the members of groups and their progress, and orders to change them.
//!
//! The group's leader carries out a change, wherever it is. That may take as long as a joining node
//! needs to catch up; meanwhile the client waits on a thread that may block.

pub(super) mod builds;
pub(super) mod overview;
pub(super) mod recover;

use std::sync::Arc;

use bailiwick_cluster::cluster_file::DEFAULT_GROUP;
use bailiwick_cluster::group::{Change, Group, GroupReplica, MemberDescription};
use bailiwick_cluster::handoff::order;
use bailiwick_frame::Encoder;
use bailiwick_keyspace::parse_canonical_int;
use bailiwick_replication::NodeId;
use bailiwick_state_machine::commands::{CommandError, NodeCommand, Outcome};

use super::info::Lines;
use super::{Flow, NodeContext, NodeOutcome, SHOWN_MAX_BYTES};
use crate::node::Node;
use builds::Builds;
use overview::Overview;

pub(super) const NO_CLUSTER: CommandError = CommandError::text(
    "ERR this node runs without a cluster, so its group has no other members; start nodes with \
     --join or with --cluster and --node to replicate",
);

/// `GROUP LIST`: a map for each group of which this node is a member.
pub(super) fn list(context: &mut NodeContext<'_>) -> NodeOutcome {
    with_overviews(context, GroupSelection::Own, |overviews, out| {
        out.array(overviews.len());
        for overview in overviews {
            write_row(overview, out);
        }
    })
}

fn write_row(overview: &Overview<'_>, out: &mut Encoder<'_>) {
    let description = &overview.description;
    out.map(4);
    out.bulk(b"group");
    out.bulk(overview.group.as_bytes());
    out.bulk(b"configuration");
    out.integer(description.configuration.0.into());
    out.bulk(b"leader");
    out.integer(number(description.leader.unwrap_or_default()));
    out.bulk(b"members");
    out.array(description.members.len());
    let members = description.members.iter();
    members.for_each(|member| out.integer(number(member.node)));
}

/// `GROUP INFO [group]`: lines in the form of INFO.
pub(super) fn info(context: &mut NodeContext<'_>) -> NodeOutcome {
    let which = match context.args.len() {
        2 => GroupSelection::First,
        3 => GroupSelection::Named(find(context.node, context.args.arg(2))?),
        _ => return Err(context.subcommand_error()),
    };
    let builds = Builds::known_to(context.node);
    with_overviews(context, which, move |overviews, out| {
        let text: String = overviews.iter().map(|it| describe(it, &builds)).collect();
        out.verbatim("txt", text.as_bytes());
    })
}

/// `GROUP CREATE group NODES node-id...`.
pub(super) fn create(context: &mut NodeContext<'_>) -> NodeOutcome {
    let args = context.args;
    if !args.arg(3).eq_ignore_ascii_case(b"NODES") {
        return Err(CommandError::Syntax);
    }
    let name = std::str::from_utf8(args.arg(2)).map_err(|_| CommandError::Syntax)?;
    let name = name.to_owned();
    let nodes: Vec<NodeId> = args.from(4).iter().map(node_id).collect::<Result<_, _>>()?;
    let (node, client) = (context.node.clone(), &context.session.client.address);
    let shown: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    tracing::info!(
        client,
        group = name,
        nodes = shown.join(" "),
        "ordered to create a group"
    );
    context.blocking(move |out| {
        order::create_group(&node.core, &name, &nodes)?;
        out.ok();
        Ok(())
    })
}

/// `GROUP ADD`, `REMOVE`, `REPLACE` and `TRANSFER`.
pub(super) fn change(which: NodeCommand, context: &mut NodeContext<'_>) -> NodeOutcome {
    if context.node.settings.cluster().is_none() {
        return Err(NO_CLUSTER);
    }
    let args = context.args;
    let group = find(context.node, args.arg(2))?.ok_or(CommandError::Loading)?;
    let node = node_id(args.arg(3))?;
    let change = match which {
        NodeCommand::GroupAdd => Change::Add(node),
        NodeCommand::GroupRemove => Change::Remove(node),
        NodeCommand::GroupReplace => Change::Replace(node),
        _ => Change::Transfer(node),
    };
    let client = &context.session.client.address;
    tracing::info!(
        client,
        group = group.name(),
        %change,
        "ordered to change the group"
    );
    let own = context.node.clone();
    context.blocking(move |out| {
        carry_out(&own, &group, change)?;
        out.ok();
        Ok(())
    })
}

fn carry_out(node: &Node, group: &Group, change: Change) -> Outcome {
    let group_replica = group.group_replica().ok_or(NO_CLUSTER)?;
    check_node(group_replica, change)?;
    recover::check_majority(group_replica)?;
    let done = group_replica.change(change);
    if let Err(reason) = &done {
        tracing::warn!(group = group.name(), %change, reason, "the group was not changed");
    }
    done.map_err(|reason| {
        let outside = group_replica.survey().filter(|survey| !survey.members.contains(&survey.node));
        CommandError::composed(match outside {
            None => format!("ERR {reason}"),
            // It cannot tell whether the group has a leader.
            Some(survey) => format!(
                "ERR Node {} is not a member of group '{}' and could not pass the order on; give it \
                 to one of the members {}",
                survey.node,
                group.name(),
                recover::list(&published_members(node, group.name().as_bytes()).unwrap_or(survey.members))
            ),
        })
    })
}

/// Returns a group's members according to the directory, which nodes outside the group also have.
fn published_members(node: &Node, name: &[u8]) -> Option<Vec<NodeId>> {
    let view = node.core.cluster_node()?.directory.view();
    let record = view.group_named(std::str::from_utf8(name).ok()?)?;
    Some(record.members.iter().map(|member| member.node).collect())
}

/// Refuses a node that does not exist. A node that was removed from the cluster's file may still be
/// a member, and can be removed.
fn check_node(group_replica: &GroupReplica, change: Change) -> Outcome {
    let (node, cluster) = (change.node(), group_replica.cluster());
    if cluster.node(node).is_some() {
        return Ok(());
    }
    if matches!(change, Change::Remove(_)) {
        let members = group_replica.describe().map(|described| described.members);
        if members.is_some_and(|members| members.iter().any(|member| member.node == node)) {
            return Ok(());
        }
    }
    let known: Vec<_> = cluster.nodes.iter().map(|node| node.id.0).collect();
    if !group_replica.host().config().has_file {
        return Err(CommandError::composed(format!(
            "ERR unknown node {node}; see CLUSTER MEMBERS"
        )));
    }
    Err(unknown_node(node, known))
}

fn unknown_node(node: NodeId, mut known: Vec<u64>) -> CommandError {
    known.sort_unstable();
    let known: Vec<_> = known.iter().map(ToString::to_string).collect();
    CommandError::composed(format!(
        "ERR unknown node {node}; this node's cluster file has {}",
        known.join(", ")
    ))
}

/// Returns this node's group replica for a group name; `None` for the root group before it is
/// loaded.
pub(super) fn find(node: &Node, name: &[u8]) -> Result<Option<Arc<Group>>, CommandError> {
    let root = node.core.root_name();
    let name_of = |group: &Arc<Group>| {
        group
            .group_replica()
            .map_or(DEFAULT_GROUP.to_owned(), GroupReplica::group_name)
    };
    let group_replicas = node.core.group_replicas.all();
    let found = group_replicas
        .values()
        .find(|group| name_of(group).as_bytes() == name);
    if found.is_some() || name == root.as_bytes() {
        return Ok(found.cloned());
    }
    let mut known: Vec<String> = group_replicas.values().map(name_of).collect();
    if known.is_empty() {
        known.push(root.to_owned());
    }
    let shown = String::from_utf8_lossy(&name[..name.len().min(SHOWN_MAX_BYTES)]);
    let advice = published_members(node, name).map_or_else(String::new, |members| {
        format!(". Ask one of its members: {}", recover::list(&members))
    });
    Err(CommandError::composed(format!(
        "ERR unknown group '{shown}'; this node has {}{advice}",
        known.join(", ")
    )))
}

pub(super) fn node_id(text: &[u8]) -> Result<NodeId, CommandError> {
    let number = parse_canonical_int(text).and_then(|number| u64::try_from(number).ok());
    number.map(NodeId).ok_or(CommandError::text(
        "ERR a node is named by its id, the number that it has in the cluster file",
    ))
}

/// Groups to report.
enum GroupSelection {
    /// The group that represents the node.
    First,
    /// This group; `None` is the root group before it is loaded.
    Named(Option<Arc<Group>>),
    /// All groups of which this node is a member, or the one that represents the node if there is
    /// none.
    Own,
}

/// Writes a reply from overviews, on a thread that may block.
fn with_overviews(
    context: &mut NodeContext<'_>,
    which: GroupSelection,
    write: impl FnOnce(&[Overview<'_>], &mut Encoder<'_>) + Send + 'static,
) -> NodeOutcome {
    if Overview::blocks(context.node) {
        let node = context.node.clone();
        return context.blocking(move |out| {
            write(&overviews(&node, &which), out);
            Ok(())
        });
    }
    // Without a cluster, the node's data is unknown before it is loaded.
    if context.node.settings.cluster().is_none() {
        context.group()?;
    }
    write(&[Overview::of(context.node)], &mut context.encoder());
    Ok(Flow::Continue)
}

fn overviews<'a>(node: &'a Node, which: &GroupSelection) -> Vec<Overview<'a>> {
    match which {
        GroupSelection::First => vec![Overview::of(node)],
        GroupSelection::Named(group) => vec![Overview::of_group(node, group.as_ref())],
        GroupSelection::Own => {
            let group_replicas = node.core.group_replicas.all();
            let group_replicas = group_replicas.values();
            let mut seen: Vec<Overview<'a>> = group_replicas
                .map(|group| Overview::of_group(node, Some(group)))
                .filter(|overview| overview.own().is_some())
                .collect();
            if seen.is_empty() {
                seen.push(Overview::of(node));
            }
            seen
        }
    }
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

/// Converts an id for a reply; ids in a cluster's file have at most 32 bits.
fn number(node: NodeId) -> i64 {
    i64::try_from(node.0).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::overview::testing::{FILE, seen_by};
    use super::*;
    use bailiwick_cluster::cluster_file::Cluster;
    use bailiwick_replication::{Level, Version};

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

    #[test]
    fn a_node_is_named_by_a_number() {
        assert_eq!(node_id(b"3"), Ok(NodeId(3)));
        for text in ["", "-1", "03", "three", "99999999999999999999"] {
            assert!(node_id(text.as_bytes()).is_err(), "{text}");
        }
    }

    #[test]
    fn an_error_about_a_node_names_those_that_exist() {
        assert_eq!(
            unknown_node(NodeId(9), vec![10, 2]).to_string(),
            "ERR unknown node 9; this node's cluster file has 2, 10"
        );
    }
}
