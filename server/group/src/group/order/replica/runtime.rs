//! The thread of a replica: it does the I/O for a [`Member`].
//!
//! In each turn it takes the new input, lets the member act, sends the messages that may leave at
//! once, applies and answers, and then writes and syncs, while the other nodes work on what was
//! sent. Input that arrives meanwhile shares the next turn.
//!
//! If the disk is full, or anything else keeps the log from taking writes for now, the write is
//! tried again and the member is told. If the log has failed, the process stops.
//!
//! The thread holds the lock of the runtime except while it writes. If a write is stalled (`stall`),
//! a second thread takes the lock and the turns, without writing, until the first is back.
//! A quiet group gives its thread up, and so does any while threads are short (`scheduler`).

mod rounds;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use bailiwick_replication::consensus::{Contradiction, LogWrite, Meta, Outgoing};
use bailiwick_replication::link::{Frame, Links};
use bailiwick_replication::steady_clock::ClockReadings;
use bailiwick_replication::{GroupId, LogIndex, NodeId, Wal, WalError};
use bailiwick_runtime::rare;
use bailiwick_state_machine::state::Durability;
use parking_lot::MutexGuard;

use super::delayed_trims::DelayedTrims;
use super::inbox::{Event, Inbox};
use super::joint::RoundShare;
use super::pace::Pace;
use crate::group::checkpoint::checkpointer::Checkpoints;
use crate::group::checkpoint::trimming::TrimUrgency;
use crate::group::clock::boot_ns;
use crate::group::disk::space::RoomWait;
use crate::group::disk::stall;
use crate::group::order::member::{Member, Rest};
use crate::group::shared::Shared;
use crate::group::tuning::Fsync;
use crate::group::write::refusal::hindrance;
use crate::group::write::traces::WriteTraces;
use crate::group::{Host, restart_process, stop_process};
use crate::proposal::{Proposal, deliver};

/// Delay before a write that found no room is tried again.
const RETRY_NS: u64 = 50_000_000;
/// Interval for reviewing the links of the member, in nanoseconds.
const REVIEW_LINKS_NS: u64 = 100_000_000;
/// Maximum time between turns in a large cluster, for a node that has nothing to do with the group.
const BYSTANDER_TICK: Duration = Duration::from_secs(1);

/// A write is stalled after this many election periods, by which time the others take a silent
/// member for dead.
const STALL_PERIODS: u64 = 4;

/// Shorter waits are not worth giving up the thread, unless another replica needs it.
pub(super) const SHORT_WAIT: Duration = Duration::from_millis(5);

/// Why a replica gives up its thread.
pub(super) enum Leave {
    /// Its group is quiet.
    Rest(Rest),
    /// Threads are short. It needs a turn after this time, or when there is input.
    Share(Duration),
    /// Its inbox is closed; work in progress is not finished.
    End,
}

/// The state of a replica's thread.
pub(crate) struct Runtime {
    id: GroupId,
    pub(crate) member: Member,
    inbox: Arc<Inbox>,
    host: Arc<Host>,
    links: Links,
    wal: Arc<Wal>,
    shared: Arc<Shared>,
    checkpoints: Arc<Checkpoints>,
    /// Maximum time between turns, in nanoseconds.
    tick_ns: u64,
    sessions: BTreeMap<NodeId, u64>,
    reviews_links_at: u64,
    reads_allowances_at: u64,
    /// A write that found no room, and the time of the next attempt.
    stuck: Option<(LogWrite, u64)>,
    /// The round that comes after this turn.
    round: Option<RoundShare>,
    room_wait: RoomWait,
    /// Index up to which the log is to be trimmed, and up to which that has been written.
    covered: LogIndex,
    trimmed: LogIndex,
    delayed_trims: DelayedTrims,
    request_timeout: Duration,
    /// Time after which a write is stalled.
    pub(super) patience: Duration,
    /// Senders to notify when nothing is left to be written.
    unsynced: Vec<Sender<()>>,
    pace: Pace,
    traces: WriteTraces,
    /// Called once, when the state can serve clients, or other members do so.
    pub(crate) on_ready: Option<Box<dyn FnOnce() + Send>>,
}

impl Runtime {
    pub(crate) fn new(
        (id, tick_ns): (GroupId, u64),
        member: Member,
        (inbox, host): (Arc<Inbox>, &Arc<Host>),
        wal: Arc<Wal>,
        (shared, checkpoints): (Arc<Shared>, Arc<Checkpoints>),
    ) -> Self {
        let (timing, request_timeout) = (host.config.timing, host.config.request_timeout);
        let periods = Duration::from_nanos(STALL_PERIODS * timing.election_ticks * tick_ns);
        Self {
            id,
            room_wait: RoomWait::None,
            covered: LogIndex::ZERO,
            trimmed: member.replica().trimmed(),
            delayed_trims: DelayedTrims::default(),
            request_timeout,
            patience: periods.min(request_timeout / 2),
            member,
            inbox,
            host: host.clone(),
            links: host.links.clone(),
            traces: WriteTraces::new(host.clone(), shared.clone()),
            wal,
            shared,
            checkpoints,
            tick_ns,
            sessions: BTreeMap::new(),
            reviews_links_at: 0,
            reads_allowances_at: 0,
            stuck: None,
            round: None,
            unsynced: Vec::new(),
            pace: Pace::default(),
            on_ready: None,
        }
    }

    /// Takes turns until it gives up the thread.
    pub(super) fn take_turns(this: &mut MutexGuard<'_, Self>) -> Leave {
        let (shared, wal, inbox) = (this.shared.clone(), this.wal.clone(), this.inbox.clone());
        let (mut proposals, mut events) = (Vec::new(), Vec::new());
        let mut wait = (Duration::ZERO, 1);
        while !inbox.take(&mut proposals, &mut events, wait) {
            let began = Instant::now();
            let write = this.turn(&mut proposals, &mut events);
            let write = write.or_else(|| this.take_stuck());
            let mut is_active = write.is_some_and(|write| Self::write(this, &shared, &wal, write));
            if let Some(share) = this.round.take() {
                Self::run_round(this, &shared, &wal, share);
                is_active = true;
            }
            if this.stuck.is_none()
                && !this.unsynced.is_empty()
                && !this.member.replica().has_unwritten()
            {
                for waiting in this.unsynced.drain(..) {
                    // The caller may have gone.
                    let _ = waiting.send(());
                }
            }
            match this.member.replica().fetching() {
                Some(there) => this.pace.rest(began.elapsed(), there),
                None => this.pace = Pace::default(),
            }
            if !is_active && let Some(rest) = this.member.rest(boot_ns()) {
                return Leave::Rest(rest);
            }
            // The write or round may have unblocked further work, so do not wait.
            wait = if is_active {
                (Duration::ZERO, 1)
            } else {
                this.wait()
            };
            let pool = &shared.hooks.threads.replicas;
            if pool.is_short() && (wait.0 >= SHORT_WAIT || pool.has_backlog()) {
                return Leave::Share(wait.0);
            }
        }
        Leave::End
    }

    /// Takes the turns of the thread whose write is stalled, as long as it is.
    pub(super) fn stand_in(&mut self) {
        stall::report(&self.shared.name(), || self.take_turns_without_writing());
    }

    fn take_turns_without_writing(&mut self) {
        let (mut proposals, mut events) = (Vec::new(), Vec::new());
        let mut wait = Duration::ZERO;
        self.member.set_stalled(true);
        while self.shared.stall.is_stalled() {
            if self.inbox.take(&mut proposals, &mut events, (wait, 1)) {
                return;
            }
            let write = self.turn(&mut proposals, &mut events);
            assert!(write.is_none(), "a second write while one is under way");
            wait = Duration::from_nanos(self.tick_ns);
        }
        self.member.set_stalled(false);
    }

    /// The maximum wait, and the number of proposals that ends it early.
    fn wait(&self) -> (Duration, usize) {
        if let Some((until, enough)) = self.member.lingers() {
            let left = until.saturating_sub(boot_ns()).max(1);
            return (Duration::from_nanos(left), enough);
        }
        if !self.links.is_mesh() && self.member.is_bystander() {
            return (BYSTANDER_TICK, 1);
        }
        let news = self.member.replica().holds_until();
        let left = news.map_or(self.tick_ns, |until| until.saturating_sub(boot_ns()));
        (Duration::from_nanos(left.clamp(1, self.tick_ns)), 1)
    }

    /// Runs one turn, up to the write that it returns.
    fn turn(
        &mut self,
        proposals: &mut Vec<Box<Proposal>>,
        events: &mut Vec<Event>,
    ) -> Option<LogWrite> {
        let readings = ClockReadings::now();
        let now = readings.boot_ns;
        let input_bytes = proposals.iter().map(|proposal| proposal.request.bytes());
        let input_bytes: usize = input_bytes.chain(events.iter().map(Event::bytes)).sum();
        let announcements = self.member.announce(input_bytes as u64, now);
        self.send(announcements);
        self.member
            .note_resumed(self.host.continuity().resumed_at(now));
        self.read_allowances(now);
        for event in events.drain(..) {
            self.handle(event, now);
        }
        if !proposals.is_empty() {
            self.member.submit(proposals, now);
        }
        if !self.member.is_write_stalled() {
            self.use_disk(now);
        }
        self.member.set_expects_round(self.round.is_some());
        self.member.advance(readings);
        self.review_links(now);
        let work = self.member.ready(now);
        self.trace(work.write.as_ref(), now);
        self.send(work.messages);
        self.apply();
        work.write
    }

    /// Does the part of a turn that would wait for a stalled disk.
    fn use_disk(&mut self, now: u64) {
        if let Some(record) = self.member.retirement(now) {
            self.retire(record);
        }
        if let Some(contradiction) = self.member.replica().contradiction() {
            self.begin_anew(contradiction);
        }
        if self.member.has_lost_keys() {
            tracing::error!(
                group = self.shared.name(),
                "this node has dropped its keys for a checkpoint that it cannot load; restarting \
                 to load them from its own disk"
            );
            restart_process();
        }
        if !self.delayed_trims.is_empty() {
            let received = self.received_by_recent_members(now);
            let backed_up_ns = *self.checkpoints.backed_up_ns.lock();
            let index = self.delayed_trims.take(now, received, backed_up_ns);
            self.covered = self.covered.max(index);
        }
        // A checkpoint may be ahead of what is written, so this can take several steps.
        if self.covered > self.trimmed {
            self.member.trim(self.covered);
        }
        self.look_for_room();
    }

    /// The last decided entry that all other members have whose clients may still be waiting.
    fn received_by_recent_members(&self, now: u64) -> LogIndex {
        let replica = self.member.replica();
        let members = replica.configuration().members;
        let reports = members.iter().filter_map(|it| replica.status_of(it.node));
        let recent = reports.filter(|(_, heard_at)| now < self.timeout_after(*heard_at));
        let least = recent.map(|(status, _)| status.decided).min();
        least.unwrap_or(LogIndex(u64::MAX))
    }

    fn timeout_after(&self, start_ns: u64) -> u64 {
        start_ns.saturating_add(u64::try_from(self.request_timeout.as_nanos()).unwrap_or(u64::MAX))
    }

    /// Deletes the group's data, unless a checkpoint is being written or the disk has no room for
    /// the record; then a later turn does it.
    fn retire(&mut self, record: Meta) {
        let checkpoints = self.checkpoints.clone();
        let Some(_no_checkpoint) = checkpoints.writing.try_lock() else {
            return;
        };
        match self.wal.begin_anew(self.id, &record.encode()) {
            Ok(()) => {}
            Err(error) if error.is_refusal() => return,
            Err(error) => stop_process(&error.to_string()),
        }
        (self.stuck, self.covered, self.trimmed) = (None, LogIndex::ZERO, LogIndex::ZERO);
        self.delayed_trims = DelayedTrims::default();
        self.member.retire(record);
        checkpoints.forget();
        checkpoints.request_purge();
    }

    /// The write that found no room, if it is time for the next attempt.
    fn take_stuck(&mut self) -> Option<LogWrite> {
        let stuck = self.stuck.take_if(|(_, retry_at)| boot_ns() >= *retry_at);
        stuck.map(|(write, _)| write)
    }

    /// Tells the member of congested links, early enough for a round of heartbeats that is under way.
    fn read_allowances(&mut self, now: u64) {
        if now >= self.reads_allowances_at {
            self.reads_allowances_at = now + self.tick_ns / 2;
            let mut allowance_of = |node| self.links.allowance(node).as_nanos() as u64;
            self.member.measure_allowances(&mut allowance_of);
        }
    }

    /// Reads the round trips of links, and asks for the links that the member needs.
    fn review_links(&mut self, now: u64) {
        if now < self.reviews_links_at {
            return;
        }
        self.reviews_links_at = now + REVIEW_LINKS_NS;
        let round_trip_to = |node| Some(self.links.sustained_round_trip(node)?.as_nanos() as u64);
        self.member.measure_round_trips(&round_trip_to);
        if !self.links.is_mesh() {
            for node in self.member.needed_nodes(now) {
                self.links.need(node);
            }
        }
    }

    /// Follows the traced proposals in what is about to be sent and written.
    fn trace(&mut self, write: Option<&LogWrite>, now: u64) {
        for notice in self.member.take_traced() {
            self.traces.begin(notice, None, now);
        }
        self.traces.tell_leader();
        if let Some(write) = write {
            self.traces.note_entries(&write.entries);
        }
    }

    fn handle(&mut self, event: Event, now: u64) {
        match event {
            Event::Up(node, hello) => {
                self.sessions.insert(node, hello.session);
                self.member.link_up(node, hello.disk, hello.level);
                self.member.note_incarnation(node, hello.incarnation);
            }
            Event::Down(node) => {
                self.sessions.remove(&node);
                self.member.link_down(node);
            }
            Event::Frames(from, frames) => {
                for frame in frames {
                    let received =
                        self.member
                            .receive(from, frame.configuration, &frame.payload, now);
                    if let Err(error) = received {
                        tracing::error!(
                            group = self.shared.name(),
                            peer = from.0,
                            error,
                            "malformed message; closing the link"
                        );
                        self.links.cut(from);
                        break;
                    }
                }
            }
            Event::Overrun(from) => {
                tracing::warn!(
                    group = self.shared.name(),
                    peer = from.0,
                    "this node did not keep up with what another node sent; closing the link"
                );
                self.links.cut(from);
            }
            Event::Covered(index, urgency) => {
                // The replica may have retired since, and removed that checkpoint.
                let newest = LogIndex(self.checkpoints.newest().load(Ordering::Acquire));
                let index = index.min(newest);
                match urgency {
                    TrimUrgency::Immediate => self.covered = self.covered.max(index),
                    TrimUrgency::Routine => {
                        self.delayed_trims.push(index, now, self.timeout_after(now))
                    }
                }
            }
            Event::KeepsFiles => self.checkpoints.request_for_others(),
            Event::Proxied(from, proposal) => {
                if let Err(error) = self.member.receive_proxied(from, proposal) {
                    tracing::error!(
                        group = self.shared.name(),
                        peer = from.0,
                        error,
                        "malformed message; closing the link"
                    );
                    self.links.cut(from);
                }
            }
            Event::Traced(from, notice) => self.traces.begin(notice, Some(from), now),
            Event::Call(call) => call(&mut self.member, now),
            // One that it replaces is cancelled for want of this vote.
            Event::Joint(share) => self.round = Some(share),
            Event::Synced(waiting) => self.unsynced.push(waiting),
            // Proposals that came before are passed on in this turn.
            Event::Abandoned => self.inbox.close(),
            Event::Look => {}
        }
    }

    fn send(&self, messages: Vec<Outgoing>) {
        if messages.is_empty() {
            return;
        }
        let frames = messages.into_iter().filter_map(|message| {
            let frame = Frame {
                class: message.class,
                group: self.id,
                configuration: message.configuration,
                payload: message.payload,
            };
            Some((*self.sessions.get(&message.to)?, message.to, frame))
        });
        // If one cannot be sent, its session has ended, which will be reported.
        self.links.send_directly(frames);
    }

    fn apply(&mut self) {
        let now = boot_ns();
        if let Err(error) = self.member.apply(now) {
            stop_process(&error.to_string());
        }
        self.traces.note_applied(now);
        deliver(self.member.take_answered());
        let passed_on = self.member.take_passed_on();
        if !passed_on.is_empty() {
            self.shared.pass_on(passed_on);
        }
        for (to, message) in self.member.take_proxied() {
            // A message that is lost with the link is asked for again.
            self.links.send(to, message.frame());
        }
        let garbage = self.member.take_garbage();
        if !garbage.is_empty() {
            self.checkpoints.release(garbage);
        }
        let is_ready = || {
            self.shared.state.read().keyspace.databases() > 0
                || self.member.replica().retired().is_some()
                || self.member.is_former_founder()
        };
        if self.on_ready.is_some() && is_ready() {
            self.on_ready.take().into_iter().for_each(|ready| ready());
        }
    }

    /// Whether a write is synced. What other members or groups rely on is, whatever `fsync` says.
    fn must_sync(&self, write: &LogWrite, is_lone: bool) -> bool {
        self.shared.tuning.load().fsync == Fsync::Always
            || write.is_binding
            || write
                .entries
                .iter()
                .any(|entry| match Durability::of(entry) {
                    Durability::Configured => false,
                    Durability::Ordered => !is_lone,
                    Durability::Synced => true,
                })
    }

    /// Writes to the log, without the lock; false if there was no room.
    fn write(this: &mut MutexGuard<'_, Self>, shared: &Shared, wal: &Wal, write: LogWrite) -> bool {
        let bytes: usize = write.entries.iter().map(|entry| entry.len()).sum();
        let host = this.host.clone();
        let is_lone = host.is_lone();
        let is_deferred = is_lone && this.member.is_deferrable(&write);
        if is_deferred {
            host.has_deferred.store(true, Ordering::Release);
        }
        let sync = !is_deferred && this.must_sync(&write, is_lone);
        // Other writes may change the manifest, which `write_log_with` does after its own sync.
        let shares_sync = is_lone && !write.is_binding && !write.entries.is_empty();
        // Trimming frees space, and is written with or behind these entries.
        let frees_room = this.member.replica().trimmed() > this.trimmed;
        let uses_reserve = frees_room || this.member.may_use_reserve();
        let (id, start_ns) = (this.id, this.traces.now());
        let written = MutexGuard::unlocked(this, || {
            if write.is_binding {
                // Holds up a step of an election, a handover or a change of members.
                rare::delay("election-record-unwritten");
            }
            shared.stall.during(bytes, || {
                wal.write_log_with(id, &write, sync && !shares_sync, uses_reserve)?;
                // If a node has joined meanwhile, `Host::set_cluster` may have synced too early.
                match shares_sync && (sync || !host.is_lone()) {
                    true => wal.sync_shared(),
                    false => Ok(()),
                }
            })
        });
        match written {
            Ok(()) => this.traces.note_written(start_ns, sync),
            Err(error) if error.is_refusal() => {
                let waits = this.waits_for_room(&error, bytes as u64);
                this.note_full((!waits).then_some(&error));
                this.stuck = Some((write, boot_ns() + RETRY_NS));
                return false;
            }
            Err(error) => stop_process(&error.to_string()),
        }
        this.note_written(&write, bytes);
        this.apply();
        true
    }

    fn note_written(&mut self, write: &LogWrite, bytes: usize) {
        if !write.entries.is_empty() {
            self.checkpoints.note_log_growth(
                &self.shared,
                write.entries.len() as u64,
                bytes as u64,
            );
        }
        if let Some(index) = write.compact {
            self.trimmed = index;
            self.checkpoints.request_purge();
        }
        let messages = self.member.persisted(boot_ns());
        self.send(messages);
    }

    /// Handles entries that are decided for this member but not for the group: a majority had lost
    /// them, and went on without. Only one version can stay, and that is the one that most members
    /// have. So this node's data is kept in a checkpoint, out of the way, and the process restarts
    /// to fetch everything again.
    fn begin_anew(&self, Contradiction { decided, with, .. }: Contradiction) -> ! {
        tracing::error!(
            group = %self.shared.name(),
            entries = decided.0,
            other = with.0,
            "this node's data contradicts what its group has decided since: most members had lost \
             the last writes, by a power cut without fsync always, or because their directories \
             were replaced by older copies. The last writes on this node are not valid any more; \
             they are set aside, and the group's data is fetched again"
        );
        let (ticket, _) = self.checkpoints.request();
        if let Err(error) = self.checkpoints.wait(ticket) {
            stop_process(&format!("the last writes cannot be set aside: {error}"));
        }
        let record = self.member.replica().record_anew();
        if let Err(error) = self.wal.begin_anew(self.id, &record) {
            stop_process(&error.to_string());
        }
        restart_process()
    }

    /// Checks for free space before anything is proposed, so that writes are refused in time when
    /// the disk is full.
    fn look_for_room(&mut self) {
        if self.stuck.is_some() {
            return;
        }
        let bytes = self.member.waiting_bytes() + self.shared.promised_space.total_bytes();
        let lack = |room: Result<(), WalError>| room.err().filter(WalError::is_refusal);
        let for_requests = lack(self.wal.has_room(bytes));
        // With a margin, and second: a leader that cannot take ordinary requests has to know that it
        // is full, so that it hands over instead of refusing them.
        let for_any = lack(self.wal.has_margin());
        let waits = match for_any.as_ref().or(for_requests.as_ref()) {
            Some(error) => self.waits_for_room(error, bytes),
            None => {
                self.room_wait = RoomWait::None;
                false
            }
        };
        self.member.set_awaits_room(waits);
        self.member.set_fits(waits || for_requests.is_none());
        self.note_full(for_any.as_ref().filter(|_| !waits));
    }

    /// Whether room is being made for a write that has found none.
    fn waits_for_room(&mut self, error: &WalError, bytes: u64) -> bool {
        let space = &self.shared.hooks.disk_space;
        matches!(error, WalError::Full { .. })
            && self.room_wait.goes_on(space, bytes, self.request_timeout)
    }

    fn note_full(&mut self, error: Option<&WalError>) {
        let refused = &self.shared.totals.refused_commits;
        let was_full = refused.load(Ordering::Relaxed) > 0;
        let is_full = error.is_some();
        self.member.set_full(is_full);
        if was_full == is_full {
            return;
        }
        refused.store(u64::from(is_full), Ordering::Relaxed);
        let group = self.shared.name();
        match error {
            Some(error) => {
                let hindrance = hindrance(error);
                rare::mark("disk-refused-writes");
                tracing::error!(group, %error, "{hindrance}; this node refuses all writes except deletions");
            }
            None => tracing::info!(group, "the disk has room again"),
        }
    }
}
