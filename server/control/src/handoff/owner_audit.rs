//! Finds prefixes and ranges that are assigned to a group that does not have them, as after an
//! interrupted order to [reclaim](super::Reclaim). No job fails for these, and only such an order
//! brings them back, so the status has to name them.
//!
//! A node compares its directory with the groups that it leads. Either may be behind, so a
//! difference only counts if two audits in a row see it, and the groups confirm it ([`is_missing`]).

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bailiwick_authority::authority::{Status, is_child_epoch};
use bailiwick_cluster::node_core::NodeCore;
use bailiwick_cluster::routing::internal_request::Reply;
use bailiwick_directory::directory::{Owner, View};
use bailiwick_keyspace::slot_range::{RANGES, prefix_of};
use bailiwick_replication::GroupId;
use parking_lot::Mutex;

use super::step::{End, Order};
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

impl OwnerAudit {
    /// Notes the present versions, and returns whether an audit should start.
    pub(super) fn is_due(&self, versions: AuditedVersions) -> bool {
        let mut last = self.0.lock();
        last.has_changed |= last.versions != versions;
        last.versions = versions;
        (last.has_changed || !last.suspects.is_empty())
            && last.paused_until.is_none_or(|it| it <= Instant::now())
    }

    /// Runs one audit. Blocks.
    pub(super) fn run(&self, node: &NodeCore) -> End {
        let Some(cluster_node) = node.cluster_node() else {
            return End::Done;
        };
        self.0.lock().has_changed = false;
        let view = cluster_node.directory.snapshot();
        let suspects = suspects(node, &view);
        let mut confirmed = self.0.lock().suspects.clone();
        let mut ask = |group, command: &[Vec<u8>]| order::run(node, group, command);
        confirmed.retain(|it| suspects.contains(it));
        confirmed.retain(|(name, owner)| {
            let decider = order::parent_owner(&view, name);
            !node.seems_lost(decider) && is_missing(&mut ask, name, owner.group, decider)
        });
        let names = view.prefix_count() + RANGES * view.spread_prefixes().count();
        let mut last = self.0.lock();
        last.paused_until = Some(Instant::now() + MIN_PAUSE.max(PAUSE_PER_NAME * names as u32));
        (last.suspects, last.confirmed) = (suspects, confirmed);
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
