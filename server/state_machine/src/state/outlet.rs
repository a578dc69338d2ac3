//! Where a state sends the effects of its entries while Redis replicas follow this node.
//!
//! Invariant: a sink gets the effects of every entry after it was attached, in order and before any
//! client is answered, or it is interrupted. Attaching needs the read lock of the state, so it
//! happens between two entries.

use std::sync::{Arc, Weak};

use bailiwick_authority::authority::{Authority, Share};
use bailiwick_ids::GroupId;
use bailiwick_keyspace::ClockOffset;
use parking_lot::Mutex;

use crate::commands::effects::{Effects, EntryEffects};

/// A receiver of effects. It is called under the write lock of the state, and must not block.
pub trait EffectSink: Send + Sync {
    /// Takes the complete effects of an entry.
    fn append(&self, group: GroupId, effects: &EntryEffects);
    /// Reports the prefixes that a group serves, after an entry that may have changed them.
    fn reshare(&self, group: GroupId, share: Share);
    /// Reports that there are changes that the sink will not get.
    fn interrupt(&self, reason: &str);
}

/// The sink of a state, if it has one.
#[derive(Default)]
pub struct Outlet(Mutex<Option<AttachedSink>>);

struct AttachedSink {
    sink: Weak<dyn EffectSink>,
    with_functions: bool,
    /// Number of changes of the authority when the current entry began.
    authority_changes: u64,
    /// The group's offset at that point.
    clock_offset: ClockOffset,
}

impl Outlet {
    /// Sends effects to `sink` as long as it exists. All groups have the same functions, so only
    /// one of them should be `with_functions`.
    pub fn attach(&self, sink: Weak<dyn EffectSink>, with_functions: bool) {
        *self.0.lock() = Some(AttachedSink {
            sink,
            with_functions,
            authority_changes: 0,
            clock_offset: ClockOffset::ZERO,
        });
    }

    /// The sink, for the effects that an entry has divided among its items.
    #[must_use]
    pub fn sink(&self) -> Option<Arc<dyn EffectSink>> {
        self.0.lock().as_ref()?.sink.upgrade()
    }

    #[inline]
    pub(super) fn begin_entry(
        &mut self,
        authority: &Authority,
        offset: ClockOffset,
        effects: &Effects,
    ) {
        if let Some(attached) = self.0.get_mut() {
            attached.authority_changes = authority.changes();
            attached.clock_offset = offset;
            effects.switch_on(attached.with_functions);
        }
    }

    pub(super) fn end_entry(
        &mut self,
        authority: &Authority,
        offset: ClockOffset,
        effects: &EntryEffects,
    ) {
        let slot = self.0.get_mut();
        let Some(attached) = slot else {
            return;
        };
        let Some(sink) = attached.sink.upgrade() else {
            *slot = None;
            return;
        };
        if effects.is_lost {
            return sink.interrupt("a change could not be sent as commands");
        }
        // A step back below 0 may be the start of an error, during which a snapshot would make all
        // of a replica's expiries early. If it is a correction, they are only late.
        let is_set_back = offset < attached.clock_offset.min(ClockOffset::ZERO);
        if offset != attached.clock_offset && !is_set_back {
            return sink.interrupt("the clock was stepped, which changes all expiry times");
        }
        if authority.changes() != attached.authority_changes {
            sink.reshare(authority.group(), Share::of(authority, b""));
        }
        sink.append(authority.group(), effects);
    }
}

impl Drop for Outlet {
    fn drop(&mut self) {
        let attached = self.0.get_mut().take();
        if let Some(sink) = attached.and_then(|attached| attached.sink.upgrade()) {
            sink.interrupt("the state of a group was replaced");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[derive(Default)]
    struct InterruptedSink(Mutex<bool>);

    impl EffectSink for InterruptedSink {
        fn append(&self, _: GroupId, _: &EntryEffects) {}
        fn reshare(&self, _: GroupId, _: Share) {}
        fn interrupt(&self, _: &str) {
            *self.0.lock() = true;
        }
    }

    #[test]
    fn replicas_start_again_when_the_clock_may_have_been_corrected() {
        for (before, after, expected) in [
            (900, 900, false),
            (0, -900, false),
            (-900, 0, true),
            (0, 900, true),
            (900, 0, true),
        ] {
            let (mut outlet, sink) = (Outlet::default(), Arc::new(InterruptedSink::default()));
            let (authority, effects) = (Authority::new(GroupId(0)), Effects::default());
            outlet.attach(Arc::<InterruptedSink>::downgrade(&sink), false);
            outlet.begin_entry(&authority, ClockOffset(before), &effects);
            outlet.end_entry(&authority, ClockOffset(after), &effects.take());
            assert_eq!(*sink.0.lock(), expected, "{before} to {after}");
        }
    }
}
