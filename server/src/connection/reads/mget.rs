//! MGET across groups of which this node has replicas, under the read locks of all of them.
//!
//! The shards of a node without other nodes are up to date. Other replicas may lag, so the revisions
//! of the keys are noted first, and compared when the replicas have caught up.
//!
//! *Invariant: all values were the committed ones when the last revision was noted.* Each key is the
//! same, and not locked, in a state of its group from before that moment and in one from after it.
//! Catching up alone would not do: one replica could show a later write while another lacks an earlier one.
//!
//! `_PEEK` is used instead if a key is locked, elsewhere or has just expired, if a group has values on
//! disk, or if catching up would leave the region or takes over 250 ms.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use bailiwick_frame::{Args, Encoder};
use bailiwick_group::group::Group;
use bailiwick_group::proposal::{Item, Proposal, ProposalOutcome, ProposalRequest};
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::{CommandRef, Handler, Keys, Returns, Split, find};

use super::replicas::LocalReplicas;
use super::{Reads, View};
use crate::clients::ClientFlag;
use crate::worker::Worker;

struct LocalMget<'a> {
    request: &'a ProposalRequest,
    database: usize,
    get: CommandRef,
    replicas: LocalReplicas<'a>,
    keys: Vec<MgetKey<'a>>,
}

struct MgetKey<'a> {
    /// The position of its replica.
    replica: usize,
    /// The arguments of a GET of it.
    call: Args<'a>,
    revision: Option<u64>,
}

impl Reads<'_> {
    /// Answers a proposal whose only item is an MGET. `None` if it is something else, or meets any
    /// obstacle; it is unchanged then.
    pub(crate) async fn mget_here(worker: &Rc<Worker>, proposal: &mut Proposal) -> Option<()> {
        let group_replicas = Arc::clone(&worker.node.core.group_replicas.all());
        let mut mget = LocalMget::of(worker, &group_replicas, &proposal.request)?;
        if !worker.node.core.host()?.is_lone() {
            mget.note_revisions()?;
            mget.replicas.catch_up(worker).await?;
        }
        mget.answer(worker, &mut proposal.outcome)
    }
}

impl<'a> LocalMget<'a> {
    fn of(
        worker: &Worker,
        group_replicas: &'a BTreeMap<GroupId, Arc<Group>>,
        request: &'a ProposalRequest,
    ) -> Option<Self> {
        let (args, database) = match request.items[0] {
            Item::Command {
                request: at,
                database,
                command,
            } if is_get_of_each_key(command) => (request.args(at), database),
            _ => return None,
        };
        let routes = worker.node.core.routes()?;
        let mut replicas = LocalReplicas::among(group_replicas);
        let mut keys = Vec::with_capacity(args.len());
        // GET looks only at its argument 1, so each suffix of the request is a call of it.
        for call in (0..args.len() - 1).map(|at| args.from(at)) {
            let id = routes.target_of(call.arg(1)).group()?;
            keys.push(MgetKey {
                replica: replicas.add(id)?,
                call,
                revision: None,
            });
        }
        Some(Self {
            request,
            database,
            get: find(b"get")?,
            replicas,
            keys,
        })
    }

    /// Whether the replica at this position can answer for its keys. Prefetches them.
    fn is_ready(&self, at: usize, view: &View<'_>) -> bool {
        let keyspace = &view.state.keyspace;
        if self.database >= keyspace.databases() {
            return false;
        }
        let mut keys = self.keys.iter().filter(|it| it.replica == at);
        keyspace.prefetch(keys.clone().map(|it| (self.database, it.call.arg(1))));
        keys.all(|it| view.may_answer(&self.get, self.database, it.call))
    }

    fn note_revisions(&mut self) -> Option<()> {
        for (at, group) in self.replicas.groups().enumerate() {
            let view = View::new(group, group.readable(true)?, false);
            if group.has_cold_values() || !self.is_ready(at, &view) {
                return None;
            }
            let keyspace = &view.state.keyspace;
            for key in self.keys.iter_mut().filter(|it| it.replica == at) {
                key.revision = Some(keyspace.revision(self.database, key.call.arg(1), view.now_ms));
            }
        }
        Some(())
    }

    fn answer(&self, worker: &'a Worker, outcome: &mut ProposalOutcome) -> Option<()> {
        let Handler::Read(read_value) = self.get.handler else {
            return None;
        };
        let mut held = self.replicas.lock(worker)?;
        let (database, client) = (self.database, worker.client(self.request.client));
        let touch = client.is_none_or(|it| !it.has(ClientFlag::NoTouch));
        let contexts = held.iter().enumerate().map(|(at, reads)| {
            let view = reads.view.as_ref()?;
            (view.joint_context(database, touch)).filter(|_| self.is_ready(at, view))
        });
        let contexts = contexts.collect::<Option<Vec<_>>>()?;
        for key in &self.keys {
            let context = &contexts[key.replica];
            if let Some(noted) = key.revision
                && noted != (context.keyspace).revision(database, key.call.arg(1), context.now_ms)
            {
                return None;
            }
        }
        let (start, quota) = (outcome.replies.len(), outcome.room.patient_quota());
        let out = &mut Encoder::limited(&mut outcome.replies, self.request.protocol, &quota);
        out.array(self.keys.len());
        for key in &self.keys {
            // A key of another type is not an error here.
            read_value(&contexts[key.replica], key.call, out).unwrap_or_else(|_| out.null());
        }
        if out.is_cut() {
            out.rewind(start);
            return None;
        }
        drop(contexts);
        held.iter_mut().for_each(Reads::finish);
        outcome.involved = self.replicas.groups().map(Group::id).collect();
        outcome.involved.sort_unstable();
        outcome.answered = 1;
        Some(())
    }
}

/// Whether all arguments of a command are keys, and it replies with their strings.
fn is_get_of_each_key(command: CommandRef) -> bool {
    command.split == Split::Each && command.keys == Keys::ALL && command.returns == Returns::String
}
