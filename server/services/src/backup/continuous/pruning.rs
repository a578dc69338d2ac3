//! One run of pruning, which fails if a group holds it up, so that the operator learns of that.

use std::time::Duration;

use bailiwick_backup::catalog::Catalog;
use bailiwick_backup::layout::StreamId;
use bailiwick_backup::moment::Moment;
use bailiwick_backup::{Error, retention};
use bailiwick_cluster::NodeCore;

use super::peers::oldest_backup;
use super::uploader::UploadSetup;
use crate::backup::streams::{all_groups, database_of};

/// Removes what is older than `keep`. The last head of a healthy group is up to `rest` old.
pub(super) fn prune(
    core: &NodeCore,
    setup: &UploadSetup,
    now: Moment,
    keep: Duration,
    rest: Duration,
) -> Result<(), Error> {
    let database = database_of(core)?;
    // The target of another region may be closed to this node.
    let own = setup
        .repositories()
        .filter(|it| retention::is_owner(it, database));
    let own = Vec::from_iter(own.cloned());
    // The uploads report a target that is gone, and notice its return sooner.
    if own.is_empty() {
        return Ok(());
    }
    let catalog = Catalog::read(&own)?;
    setup
        .node_heads
        .iter()
        .flatten()
        .for_each(|it| it.prune(&catalog));
    let (groups, spans) = (all_groups(core), catalog.spans());
    let end_of = |id: u32| Some(*spans.get(&StreamId::Group(id))?.last()?.end());
    // The last common moment also depends on the groups in targets that cannot be read here.
    let mut unseen = Vec::from_iter(groups.keys().copied());
    unseen.retain(|id| own.len() < setup.targets.len() && end_of(*id).is_none());
    let oldest = oldest_backup(core, &unseen);
    let age = oldest.map_or(Duration::ZERO, |it| it.0.saturating_add(rest));
    if age < Duration::MAX {
        let live = Vec::from_iter(groups.keys().copied().map(StreamId::Group));
        retention::prune(&catalog, &live, catalog.older_than(keep.max(age), now))?;
    }
    let overdue = catalog.older_than(keep + rest, now);
    let is_stalled = |id: u32| {
        end_of(id).is_some_and(|it| it < overdue)
            || oldest.is_some_and(|it| it.1 == id && it.0 > keep + rest)
    };
    match groups.iter().find(|it| is_stalled(*it.0)) {
        Some((_, name)) => Err(Error::Refused(format!(
            "this node finds no recent backup of group {name} and keeps the last recovery point of all \
             groups; repair that backup or this node's access to it. If the group is permanently lost \
             then reclaim and restore its prefixes and run GROUP DROP {name}"
        ))),
        None => Ok(()),
    }
}
