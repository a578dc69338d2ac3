//! What the planner decides: [`PlannerStep`]s to carry out, and the [`Plan`] that explains them.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::ops::RangeInclusive;

use bailiwick_directory::cluster_file::GroupRule;
use bailiwick_group::group::{Change, ChangeGuard};
use bailiwick_keyspace::SlotRange;
use bailiwick_replication::{GroupId, NodeId};

/// What a step changes. It has one step at a time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    Group(GroupId),
    OpenPrefix(Vec<u8>),
    SpreadPrefix(Vec<u8>),
    /// The planner's own groups in a region.
    Region(String),
}

/// An order of the planner. It is void if its subject is no longer as the planner saw it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PlannerStep {
    Group {
        group: GroupId,
        change: Change,
        guard: ChangeGuard,
    },
    OpenPrefix {
        prefix: Vec<u8>,
        /// The version of the record that is to be changed.
        version: u64,
        /// The nodes that are to have keys, with their weights.
        weights: BTreeMap<NodeId, u32>,
        /// A node that is left out at once, with whatever it alone has.
        forgotten: Option<NodeId>,
    },
    /// Moves neighbouring ranges of a spread prefix.
    Ranges {
        prefix: Vec<u8>,
        ranges: RangeInclusive<u8>,
        to: GroupId,
        /// The name of that group.
        name: String,
    },
    /// Changes one of the planner's own groups.
    SpreadGroup {
        region: String,
        name: String,
        change: SpreadGroupChange,
    },
}

/// What is done with one of the planner's own groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SpreadGroupChange {
    Create(GroupRule),
    Set(GroupId, GroupRule),
    Drop,
}

impl PlannerStep {
    /// What it changes.
    #[must_use]
    pub fn subject(&self) -> Subject {
        match self {
            Self::Group { group, .. } => Subject::Group(*group),
            Self::OpenPrefix { prefix, .. } => Subject::OpenPrefix(prefix.clone()),
            Self::Ranges { prefix, .. } => Subject::SpreadPrefix(prefix.clone()),
            Self::SpreadGroup { region, .. } => Subject::Region(region.clone()),
        }
    }

    /// The node that gets a copy of a group.
    #[must_use]
    pub fn receiver(&self) -> Option<NodeId> {
        match self {
            Self::Group { change, .. } => change.joiner(),
            Self::OpenPrefix { .. } | Self::Ranges { .. } | Self::SpreadGroup { .. } => None,
        }
    }

    /// Whether it changes a leader, and so moves no data.
    #[must_use]
    pub fn moves_leader(&self) -> bool {
        matches!(self, Self::Group { change, .. } if matches!(change, Change::Transfer(_)))
    }

    /// The command with which an operator would do the same to the subject of this name.
    pub(super) fn command(&self, name: &str) -> String {
        match self {
            Self::Group { change, .. } => {
                let words = change.to_string();
                let (verb, nodes) = words.split_once(' ').unwrap_or_default();
                format!("GROUP {verb} {name} {nodes}")
            }
            Self::OpenPrefix {
                weights, forgotten, ..
            } => {
                let mut text = format!("PREFIX SET {name} NODES");
                for (node, weight) in weights {
                    let _ = match weight {
                        1 => write!(text, " {node}"),
                        _ => write!(text, " {node}:{weight}"),
                    };
                }
                text.extend(forgotten.map(|node| format!(" FORGET {node}")));
                text
            }
            Self::Ranges {
                ranges,
                name: group,
                ..
            } => {
                let (first, last) = (SlotRange(*ranges.start()), SlotRange(*ranges.end()));
                let (first, last) = (first.first(), last.last());
                format!("PREFIX MOVE {name} SLOTS {first}-{last} GROUP {group}")
            }
            Self::SpreadGroup { change, .. } => match change {
                SpreadGroupChange::Create(rule) => format!("GROUP CREATE {name} {rule}"),
                SpreadGroupChange::Set(_, rule) => format!("GROUP SET {name} {rule}"),
                SpreadGroupChange::Drop => format!("GROUP DROP {name}"),
            },
        }
    }
}

/// What the planner is doing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PlanState {
    /// It has no step.
    #[default]
    Idle,
    Working,
    /// An operator has stopped it.
    Paused,
    /// It has stopped by itself.
    Halted,
}

impl PlanState {
    /// Its name in replies and metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Idle => "idle",
            Self::Working => "working",
            Self::Paused => "paused",
            Self::Halted => "halted",
        }
    }
}

/// How far a step is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepState {
    Running,
    /// Other steps come first.
    Next,
    /// Something else than a step has to happen first.
    Waiting,
}

impl StepState {
    /// Its name in replies.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Next => "next",
            Self::Waiting => "waiting",
        }
    }
}

/// A step, for people.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StepDescription {
    /// The name of its group or prefix.
    pub subject: String,
    pub command: String,
    pub state: StepState,
    pub reason: String,
}

/// Something that is not as it should be, and that no step can mend now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unmet {
    /// The name of its group or prefix.
    pub subject: String,
    pub reason: String,
}

/// The result of the planner's last turn, for people.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    pub state: PlanState,
    /// Why it is paused or halted.
    pub reason: String,
    /// The running steps, and the first of those that follow.
    pub steps: Vec<StepDescription>,
    pub unmet: Vec<Unmet>,
    /// What no step would help against, though no rule is broken: hot and huge keys.
    pub notes: Vec<Unmet>,
    /// The nodes that are drained, with the number of groups and open prefixes that they are in.
    pub draining: Vec<(NodeId, usize)>,
    /// The spread prefixes whose slots are moving, by their names.
    pub rebalancing: BTreeMap<String, Rebalancing>,
}

/// The progress of a series of moves of slots. Shares are of the prefix's weight, in millionths.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rebalancing {
    began_ms: u64,
    pub elapsed_ms: u64,
    /// The largest share that had yet to move.
    pub whole_share: u64,
    pub share_left: u64,
}

impl Rebalancing {
    /// The progress now, given that of the last turn.
    pub(super) fn after(before: Option<&Self>, share_left: f64, now_ms: u64) -> Self {
        let share_left = (share_left * 1e6) as u64;
        let began_ms = before.map_or(now_ms, |it| it.began_ms);
        Self {
            began_ms,
            elapsed_ms: now_ms - began_ms,
            whole_share: before.map_or(0, |it| it.whole_share).max(share_left),
            share_left,
        }
    }
}

/// A step that is called for, and may not have its turn yet.
#[derive(Clone, Debug)]
pub(super) struct ProposedStep {
    pub(super) step: PlannerStep,
    pub(super) name: String,
    pub(super) reason: String,
    /// What has to happen first.
    pub(super) waits_for: Option<String>,
    /// The region that it evens out. Such steps build on each other, so they keep their order.
    pub(super) evens_out: Option<String>,
}

impl ProposedStep {
    pub(super) fn shown(&self, state: StepState) -> StepDescription {
        let mut reason = self.reason.clone();
        reason.extend(self.waits_for.as_ref().map(|it| format!("; waits: {it}")));
        StepDescription {
            subject: self.name.clone(),
            command: self.step.command(&self.name),
            state,
            reason,
        }
    }
}
