//! [`Evacuation`]: moves the children out of a group that is to be dropped, to other groups of its
//! region, or else to the groups of their parents.

use std::time::{Duration, Instant};

use bailiwick_cluster::node_core::NodeCore;
use bailiwick_cluster::routing::internal_request::Failure;
use bailiwick_cluster::routing::locator::LOCATED_MAX;
use bailiwick_directory::directory::choose_home;
use bailiwick_replication::GroupId;
use bailiwick_runtime::wait;

use super::child_audit::records_from;
use super::dropping::DropError;
use super::upkeep::move_children;

/// Pause in which the moves of a pass go on.
const PAUSE: Duration = Duration::from_millis(100);
/// Time after which it is given up if no child has left.
const PATIENCE: Duration = Duration::from_secs(20);

/// The passes over all children, until a group has none.
pub struct Evacuation<'a> {
    node: &'a NodeCore,
    /// The fewest children that a pass has found, and when.
    fewest: (usize, Instant),
}

impl<'a> Evacuation<'a> {
    /// Creates one that has made no pass.
    #[must_use]
    pub fn new(node: &'a NodeCore) -> Self {
        Self {
            node,
            fewest: (usize::MAX, Instant::now()),
        }
    }

    /// Orders the children of a group to leave. Blocks.
    ///
    /// # Errors
    /// The owner of a parent does not answer, or no child has left for some time.
    pub fn pass(&mut self, group: GroupId) -> Result<(), DropError> {
        let policies = self.node.policies().clone();
        let mut parents = policies.iter().filter(|(_, it)| it.each.is_some());
        let left = parents.try_fold(0, |sum, (parent, _)| {
            Ok(sum + self.order_out(parent, group)?)
        })?;
        if left < self.fewest.0 {
            self.fewest = (left, Instant::now());
        } else if self.fewest.1.elapsed() > PATIENCE {
            let text = format!(
                "TRYAGAIN {left} children do not leave group '{}'; see bailiwick status and the log \
                 of this node",
                self.node.group_name(group)
            );
            return Err(DropError::Failed(group, Failure::Refused(text)));
        }
        wait::throttle(PAUSE);
        Ok(())
    }

    /// Returns the number of children of this parent that the group still has.
    fn order_out(&self, parent: &[u8], group: GroupId) -> Result<usize, DropError> {
        let node = self.node;
        let Some(owner) = node
            .cluster_node()
            .map(|it| it.directory.view().home(parent).1.group)
        else {
            return Ok(0);
        };
        let region = node.region_of_group(group);
        let mut homes = region.map_or_else(Vec::new, |it| node.homes_in(&it, parent));
        homes.retain(|it| *it != group);
        let (mut first, mut left) = (parent.to_vec(), 0);
        loop {
            let records = records_from(node, owner, parent, &first);
            let records = records.map_err(|failure| DropError::Failed(owner, failure))?;
            let own = records
                .iter()
                .filter(|it| it.group == group)
                .map(|it| it.child.as_slice());
            left += own.clone().count();
            let lane = |child| (group, choose_home(child, &homes).unwrap_or(owner));
            move_children(node, owner, own.map(|child| (child, lane(child))));
            match records.get(LOCATED_MAX - 1) {
                Some(last) => first = [last.child.as_slice(), &[0]].concat(),
                None => return Ok(left),
            }
        }
    }
}
