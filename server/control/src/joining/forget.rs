//! `CLUSTER FORGET`: removes a node that holds nothing, for good.
//!
//! The root group refuses a member of any group, as far as it has heard. But a group changes its
//! members by itself, also while it is cut off from the root group.
//!
//! **Invariant: a node is forgotten only after every group that owns a prefix has said, with a
//! majority, that the node is no member.** Silence is no answer. A group that is lost for good
//! ceases to count when its prefixes are reclaimed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use bailiwick_cluster::routing::internal_request::{self, Reply};
use bailiwick_cluster::routing::listing::{self, ListingAnswer, ListingVerdict};
use bailiwick_directory::cluster_file::NodeEntry;
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_replication::{Feature, GroupId, NodeId};
use bailiwick_runtime::wait;

use super::{JoinError, RosterRow, RosterService};
use crate::open::OpenSettings;

/// Time in which the leader of a group has usually reported its members to the root group.
const REPORT_DELAY: Duration = Duration::from_millis(500);
/// Maximum time to wait for the report that the node has left.
const PATIENCE: Duration = Duration::from_secs(2);

impl RosterService {
    /// Makes the cluster forget another node. `erase` is called once the node has left all groups, and
    /// returns whether its files have no data any more. Blocks.
    ///
    /// # Errors
    /// The node holds something, or a group does not answer.
    pub fn forget(&self, node: NodeId, erase: impl Fn() -> bool) -> Result<(), JoinError> {
        assert_ne!(node, self.host.me().node);
        let (until, number) = (Instant::now() + PATIENCE, node.to_string());
        let is_erased = loop {
            if !wait::pause(REPORT_DELAY) {
                return Err(JoinError::refused("the node is shutting down"));
            }
            let holdings = match self.holdings(node) {
                None => self
                    .ask_groups(node)?
                    .map(|group| self.is_member(node, group)),
                known => known,
            };
            let is_erased = holdings.is_none() && erase();
            let reason = match holdings {
                Some(reason) => reason,
                None => match self.decide(&[b"_NODEFORGET", number.as_bytes()])? {
                    Reply::Integer(group) => self.is_member(node, GroupId(group as u32)),
                    _ => break is_erased,
                },
            };
            if Instant::now() >= until {
                return Err(JoinError::Refused(reason));
            }
        };
        self.update(&mut |exchange| {
            exchange.merge(&self.given_rows);
            exchange.forget(node);
        });
        if is_erased {
            self.note_erased(node);
        }
        Ok(())
    }

    /// Records that a forgotten node has no data any more, if the cluster's level allows that.
    pub fn note_erased(&self, node: NodeId) {
        if !self.core.has(Feature::ERASED_NODES) {
            return;
        }
        self.update(&mut |exchange| {
            let row = exchange.roster().row(node).filter(|it| it.is_forgotten);
            let row = row.map(|it| RosterRow {
                is_erased: true,
                ..it.clone()
            });
            exchange.merge(row.as_slice());
        });
    }

    /// Returns the forgotten nodes that may still have data; all of them below level 8.
    #[must_use]
    pub fn unerased(&self) -> Vec<NodeEntry> {
        let roster = self.roster();
        let rows = roster.rows().filter(|it| it.is_forgotten && !it.is_erased);
        rows.map(|it| it.entry.clone()).collect()
    }

    /// Asks all groups at once, and returns one that has the node as a member.
    fn ask_groups(&self, node: NodeId) -> Result<Option<GroupId>, JoinError> {
        let number = node.to_string();
        let ask =
            |group| internal_request::send(&self.core, group, &[b"_ISMEMBER", number.as_bytes()]);
        let asked = self.owners()?.into_iter().map(|group| (group, ask(group)));
        for (group, sent) in Vec::from_iter(asked) {
            let answer = sent
                .wait()
                .or_else(|failure| match failure.is_unsupported() {
                    // An earlier build can only show that it is there, and so has made its report.
                    true => internal_request::run(&self.core, group, &[b"_OWNS", b""])
                        .map(|_| Reply::Integer(0)),
                    false => Err(failure),
                });
            match answer {
                Ok(Reply::Integer(0)) => {}
                Ok(_) => return Ok(Some(group)),
                Err(_) => return Err(self.is_silent(group)),
            }
        }
        Ok(None)
    }

    /// The groups that own prefixes, from the root group down. The directory may not know them all.
    fn owners(&self) -> Result<BTreeSet<GroupId>, JoinError> {
        let (mut shares, mut ask) = (BTreeMap::new(), BTreeSet::from([ROOT_GROUP]));
        loop {
            let send = |&group| {
                (
                    group,
                    internal_request::send(&self.core, group, &[b"_COUNT"]),
                )
            };
            for (group, sent) in Vec::from_iter(ask.iter().map(send)) {
                let answer = match sent.wait() {
                    Ok(Reply::Bulk(Some(bytes))) => ListingAnswer::read(&bytes),
                    _ => None,
                };
                shares.insert(group, answer.ok_or_else(|| self.is_silent(group))?.share);
            }
            match listing::judge(shares.iter().map(|(group, share)| (*group, share))) {
                ListingVerdict::Ask(more) => ask = more,
                // If a prefix is changing hands, both groups have been named.
                _ => return Ok(shares.into_keys().collect()),
            }
        }
    }

    fn is_silent(&self, group: GroupId) -> JoinError {
        JoinError::Unavailable(format!(
            "group '{}' does not answer, and may have taken the node in; repeat this when it is \
             back, or after PREFIX RECLAIM if it is lost for good",
            self.core.group_name(group)
        ))
    }

    /// Describes what the node holds, as far as this one knows without the root group.
    fn holdings(&self, node: NodeId) -> Option<String> {
        let view = self.core.cluster_node()?.directory.snapshot();
        for (_, record) in view.open().records() {
            if OpenSettings::of(record).is_some_and(|it| it.node(node).is_some()) {
                return Some(format!(
                    "node {node} has copies of open prefix '{}'; first remove it with PREFIX SET, or CLUSTER DRAIN {node}",
                    record.prefix.escape_ascii()
                ));
            }
        }
        let groups = self.core.group_replicas.all();
        let mut own = groups
            .values()
            .filter(|group| group.standing().takes_part());
        own.find_map(|group| {
            group.group_replica()?.configuration()?.member(node)?;
            Some(self.is_member(node, group.id()))
        })
    }

    fn is_member(&self, node: NodeId, group: GroupId) -> String {
        let group = self.core.group_name(group);
        format!(
            "node {node} is a member of group '{group}'; first GROUP REMOVE {group} {node}, or CLUSTER DRAIN {node}"
        )
    }
}
