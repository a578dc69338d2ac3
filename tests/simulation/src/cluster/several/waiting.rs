//! Clients that wait for keys.
//!
//! Each wait is a [`BlockedRequest`], driven as by a connection: its requests go to their groups
//! and are followed if they are not served, and between them it reacts to its wake-up, to its
//! time-out, and to another client that unblocks it. Some clients disconnect while they wait; their
//! waiters are cancelled in the same way as by a node's threads (`abandoned_waiters`).
//!
//! Everything that clients know is recorded in the
//! [`ElementHistory`](super::queues::ElementHistory), which checks it.

use bailiwick_cluster::routing::blocked_request::{
    self, ASK_AGAIN, BlockedRequest, BlockingContext, WaitStep,
};
use bailiwick_cluster::routing::internal_request;
use bailiwick_cluster::routing::retry_policy::{Next, RetryPolicy};
use bailiwick_frame::{ArgRange, Args, Protocol};
use bailiwick_group::proposal::Proposal;
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands;
use bailiwick_state_machine::waiters::WaiterId;

use super::clients::group_of;
use super::elements::BlockingRequest;
use super::queues::Taken;
use super::{ClusterEvent, ClusterServices, World};
use crate::cluster::MS;
use crate::cluster::node::Process;
use crate::cluster::replica::REQUEST_TIMEOUT_NS;
use crate::cluster::requests::{self, Answer};

/// Tickets of waits consist of a number for each, with the client in the low bits.
const CLIENTS: usize = 64;
/// A client's wait.
pub(super) struct Wait {
    blocked_request: BlockedRequest,
    number: u64,
    /// Number of its take in the book.
    take: usize,
    reads: bool,
    /// True if it reads a stream from the first entry on.
    reads_all: bool,
    deadline: Option<u64>,
    /// The end of its wait for its node's log, once that has begun.
    log_deadline: Option<u64>,
    /// Set if `CLIENT UNBLOCK` has ended it: true with an error, false without.
    ordered: Option<bool>,
    /// True if the client has disconnected.
    is_gone: bool,
    /// The time of its next check while it awaits something, and the interval of these checks.
    awaits: Option<(u64, u64)>,
    /// True if its last request goes to wherever its keys are.
    is_keyed: bool,
    /// The policy for following the keys from group to group, and the deadline.
    retry_policy: Option<(RetryPolicy, u64)>,
    /// The proposal, while it waits to be submitted again.
    rests: Option<Box<Proposal>>,
}

impl BlockingContext for Process<ClusterServices> {
    fn owner_of(&self, key: &[u8]) -> GroupId {
        group_of(self.routes().as_ref(), &String::from_utf8_lossy(key))
    }

    fn waits_in(&self, group: GroupId, id: WaiterId) -> bool {
        let group_replica = self.group_replicas.get(&group);
        group_replica
            .is_some_and(|group_replica| group_replica.shared.state().waiters.get(id).is_some())
    }

    fn takes_part(&self, group: GroupId) -> bool {
        let group_replica = self.group_replicas.get(&group);
        group_replica.is_some_and(|group_replica| group_replica.shared.standing().takes_part())
    }
}

impl World {
    /// Unblocks a client that waits on the same node.
    pub(super) fn unblock_somebody(&mut self, client: usize) {
        let node = self.clients[client].node;
        let with_error = self.rng.bool();
        let others = self.clients.iter_mut().enumerate();
        let mut waiting = others.filter(|(_, other)| other.node == node && other.wait.is_some());
        if let Some((other, waiting)) = waiting.next()
            && let Some(wait) = &mut waiting.wait
        {
            wait.ordered.get_or_insert(with_error);
            let number = wait.number;
            self.look_around_soon(other, number);
        }
    }

    pub(super) fn begin_to_wait(&mut self, client: usize, request: BlockingRequest) {
        let node = self.clients[client].node;
        let Some(process) = &self.nodes[&node].running else {
            return;
        };
        let Some(wakeup) = process.services.wakeups.register(0) else {
            return;
        };
        let (mut bytes, mut ranges) = (Vec::new(), Vec::new());
        for word in &request.words {
            let start = bytes.len() as u32;
            bytes.extend_from_slice(word);
            let end = bytes.len() as u32;
            ranges.push(ArgRange { start, end });
        }
        let args = Args::new(&bytes, &ranges);
        let command = commands::lookup(args).expect("clients use commands that exist");
        let key = request.keys[0].as_bytes();
        let mut blocked_request =
            BlockedRequest::new(wakeup, Protocol::Resp2, command, (args, key));
        let step = blocked_request.begin(false, process);
        self.counts.waits += 1;
        let take = self
            .case
            .book
            .begin_take(client, request.keys, request.moves_to, self.now);
        let timeout_ns = request.timeout_ms * MS;
        let reads = request.words[0] == b"XREAD";
        self.clients[client].wait = Some(Box::new(Wait {
            blocked_request,
            number: self.counts.waits,
            take,
            reads,
            reads_all: reads && request.words.last().is_some_and(|word| word == b"0"),
            deadline: (timeout_ns > 0).then(|| self.now + timeout_ns),
            log_deadline: None,
            ordered: None,
            is_gone: false,
            awaits: None,
            is_keyed: true,
            retry_policy: None,
            rests: None,
        }));
        self.go_on_waiting(client, step);
    }

    /// Does the next step of a wait.
    fn go_on_waiting(&mut self, client: usize, step: WaitStep) {
        let node = self.clients[client].node;
        let Some(process) = &self.nodes[&node].running else {
            return;
        };
        let Some(wait) = &mut self.clients[client].wait else {
            return;
        };
        if wait.blocked_request.has_arrived() {
            self.case.book.note_waits(wait.take, self.now);
        }
        // After a request with an unknown outcome, the pause is short.
        let is_blocked = matches!(step, WaitStep::Await { look_after } if look_after > ASK_AGAIN);
        let waiter = is_blocked.then(|| wait.blocked_request.wakeup().id());
        self.case.book.set_blocked(wait.take, waiter);
        match step {
            WaitStep::Ask { words, group } => {
                wait.is_keyed = group.is_none();
                wait.retry_policy = None;
                wait.awaits = None;
                let group = group.unwrap_or_else(|| process.owner_of(wait.blocked_request.key()));
                let ticket = wait.number as usize * CLIENTS + client;
                let words: Vec<&[u8]> = words.get(0).iter().collect();
                if self.is_told {
                    let shown = words.iter().map(|word| word.escape_ascii().to_string());
                    let shown = shown.collect::<Vec<_>>().join(" ");
                    println!("{:>7.1} ms: {group:?} is asked: {shown}", now_ms(self.now));
                }
                let mail = process.services.mail.waits.clone();
                let proposal = internal_request::proposal(group, &words, mail, ticket);
                self.submit(node, proposal.expect("the command exists"));
            }
            WaitStep::Await { look_after } => {
                let look_ns = look_after.as_nanos() as u64;
                wait.awaits = Some((self.now + look_ns, look_ns));
                let number = wait.number;
                let deadline = wait.deadline;
                let event = ClusterEvent::Wait { client, number };
                self.agenda.own_at(self.now + look_ns, event);
                if let Some(deadline) = deadline {
                    self.agenda.own_at(deadline.max(self.now), event);
                }
                self.look_around_soon(client, number);
            }
            WaitStep::AwaitLog => {
                wait.log_deadline = wait.log_deadline.or(Some(self.now + REQUEST_TIMEOUT_NS));
                wait.deadline = wait.log_deadline;
                let look_after = ASK_AGAIN;
                self.go_on_waiting(client, WaitStep::Await { look_after });
            }
            WaitStep::Reply(reply) => self.end_waiting(client, &reply),
            WaitStep::Close => self.fail(format!("client {client} is disconnected while it waits")),
        }
    }

    fn look_around_soon(&mut self, client: usize, number: u64) {
        let at = self.now + self.rng.u64(..MS / 5);
        self.agenda
            .own_at(at, ClusterEvent::Wait { client, number });
    }

    /// Lets a client's wait check its state, if it still awaits something.
    pub(super) fn look_around(&mut self, client: usize, number: u64) {
        let node = self.clients[client].node;
        if !self.is_awake(node) {
            return;
        }
        let now = self.now;
        let Some(process) = &self.nodes[&node].running else {
            return;
        };
        let wait = self.clients[client].wait.as_mut();
        let Some(wait) = wait.filter(|wait| wait.number == number) else {
            return;
        };
        if let Some(proposal) = wait.rests.take() {
            return self.submit(node, proposal);
        }
        let Some((look_at, look_ns)) = wait.awaits else {
            return;
        };
        let event = if let Some(call) = wait.blocked_request.wakeup().take() {
            blocked_request::WaitEvent::Woken(call)
        } else if let Some(with_error) = wait.ordered.take() {
            blocked_request::WaitEvent::Ordered { with_error }
        } else if wait.deadline.is_some_and(|deadline| deadline <= now) {
            blocked_request::WaitEvent::TimeOut
        } else if wait.is_gone {
            self.counts.walked_away += 1;
            if let Some(wait) = self.clients[client].wait.take() {
                self.leave_behind(client, &wait);
            }
            return;
        } else if look_at > now {
            return;
        } else if wait.blocked_request.is_looked_after(process) {
            wait.awaits = Some((now + look_ns, look_ns));
            return self
                .agenda
                .own_at(now + look_ns, ClusterEvent::Wait { client, number });
        } else {
            blocked_request::WaitEvent::Look
        };
        if matches!(
            event,
            blocked_request::WaitEvent::Ordered { .. } | blocked_request::WaitEvent::TimeOut
        ) {
            self.case.book.note_leaves(wait.take, now);
        }
        if self.is_told {
            println!(
                "to {:?} happens {event:?}",
                wait.blocked_request.wakeup().id()
            );
        }
        wait.awaits = None;
        let step = wait.blocked_request.happened(event, process);
        self.go_on_waiting(client, step);
    }

    /// Wakes the waiting clients of a node that has resumed.
    pub(super) fn wake_waiting(&mut self, node: u64) {
        for client in 0..self.clients.len() {
            let client_node = self.clients[client].node;
            let wait = self.clients[client].wait.as_ref();
            let wait = wait.filter(|_| client_node == node);
            if let Some(number) = wait.map(|wait| wait.number) {
                self.look_around_soon(client, number);
            }
        }
    }

    /// Handles the wake-ups that a node's clients have received.
    pub(super) fn listen_for_wakeups(&mut self, node: u64) {
        for client in 0..self.clients.len() {
            let client_node = self.clients[client].node;
            let wait = self.clients[client].wait.as_ref();
            let wait = wait.filter(|wait| client_node == node && wait.awaits.is_some());
            if let Some(number) = wait.map(|wait| wait.number) {
                self.look_around_soon(client, number);
            }
        }
    }

    /// Handles a group's answer to a request of a wait.
    pub(super) fn take_answer_of_wait(&mut self, mut proposal: Box<Proposal>) {
        let (number, client) = (
            (proposal.ticket / CLIENTS) as u64,
            proposal.ticket % CLIENTS,
        );
        let now = self.now;
        let node = self.clients[client].node;
        let process = self.nodes[&node].running.as_ref();
        let wait = self.clients[client].wait.as_mut();
        let wait = wait.filter(|wait| wait.number == number);
        let (Some(process), Some(wait)) = (process, wait) else {
            return;
        };
        if let Some(unserved) = proposal.outcome.unserved.pop().filter(|_| wait.is_keyed) {
            self.counts.not_served += 1;
            let (retry_policy, deadline) = wait
                .retry_policy
                .get_or_insert_with(|| (RetryPolicy::new(&proposal), now + REQUEST_TIMEOUT_NS));
            let next = process.retry(retry_policy, &proposal, &unserved.not_served);
            if let Next::Ask { target, pause } = next
                && now < *deadline
            {
                proposal.request.target = target;
                proposal.outcome.ask_again();
                wait.rests = Some(proposal);
                let at = now + pause.as_nanos() as u64 + self.rng.u64(..MS / 5);
                return self
                    .agenda
                    .own_at(at, ClusterEvent::Wait { client, number });
            }
        }
        if self.is_told {
            let reply = proposal.outcome.replies.escape_ascii();
            let id = wait.blocked_request.wakeup().id();
            println!("{id:?} hears from {}: {reply}", proposal.request.group());
        }
        if proposal.outcome.replies[..] == *b"+GONE\r\n" || wait.blocked_request.asks() > 1 {
            self.case.book.note_dismissed(wait.take);
        }
        let had_arrived = wait.blocked_request.has_arrived();
        let step = wait.blocked_request.answered(
            proposal.request.group(),
            &proposal.outcome.replies,
            process,
        );
        if !had_arrived && wait.blocked_request.has_arrived() && !wait.reads {
            let (take, deadline) = (wait.take, wait.deadline);
            self.lay_ambush(take, node, proposal.request.group(), deadline);
        }
        self.go_on_waiting(client, step);
    }

    fn end_waiting(&mut self, client: usize, reply: &[u8]) {
        let Some(wait) = self.clients[client].wait.take() else {
            return;
        };
        self.leave_behind(client, &wait);
        let asked = (wait.blocked_request.asks(), wait.blocked_request.group());
        if asked.0 > 1 {
            self.counts.asked_anew += 1;
        }
        let is_null_of_all = wait.reads_all && reply == b"*-1\r\n";
        match self.outcome_of_wait(&wait, reply) {
            Ok(taken) => {
                if wait.reads && matches!(taken, Taken::Element(..)) || is_null_of_all {
                    let first = match taken {
                        Taken::Element(_, first) => Some(first),
                        Taken::Nothing | Taken::Unknown => None,
                    };
                    self.case
                        .book
                        .note_reading(wait.take, first, wait.reads_all);
                    return self
                        .case
                        .book
                        .end_take(wait.take, Taken::Nothing, asked, self.now);
                }
                self.case.book.end_take(wait.take, taken, asked, self.now);
            }
            Err(text) => self.fail(format!("client {client} waits: {text}")),
        }
    }

    fn outcome_of_wait(&mut self, wait: &Wait, reply: &[u8]) -> Result<Taken, String> {
        let answers = requests::answers(reply)?;
        let keys = self.case.book.keys_of(wait.take);
        let taken = match &answers[..] {
            [Answer::Nil] => Taken::Nothing,
            [Answer::Error(text)] => match text.split(' ').next() {
                Some("UNBLOCKED" | "CLUSTERDOWN" | "MISCONF" | "TRYAGAIN" | "STRAY") => {
                    Taken::Nothing
                }
                Some("UNCERTAIN") => Taken::Unknown,
                _ => return Err(text.clone()),
            },
            [Answer::Bytes(element)] => Taken::Element(keys[0].clone(), element.clone()),
            [Answer::Array(parts)] => match &parts[..] {
                [Answer::Bytes(key), Answer::Bytes(element), ..] => {
                    let key = String::from_utf8_lossy(key).into_owned();
                    Taken::Element(key, element.clone())
                }
                [Answer::Array(stream)] if wait.reads => {
                    let first = first_of_stream(stream).ok_or("an odd stream")?;
                    Taken::Element(keys[0].clone(), first)
                }
                _ => return Err(format!("it is answered with {parts:?}")),
            },
            other => return Err(format!("it is answered with {other:?}")),
        };
        if matches!(taken, Taken::Element(..)) {
            self.counts.served += 1;
        }
        Ok(taken)
    }

    /// Disconnects a client, which its node notices when it awaits nothing else.
    pub(super) fn walk_away(&mut self, client: usize) {
        if let Some(wait) = &mut self.clients[client].wait {
            wait.is_gone = true;
            let number = wait.number;
            self.look_around_soon(client, number);
        }
    }

    fn leave_behind(&mut self, client: usize, wait: &Wait) {
        if let Some(abandoned_waiter) = wait.blocked_request.left_behind() {
            self.add_abandoned_waiter(self.clients[client].node, abandoned_waiter, 0);
        }
    }
}

impl Wait {
    /// Whether the wait ends by itself.
    pub(super) fn has_deadline(&self) -> bool {
        self.deadline.is_some()
    }

    /// A description of the wait, for display.
    pub(super) fn describe(&self) -> String {
        let id = self.blocked_request.wakeup().id();
        let key = self.blocked_request.key().escape_ascii();
        format!(
            "{id:?} for {key} at {}, asked {} times, awaits {:?}",
            self.blocked_request.group(),
            self.blocked_request.asks(),
            self.awaits
        )
    }
}

/// The value of the first entry of the only stream.
fn first_of_stream(stream: &[Answer]) -> Option<Vec<u8>> {
    let [_, Answer::Array(entries)] = stream else {
        return None;
    };
    let Some(Answer::Array(entry)) = entries.first() else {
        return None;
    };
    let [_, Answer::Array(fields)] = &entry[..] else {
        return None;
    };
    match &fields[..] {
        [_, Answer::Bytes(value)] => Some(value.clone()),
        _ => None,
    }
}

fn now_ms(now: u64) -> f64 {
    now as f64 / MS as f64
}
