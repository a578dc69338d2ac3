//! Decides whether the faults of the time explain what a client was told.
//!
//! A fault excuses failures only on the nodes that it hits, or for groups that it leaves without a
//! majority. Above all, clients of other nodes notice nothing of a killed leader, except that they
//! wait, and a healthy group needs no other.

use std::collections::BTreeSet;

use anyhow::{Result, bail};

use super::Scenario;

/// Time for which a fault still excuses failures after its repair, while links come back.
const AFTERMATH_US: u64 = 3_000_000;

/// Half of the timeout of the setting `impatient`: a request shares the deadline of its batch.
const IMPATIENCE_US: u64 = 125_000;

/// Kinds of failure that a client sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Trouble {
    /// The connection broke, or the node is just starting.
    Lost,
    /// `-CLUSTERDOWN` or `-UNCERTAIN`.
    NoQuorum,
    /// `-MISCONF`
    DiskFull,
    /// `-IOERR`
    DiskFailed,
    /// `-TRYAGAIN`: the key was moving or locked for too long.
    Held,
    /// No reply, long after the node's own timeout. Nothing excuses it.
    Unanswered,
    /// Nothing excuses this either.
    Other,
}

impl Trouble {
    pub(crate) fn of(error: &str) -> Self {
        match error.split(' ').next().unwrap_or_default() {
            "UNCERTAIN" | "CLUSTERDOWN" => Self::NoQuorum,
            "LOADING" => Self::Lost,
            "TRYAGAIN" => Self::Held,
            "MISCONF" => Self::DiskFull,
            "IOERR" => Self::DiskFailed,
            _ => Self::Other,
        }
    }
}

/// A failure that a client saw. Times are in microseconds.
#[derive(Clone, Debug)]
pub(crate) struct Complaint {
    pub node: u32,
    /// The index in `FIXED_GROUPS` of the only group that the request needed, if that is known.
    pub only_group: Option<usize>,
    pub trouble: Trouble,
    pub text: String,
    pub invoked: u64,
    pub returned: u64,
}

/// The nodes that a fault hits.
#[derive(Clone, Debug, Default)]
pub(crate) struct Impact {
    /// Their processes end.
    pub killed: Vec<u32>,
    /// They are paused, or cannot reach some other nodes.
    pub cut_off: Vec<u32>,
    /// True if those that are cut off still reach each other, and so do all the others.
    pub is_partition: bool,
    pub full_disks: Vec<u32>,
    /// Their disks stall, or have damaged files.
    pub failed_disks: Vec<u32>,
    /// They are slow, or briefly lack some links. Clients may wait, but that excuses no error.
    pub hindered: Vec<u32>,
}

impl Impact {
    pub(crate) fn nodes(&self) -> impl Iterator<Item = u32> {
        [
            &self.killed,
            &self.cut_off,
            &self.full_disks,
            &self.failed_disks,
            &self.hindered,
        ]
        .into_iter()
        .flatten()
        .copied()
    }
}

/// One fault or action of an operator.
#[derive(Clone, Debug)]
pub(crate) struct Episode {
    pub name: &'static str,
    pub impact: Impact,
    pub began: u64,
    /// Since when it has had its full effect; `None` before that.
    pub effective: Option<u64>,
    /// When its repair began.
    pub repairing: Option<u64>,
    /// When its repair was complete.
    pub ended: Option<u64>,
}

impl Episode {
    /// Whether it may have affected something that went on between these times.
    pub(crate) fn overlaps(&self, from: u64, until: u64) -> bool {
        until >= self.began && self.ended.is_none_or(|it| from <= it + AFTERMATH_US)
    }
}

/// Checks that the faults of the time excuse every complaint.
pub(crate) fn check(
    scenario: &Scenario,
    complaints: &[Complaint],
    episodes: &[Episode],
) -> Result<()> {
    for complaint in complaints {
        let meanwhile = episodes
            .iter()
            .filter(|it| it.overlaps(complaint.invoked, complaint.returned));
        let meanwhile = Vec::from_iter(meanwhile);
        if !is_excused(scenario, complaint, complaints, &meanwhile) {
            let Complaint {
                node,
                text,
                invoked,
                returned,
                ..
            } = complaint;
            let faults = Vec::from_iter(
                meanwhile
                    .iter()
                    .map(|it| (it.name, Vec::from_iter(it.impact.nodes()))),
            );
            bail!(
                "no fault excuses this on node {node} from {invoked} to {returned}: {text}; at the time: {faults:?}"
            );
        }
    }
    Ok(())
}

fn is_excused(
    scenario: &Scenario,
    complaint: &Complaint,
    all: &[Complaint],
    meanwhile: &[&Episode],
) -> bool {
    // On a busy machine, anything may take longer than that timeout.
    let is_timeout = matches!(complaint.trouble, Trouble::NoQuorum | Trouble::Held)
        || scenario.has("cold")
            && complaint
                .text
                .contains("IOERR The disk with the values of this request does not respond");
    // A node refuses requests at once for a group that has been unreachable for that long.
    let is_recent_timeout = |it: &Complaint| {
        it.node == complaint.node
            && it.returned - it.invoked >= IMPATIENCE_US
            && it.returned.abs_diff(complaint.returned) < AFTERMATH_US
    };
    let is_impatience = scenario.has("impatient")
        && is_timeout
        && (meanwhile.iter().any(|it| it.impact.nodes().count() > 0)
            || all.iter().any(is_recent_timeout));
    // All groups recover between two faults, so their impacts do not add up.
    is_impatience
        || meanwhile
            .iter()
            .any(|it| explains(scenario, &it.impact, complaint))
}

fn explains(scenario: &Scenario, impact: &Impact, complaint: &Complaint) -> bool {
    let node = &complaint.node;
    // The nodes that are of no use to the client's node.
    let lost: BTreeSet<u32> = match impact.is_partition && impact.cut_off.contains(node) {
        true => scenario
            .shape
            .nodes()
            .filter(|it| !impact.cut_off.contains(it) || impact.killed.contains(it))
            .collect(),
        false => impact
            .nodes()
            .filter(|it| !impact.hindered.contains(it))
            .collect(),
    };
    let lacks_majority = |members: &[u32]| {
        2 * members.iter().filter(|it| lost.contains(it)).count() >= members.len()
    };
    let has_outage = match complaint.only_group {
        Some(group) => lacks_majority(scenario.shape.members[group]),
        // A group with a rule may have any three nodes.
        None => lost.len() >= 2 || scenario.shape.members.into_iter().any(lacks_majority),
    };
    match complaint.trouble {
        Trouble::Lost => impact.killed.contains(node),
        // Other members serve the clients of a node whose disk is full.
        Trouble::NoQuorum | Trouble::Held => {
            has_outage || lost.contains(node) && !impact.full_disks.contains(node)
        }
        // A stalled disk refuses writes with the same code.
        Trouble::DiskFull => {
            has_outage && !(impact.full_disks.is_empty() && impact.failed_disks.is_empty())
        }
        Trouble::DiskFailed => scenario.has("cold") && !impact.failed_disks.is_empty(),
        Trouble::Unanswered | Trouble::Other => false,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::chaos::Selection;

    fn scenario(feature: &str) -> Scenario {
        let selection = Selection {
            with: vec![feature.to_owned()],
            is_exact: true,
            ..Selection::default()
        };
        Scenario::draw(0, &selection, Duration::ZERO).unwrap()
    }

    fn excuses(
        impact: &Impact,
        node: u32,
        only_group: Option<usize>,
        trouble: Trouble,
        at: u64,
    ) -> bool {
        let scenario = scenario("regions");
        let episode = Episode {
            name: "fault",
            impact: impact.clone(),
            began: 1000,
            effective: None,
            repairing: None,
            ended: Some(2000),
        };
        let complaint = Complaint {
            node,
            only_group,
            trouble,
            text: String::new(),
            invoked: at,
            returned: at + 10,
        };
        check(&scenario, &[complaint], &[episode]).is_ok()
    }

    #[test]
    fn a_killed_node_excuses_only_its_own_clients_at_that_time() {
        let kill = Impact {
            killed: vec![1],
            ..Impact::default()
        };
        assert!(excuses(&kill, 1, None, Trouble::Lost, 1500));
        for (node, trouble, at) in [
            (3, Trouble::Lost, 1500),
            (3, Trouble::NoQuorum, 1500),
            (3, Trouble::Held, 1500),
            (1, Trouble::Lost, 500),
            (1, Trouble::Lost, 900_000_000),
            (1, Trouble::DiskFull, 1500),
            (1, Trouble::Unanswered, 1500),
            (1, Trouble::Other, 1500),
        ] {
            assert!(
                !excuses(&kill, node, None, trouble, at),
                "{node} {trouble:?} {at}"
            );
        }
    }

    #[test]
    fn a_slow_node_or_one_bad_disk_excuses_no_error_elsewhere() {
        let mut impacts: [Impact; 3] = Default::default();
        impacts[0].hindered = vec![1, 2, 3];
        impacts[1].full_disks = vec![1];
        impacts[2].failed_disks = vec![2];
        for impact in impacts {
            for trouble in [Trouble::NoQuorum, Trouble::DiskFull, Trouble::DiskFailed] {
                assert!(
                    !excuses(&impact, 1, None, trouble, 1500),
                    "{impact:?} {trouble:?}"
                );
            }
        }
    }

    #[test]
    fn a_short_timeout_excuses_only_requests_that_have_waited() {
        let excused = [1000, 250_000].map(|returned| {
            let complaint = Complaint {
                node: 1,
                only_group: None,
                trouble: Trouble::NoQuorum,
                text: String::new(),
                invoked: 0,
                returned,
            };
            check(&scenario("impatient"), &[complaint], &[]).is_ok()
        });
        assert_eq!(excused, [false, true]);
    }

    #[test]
    fn on_both_sides_of_a_partition_a_region_has_to_serve_its_own_keys() {
        let cut = Impact {
            cut_off: vec![1, 2, 3],
            is_partition: true,
            ..Impact::default()
        };
        let excused = [(1, 1), (1, 2), (4, 1), (4, 2)]
            .map(|(node, group)| excuses(&cut, node, Some(group), Trouble::NoQuorum, 1500));
        assert_eq!(excused, [false, true, true, false]);
    }
}
