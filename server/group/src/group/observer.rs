//! Reports the key changes made by a group's log entries, and the messages published by their
//! scripts.
//!
//! Key changes are collected only while the observer wants them. The thread that applied the
//! entries hands them over in order, before it wakes a waiting client or releases the state. So no
//! reply can show a write before the observer has heard of it, and the observer must not lock the
//! state.

use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::key_change::KeyChange;
use bailiwick_state_machine::commands::{CallRecording, Counters, Published, ScriptCalls};

use super::Shared;
use super::clock::boot_ns;
use super::profiler::Profiler;
use crate::health::GroupHealth;

/// Observer of what happens to keys.
pub trait Observer: Send + Sync {
    /// Sets this node's number and incarnation; only the first call has an effect.
    fn set_incarnation(&self, node: u32, incarnation: u64);
    /// Whether key changes are to be collected. Called for each batch of entries, so it must be
    /// cheap.
    fn wants_key_changes(&self) -> bool;
    /// Whether the requests that scripts make are to be recorded. Must be cheap, too.
    fn shows_calls(&self) -> bool;
    /// Reports the calls of scripts of this group that ran on this node. Comes before their key
    /// changes. Must not block.
    fn called(&self, group: GroupId, called: &ScriptCalls);
    /// Reports the key changes of applied entries, or of reads, of this group. Must not block.
    fn touched(&self, group: GroupId, leads: bool, key_changes: Vec<KeyChange>);
    /// Reports messages published by scripts in entries of this group, which this node leads. Must
    /// not block.
    fn published(&self, messages: Vec<Published>);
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

    /// Hands over everything that was collected. Call it while holding the lock of the state: the
    /// observer must know what scripts have read before others can write to it.
    pub(super) fn publish_events(&self, group: GroupId, counters: &Counters) {
        if let Some(called) = counters.calls.take()
            && let Some(observer) = &self.hooks.observer
        {
            observer.called(group, &called);
        }
        if counters.key_changes.is_on()
            && let Some(observer) = &self.hooks.observer
            && !counters.key_changes.is_empty()
        {
            observer.touched(group, self.standing.leads(), counters.key_changes.take());
        }
        let published = counters.published.take();
        if !published.is_empty()
            && self.standing.leads()
            && let Some(observer) = &self.hooks.observer
        {
            observer.published(published);
        }
    }
}
