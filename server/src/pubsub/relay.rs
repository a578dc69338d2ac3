//! Delivering each message of a [series](super::series) once, whichever member leads.
//!
//! *Invariant: a node's cursor passes a message only if the node has delivered it, did not want it,
//! or has disconnected the subscribers.* So before a leader sends a node anything else of a series,
//! it *introduces* itself: it names the range of its history, and repeats that.
//!
//! A series is locked before the subscription table and the exchange.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use bailiwick_group::group::{AppliedEntry, EntryStamp};
use bailiwick_replication::NodeId;
use parking_lot::{Mutex, RwLock};

use super::series::{
    KEPT_FOR, KeptMessage, SeriesCursor, SeriesHistory, SeriesId, SeriesPlace, SeriesRange,
    SeriesSource,
};
use super::wire::{self, LoggedMessage, PeerMessage, SeriesNote};
use super::{ExchangeObserver, Message, PubSub};

/// This node's part in a group.
#[derive(Default)]
pub struct GroupRole {
    pub leads: bool,
    pub takes_part: bool,
    pub members: Vec<NodeId>,
    /// Members that get events from the leader, because their own logs are behind.
    pub lagging: Vec<NodeId>,
}

pub(super) type SeriesTable = RwLock<BTreeMap<SeriesId, Arc<Mutex<SeriesState>>>>;

#[derive(Default)]
pub(super) struct SeriesState {
    history: SeriesHistory,
    cursor: SeriesCursor,
    role: GroupRole,
    /// The nodes to which this leader has introduced itself, with the progress that they know.
    introduced: BTreeMap<NodeId, Option<EntryStamp>>,
    /// The leaders whose events this member ignores in favour of its own log, and since when.
    declined: BTreeMap<NodeId, Instant>,
}

/// A locked series.
pub struct SeriesRelay<'a> {
    id: SeriesId,
    state: &'a mut SeriesState,
    pubsub: &'a PubSub,
    observer: &'a dyn ExchangeObserver,
}

impl PubSub {
    /// Locks a series for `work`.
    pub fn with_series(
        &self,
        id: SeriesId,
        observer: &dyn ExchangeObserver,
        work: impl FnOnce(&mut SeriesRelay<'_>),
    ) {
        let known = self.series.read().get(&id).cloned();
        let state = known.unwrap_or_else(|| self.series.write().entry(id).or_default().clone());
        work(&mut SeriesRelay {
            id,
            state: &mut state.lock(),
            pubsub: self,
            observer,
        });
    }

    pub(super) fn each_series(
        &self,
        observer: &dyn ExchangeObserver,
        mut work: impl FnMut(&mut SeriesRelay<'_>),
    ) {
        let ids = Vec::from_iter(self.series.read().keys().copied());
        for id in ids {
            self.with_series(id, observer, &mut work);
        }
    }

    /// Notices changes of roles without an entry, and reports progress to nodes with subscribers.
    pub(super) fn review_series(&self, observer: &dyn ExchangeObserver) {
        let (audience, now) = (self.exchange.audience(), Instant::now());
        self.each_series(observer, |series| {
            if series.state.history.range != SeriesRange::default() {
                series.set_role(observer.role(series.id.group));
                series.state.history.trim(now);
                audience.iter().for_each(|node| {
                    series.report_progress(*node, series.state.history.range.through)
                });
            } else if !observer.has_series() && !observer.role(series.id.group).takes_part {
                // A former member now gets its events outside the series, so its cursor stands still.
                let cursor = &mut series.state.cursor;
                (cursor.source, cursor.period) = (SeriesSource::Nobody, None);
            }
        });
    }

    /// Returns the memory of the messages that are kept for a change of leader.
    #[must_use]
    pub fn history_bytes(&self) -> u64 {
        let all = Vec::from_iter(self.series.read().values().cloned());
        all.iter()
            .map(|it| it.lock().history.memory_bytes as u64)
            .sum()
    }
}

/// Functions for the thread that applies entries.
impl SeriesRelay<'_> {
    /// Prepares for the messages of an entry.
    pub fn begin_entry(&mut self, entry: AppliedEntry, leads: bool) {
        if self.state.history.range.through != entry.previous {
            // The node has started, or has loaded a checkpoint.
            let range = SeriesRange {
                after: entry.previous,
                through: entry.previous,
                has_dropped: self.state.history.range.has_dropped,
            };
            self.state.history = SeriesHistory {
                range,
                ..SeriesHistory::default()
            };
            self.state.role.leads = false;
            self.state.introduced.clear();
            if self.id.is_events {
                self.receive(SeriesSource::ThisNode, SeriesNote::Repeats(range));
            }
        }
        if leads != self.state.role.leads {
            self.set_role(GroupRole {
                leads,
                ..self.observer.role(self.id.group)
            });
        }
    }

    /// Whether this node's subscribers are to get a message of the entry now.
    pub fn admit(&mut self, entry: EntryStamp, number: u64) -> bool {
        self.state.cursor.has_had_messages = true;
        self.advance_here(SeriesPlace { entry, number })
    }

    /// Keeps a message of the entry. The leader also sends it to the nodes that want its `classes`.
    pub fn forward(
        &mut self,
        entry: AppliedEntry,
        number: u64,
        classes: u32,
        message: &Message<'_>,
    ) {
        let payload = wire::series(
            self.id,
            SeriesNote::Message(LoggedMessage {
                place: SeriesPlace {
                    entry: entry.stamp,
                    number,
                },
                reporter: entry.reporter.filter(|_| self.id.is_events),
                message: *message,
            }),
        );
        if self.state.role.leads {
            for node in self.pubsub.exchange.recipients(message, classes) {
                if self.introduce(node) {
                    self.pubsub.exchange.enqueue(node, payload.clone());
                }
            }
        }
        self.state.history.keep(KeptMessage {
            entry: entry.stamp,
            classes,
            payload,
            since: Instant::now(),
        });
    }

    /// Ends an entry. `has_omitted` is true if it had messages that were not forwarded.
    pub fn end_entry(&mut self, entry: EntryStamp, has_omitted: bool) {
        if has_omitted {
            self.state.history.note_dropped(entry);
        }
        self.state.history.range.through = entry;
        self.advance_here(SeriesPlace::end_of(entry));
    }

    /// Moves the cursor over an entry from before the series began. Otherwise a member that replays
    /// such entries would join its leader's events at their end, and drop those in between. Returns
    /// whether this node's subscribers are to get the entry's events.
    pub fn pass_early_entry(&mut self, entry: AppliedEntry) -> bool {
        if entry.previous == entry.stamp {
            // A checkpoint leaves a gap.
            let range = SeriesRange {
                after: entry.stamp,
                through: entry.stamp,
                has_dropped: true,
            };
            self.receive(SeriesSource::ThisNode, SeriesNote::Repeats(range));
        }
        self.advance_here(SeriesPlace::end_of(entry.stamp))
    }

    /// Members take events from their own log. Messages of scripts come from the leader, which
    /// keeps them in order with those that its clients publish.
    fn advance_here(&mut self, place: SeriesPlace) -> bool {
        (self.id.is_events || self.state.role.leads)
            && self.state.cursor.advance(
                place,
                SeriesSource::ThisNode,
                self.pubsub.exchange.period(),
            )
    }
}

impl SeriesRelay<'_> {
    pub(super) fn receive(&mut self, source: SeriesSource, note: SeriesNote<'_>) {
        if let SeriesSource::Peer(node) = source
            && self.id.is_events
            && self.declines(node, &note)
        {
            return;
        }
        let (cursor, table) = (&mut self.state.cursor, &self.pubsub.subscription_table);
        let period = self.pubsub.exchange.period();
        match note {
            SeriesNote::Message(LoggedMessage {
                place,
                reporter,
                message,
            }) => {
                cursor.has_had_messages = true;
                if cursor.advance(place, source, period) {
                    table.deliver(&message, &self.observer.limits(), || {
                        self.observer.is_for_clusters(&message, reporter)
                    });
                }
            }
            SeriesNote::Progress(entry) => {
                cursor.advance(SeriesPlace::end_of(entry), source, period);
            }
            SeriesNote::Repeats(range) => {
                match (cursor.switch(range, source, period), self.id.is_events) {
                    (true, true) if self.pubsub.exchange.wants_events() => {
                        table.disconnect_from_events()
                    }
                    // Most groups never publish, and their failures must not concern subscribers.
                    (true, false) if range.has_dropped || cursor.has_had_messages => {
                        table.disconnect(None)
                    }
                    _ => {}
                }
            }
        }
    }

    /// Whether a member ignores a leader's events because they follow a gap that its log will fill.
    /// If that takes too long, it disconnects the subscribers and accepts them.
    fn declines(&mut self, leader: NodeId, note: &SeriesNote<'_>) -> bool {
        let declined = &mut self.state.declined;
        if let SeriesNote::Repeats(range) = note {
            match self.state.cursor.would_skip_own_log(*range) {
                true => declined.insert(leader, Instant::now()),
                false => declined.remove(&leader),
            };
        }
        let Some(since) = declined.get(&leader) else {
            return false;
        };
        if since.elapsed() < KEPT_FOR && self.observer.role(self.id.group).takes_part {
            return true;
        }
        declined.remove(&leader);
        if self.pubsub.exchange.wants_events() {
            self.pubsub.subscription_table.disconnect_from_events();
        }
        false
    }

    /// Handles a change of a node's interest before it is confirmed, so that a later leader repeats
    /// nothing from before a subscription.
    pub(super) fn note_interest(&mut self, node: NodeId, has_interest: bool) {
        match has_interest {
            true => self.report_progress(node, self.state.history.last_used()),
            false => self.forget_progress(node),
        }
    }

    pub(super) fn note_unlinked(&mut self, node: NodeId) {
        self.forget_progress(node);
        if self.pubsub.exchange.uses_ring() && self.state.cursor.source == SeriesSource::Peer(node)
        {
            self.state.cursor.source = SeriesSource::Unlinked(Instant::now());
        }
    }

    fn forget_progress(&mut self, node: NodeId) {
        self.state
            .introduced
            .entry(node)
            .and_modify(|it| *it = None);
    }

    fn set_role(&mut self, role: GroupRole) {
        let (state, is_events) = (&mut *self.state, self.id.is_events);
        let is_source = if is_events {
            role.takes_part
        } else {
            role.leads
        };
        if !is_source && state.cursor.source == SeriesSource::ThisNode {
            state.cursor.source = SeriesSource::Nobody;
            state.cursor.period = Some(self.pubsub.exchange.period());
        }
        let takes_over = role.leads && !state.role.leads;
        state
            .introduced
            .retain(|node, _| sends_to(self.id, &role, *node));
        state.role = role;
        if takes_over {
            self.take_over();
        }
    }

    /// Repeats the history for all nodes that want any of it, including this one.
    fn take_over(&mut self) {
        let (history, mut nodes) = (std::mem::take(&mut self.state.history), BTreeSet::new());
        if !self.id.is_events {
            self.receive(SeriesSource::ThisNode, SeriesNote::Repeats(history.range));
        }
        for kept in &history.messages {
            let logged = read_back(kept);
            nodes.extend(
                self.pubsub
                    .exchange
                    .recipients(&logged.message, kept.classes),
            );
            if !self.id.is_events {
                self.receive(SeriesSource::ThisNode, SeriesNote::Message(logged));
            }
        }
        self.advance_here(SeriesPlace::end_of(history.range.through));
        self.state.history = history;
        for node in nodes {
            self.introduce(node);
        }
    }

    /// Introduces this node unless it has done so. False if it does not send the series there.
    fn introduce(&mut self, node: NodeId) -> bool {
        let (exchange, history) = (&self.pubsub.exchange, &self.state.history);
        if !sends_to(self.id, &self.state.role, node) {
            return false;
        }
        self.state.introduced.entry(node).or_insert_with(|| {
            exchange.enqueue(
                node,
                wire::series(self.id, SeriesNote::Repeats(history.range)),
            );
            let takes_repeats = exchange.takes_repeats(node);
            for kept in history.messages.iter().take_while(|_| takes_repeats) {
                if exchange
                    .recipients(&read_back(kept).message, kept.classes)
                    .contains(&node)
                {
                    exchange.enqueue(node, kept.payload.clone());
                }
            }
            None
        });
        true
    }

    /// Tells a node that it has all messages so far, unless it knows that up to `needed`.
    fn report_progress(&mut self, node: NodeId, needed: EntryStamp) {
        let through = self.state.history.range.through;
        if self.introduce(node)
            && self.state.introduced[&node] < Some(needed)
            && self
                .pubsub
                .exchange
                .send_behind_messages(node, wire::series(self.id, SeriesNote::Progress(through)))
        {
            self.state.introduced.insert(node, Some(through));
        }
    }
}

fn sends_to(id: SeriesId, role: &GroupRole, node: NodeId) -> bool {
    role.leads && !(id.is_events && role.members.contains(&node) && !role.lagging.contains(&node))
}

fn read_back(kept: &KeptMessage) -> LoggedMessage<'_> {
    match wire::decode(&kept.payload) {
        Ok(PeerMessage::Series(_, SeriesNote::Message(logged))) => logged,
        _ => unreachable!("a history has only messages"),
    }
}

#[cfg(test)]
mod tests;
