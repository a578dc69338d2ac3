//! [`OverlayWorker`]: hands messages, requests and time to the parts of the overlay.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};

use bailiwick_directory::cluster_file::Cluster;
use bailiwick_directory::directory::flood::FloodMode;
use bailiwick_directory::directory::membership::{Bulletins, MembersSnapshot, NodeFacts};
use bailiwick_directory::directory::record::{DirectoryMember, SignedRecord};
use bailiwick_directory::directory::{Directory, Scope};
use bailiwick_group::group::{DirectoryMode, Host};
use bailiwick_group::service::Service;
use bailiwick_replication::link::{Frame, Hello};
use bailiwick_replication::{GroupId, NodeId};
use bailiwick_ring::{Event, Id, Message};
use bailiwick_runtime::rare;
use parking_lot::Mutex;

use super::coverage::{ListingCoverage, RecordHolders};
use super::members::MemberSync;
use super::note::{Note, decode_records};
use super::records::RecordSync;
use super::resolver::Resolver;
use super::transport::Transport;
use super::{Overlay, OverlayRequest};

/// Time between two rounds of repairs.
const ROUND_MS: u64 = 1000;
/// Interval at which a full directory asks all holders for their records, if others are partial:
/// it may have no neighbour to compare with.
const COMPLETE_MS: u64 = 60_000;
/// Time between two searches for silent groups while no link changes.
const SILENCE_MS: u64 = 200;

/// A listing whose caller waits for the echo.
struct PendingListing {
    head: Vec<u8>,
    caller: mpsc::Sender<ListingCoverage>,
}

/// The state of the ring's thread.
pub(crate) struct OverlayWorker {
    overlay: Arc<Overlay>,
    host: Arc<Host>,
    /// The nodes as `members` knows them.
    cluster: Option<Arc<Cluster>>,
    holders: RecordHolders,
    directory: Arc<Directory>,
    net: Transport,
    members: MemberSync,
    records: RecordSync,
    resolver: Resolver,
    /// The groups of which this node is a member.
    groups: Vec<GroupId>,
    /// Those of them that it leads.
    led: Vec<GroupId>,
    /// Callers, by the number of their look-up or echo.
    traces: BTreeMap<u64, mpsc::Sender<Vec<NodeId>>>,
    tellers: BTreeMap<u64, mpsc::Sender<()>>,
    listings: BTreeMap<u64, PendingListing>,
    finds_silent_at_ms: u64,
    next_round_ms: u64,
    completes_at_ms: u64,
}

impl OverlayWorker {
    pub(crate) fn new(
        overlay: &Arc<Overlay>,
        host: &Arc<Host>,
        (directory, bulletins): (&Arc<Directory>, Arc<Mutex<Bulletins>>),
        now_ms: u64,
    ) -> Self {
        let mut worker = Self {
            overlay: overlay.clone(),
            host: host.clone(),
            cluster: None,
            holders: RecordHolders::default(),
            directory: directory.clone(),
            net: Transport::new(host, now_ms),
            members: MemberSync::new(overlay.clone(), bulletins),
            records: RecordSync::new(directory.clone()),
            resolver: Resolver::new(directory.clone()),
            groups: Vec::new(),
            led: Vec::new(),
            traces: BTreeMap::new(),
            tellers: BTreeMap::new(),
            listings: BTreeMap::new(),
            finds_silent_at_ms: 0,
            next_round_ms: now_ms,
            completes_at_ms: now_ms,
        };
        worker.tick(now_ms);
        worker
    }

    /// Begins a turn.
    pub(crate) fn tick(&mut self, now_ms: u64) {
        self.net.tick(now_ms);
        let cluster = self.host.cluster();
        if !self
            .cluster
            .as_ref()
            .is_some_and(|it| Arc::ptr_eq(it, &cluster))
        {
            self.members
                .set_nodes(cluster.nodes.iter().map(|it| it.id).collect());
            self.holders = RecordHolders::new(cluster.nodes.iter().map(|it| Id(it.id.0)));
            self.cluster = Some(cluster);
        }
        let is_partial = self.host.config().ring.directory == DirectoryMode::Partial
            && !self.net.has_outdated_peer();
        self.overlay.is_partial.store(is_partial, Ordering::Relaxed);
        if now_ms >= self.next_round_ms {
            self.next_round_ms = now_ms + ROUND_MS;
            self.round();
        }
    }

    /// What the flood has to leave to the ring.
    pub(crate) fn flood_mode(&self) -> FloodMode {
        let needs_ring = !self.net.links.is_mesh() || self.members.has_partial_nodes();
        FloodMode {
            broadcasts: needs_ring && !self.net.has_outdated_peer(),
            is_partial: self.overlay.is_partial(),
        }
    }

    pub(crate) fn link_up(&mut self, hello: &Hello) {
        self.net.link_up(hello);
        self.finds_silent_at_ms = 0;
        self.members.offer_digest(hello.node, &self.net);
        if self.overlay.is_partial() {
            self.records.compare(hello.node, Scope::Common, &self.net);
        }
    }

    pub(crate) fn link_down(&mut self, node: NodeId) {
        self.net.link_down(node);
        self.finds_silent_at_ms = 0;
    }

    /// Handles a frame of either service. One that cannot be decoded counts as lost.
    pub(crate) fn receive(&mut self, from: NodeId, frame: &Frame) {
        if frame.configuration != Service::Ring.id() {
            self.take_from_neighbour(from, &frame.payload);
        } else if let Some(message) = Message::decode(&frame.payload) {
            self.net.ring.receive(Id(from.0), message);
        }
    }

    pub(crate) fn set_facts(&mut self, facts: &NodeFacts) {
        self.groups = facts.group_replicas.iter().map(|it| it.group).collect();
        let led = facts
            .group_replicas
            .iter()
            .filter(|it| it.leads_since.is_some());
        self.led = led.map(|it| it.group).collect();
        self.members.set_facts(facts, &self.net);
    }

    /// Updates [`Overlay::silent_groups`].
    pub(crate) fn find_silent_groups(&mut self, heard: &MembersSnapshot) {
        if !self.overlay.is_partial() || self.net.now_ms < self.finds_silent_at_ms {
            return;
        }
        self.finds_silent_at_ms = self.net.now_ms + SILENCE_MS;
        let me = self.host.me().node;
        let answers = |node| node == me || heard.is_alive(node) && self.host.linked(node).is_some();
        let view = self.directory.snapshot();
        let silent = heard.silent_groups(&view, |it| self.led.contains(&it), answers);
        self.overlay.silent_groups.store(Arc::new(silent));
    }

    /// Ends a turn, in which this node has published these records.
    pub(crate) fn finish(&mut self, published: &[SignedRecord]) {
        self.records.broadcast(published, &mut self.net);
        let requests = std::mem::take(&mut *self.overlay.requests.lock());
        requests.into_iter().for_each(|request| self.begin(request));
        self.members.announce(&mut self.net);
        loop {
            // A broadcast is passed on before it is handled here, which may take time.
            self.net.flush();
            let events = self.net.ring.take_events();
            if events.is_empty() {
                break;
            }
            rare::delay("ring-events-taken");
            events.into_iter().for_each(|event| self.handle(event));
        }
        let mut shown = self.overlay.table.lock();
        if *shown != *self.net.ring.table() {
            shown.clone_from(self.net.ring.table());
        }
    }

    fn round(&mut self) {
        let net = &mut self.net;

        self.members.watch_gap(net);
        if let Some(node) = fastrand::choice(net.linked()) {
            self.members.offer_digest(node, net);
        }
        if self.members.has_partial_nodes() {
            let cache = self.overlay.is_partial().then_some(&self.resolver);
            self.records.round(&self.groups, cache, net);
            if cache.is_none() && net.now_ms >= self.completes_at_ms {
                self.completes_at_ms = net.now_ms + COMPLETE_MS;
                net.ring.gather(&Note::List(Vec::new()).encode());
            }
        }
    }

    fn begin(&mut self, request: OverlayRequest) {
        match request {
            OverlayRequest::Fetch(wanted, done) => self.resolver.fetch(wanted, done, &mut self.net),
            OverlayRequest::List(head, caller) => {
                let number = self.resolver.list(head.clone(), &mut self.net);
                self.listings
                    .insert(number, PendingListing { head, caller });
            }
            OverlayRequest::Trace(key, path) => {
                self.traces
                    .insert(self.net.ring.look_up(key, Vec::new()), path);
            }
            OverlayRequest::TellAll(service, message, done) => {
                let note = Note::Service(service as u64, message).encode();
                self.tellers.insert(self.net.ring.gather(&note), done);
            }
        }
    }

    /// Handles an event. A caller that is answered may have stopped waiting.
    fn handle(&mut self, event: Event) {
        let me = self.host.me().node;
        match event {
            Event::Asked(lookup) => {
                let answer = self.answer(NodeId(lookup.path[0].0), &lookup.payload);
                self.net.ring.reply(lookup, answer);
            }
            Event::Heard {
                origin,
                echo,
                payload,
            } => {
                let answer = self.answer(NodeId(origin.0), &payload);
                echo.inspect(|echo| self.net.ring.answer(*echo, &answer));
            }
            Event::Found(lookup) => {
                self.records.take(me, decode_records(&lookup.payload));
                let reached = lookup.path.last().map(|id| id.position());
                match self.holders.of(lookup.key).any(|it| Some(it) == reached) {
                    true => self.resolver.finish(lookup.number),
                    false => self.resolver.search(lookup.number, &mut self.net),
                }
                if let Some(caller) = self.traces.remove(&lookup.number) {
                    let _ = caller.send(lookup.path.iter().map(|id| NodeId(id.0)).collect());
                }
            }
            Event::NotFound(number) => {
                self.resolver.finish(number);
                self.traces.remove(&number);
            }
            Event::Gathered {
                number,
                is_complete,
                answers,
            } => {
                self.records.take(me, decode_records(&answers));
                self.resolver.finish(number);
                if let Some(PendingListing { head, caller }) = self.listings.remove(&number) {
                    let mut all = decode_records(&answers);
                    all.extend(decode_records(&self.answer_list(&head)));
                    let _ =
                        caller.send(self.holders.judge(&self.directory, &head, all, is_complete));
                }
                self.members.gathered(number, is_complete);
                if !is_complete {
                    self.completes_at_ms = 0;
                }
                if let Some(caller) = self.tellers.remove(&number).filter(|_| is_complete) {
                    let _ = caller.send(());
                }
            }
            Event::Failed(Id(peer)) => tracing::debug!(peer, "no answer on the ring"),
        }
    }

    /// Handles the note of a look-up or broadcast.
    fn answer(&mut self, origin: NodeId, payload: &[u8]) -> Vec<u8> {
        match Note::decode(payload) {
            Ok(Note::Bulletins(news)) => drop(self.members.learn(&news, &self.net)),
            Ok(Note::Records(records)) => self.records.take(origin, records),
            Ok(Note::Find(prefix, records)) => {
                self.records.take(origin, records);
                return self.records.answer_find(prefix);
            }
            Ok(Note::List(head)) => return self.answer_list(&head),
            Ok(Note::Service(number, message)) => {
                let service = self
                    .overlay
                    .services
                    .iter()
                    .find(|(it, _)| *it as u64 == number);
                service.inspect(|(_, service)| service.heard(origin, &message));
            }
            _ => {}
        }
        Vec::new()
    }

    fn answer_list(&self, head: &[u8]) -> Vec<u8> {
        let me = DirectoryMember {
            node: self.host.me().node,
            disk: self.host.me().disk,
        };
        self.records.answer_list(head, me, &self.led, &self.net)
    }

    fn take_from_neighbour(&mut self, from: NodeId, payload: &[u8]) {
        let net = &self.net;
        match Note::decode(payload) {
            Ok(Note::Digest(digest)) => self.members.take_digest(from, digest, net),
            Ok(Note::Editions(theirs)) => self.members.send_newer(from, theirs, net),
            Ok(Note::Bulletins(news)) => {
                // A broadcast is missed by a whole stretch of the ring.
                let has_missed = self.members.learn(&news, net);
                if let Some(next) = net.neighbours().first().filter(|_| has_missed) {
                    self.members.offer_digest(*next, net);
                }
            }
            Ok(Note::Compare(scope, digest, lengths)) => {
                self.records
                    .answer_compare(from, (scope, digest), &lengths, net)
            }
            Ok(Note::Records(records)) => self.records.take(from, records),
            _ => {}
        }
    }
}
