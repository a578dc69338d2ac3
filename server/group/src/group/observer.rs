//! Reports the key changes made by a group's log entries, and the messages published by their
//! scripts.
//!
//! Key changes are collected only while the observer wants them. The thread that applied the
//! entries hands them over in order, before it wakes a waiting client or releases the state. So no
//! reply can show a write before the observer has heard of it, and the observer must not lock the
//! state.

use bailiwick_replication::{Feature, GroupId, LogIndex, NodeId};
use bailiwick_state_machine::commands::key_change::KeyChange;
use bailiwick_state_machine::commands::{CallRecording, Counters, Published, ScriptCalls};
use bailiwick_state_machine::state::State;

use super::Shared;
use super::clock::boot_ns;
use super::profiler::Profiler;
use crate::health::GroupHealth;

/// A place in a group's log. The time comes first, so that the order also holds if the group loses
/// its log and uses an index again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct EntryStamp {
    pub time_ms: i64,
    pub index: LogIndex,
}

impl EntryStamp {
    /// That of the last applied entry.
    pub(super) fn of(state: &State) -> Self {
        Self {
            time_ms: state.time_ms,
            index: state.applied,
        }
    }
}

/// An entry that a member has applied. After a checkpoint, both stamps are that of the checkpoint.
#[derive(Clone, Copy)]
pub struct AppliedEntry {
    pub previous: EntryStamp,
    pub stamp: EntryStamp,
    /// True if it may have changed keys, whether or not that was recorded.
    pub has_changes: bool,
    /// See [`Observer::choose_reporter`].
    pub reporter: Option<NodeId>,
}

/// What an entry or a read has done.
pub struct GroupEvents {
    pub group: GroupId,
    pub leads: bool,
    /// `None` for reads, on a single node, and below level 8.
    pub entry: Option<AppliedEntry>,
    /// In place of that, for an entry of a replicated log below level 8.
    pub early_entry: Option<AppliedEntry>,
    pub key_changes: Vec<KeyChange>,
    /// The messages of scripts.
    pub published: Vec<Published>,
}

/// Observer of what happens to keys.
pub trait Observer: Send + Sync {
    /// Sets this node's number and incarnation; only the first call has an effect.
    fn set_incarnation(&self, node: u32, incarnation: u64);
    /// Whether key changes are to be collected. Called for each batch of entries, so it must be
    /// cheap.
    fn wants_key_changes(&self) -> bool;
    /// Whether clients of this node may be waiting for keyspace events.
    fn has_event_subscribers(&self) -> bool;
    /// The node that is to report the events of this leader's next entry to Redis Cluster clients, if
    /// anybody subscribes to events. It is logged, because nodes notice a new leader at different entries.
    fn choose_reporter(&self, group: GroupId, holds_slots: &dyn Fn() -> bool) -> Option<NodeId>;
    /// Whether the requests that scripts make are to be recorded. Must be cheap, too.
    fn shows_calls(&self) -> bool;
    /// Reports the calls of scripts of this group that ran on this node. Comes before their key
    /// changes. Must not block.
    fn called(&self, group: GroupId, called: &ScriptCalls);
    /// Reports key changes and messages. Must not block.
    fn touched(&self, events: &GroupEvents);
    /// Reports that the state of this group was replaced by a later one; the changes in between are
    /// unknown.
    fn replaced(&self, group: GroupId);
    /// The place for the verdicts on how this node keeps up with its groups.
    fn health(&self) -> &GroupHealth;
    /// The place for the times of other nodes' commands.
    fn profiler(&self) -> &Profiler;
}

impl Shared {
    pub(super) fn profiler(&self) -> Option<&Profiler> {
        Some(self.hooks.observer.as_ref()?.profiler())
    }

    /// Counters that collect what the observer wants.
    pub(super) fn counters(&self) -> Counters {
        let counters = Counters::default();
        if let Some(observer) = &self.hooks.observer {
            if observer.wants_key_changes() {
                counters.key_changes.switch_on();
            }
            counters.calls.prepare(CallRecording {
                clock: boot_ns,
                shows: observer.shows_calls(),
                serves_others: self.standing.leads(),
            });
        }
        counters
    }

    /// See [`Observer::choose_reporter`]. The state must not be locked.
    pub(super) fn choose_reporter(&self, group: GroupId) -> Option<NodeId> {
        // The directory learns of a moved range later than the group.
        let holds_slots = || {
            self.state
                .read()
                .authority
                .held_ranges(b"")
                .next()
                .is_some()
        };
        self.hooks
            .observer
            .as_ref()?
            .choose_reporter(group, &holds_slots)
    }

    /// Hands over everything that was collected. Call it while holding the lock of the state: the
    /// observer must know what scripts have read before others can write to it.
    pub(super) fn publish_events(&self, group: GroupId, counters: &Counters) {
        self.report_events(group, counters, None, None);
    }

    /// The same after each entry of a replicated log; `previous` is the one before it.
    pub(super) fn publish_entry(
        &self,
        group: GroupId,
        counters: &Counters,
        previous: EntryStamp,
        state: &State,
    ) {
        let counts = [
            &counters.changes,
            &counters.expired,
            &counters.expired_fields,
            &counters.evicted,
        ];
        let entry = AppliedEntry {
            previous,
            stamp: EntryStamp::of(state),
            has_changes: counts.iter().any(|it| it.get() > 0),
            reporter: counters.reporter.take(),
        };
        match state.level.has(Feature::ORDERED_MESSAGES) {
            true => self.report_events(group, counters, Some(entry), None),
            false => self.report_events(group, counters, None, Some(entry)),
        }
    }

    fn report_events(
        &self,
        group: GroupId,
        counters: &Counters,
        entry: Option<AppliedEntry>,
        early_entry: Option<AppliedEntry>,
    ) {
        if let Some(called) = counters.calls.take()
            && let Some(observer) = &self.hooks.observer
        {
            observer.called(group, &called);
        }
        let (key_changes, published) = (counters.key_changes.take(), counters.published.take());
        let is_entry = entry.is_some() || early_entry.is_some();
        if (is_entry || !key_changes.is_empty() || !published.is_empty())
            && let Some(observer) = &self.hooks.observer
        {
            observer.touched(&GroupEvents {
                group,
                leads: self.standing.leads(),
                entry,
                early_entry,
                key_changes,
                published,
            });
        }
    }
}
