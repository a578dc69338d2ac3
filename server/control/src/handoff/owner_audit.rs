//! Finds prefixes and ranges that are assigned to a group that does not have them, as after an
//! interrupted order to [reclaim](super::Reclaim). No job fails for these, and only such an order
//! brings them back, so the status has to name them.
//!
//! A node compares its directory with the groups that it leads. Either may be behind, so a
//! difference only counts if two audits in a row see it, and the groups confirm it ([`is_missing`]).

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use bailiwick_authority::authority::{Status, is_child_epoch};
use bailiwick_cluster::node_core::NodeCore;
use bailiwick_cluster::routing::internal_request::{Failure, Reply};
use bailiwick_directory::directory::{Owner, View};
use bailiwick_keyspace::slot_range::{RANGES, prefix_of};
use bailiwick_replication::GroupId;
use parking_lot::Mutex;

use super::step::{Answer, End, Order};
use super::{RunCommand, order};

/// Minimum pause after an audit, and for each prefix or range in the directory.
const MIN_PAUSE: Duration = Duration::from_secs(3);
const PAUSE_PER_NAME: Duration = Duration::from_micros(300);
/// Maximum number of differences that one audit follows up.
const SUSPECTS_MAX: usize = 32;

/// The generation of the directory, and the number of changes in the authority of each led group.
type AuditedVersions = (u64, Vec<(GroupId, u64)>);
/// Names of prefixes or ranges, with their owners in the directory.
type Suspects = Vec<(Vec<u8>, Owner)>;

/// The audits of a node. None runs while nothing changes and nothing differs.
#[derive(Default)]
pub(super) struct OwnerAudit(Mutex<AuditFindings>);

#[derive(Default)]
struct AuditFindings {
    versions: AuditedVersions,
    has_changed: bool,
    paused_until: Option<Instant>,
    suspects: Suspects,
    confirmed: Suspects,
}

impl AuditFindings {
    fn is_due(&mut self, versions: AuditedVersions, now: Instant) -> bool {
        self.has_changed |= self.versions != versions;
        self.versions = versions;
        (self.has_changed || !self.suspects.is_empty())
            && self.paused_until.is_none_or(|it| it <= now)
    }

    /// Returns the suspects of the last audit. Any later change calls for another one.
    fn begin(&mut self) -> Suspects {
        self.has_changed = false;
        self.suspects.clone()
    }

    /// Ends an audit of so many prefixes and ranges.
    fn end(&mut self, suspects: Suspects, confirmed: Suspects, names: usize, now: Instant) {
        self.paused_until = Some(now + MIN_PAUSE.max(PAUSE_PER_NAME * names as u32));
        (self.suspects, self.confirmed) = (suspects, confirmed);
    }
}

impl OwnerAudit {
    /// Notes the present versions, and returns whether an audit should start.
    pub(super) fn is_due(&self, versions: AuditedVersions) -> bool {
        self.0.lock().is_due(versions, Instant::now())
    }

    /// Runs one audit. Blocks.
    pub(super) fn run(&self, node: &NodeCore) -> End {
        let Some(cluster_node) = node.cluster_node() else {
            return End::Done;
        };
        let mut confirmed = self.0.lock().begin();
        let view = cluster_node.directory.snapshot();
        let suspects = suspects(node, &view);
        let mut ask = skipping_silent(
            |group, command| order::run(node, group, command),
            |group| node.seems_lost(group),
        );
        confirmed.retain(|it| suspects.contains(it));
        confirmed.retain(|(name, owner)| {
            let decider = order::parent_owner(&view, name);
            is_missing(&mut ask, name, owner.group, decider)
        });
        let names = view.prefix_count() + RANGES * view.spread_prefixes().count();
        let mut last = self.0.lock();
        last.end(suspects, confirmed, names, Instant::now());
        End::Done
    }

    /// The findings of the last audit, without those that have been assigned anew since.
    pub(super) fn missing(&self, node: &NodeCore) -> Vec<(Vec<u8>, GroupId)> {
        let mut found = self.0.lock().confirmed.clone();
        found.retain(|(name, owner)| {
            let view = node.cluster_node().map(|it| it.directory.snapshot());
            let group = node.group_replicas.get(owner.group);
            view.is_some_and(|it| it.owner_of_prefix(name) == Some(*owner))
                && group.is_some_and(|it| it.standing().leads())
        });
        Vec::from_iter(found.into_iter().map(|(name, owner)| (name, owner.group)))
    }
}

/// Wraps `ask` so that it skips groups that seem lost or have failed before. One audit serves all
/// groups of a node, so each wait delays the findings about healthy ones.
fn skipping_silent(
    mut ask: impl FnMut(GroupId, &[Vec<u8>]) -> Answer,
    seems_lost: impl Fn(GroupId) -> bool,
) -> impl FnMut(GroupId, &[Vec<u8>]) -> Answer {
    let mut silent = BTreeSet::new();
    move |group: GroupId, command: &[Vec<u8>]| {
        if silent.contains(&group) || seems_lost(group) {
            return Err(Failure::Refused("CLUSTERDOWN".to_owned()));
        }
        let answer = ask(group, command);
        if answer.is_err() {
            silent.insert(group);
        }
        answer
    }
}

/// What the groups that this node leads lack according to a view. One range stands for all that a
/// group lacks of a prefix.
fn suspects(node: &NodeCore, view: &View) -> Suspects {
    let mut led = BTreeMap::new();
    for (&id, group) in node.group_replicas.all().iter() {
        if group.standing().leads() {
            led.insert(id, group.clone());
        }
    }
    let mut found = Suspects::new();
    let mut check = |name: &[u8], owner: Owner| {
        let Some(group) = led.get(&owner.group).filter(|_| found.len() < SUSPECTS_MAX) else {
            return;
        };
        // The state is locked for one name at a time, since writes wait meanwhile.
        let owned = group.state().authority.domain(name).and_then(|it| it.owned);
        let is_alike = |it: &(Vec<u8>, Owner)| {
            it.1.group == owner.group && prefix_of(&it.0) == prefix_of(name)
        };
        if owned.is_none() && !found.iter().any(is_alike) {
            found.push((name.to_vec(), owner));
        }
    };
    for (prefix, owner) in view.under(b"") {
        check(prefix, owner);
    }
    for prefix in view.spread_prefixes() {
        for (range, owner) in view.ranges_of(prefix) {
            check(&range.name(prefix), owner);
        }
    }
    found
}

/// Whether `decider` has delegated a prefix or range to `owner`, and neither that group nor the
/// destination of its move has it. False if a group does not answer.
///
/// No move looks like this, because of the order of the reads: a source departs only after its
/// destination has committed, and that one keeps the prefix until the record changes.
pub(super) fn is_missing(
    ask: &mut RunCommand<'_>,
    name: &[u8],
    owner: GroupId,
    decider: GroupId,
) -> bool {
    let mut status =
        |group: GroupId, name: &[u8]| match ask(group, &Order::new("_STATUS", name).into_command())
        {
            Ok(Reply::Bulk(Some(text))) => Status::parse(&String::from_utf8_lossy(&text)),
            _ => None,
        };
    let record = status(decider, name).and_then(|it| it.delegated);
    // A child has no holder while it is founded or vacated.
    let Some(record) = record.filter(|it| it.group == owner && !is_child_epoch(it.epoch)) else {
        return false;
    };
    let mut holders = std::iter::once(owner).chain(record.moving.map(|it| it.to));
    if !holders.all(|group| status(group, name).is_some_and(|it| it.owned.is_none())) {
        return false;
    }
    // The records below a frozen parent may be outdated. The directory need not know that parent.
    let lengths = 0..name.len().min(prefix_of(name).len() + 1);
    let parent = lengths
        .rev()
        .map_while(|len| status(decider, &name[..len]))
        .find_map(|it| it.owned);
    parent.is_some_and(|it| !it.is_frozen())
        && status(decider, name).is_some_and(|it| it.delegated == Some(record))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn versions(generation: u64, changes: u64) -> AuditedVersions {
        (generation, vec![(GroupId(1), changes)])
    }

    #[test]
    fn an_audit_follows_each_change_after_a_pause() {
        let (mut findings, mut now) = (AuditFindings::default(), Instant::now());
        assert!(findings.is_due(versions(1, 1), now));
        for (changed, names, pause) in [
            (versions(2, 1), 1, MIN_PAUSE),
            (versions(2, 2), 100_000, PAUSE_PER_NAME * 100_000),
        ] {
            findings.begin();
            // The running audit may miss this change.
            findings.is_due(changed.clone(), now);
            findings.end(Vec::new(), Vec::new(), names, now);
            assert!(!findings.is_due(changed.clone(), now + pause / 2));
            now += pause;
            assert!(findings.is_due(changed, now));
        }
    }

    #[test]
    fn without_changes_audits_go_on_only_while_there_are_suspects() {
        let (mut findings, now) = (AuditFindings::default(), Instant::now());
        let (epoch, group) = (1, GroupId(1));
        let found = vec![(b"a:".to_vec(), Owner { epoch, group })];
        assert!(findings.is_due(versions(1, 1), now));
        assert!(findings.begin().is_empty());
        findings.end(found.clone(), Vec::new(), 1, now);
        assert!(findings.is_due(versions(1, 1), now + MIN_PAUSE));
        assert_eq!(findings.begin(), found);
        findings.end(Vec::new(), Vec::new(), 1, now + MIN_PAUSE);
        assert!(!findings.is_due(versions(1, 1), now + 100 * MIN_PAUSE));
    }

    #[test]
    fn an_audit_never_asks_a_lost_group_and_a_hung_one_only_once() {
        let [healthy, lost, hung] = [0, 1, 2].map(GroupId);
        let mut asked = Vec::new();
        {
            let send = |group: GroupId, _: &[Vec<u8>]| {
                asked.push(group);
                match group == healthy {
                    true => Ok(Reply::Integer(1)),
                    false => Err(Failure::Refused("CLUSTERDOWN".to_owned())),
                }
            };
            let mut ask = skipping_silent(send, |group| group == lost);
            for group in [lost, hung, healthy, lost, hung, healthy] {
                assert_eq!(ask(group, &[]).is_ok(), group == healthy);
            }
        }
        assert_eq!(asked, [hung, healthy, healthy]);
    }
}
