//! [`NearReads`]: joins feeds, readers and asking with the links and with their threads.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, SyncSender};
use std::thread::Thread;

use arc_swap::ArcSwapOption;
use bailiwick_authority::policy::Policies;
use bailiwick_directory::node_key::PublicKey;
use bailiwick_group::group::NodeServices;
use bailiwick_group::group::clock::boot_ns;
use bailiwick_group::group_replicas::GroupReplicas;
use bailiwick_group::proposal::pack_writes;
use bailiwick_group::proposal::{
    Freshness, Item, NearCopy, NearRead, Proposal, ProposalRequest, turn_away,
};
use bailiwick_replication::link::{Frame, Hello};
use bailiwick_replication::{Feature, GroupId, NodeId};
use bailiwick_runtime::threads::{JoinHandle, spawn_early};
use bailiwick_state_machine::commands::Counters;
use bailiwick_state_machine::state::readers::CopyView;
use bailiwick_state_machine::state::{Origin, PROXIED};
use parking_lot::{Mutex, RwLock};

use super::NearReadCounts;
use super::asking::Asking;
use super::feeder::{Feeder, FeederEvent};
use super::server::NearServer;
use super::surroundings::Surroundings;
use super::{CopyReport, FeedReport, NearMessage, Positions, ReadOutcome, Readers, Regions};
use crate::cluster_node::ClusterNode;

/// Maximum number of messages that wait for each thread. Further ones are dropped: a read then goes to
/// its group, and a stream begins again.
const QUEUED_MESSAGES: usize = 8192;
/// Maximum size of the requests that a copy is asked for at once.
const MAX_READ_BYTES: usize = 4 << 20;

/// A node's part in near reads. It does nothing until it is started.
#[derive(Default)]
pub struct NearReads {
    running: ArcSwapOption<RunningReads>,
}

struct RunningReads {
    around: Arc<Surroundings>,
    asking: Arc<Asking>,
    readers: Arc<RwLock<Readers>>,
    feed_reports: Arc<Mutex<Vec<FeedReport>>>,
    to_server: SyncSender<(NodeId, NearMessage)>,
    to_feeder: SyncSender<FeederEvent>,
    feeder: Thread,
}

impl NearReads {
    /// Starts the threads.
    pub fn start(
        &self,
        cluster_node: &Arc<ClusterNode>,
        group_replicas: &Arc<GroupReplicas>,
    ) -> [JoinHandle<()>; 2] {
        let around = Arc::new(Surroundings::new(
            cluster_node.clone(),
            group_replicas.clone(),
        ));
        let drift_permille = cluster_node.host().config().timing.drift_permille;
        let readers = Arc::new(RwLock::new(Readers::new(drift_permille)));
        let (asking, feed_reports) = (Arc::new(Asking::new(around.clone())), Arc::default());
        let (to_server, messages) = mpsc::sync_channel(QUEUED_MESSAGES);
        let (to_feeder, events) = mpsc::sync_channel(QUEUED_MESSAGES);
        let server = NearServer::new(around.clone(), readers.clone(), asking.clone());
        let feeder = Feeder::new(around.clone(), Arc::clone(&feed_reports));
        let server = spawn_early("near-reads", move || server.run(&messages));
        let feeder = spawn_early("reader-feeds", move || feeder.run(&events));
        self.running.store(Some(Arc::new(RunningReads {
            around,
            asking,
            readers,
            feed_reports,
            to_server,
            to_feeder,
            feeder: feeder.thread().clone(),
        })));
        [server, feeder]
    }

    /// Gives up all copies, so that the stop of this node holds up no write.
    pub fn resign(&self) {
        if let Some(running) = &*self.running.load() {
            // Locked until they are sent, or the refusal of an update could overtake them.
            let mut readers = running.readers.write();
            for (leader, message) in readers.resign() {
                running.around.send(leader, &message);
            }
        }
    }

    /// Ends the threads; pending reads are not finished.
    pub fn close(&self) {
        let feeder = self.running.swap(None).map(|it| it.feeder.clone());
        feeder.iter().for_each(Thread::unpark);
    }

    /// Returns the copy to ask before the group, if a proposal only reads and there is one.
    #[must_use]
    pub fn copy_for(
        &self,
        request: &ProposalRequest,
        freshness: Freshness,
        policies: &Policies,
    ) -> Option<NearCopy> {
        let (running, group) = (self.running.load(), request.target.group()?);
        let RunningReads { around, asking, .. } = &**running.as_ref()?;
        let key = request
            .first_key()
            .filter(|it| !policies.is_like_feed_stream(it));
        let rule = key.and_then(|key| policies.readers(key));
        let has_reader = rule.is_some_and(|(_, readers)| {
            (readers.is_fresh || freshness != Freshness::Latest)
                && readers.regions.iter().any(|it| it == around.own())
        });
        if !has_reader && freshness != Freshness::Any
            || !is_for_copies(request)
            || !around.allows(freshness)
        {
            return None;
        }
        let replica = around.group_replicas.get(group);
        let standing = replica.as_ref().map(|it| it.standing());
        if standing.is_some_and(|it| it.serves() && (it.leads() || freshness == Freshness::Any)) {
            return None;
        }
        let is_usable =
            |node: &NodeId| !asking.avoids(*node) && (*node == around.me || around.reaches(*node));
        let reader = has_reader.then(|| asking.reader_of(group)).flatten();
        let member = || (freshness == Freshness::Any).then(|| around.near_member(group));
        let copy = |is_member| move |node| NearCopy { node, is_member };
        let reader = reader.filter(is_usable).map(copy(false));
        reader.or_else(|| member().flatten().filter(is_usable).map(copy(true)))
    }

    /// Has a proposal answered by a copy, or else by its group.
    pub(crate) fn submit(&self, proposal: Box<Proposal>, near: NearRead) {
        let running = self.running.load();
        let Some(running) = running.as_ref() else {
            let error = bailiwick_state_machine::commands::CommandError::Loading;
            return turn_away(vec![proposal], &error);
        };
        let (NearCopy { node, is_member }, group) = (near.copy, proposal.request.group());
        let origin = Origin {
            node: PROXIED,
            incarnation: 0,
        };
        // Clients that cache do not read from copies, so nothing of a later level is needed.
        let packed = pack_writes(std::slice::from_ref(&proposal), origin, 1, 0, || {
            Feature::READ_REPLICAS.level()
        });
        let is_own = node == running.around.me;
        // A thread that serves connections does not wait for an update to be applied.
        if let Some(readers) = is_own.then(|| running.readers.try_read()).flatten() {
            let (now_ns, counters) = (boot_ns(), Counters::default());
            let outcome = readers.get(group).map_or(ReadOutcome::Declined, |reader| {
                reader.read((&near.bound, &packed), (now_ns, now_ns), &counters)
            });
            drop(readers);
            match outcome {
                ReadOutcome::Answered(outcomes, position) => {
                    return running.asking.finish(proposal, position, &outcomes);
                }
                ReadOutcome::Declined => return running.asking.finish(proposal, 0, b""),
                ReadOutcome::Wait => {}
            }
        }
        let id = running.asking.expect(node, proposal);
        let read = NearMessage::Read {
            group,
            id,
            of_member: is_member,
            bound: near.bound,
            proposal: packed,
        };
        let is_sent = match is_own {
            true => running.to_server.try_send((node, read)).is_ok(),
            false => running.around.send(node, &read),
        };
        if !is_sent {
            running.asking.note_answer((node, id), 0, b"");
        }
    }

    /// Raises positions to all that a client can have seen in this node's own states.
    pub fn add_own_positions(&self, positions: &mut Positions, only: Option<GroupId>) {
        let Some(running) = &*self.running.load() else {
            return;
        };
        let groups = running.around.group_replicas.all();
        let range = only.unwrap_or(GroupId(0))..=only.unwrap_or(GroupId(u32::MAX));
        for (id, group) in groups.range(range) {
            positions.raise(*id, group.readers().applied());
        }
    }

    /// Raises positions to all that other nodes have shown to any client of this one.
    pub fn add_proxied_positions(&self, positions: &mut Positions) {
        if let Some(running) = &*self.running.load() {
            let proxied = running.around.cluster_node.proxy.positions().into_iter();
            proxied.for_each(|(group, position)| positions.raise(group, position));
        }
    }

    /// The regions that are to have readers, of the groups that this node leads.
    #[must_use]
    pub fn feeds(&self) -> Vec<FeedReport> {
        let running = self.running.load();
        (running.as_ref()).map_or_else(Vec::new, |it| it.feed_reports.lock().clone())
    }

    /// The copies of this node.
    #[must_use]
    pub fn copies(&self) -> Vec<CopyReport> {
        self.running.load().as_ref().map_or_else(Vec::new, |it| {
            let readers = it.readers.read();
            readers.iter().map(|(_, it)| it.report(boot_ns())).collect()
        })
    }

    /// The numbers of requests that a copy has answered, and that it has left to their groups.
    #[must_use]
    pub fn counts(&self) -> NearReadCounts {
        self.running
            .load()
            .as_ref()
            .map_or_else(NearReadCounts::default, |it| NearReadCounts {
                answered: it.asking.counts.answered.load(Ordering::Relaxed),
                sent_home: it.asking.counts.sent_home.load(Ordering::Relaxed),
            })
    }
}

/// Whether copies answer every item of a proposal.
fn is_for_copies(request: &ProposalRequest) -> bool {
    let is_read = |item: &Item| match item {
        Item::Command { command, .. } => CopyView::may_answer(command),
        Item::Transaction(it) => {
            it.watched.is_empty()
                && it.across.is_none()
                && it
                    .commands()
                    .all(|(command, ..)| CopyView::may_answer(&command))
        }
        Item::Expire(_) => false,
    };
    !request.items.is_empty()
        && request.items.iter().all(is_read)
        && request.bytes() <= MAX_READ_BYTES
}

impl RunningReads {
    fn tell_feeder(&self, event: FeederEvent) {
        let _ = self.to_feeder.try_send(event);
        self.feeder.unpark();
    }
}

impl NodeServices for NearReads {
    fn admit_key(&self, _: &Hello, _: PublicKey) -> Result<(), PublicKey> {
        Ok(())
    }

    fn up(&self, _: &Hello) {}

    fn down(&self, node: NodeId) {
        if let Some(running) = &*self.running.load() {
            running.tell_feeder(FeederEvent::LinkDown(node));
            running.asking.link_down(node);
        }
    }

    fn received(&self, from: NodeId, frames: Vec<Frame>) {
        let Some(running) = &*self.running.load() else {
            return;
        };
        for frame in frames {
            match NearMessage::decode(&frame.payload) {
                Ok(NearMessage::Answer {
                    id,
                    position,
                    outcomes,
                }) => running.asking.note_answer((from, id), position, &outcomes),
                Ok(
                    message @ (NearMessage::Confirm { .. }
                    | NearMessage::Decline { .. }
                    | NearMessage::Missing { .. }
                    | NearMessage::HasCopy { .. }
                    | NearMessage::Resign { .. }
                    | NearMessage::Locate { .. }),
                ) => running.tell_feeder(FeederEvent::Message(from, message)),
                Ok(message) => drop(running.to_server.try_send((from, message))),
                Err(error) => {
                    tracing::warn!(peer = from.0, %error, "a message about near reads cannot be read");
                }
            }
        }
    }

    fn called_for(&self, _: NodeId, _: GroupId) {}
}
