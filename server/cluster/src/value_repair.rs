//! Carries copies of damaged values between the members of a group.
//!
//! ```text
//! answer = the last applied entry u64 | the value at that entry, if the member has it
//! ```

use std::sync::{Arc, Weak};
use std::thread;
use std::time::{Duration, Instant};

use bailiwick_frame::Protocol;
use bailiwick_keyspace::Entry;
use bailiwick_replication::{GroupId, NodeId};
use bailiwick_state_machine::state::tier::ValueName;

use crate::group::{Group, OtherMembers};
use crate::group_replicas::GroupReplicas;
use crate::node_core::NodeCore;
use crate::remote::{RemoteCalls, RemoteRequest};
use crate::routing::internal_request::{Reply, parse};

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

/// Answers another member. Blocks.
#[must_use]
pub fn answer(group: &Group, name: &ValueName) -> Option<Vec<u8>> {
    let (applied, encode) = group
        .state_unless_held()
        .map(|it| (it.applied.0, it.copy_of(name)))?;
    let copy = encode.and_then(|it| it()).unwrap_or_default();
    Some([&applied.to_le_bytes()[..], &copy].concat())
}

impl OtherMembers for RemoteMembers {
    fn copy(&self, id: GroupId, stub: &Entry) -> Option<Vec<u8>> {
        let (group, name) = (self.replicas.upgrade()?.get(id)?, ValueName::of(stub));
        let mut linked = group
            .other_members()
            .into_iter()
            .filter(|it| it.1)
            .map(|it| it.0);
        if stub.type_name() != "stream" {
            return linked.find_map(|it| self.ask(it, id, &name, 0)?.1);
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
            let (applied, copy) = self.ask(member, id, &name, since)?;
            copy.filter(|_| has_it_from(applied).is_some())
        })
    }

    fn are_ahead(&self, id: GroupId) -> bool {
        let Some(group) = self.replicas.upgrade().and_then(|it| it.get(id)) else {
            return false;
        };
        let (others, own) = (group.other_members(), group.last_applied());
        let nothing = ValueName {
            key: Vec::new(),
            version: 0,
        };
        let is_ahead =
            |&(member, is_linked)| is_linked && self.ask(member, id, &nothing, own + 1).is_some();
        others.len() >= 2 && others.iter().all(is_ahead) && group.last_applied() == own
    }
}

impl RemoteMembers {
    /// Gets the answer of a member once it has applied entry `least`.
    fn ask(
        &self,
        member: NodeId,
        id: GroupId,
        name: &ValueName,
        least: u64,
    ) -> Option<(u64, Option<Vec<u8>>)> {
        patiently(|| {
            let reply = self.remote.ask(
                member,
                RemoteRequest::Value(id, name.clone()),
                Protocol::Resp2,
            );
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

fn patiently<T>(mut attempt: impl FnMut() -> Option<T>) -> Option<T> {
    let until = Instant::now() + PATIENCE;
    loop {
        match attempt() {
            None if Instant::now() < until => thread::sleep(LOOK_AGAIN),
            outcome => return outcome,
        }
    }
}
