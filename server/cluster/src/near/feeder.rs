//! The thread that runs the [`Feeds`] of all groups that this node leads.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, TryRecvError};
use std::task::{Context, Waker};
use std::thread;
use std::time::Duration;

use bailiwick_frame::RequestBuf;
use bailiwick_group::group::Group;
use bailiwick_group::group::clock::boot_ns;
use bailiwick_group::proposal::{Item, Mailbox, Proposal};
use bailiwick_replication::{GroupId, NodeId};
use bailiwick_runtime::{rare, ticks, wait};
use bailiwick_state_machine::commands;
use parking_lot::Mutex;

use super::feed::HEARTBEAT_NS;
use super::surroundings::Surroundings;
use super::{FeedClocks, FeedReport, Feeds, NearMessage, StreamId};

/// Interval at which groups without readers are looked at, on a node that leads any and on others.
const SURVEY: Duration = Duration::from_millis(200);
const IDLE_SURVEY: Duration = Duration::from_secs(1);
/// Shortest time between two turns, however many entries are applied.
const PAUSE: Duration = Duration::from_micros(500);

/// Input of the thread.
pub(super) enum FeederEvent {
    Message(NodeId, NearMessage),
    LinkDown(NodeId),
}

/// The state of the thread.
pub(super) struct Feeder {
    around: Arc<Surroundings>,
    groups: BTreeMap<GroupId, FedGroup>,
    reports: Arc<Mutex<Vec<FeedReport>>>,
    surveys_at_ns: u64,
    reports_at_ns: u64,
}

struct FedGroup {
    group: Arc<Group>,
    feeds: Feeds,
    /// See [`FeedClocks::confirmed_ns`].
    confirmed_ns: u64,
    /// A read that asks a majority, for want of a leader's lease, and when it began.
    barrier: Option<(Arc<Mailbox>, u64)>,
}

impl Feeder {
    pub(super) fn new(around: Arc<Surroundings>, reports: Arc<Mutex<Vec<FeedReport>>>) -> Self {
        Self {
            around,
            groups: BTreeMap::new(),
            reports,
            surveys_at_ns: 0,
            reports_at_ns: 0,
        }
    }

    /// Runs until the sender of the events is gone. Whoever sends one unparks the thread.
    pub(super) fn run(mut self, events: &Receiver<FeederEvent>) {
        loop {
            match events.try_recv() {
                Ok(event) => self.handle(event),
                Err(TryRecvError::Disconnected) => return,
                Err(TryRecvError::Empty) => {
                    let wait = Duration::from_nanos(self.turn().saturating_sub(boot_ns()));
                    let has_readers = self.groups.values().any(|it| !it.feeds.is_idle());
                    let pause = if has_readers {
                        PAUSE.min(wait)
                    } else {
                        Duration::ZERO
                    };
                    wait::throttle(pause);
                    thread::park_timeout(wait - pause);
                }
            }
        }
    }

    fn handle(&mut self, event: FeederEvent) {
        let (from, message) = match event {
            FeederEvent::Message(from, message) => (from, message),
            FeederEvent::LinkDown(node) => {
                return (self.groups.values_mut()).for_each(|it| it.feeds.link_down(node));
            }
        };
        let (NearMessage::Locate { group }
        | NearMessage::HasCopy { group }
        | NearMessage::Missing {
            stream: StreamId { group, .. },
            ..
        }
        | NearMessage::Confirm {
            stream: StreamId { group, .. },
            ..
        }
        | NearMessage::Resign {
            stream: StreamId { group, .. },
        }
        | NearMessage::Decline {
            stream: StreamId { group, .. },
            ..
        }) = message
        else {
            return;
        };
        let cluster = self.around.cluster_node.host().cluster();
        if let Some((fed, node)) = self.groups.get_mut(&group).zip(cluster.node(from)) {
            let leases = &fed.group.readers().leases;
            (fed.feeds).receive((from, &node.region), &message, leases, boot_ns());
            if leases.lock().holds_back() {
                fed.group.ask_for_turn();
            }
        }
    }

    /// Returns the time of the next turn.
    fn turn(&mut self) -> u64 {
        let now_ns = boot_ns();
        let is_survey = now_ns >= self.surveys_at_ns;
        if is_survey {
            self.survey(now_ns);
        }
        let mut next_ns = self.surveys_at_ns;
        for fed in self.groups.values_mut() {
            if is_survey || !fed.feeds.is_idle() {
                next_ns = next_ns.min(fed.turn(&self.around));
            }
            for (to, message) in fed.feeds.take_messages() {
                rare::delay("reader-update-built");
                if !self.around.send(to, &message) {
                    fed.feeds.link_down(to);
                }
            }
        }
        if is_survey || now_ns >= self.reports_at_ns {
            let reports = self.groups.values().flat_map(|it| it.feeds.reports(now_ns));
            *self.reports.lock() = reports.collect();
            self.reports_at_ns = now_ns + HEARTBEAT_NS;
        }
        next_ns
    }

    /// Finds the groups that this node leads.
    fn survey(&mut self, now_ns: u64) {
        let mut before = std::mem::take(&mut self.groups);
        for (id, group) in self.around.group_replicas.all().iter() {
            let Some(leadership) = group.standing().leadership() else {
                continue;
            };
            let fed = before.remove(id);
            let fed = fed.filter(|it| it.feeds.leadership() == leadership);
            let fed = fed.unwrap_or_else(|| FedGroup {
                group: group.clone(),
                feeds: Feeds::new(*id, leadership),
                confirmed_ns: 0,
                barrier: None,
            });
            self.groups.insert(*id, fed);
        }
        before
            .values()
            .for_each(|it| it.group.readers().set_feeder(None));
        let interval = if self.groups.is_empty() {
            IDLE_SURVEY
        } else {
            SURVEY
        };
        self.surveys_at_ns = now_ns + ticks::until_next(interval).as_nanos() as u64;
    }
}

impl FedGroup {
    fn turn(&mut self, around: &Surroundings) -> u64 {
        let (group, now_ns) = (self.group.clone(), boot_ns());
        let was_idle = self.feeds.is_idle();
        let latest = group.readable(false);
        match latest.is_some() {
            true => self.confirmed_ns = now_ns,
            false if was_idle => {}
            false => self.ask_majority(now_ns),
        }
        // This comes last, since the next leader may have confirmed the barrier.
        let leadership = Some(self.feeds.leadership());
        let leads = group.standing().leadership() == leadership
            && group.readers().leases.lock().leadership() == leadership;
        let state = latest.or_else(|| group.state_unless_held());
        let Some(state) = state.filter(|_| leads && !group.lacks_keys()) else {
            return now_ns + HEARTBEAT_NS;
        };
        let clocks = FeedClocks {
            now_ns,
            confirmed_ns: self.confirmed_ns,
            group_ms: group.time_ms(&state),
            are_trusted: group.tuning().lease_reads,
        };
        let next_ns = (self.feeds).turn((&state, &group.readers().leases), around, clocks);
        drop(state);
        self.feeds.work_unlocked();
        let is_idle = self.feeds.is_idle();
        if is_idle != was_idle {
            group.readers().set_feeder((!is_idle).then(thread::current));
        }
        if is_idle { u64::MAX } else { next_ns }
    }

    /// Takes the answer of the last barrier, and begins the next.
    fn ask_majority(&mut self, now_ns: u64) {
        if let Some((mailbox, began_ns)) = &self.barrier {
            let (context, mut answered) = (&mut Context::from_waker(Waker::noop()), Vec::new());
            if mailbox.poll_take(context, &mut answered).is_pending() {
                return;
            }
            if answered
                .iter()
                .all(|it| it.outcome.replies.starts_with(b":"))
            {
                self.confirmed_ns = self.confirmed_ns.max(*began_ns);
            }
            self.barrier = None;
        }
        if now_ns >= self.confirmed_ns + HEARTBEAT_NS / 2 {
            rare::mark("reader-fed-without-leader-lease");
            let mailbox = Arc::<Mailbox>::default();
            (self.group).submit(&mut vec![barrier(self.group.id(), mailbox.clone())]);
            self.barrier = Some((mailbox, now_ns));
        }
    }
}

/// A linearizable read that costs nothing, and replies with a number.
fn barrier(group: GroupId, mailbox: Arc<Mailbox>) -> Box<Proposal> {
    let request = RequestBuf::of([&b"_WAITS"[..], b"0", b"0", b"0"]);
    let mut proposal = Proposal::new(mailbox, 0);
    proposal.request.target = group.into();
    proposal.request.set_request(request.get(0));
    proposal.request.items.push(Item::Command {
        request: 0,
        database: 0,
        command: commands::lookup_logged(request.get(0)).expect("the command exists"),
    });
    proposal
}
