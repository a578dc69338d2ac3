//! Figures about the groups of which this node is a member, and about their log.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bailiwick_group::group::{Description, Group};
use bailiwick_settings::config::Storage;

use super::exposition::{Exposition, Metric};
use crate::node::Node;

/// Time after which no further replica is asked. They share a disk, so if one of them does not
/// answer, the scrape would wait for each in turn.
const ASK_WITHIN: Duration = Duration::from_secs(1);

/// A group, with the figures that are read only once per scrape because that can wait.
pub(super) struct GroupSample {
    group: Arc<Group>,
    /// `None` while a script holds the state.
    pub(super) size: Option<KeyspaceSize>,
    /// `None` while a script holds the state.
    clock_offset_ms: Option<i64>,
    /// `None` without a cluster, or if the replica does not answer.
    description: Option<Description>,
}

/// Size of a group's data.
pub(super) struct KeyspaceSize {
    pub(super) memory_bytes: usize,
    pub(super) databases: Vec<KeyCounts>,
}

/// Size of a database.
#[derive(Default)]
pub(super) struct KeyCounts {
    pub(super) keys: usize,
    pub(super) expiring: usize,
}

static GROUPS: &[Metric<GroupSample>] = &[
    (
        "bailiwick_group_is_leader",
        "1 if this node leads the group.",
        |it| Some(it.group.standing().leads().into()),
    ),
    (
        "bailiwick_group_has_leader",
        "1 if this node knows a leader and is connected to it.",
        |it| Some(it.has_leader()?.into()),
    ),
    (
        "bailiwick_group_leader_changes_total",
        "New leaders that this node has seen.",
        |it| Some(it.group.standing().leader_changes() as f64),
    ),
    (
        "bailiwick_group_election_period_seconds",
        "Election period, as adjusted to the round trips between members.",
        |it| Some(it.description.as_ref()?.election_period.as_secs_f64()),
    ),
    (
        "bailiwick_group_clock_offset_seconds",
        "Sum of the steps of the members' system clocks, which lifetimes of keys do not follow.",
        |it| Some(it.clock_offset_ms? as f64 / 1e3),
    ),
    ("bailiwick_group_members", "Members of the group.", |it| {
        Some(it.description.as_ref()?.members.len() as f64)
    }),
    (
        "bailiwick_group_members_connected",
        "Members that this node reaches, including itself.",
        |it| {
            let members = it.description.as_ref()?.members.iter();
            Some(members.filter(|member| member.is_connected).count() as f64)
        },
    ),
    ("bailiwick_group_keys", "Keys of the group.", |it| {
        let databases = it.size.as_ref()?.databases.iter();
        Some(databases.map(|counts| counts.keys).sum::<usize>() as f64)
    }),
    (
        "bailiwick_group_memory_bytes",
        "Memory of the group's keys and values.",
        |it| Some(it.size.as_ref()?.memory_bytes as f64),
    ),
    (
        "bailiwick_log_entries_total",
        "Entries appended to the log.",
        |it| Some(it.group.totals().entries.load(Ordering::Relaxed) as f64),
    ),
    (
        "bailiwick_log_written_bytes_total",
        "Bytes appended to the log.",
        |it| Some(it.group.totals().log_bytes.load(Ordering::Relaxed) as f64),
    ),
    (
        "bailiwick_log_refusing_writes",
        "1 while the log takes no writes, usually because the disk is full.",
        |it| {
            let refused = it.group.totals().refused_commits.load(Ordering::Relaxed);
            Some((refused > 0).into())
        },
    ),
    (
        "bailiwick_log_stalled",
        "1 while a write to the log or to the journal of an open prefix, or its sync, does not end.",
        |it| {
            let background = &it.group.disk_space().background;
            Some((it.group.is_disk_stalled() || background.is_stalled()).into())
        },
    ),
    (
        "bailiwick_checkpoints_total",
        "Checkpoints written.",
        |it| Some(it.group.checkpoints().status().completed as f64),
    ),
    (
        "bailiwick_checkpoint_failed",
        "1 if the last checkpoint failed.",
        |it| Some(it.group.checkpoints().status().last_failed.into()),
    ),
    (
        "bailiwick_checkpoint_duration_seconds",
        "Duration of the last checkpoint.",
        |it| Some(it.group.checkpoints().status().last_duration_ms as f64 / 1e3),
    ),
];

static DISK: &[Metric<(u64, u64)>] = &[
    (
        "bailiwick_disk_free_bytes",
        "Free space on the disk with the data directory.",
        |(free, _)| Some(*free as f64),
    ),
    (
        "bailiwick_disk_size_bytes",
        "Size of the disk with the data directory.",
        |(_, size)| Some(*size as f64),
    ),
];

/// Samples the groups of which the node is a member, and returns them with their names. Blocks.
pub(super) fn sample(node: &Node) -> Vec<(String, GroupSample)> {
    let began = Instant::now();
    let groups = Arc::clone(&node.core.group_replicas.all());
    let mut samples = Vec::new();
    for group in groups.values().filter(|it| it.standing().takes_part()) {
        let replica = group
            .group_replica()
            .filter(|_| began.elapsed() < ASK_WITHIN);
        let sample = GroupSample {
            group: group.clone(),
            size: KeyspaceSize::of(group),
            clock_offset_ms: group
                .state_unless_held()
                .map(|it| it.keyspace.clock_offset.0),
            description: replica.and_then(|replica| replica.describe()),
        };
        samples.push((node.core.group_name(group.id()), sample));
    }
    samples
}

pub(super) fn write(node: &Node, groups: &[(String, GroupSample)], out: &mut Exposition) {
    out.table_by("group", GROUPS, groups);
    out.family(
        "bailiwick_group_member_lag_entries",
        "Decided entries that a member has not applied, according to the leader.",
    );
    for (name, sample) in groups {
        if let Some(description) = &sample.description {
            write_lag(name, description, out);
        }
    }
    out.family(
        "bailiwick_storage_info",
        "Always 1; the label says where the node keeps its data: disk, tiered or memory.",
    );
    let storage = match node.settings.load().storage {
        Storage::Disk => "disk",
        Storage::Tiered => "tiered",
        Storage::Memory => "memory",
    };
    out.sample(&[("storage", storage)], 1.0);
    if let Some(disk) = node.core.group().and_then(|group| group.disk_bytes()) {
        out.table(DISK, &disk);
    }
    out.histogram_family(
        "bailiwick_log_sync_duration_seconds",
        "Time that the disk took to sync the log.",
    );
    if let Some(group) = node.core.group() {
        let times = group.log_sync_times();
        out.histogram(&[], &times.buckets, times.total.as_secs_f64());
    }
}

fn write_lag(group: &str, description: &Description, out: &mut Exposition) {
    let mut members = description.members.iter();
    let Some(leader) = members.find(|it| it.leads && it.node == description.node) else {
        return;
    };
    for member in &description.members {
        let lag = leader.decided.0.saturating_sub(member.applied.0);
        let labels = [("group", group), ("member", &member.node.to_string())];
        out.sample(&labels, lag as f64);
    }
}

impl GroupSample {
    fn has_leader(&self) -> Option<bool> {
        if self.group.group_replica().is_none() {
            return Some(true);
        }
        let members = &self.description.as_ref()?.members;
        let connected = || members.iter().filter(|member| member.is_connected);
        // A leader without a majority is not replaced, but decides nothing.
        let is_isolated = self.group.standing().leads() && connected().count() <= members.len() / 2;
        Some(!is_isolated && connected().any(|member| member.leads))
    }
}

impl KeyspaceSize {
    fn of(group: &Group) -> Option<Self> {
        let keyspace = &group.state_unless_held()?.keyspace;
        let counts = |database| KeyCounts {
            keys: keyspace.len_of(database),
            expiring: keyspace.expiring_len_of(database),
        };
        Some(Self {
            memory_bytes: keyspace.memory_bytes(),
            databases: (0..keyspace.databases()).map(counts).collect(),
        })
    }
}
