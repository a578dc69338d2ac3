//! The node's part in replication, in Redis's terms: INFO replication and ROLE.
//!
//! The leader is a master, and every other member a slave of it. A slave here accepts every
//! command. One that knows no leader shows `?` as its master, and the link as down. Offsets are
//! indexes of applied entries. While Redis replicas follow, a master's offsets count the bytes of
//! their stream instead.
//!
//! The cluster port and `client-view standalone` show other roles: see [`Overview::for_client`].

use bailiwick_frame::Encoder;
use bailiwick_group::group::MemberDescription;
use bailiwick_replication::NodeId;

use super::{Lines, master, ratio};
use crate::commands::group::overview::Overview;
use crate::commands::{Flow, NodeContext, NodeOutcome};
use crate::node::Node;

/// Redis's default rank of a replica in the choice of a new master. Here `priority` in the
/// cluster's file has that role.
const SLAVE_PRIORITY: u32 = 100;

pub(crate) fn role(context: &mut NodeContext<'_>) -> NodeOutcome {
    if let Some(master) = master::shown(&context.node.following.masters()) {
        master::write_role(master, &mut context.encoder());
        return Ok(Flow::Continue);
    }
    let port = context.session.port;
    if Overview::blocks(context.node) {
        let node = context.node.clone();
        return context.blocking(move |out| {
            write_role(&Overview::for_client(&node, port, false), out);
            Ok(())
        });
    }
    let overview = Overview::for_client(context.node, port, false);
    write_role(&overview, &mut context.encoder());
    Ok(Flow::Continue)
}

fn write_role(overview: &Overview<'_>, out: &mut Encoder<'_>) {
    let offset = overview.applied.0 as i64;
    if leads(overview) {
        let replicas = replica_rows(overview);
        out.array(3);
        out.bulk(b"master");
        out.integer(master_offset(overview) as i64);
        out.array(replicas.len());
        for replica in replicas {
            out.array(3);
            out.bulk(replica.host.as_bytes());
            out.bulk_display(replica.port);
            out.bulk_display(replica.offset);
        }
        return;
    }
    let (host, port) = master_address(overview);
    out.array(5);
    out.bulk(b"slave");
    out.bulk(host.as_bytes());
    out.integer(port.into());
    out.bulk(link_state(overview).as_bytes());
    out.integer(offset);
}

/// Writes the section Replication of INFO.
pub(crate) fn section(node: &Node, overview: &Overview<'_>, lines: &mut Lines) {
    let masters = node.following.masters();
    let followed = master::shown(&masters);
    if let Some(master) = followed {
        master::write_fields(master, node.settings.load().follow.is_read_only, lines);
        master::write_all(&masters, lines);
    } else if leads(overview) {
        lines.field("role", "master");
    } else {
        lines.field("role", "slave");
        upstream(overview, lines);
    }
    write_replicas(overview, lines);
    lines.field("master_failover_state", "no-failover");
    // Replicas of this node have a stream of their own, by which tools measure their lag.
    let followed = followed.filter(|it| overview.feed.is_none() && !it.replication_id.is_empty());
    match (&overview.feed, followed) {
        (Some(feed), _) => lines.field("master_replid", &feed.id),
        (None, Some(master)) => lines.field("master_replid", &master.replication_id),
        (None, None) => lines.field("master_replid", node.replication_id.lock()),
    }
    lines.field("master_replid2", "0000000000000000000000000000000000000000");
    lines.field(
        "master_repl_offset",
        followed.map_or(master_offset(overview), |it| it.offset),
    );
    lines.field("second_repl_offset", -1);
    let kept = overview.feed.as_ref().map(|feed| feed.offsets());
    let (first, len) = kept.map_or((0, 0), |kept| (kept.start + 1, kept.end - kept.start));
    lines.field("repl_backlog_active", u8::from(overview.feed.is_some()));
    lines.field("repl_backlog_size", node.settings.load().repl_backlog_bytes);
    lines.field("repl_backlog_first_byte_offset", first);
    lines.field("repl_backlog_histlen", len);
    let description = &overview.description;
    lines.field("group", &overview.group);
    lines.field("node_id", description.node);
    lines.field("leader_id", description.leader.unwrap_or_default());
}

/// Writes a slave's fields about its master.
fn upstream(overview: &Overview<'_>, lines: &mut Lines) {
    let (host, port) = master_address(overview);
    let is_up = master(overview).is_some();
    let heard_ms = master(overview).and_then(|master| master.last_contact_ms);
    let heard_s = heard_ms.map_or(-1, |ms| (ms / 1000) as i64);
    let download = overview.description.download;
    lines.field("master_host", host);
    lines.field("master_port", port);
    lines.field("master_link_status", if is_up { "up" } else { "down" });
    lines.field("master_last_io_seconds_ago", heard_s);
    lines.field("master_sync_in_progress", u8::from(download.is_some()));
    lines.field("slave_read_repl_offset", overview.applied);
    lines.field("slave_repl_offset", overview.applied);
    if let Some(download) = download {
        let (total, read) = (download.total_bytes, download.received_bytes);
        let share = ratio(read, total) * 100.0;
        lines.field("master_sync_total_bytes", total);
        lines.field("master_sync_read_bytes", read);
        lines.field("master_sync_left_bytes", total.saturating_sub(read));
        lines.field("master_sync_perc", format_args!("{share:.2}"));
    }
    lines.field("slave_priority", SLAVE_PRIORITY);
    // It accepts writes and forwards them to the leader.
    lines.field("slave_read_only", 0);
    lines.field("replica_announced", 1);
}

/// Writes the replicas of a leader, in the form that tools parse. Other members show none, except
/// to Sentinel: if it was told to watch a member that does not lead, it could not promote any node
/// otherwise.
fn write_replicas(overview: &Overview<'_>, lines: &mut Lines) {
    let replicas = replica_rows(overview);
    lines.field("connected_slaves", replicas.len());
    for (number, replica) in replicas.into_iter().enumerate() {
        let ReplicaRow {
            host,
            port,
            is_online,
            offset,
            lag_s,
        } = replica;
        let state = if is_online { "online" } else { "send_bulk" };
        let line = format_args!("ip={host},port={port},state={state},offset={offset},lag={lag_s}");
        lines.field(&format!("slave{number}"), line);
    }
}

/// A member or a Redis replica, as a master lists it.
struct ReplicaRow {
    host: String,
    port: u16,
    is_online: bool,
    offset: u64,
    lag_s: u64,
}

fn replica_rows(overview: &Overview<'_>) -> Vec<ReplicaRow> {
    let own_offset = master_offset(overview);
    let members = replicas(overview).map(|member| {
        let (host, port) = overview.client_address(member.node);
        ReplicaRow {
            host: host.to_owned(),
            port,
            is_online: !member.is_catching_up,
            // Tools subtract this from the master's offset, whatever that counts.
            offset: (own_offset + member.applied.0).saturating_sub(overview.applied.0),
            lag_s: member.last_contact_ms.unwrap_or(0) / 1000,
        }
    });
    // Sentinel must not promote a server that is outside the group.
    let feed = overview.feed.iter().filter(|_| !overview.is_for_sentinel);
    let attached = feed
        .flat_map(|feed| feed.replicas())
        .map(|replica| ReplicaRow {
            lag_s: replica.silence().as_secs(),
            host: replica.host,
            port: replica.port,
            is_online: replica.is_online,
            offset: replica.executed,
        });
    members.chain(attached).collect()
}

fn master_offset(overview: &Overview<'_>) -> u64 {
    let feed = overview.feed.as_ref();
    feed.map_or(overview.applied.0, |feed| feed.offsets().end)
}

fn leads(overview: &Overview<'_>) -> bool {
    overview.master() == Some(overview.description.node)
}

/// Returns the other members to which a leader has links.
fn replicas<'a>(overview: &'a Overview<'_>) -> impl Iterator<Item = &'a MemberDescription> {
    let has_replicas = leads(overview) || overview.is_for_sentinel;
    let own = overview.description.node;
    let shard = overview.shard.as_ref();
    let members = overview.description.members.iter();
    let members =
        members.filter(move |member| shard.is_none_or(|it| it.replicas.contains(&member.node)));
    members.filter(move |member| has_replicas && member.node != own && member.is_connected)
}

/// Returns the leader, if there is a link to it.
fn master<'a>(overview: &'a Overview<'_>) -> Option<&'a MemberDescription> {
    let leader = overview.member(overview.master()?)?;
    leader.is_connected.then_some(leader)
}

fn master_address<'a>(overview: &'a Overview<'_>) -> (&'a str, u16) {
    let leader: Option<NodeId> = overview.master();
    leader.map_or(("?", 0), |leader| overview.client_address(leader))
}

/// Returns the state of a slave's link to its master, in ROLE's words.
fn link_state(overview: &Overview<'_>) -> &'static str {
    if overview.description.download.is_some() {
        "sync"
    } else if master(overview).is_some() {
        "connected"
    } else if overview.master().is_some() {
        "connecting"
    } else {
        "connect"
    }
}

#[cfg(test)]
mod tests {
    use bailiwick_frame::Protocol;
    use bailiwick_replication::LogIndex;

    use bailiwick_directory::cluster_file::Cluster;
    use bailiwick_group::group::DownloadProgress;

    use super::*;
    use crate::commands::group::overview::testing::{FILE, seen_by};

    fn role_of(overview: &Overview<'_>) -> String {
        let mut reply = Vec::new();
        write_role(overview, &mut Encoder::new(&mut reply, Protocol::Resp2));
        String::from_utf8(reply).expect("text").replace("\r\n", "|")
    }

    #[test]
    fn a_leader_is_a_master_with_the_replicas_it_reaches() {
        let cluster = Cluster::parse(FILE).expect("a file");
        let overview = seen_by(2, &cluster);
        let role = "*3|$6|master|:100|*1|*3|$8|10.0.0.1|$4|7101|$2|98|";
        assert_eq!(role_of(&overview), role);
        let mut lines = Lines::default();
        write_replicas(&overview, &mut lines);
        let replica = "slave0:ip=10.0.0.1,port=7101,state=online,offset=98,lag=0";
        assert_eq!(
            lines.into_text(),
            format!("connected_slaves:1\r\n{replica}\r\n")
        );
    }

    #[test]
    fn everybody_else_is_a_slave_of_the_leader() {
        let cluster = Cluster::parse(FILE).expect("a file");
        let mut overview = seen_by(1, &cluster);
        let role = "*5|$5|slave|$8|10.0.0.2|:7102|$9|connected|:98|";
        assert_eq!(role_of(&overview), role);
        overview.description.download = Some(DownloadProgress {
            source: NodeId(2),
            index: LogIndex(40),
            received_bytes: 25,
            total_bytes: 100,
        });
        let mut lines = Lines::default();
        upstream(&overview, &mut lines);
        let text = lines.into_text();
        for line in [
            "master_host:10.0.0.2",
            "master_port:7102",
            "master_link_status:up",
            "master_last_io_seconds_ago:0",
            "master_sync_in_progress:1",
            "master_sync_left_bytes:75",
            "master_sync_perc:25.00",
            "slave_repl_offset:98",
        ] {
            assert!(text.contains(&format!("{line}\r\n")), "{line} in {text}");
        }
    }

    #[test]
    fn without_a_leader_the_link_is_down() {
        let cluster = Cluster::parse(FILE).expect("a file");
        let mut overview = seen_by(1, &cluster);
        overview.description.leader = None;
        assert_eq!(role_of(&overview), "*5|$5|slave|$1|?|:0|$7|connect|:98|");
        let mut lines = Lines::default();
        upstream(&overview, &mut lines);
        assert!(lines.into_text().contains("master_link_status:down\r\n"));
    }
}
