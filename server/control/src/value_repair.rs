//! Carries copies of damaged values and pages between the members of a group.
//!
//! ```text
//! answer = the last applied entry u64, or 0 while it heals | the copy, if the member has it
//! ```

use std::sync::{Arc, Weak};
use std::time::Duration;

use bailiwick_cluster::node_core::NodeCore;
use bailiwick_cluster::remote::{RemoteCalls, RemoteRequest};
use bailiwick_cluster::routing::internal_request::{Reply, parse};
use bailiwick_frame::Protocol;
use bailiwick_group::group::{Group, OtherMembers};
use bailiwick_group::group_replicas::GroupReplicas;
use bailiwick_keyspace::{Entry, PageName};
use bailiwick_replication::{GroupId, NodeId};
use bailiwick_runtime::Wait;
use bailiwick_state_machine::state::State;
use bailiwick_state_machine::state::tier::ValueName;

/// Time that a member gets to apply an entry which another one has applied, and the interval for looking.
const PATIENCE: Duration = Duration::from_millis(500);
const LOOK_AGAIN: Duration = Duration::from_millis(10);

struct RemoteMembers {
    replicas: Weak<GroupReplicas>,
    remote: Arc<RemoteCalls>,
}

/// Lets the disk tier of a node ask other nodes.
pub fn attach(node: &NodeCore) {
    let (replicas, remote) = (Arc::downgrade(&node.group_replicas), node.remote.clone());
    node.group_replicas
        .tier()
        .repair_from(Box::new(RemoteMembers { replicas, remote }));
}

/// Answers another member. `find` runs under the lock of the state, and its result afterwards. Blocks.
#[must_use]
pub fn answer<Encode: FnOnce() -> Option<Vec<u8>>>(
    group: &Group,
    find: impl FnOnce(&State) -> Option<Encode>,
) -> Option<Vec<u8>> {
    let (applied, encode) = group
        .state_unless_held()
        .map(|it| (it.applied.0, find(&it)))?;
    // It has no vote yet, so no other member may count on it.
    let applied = if group.standing().is_healing() {
        0
    } else {
        applied
    };
    let copy = encode.and_then(|it| it()).unwrap_or_default();
    Some([&applied.to_le_bytes()[..], &copy].concat())
}

impl OtherMembers for RemoteMembers {
    fn copy(&self, id: GroupId, stub: &Entry) -> Option<Vec<u8>> {
        let (group, name) = (self.replicas.upgrade()?.get(id)?, ValueName::of(stub));
        let (mut linked, request) = (
            linked_members(&group),
            RemoteRequest::Value(id, name.clone()),
        );
        if stub.type_name() != "stream" {
            return linked.find_map(|it| self.ask(it, &request, 0)?.1);
        }
        // A value that has changed gets another id. So it was the same in between.
        let has_it_from = |least: u64| {
            patiently(|| {
                let state = group.try_state().filter(|it| it.applied.0 >= least)?;
                let is_same = state
                    .entry_named(&name)
                    .is_some_and(|it| it.cold_value() == stub.cold_value());
                Some(is_same.then_some(state.applied.0))
            })?
        };
        let since = has_it_from(0)?;
        linked.find_map(|member| {
            let (applied, copy) = self.ask(member, &request, since)?;
            copy.filter(|_| has_it_from(applied).is_some())
        })
    }

    fn copy_page(&self, id: GroupId, name: &PageName) -> Option<Vec<u8>> {
        let group = self.replicas.upgrade()?.get(id)?;
        let request = RemoteRequest::Page(id, Box::new(name.clone()));
        linked_members(&group).find_map(|it| self.ask(it, &request, 0)?.1)
    }

    fn are_ahead(&self, id: GroupId) -> bool {
        let Some(group) = self.replicas.upgrade().and_then(|it| it.get(id)) else {
            return false;
        };
        let (others, own) = (group.other_members(), group.last_applied());
        let nothing = RemoteRequest::Value(
            id,
            ValueName {
                key: Vec::new(),
                version: 0,
            },
        );
        let position = |(member, is_linked): (NodeId, bool)| {
            let ask = |least| is_linked.then(|| self.ask(member, &nothing, least))?;
            Some((ask(own + 1).or_else(|| ask(own))?.0, member))
        };
        let others: Option<Vec<_>> = others.into_iter().map(position).collect();
        (others.zip(group.own_node())).is_some_and(|(others, me)| is_last((own, me), &others))
            && group.last_applied() == own
    }
}

impl RemoteMembers {
    /// Gets the answer of a member once it has applied entry `least`.
    fn ask(
        &self,
        member: NodeId,
        request: &RemoteRequest,
        least: u64,
    ) -> Option<(u64, Option<Vec<u8>>)> {
        patiently(|| {
            let reply = self.remote.ask(member, request.clone(), Protocol::Resp2);
            let Ok(Reply::Bulk(Some(mut answer))) = parse(&reply.ok()?) else {
                return None;
            };
            let applied =
                Some(u64::from_le_bytes(*answer.first_chunk()?)).filter(|it| *it >= least)?;
            answer.drain(..size_of::<u64>());
            Some((applied, Some(answer).filter(|it| !it.is_empty())))
        })
    }
}

fn linked_members(group: &Group) -> impl Iterator<Item = NodeId> + use<> {
    let members = group.other_members().into_iter();
    members.filter(|it| it.1).map(|it| it.0)
}

/// Whether a member may give up its data, by the last applied entry of each. One must have got past the
/// entry at which it is stuck, or there would be nothing better to fetch.
fn is_last(own: (u64, NodeId), others: &[(u64, NodeId)]) -> bool {
    others.len() >= 2 && others.iter().all(|it| *it > own) && others.iter().any(|it| it.0 > own.0)
}

fn patiently<T>(mut attempt: impl FnMut() -> Option<T>) -> Option<T> {
    // The last checkpoint may need the value.
    let wait = Wait::at_most(PATIENCE).every(LOOK_AGAIN).despite_shutdown();
    loop {
        match attempt() {
            None if wait.again() => {}
            outcome => return outcome,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn giving_up(applied: &[u64]) -> Vec<usize> {
        let all = Vec::from_iter(applied.iter().copied().zip((1..).map(NodeId)));
        Vec::from_iter((0..all.len()).filter(|at| {
            let mut others = all.clone();
            is_last(others.remove(*at), &others)
        }))
    }

    #[test]
    fn one_member_at_most_gives_up_its_data() {
        assert_eq!(giving_up(&[8, 8, 7]), [2]);
        assert_eq!(giving_up(&[8, 7, 7]), [1]);
        assert_eq!(giving_up(&[8, 7, 0]), [2]);
        assert!(giving_up(&[7, 7, 7]).is_empty());
        assert!(giving_up(&[8, 7]).is_empty());
    }
}
