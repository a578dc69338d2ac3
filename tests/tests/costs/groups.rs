//! The real coordinator between two machines. The one with the value is far, so the other decides.

use std::cell::{Cell, RefCell};
use std::future::{Ready, ready};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use bailiwick_authority::transactions::{Priority, TransactionId};
use bailiwick_cluster::routing::Routes;
use bailiwick_directory::directory::keys::KeyPins;
use bailiwick_directory::directory::record::{DirectoryMember, GroupRecord};
use bailiwick_directory::directory::{Directory, ROOT_GROUP};
use bailiwick_frame::{Args, RequestBuf};
use bailiwick_group::proposal::{Item, Proposal, ProposalOutcome, ProposalRequest};
use bailiwick_replication::{GroupId, Level, NodeId};
use bailiwick_state_machine::commands::{
    CommandError, GroupView, LocalGroups, Progress, Rehearsal, lookup_logged,
};
use bailiwick_state_machine::state::State;
use bailiwick_transaction::two_phase::{self, Start};
use bailiwick_transaction::{Census, Distance, GroupAccess, ScriptHints};

use crate::allocator::allocated_by;
use crate::machine::{Cost, DATABASES, Machine, SEED, TIME_MS};
use crate::shapes::Size;

/// It has the keys of the shapes. The root group has all others.
const PARTICIPANT: GroupId = GroupId(1);
/// For one script, at any size: a refused attempt, a few rehearsals, and the commit.
const MAX_MESSAGES: usize = 16;

/// A node that leads the decider.
pub struct Coordinator {
    decider: RefCell<Machine>,
    directory: Directory,
    hints: ScriptHints,
    attempts: Cell<u64>,
}

impl Coordinator {
    pub fn start() -> Self {
        let node = NodeId(1);
        let root = GroupRecord {
            id: ROOT_GROUP,
            name: "root".to_owned(),
            configuration: 1,
            members: vec![DirectoryMember { node, disk: 1 }],
            hash_seed: SEED,
            databases: DATABASES as _,
        };
        let directory = Directory::new(root, KeyPins::new());
        directory.learn_prefix(b"k", 1, Some(PARTICIPANT));
        Self {
            decider: RefCell::new(Machine::empty(Size::default())),
            directory,
            hints: ScriptHints::default(),
            attempts: Cell::new(0),
        }
    }

    /// Runs a request, with or without a replica of the participant, whose client gets the reply.
    pub fn run(
        &self,
        participant: &mut Machine,
        has_replica: bool,
        database: usize,
        args: Args<'_>,
    ) -> Cost {
        let mut proposal = Proposal::new(Arc::default(), 0);
        proposal.request.set_request(args);
        proposal.request.items.push(Item::Command {
            request: 0,
            database,
            command: lookup_logged(args).unwrap(),
        });
        let groups = TwoGroups {
            node: self,
            participant: RefCell::new(participant),
            has_replica,
            messages: Cell::new(0),
            bytes: Cell::new(0),
        };
        let allocated = allocated_by(|| {
            let work = pin!(async {
                let proposals = std::slice::from_mut(&mut proposal);
                let conclusion = two_phase::run(&groups, proposals, Start::default()).await;
                if let Some(releases) = conclusion.releases {
                    releases.finish(&groups, drop).await;
                }
            });
            let polled = work.poll(&mut Context::from_waker(Waker::noop()));
            assert!(polled.is_ready());
        });
        let sent = groups.bytes.get();
        let client = &mut groups.participant.into_inner().client;
        client.reply.clone_from(&proposal.outcome.replies);
        Cost { allocated, sent }
    }
}

struct TwoGroups<'a> {
    node: &'a Coordinator,
    participant: RefCell<&'a mut Machine>,
    has_replica: bool,
    messages: Cell<usize>,
    bytes: Cell<usize>,
}

impl GroupAccess for TwoGroups<'_> {
    type Sent = Ready<ProposalOutcome>;

    fn send(&self, group: GroupId, words: &RequestBuf) -> Self::Sent {
        self.messages.set(self.messages.get() + 1);
        assert!(self.messages.get() <= MAX_MESSAGES);
        let ask = |machine: &mut Machine| {
            machine.execute(|out| out.command(0, words.get(0)));
            machine.client.reply.clone()
        };
        let replies = match group {
            PARTICIPANT => ask(&mut self.participant.borrow_mut()),
            _ => ask(&mut self.node.decider.borrow_mut()),
        };
        let asked: usize = words.get(0).iter().map(<[u8]>::len).sum();
        self.bytes.set(self.bytes.get() + asked + replies.len());
        ready(ProposalOutcome {
            replies,
            ..ProposalOutcome::default()
        })
    }

    fn level(&self) -> Level {
        Level::CURRENT
    }

    fn routes(&self) -> Option<Routes> {
        Some(Routes::new(self.node.directory.view()))
    }

    fn distance(&self, group: GroupId) -> Distance {
        match group {
            PARTICIPANT => Distance::Far,
            _ => Distance::Here,
        }
    }

    fn next_id(&self) -> TransactionId {
        self.node.attempts.set(self.node.attempts.get() + 1);
        TransactionId {
            node: 1,
            incarnation: 1,
            number: self.node.attempts.get(),
        }
    }

    async fn line_up(&self, _: &[&[u8]]) -> Priority {
        let first = self.next_id();
        Priority { since_us: 1, first }
    }

    fn is_late(&self) -> bool {
        false
    }

    async fn pause(&self, _: Duration) {}

    async fn supply_script(&self, _: GroupId, _: &[u8]) {}

    fn hints(&self) -> &ScriptHints {
        &self.node.hints
    }

    async fn take_census(
        &self,
        _: &ProposalRequest,
        _: &Cell<bool>,
    ) -> Result<Census, CommandError> {
        Ok(Census::default())
    }

    async fn rehearse(&self, mut rehearsal: Rehearsal) -> (Rehearsal, Progress) {
        let (decider, participant) = (self.node.decider.borrow(), self.participant.borrow());
        let replica = self.has_replica.then_some(&participant.state);
        let progress = rehearsal.run(&Replicas([Some(&decider.state), replica]), false);
        (rehearsal, progress)
    }
}

/// By the number of the group.
struct Replicas<'a>([Option<&'a State>; 2]);

impl LocalGroups for Replicas<'_> {
    fn home(&self, key: &[u8]) -> Option<GroupId> {
        match key {
            [b'k', ..] => Some(PARTICIPANT),
            _ => Some(ROOT_GROUP),
        }
    }

    fn visit(&self, group: GroupId, look: &mut dyn FnMut(GroupView<'_>)) -> bool {
        let state = self.0[group.0 as usize];
        state.inspect(|state| look(state.view(TIME_MS))).is_some()
    }
}
