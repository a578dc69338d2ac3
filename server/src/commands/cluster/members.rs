//! CLUSTER MEMBERS: a flat map for each node that is in the cluster's file or is known by gossip.
//!
//! It shows what nodes report about themselves, and how this node judges their silence; others may
//! judge differently. A node that was never heard of has the state `unknown`, and no fields except
//! its number, its name, that state, and its version and level.

use bailiwick_directory::directory::membership::{Liveness, MemberStatus, ReplicaFacts};
use bailiwick_frame::Encoder;
use bailiwick_replication::{GroupId, NodeId};
use bailiwick_state_machine::commands::CommandError;

use super::links::NO_CLUSTER;
use crate::commands::group::builds::Builds;
use crate::commands::{Flow, NodeContext, NodeOutcome};
use crate::node::topology::node_name;

/// Value of a field.
#[derive(Debug, PartialEq)]
enum MemberValue {
    Text(String),
    Number(u64),
    Ratio(f64),
    Names(Vec<String>),
}

type Fields = Vec<(&'static str, MemberValue)>;

pub(crate) fn members(context: &mut NodeContext<'_>) -> NodeOutcome {
    let (cluster, _) = context.node.settings.cluster().ok_or(NO_CLUSTER)?;
    let cluster_node = context
        .node
        .core
        .cluster_node()
        .ok_or(CommandError::Loading)?;
    let mut heard = cluster_node.cluster_members.members();
    // Gossip goes on telling of a node for a while after it was forgotten.
    let roster = context.node.roster.get();
    heard.retain(|status| !roster.is_some_and(|roster| roster.is_forgotten(status.node)));
    let own_directory = cluster_node
        .directory
        .with_store(|store| store.digest().root());
    let name_of = |group| cluster_node.group_name(group);
    let mut rows: Vec<(NodeId, Fields)> = heard
        .iter()
        .map(|status| (status.node, fields(status, own_directory, &name_of)))
        .collect();
    for node in &cluster.nodes {
        if !heard.iter().any(|status| status.node == node.id) {
            rows.push((
                node.id,
                vec![("state", MemberValue::Text("unknown".to_owned()))],
            ));
        }
    }
    rows.sort_by_key(|(node, _)| *node);
    let names: Vec<String> = rows
        .iter()
        .map(|(node, _)| node_name(&cluster, *node))
        .collect();
    let builds = Builds::known_to(context.node);
    let mut out = context.encoder();
    out.array(rows.len());
    for ((node, fields), name) in rows.into_iter().zip(names) {
        let head = [
            ("node", MemberValue::Number(node.0)),
            ("name", MemberValue::Text(name)),
        ];
        let (version, level) = builds.of(node);
        let build = [
            ("version", MemberValue::Text(version)),
            ("level", MemberValue::Number(level.into())),
        ];
        let fields: Fields = head.into_iter().chain(fields).chain(build).collect();
        write_map(&fields, &mut out);
    }
    Ok(Flow::Continue)
}

fn fields(
    status: &MemberStatus,
    own_directory: u64,
    name_of: &impl Fn(GroupId) -> String,
) -> Fields {
    let facts = &status.facts;
    let text = |text: &str| MemberValue::Text(text.to_owned());
    let directory = if facts.directory == own_directory {
        "same"
    } else if facts.directory == 0 {
        "unknown"
    } else {
        "differs"
    };
    let groups = |leads: bool| {
        let group_replicas = facts.group_replicas.iter();
        let group_replicas = group_replicas
            .filter(|group_replica: &&ReplicaFacts| group_replica.leads_since.is_some() == leads);
        MemberValue::Names(
            group_replicas
                .map(|group_replica| name_of(group_replica.group))
                .collect(),
        )
    };
    vec![
        ("state", text(state_name(status.liveness))),
        ("state-age-ms", MemberValue::Number(status.liveness_ms)),
        ("suspicion", MemberValue::Ratio(rounded(status.suspicion))),
        ("silent-ms", MemberValue::Number(status.silent_ms)),
        ("region", text(&facts.region)),
        ("client", text(&facts.client)),
        ("cluster", text(&facts.cluster)),
        ("tls", text(&facts.tls)),
        ("cluster-tls", text(&facts.cluster_tls)),
        ("peer", text(&facts.peer)),
        ("incarnation", MemberValue::Number(status.incarnation)),
        ("leads", groups(true)),
        ("follows", groups(false)),
        ("directory", text(directory)),
        ("key", text(&facts.key.to_string())),
        ("zone", text(&facts.zone)),
    ]
}

fn state_name(liveness: Liveness) -> &'static str {
    match liveness {
        Liveness::Alive => "alive",
        Liveness::Suspect => "suspect",
        Liveness::Dead => "dead",
    }
}

/// Rounds to two digits; the estimate is not even that precise.
fn rounded(suspicion: f64) -> f64 {
    (suspicion * 100.0).round() / 100.0
}

fn write_map(fields: &[(&'static str, MemberValue)], out: &mut Encoder<'_>) {
    out.map(fields.len());
    for (name, value) in fields {
        out.bulk(name.as_bytes());
        match value {
            MemberValue::Text(text) => out.bulk(text.as_bytes()),
            MemberValue::Number(number) => out.integer(i64::try_from(*number).unwrap_or(i64::MAX)),
            MemberValue::Ratio(ratio) => out.double(*ratio),
            MemberValue::Names(names) => {
                out.array(names.len());
                names.iter().for_each(|name| out.bulk(name.as_bytes()));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bailiwick_directory::directory::membership::NodeFacts;
    use bailiwick_directory::node_key::PublicKey;

    fn status(liveness: Liveness) -> MemberStatus {
        let group_replica = |group, leads_since| ReplicaFacts {
            group: GroupId(group),
            leads_since,
        };
        let facts = NodeFacts {
            region: "eu".to_owned(),
            zone: String::new(),
            client: "10.0.0.2:6379".to_owned(),
            cluster: String::new(),
            tls: String::new(),
            cluster_tls: String::new(),
            sentinel_port: None,
            is_full: false,
            peer: "10.0.0.2:7379".to_owned(),
            key: PublicKey::new([0xab; 32]),
            disk: 7,
            group_replicas: vec![
                group_replica(0, None),
                group_replica(1, Some(9)),
                group_replica(2, Some(4)),
            ],
            directory: 99,
        };
        MemberStatus {
            node: NodeId(2),
            incarnation: 1_700,
            facts,
            liveness,
            liveness_ms: 250,
            suspicion: 0.456,
            silent_ms: 31,
        }
    }

    fn shown(status: &MemberStatus, own_directory: u64) -> String {
        let fields = fields(status, own_directory, &|group| format!("g{}", group.0));
        let shown = fields.iter().map(|(name, value)| match value {
            MemberValue::Text(text) => format!("{name}={text}"),
            MemberValue::Number(number) => format!("{name}={number}"),
            MemberValue::Ratio(ratio) => format!("{name}={ratio}"),
            MemberValue::Names(names) => format!("{name}={}", names.join(",")),
        });
        shown.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_node_is_shown_as_it_says_and_as_its_silence_is_judged() {
        let key = "ab".repeat(32);
        assert_eq!(
            shown(&status(Liveness::Alive), 99),
            format!(
                "state=alive state-age-ms=250 suspicion=0.46 silent-ms=31 region=eu \
                 client=10.0.0.2:6379 cluster= tls= cluster-tls= peer=10.0.0.2:7379 \
                 incarnation=1700 leads=g1,g2 follows=g0 directory=same key={key} zone="
            )
        );
        let suspect = shown(&status(Liveness::Suspect), 98);
        assert!(suspect.starts_with("state=suspect "), "{suspect}");
        assert!(suspect.contains(" directory=differs "), "{suspect}");
    }
}
