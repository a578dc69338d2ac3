//! Notifies a connection whose request waits for keys that the wait is over.
//!
//! Each such request registers a [`Wakeup`] under its number before it is submitted. The thread
//! that applies a group's log wakes the waiters concerned **before it releases the state**: so if
//! a waiter is missing from the state, its connection has already been told why. Requests to groups
//! of other nodes are woken by the proxy, when the group's leader says that there is a reply to
//! fetch; such a call may be lost, and the connection asks by itself from time to time.
//!
//! Not here: which waiter is served (`state_machine::waiters`), timeouts, and how a connection
//! handles a wake-up.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::{Arc, OnceLock};
use std::task::{self, Poll};
use std::time::Duration;

use bailiwick_replication::GroupId;
use bytes::Bytes;
use parking_lot::Mutex;

use bailiwick_state_machine::waiters::{WaiterId, Woken};

use crate::proposal::Recipient;

/// Interval at which a blocked request checks for a notice that it has missed.
pub const LOOK_AGAIN: Duration = Duration::from_secs(10);

/// The reason why a waiter was woken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WakeReason {
    /// The request was served, and this is the reply.
    Done(Bytes),
    /// The request is to be made again.
    Again,
    /// There may be a reply to fetch.
    Look,
    /// It is unknown whether the request was served: this node skipped that entry of the log.
    Lost,
}

/// All wake-ups of a node.
#[derive(Default)]
pub struct Wakeups {
    incarnation: Mutex<Option<(u32, u64)>>,
    inner: Mutex<WakeupSlots>,
}

#[derive(Default)]
struct WakeupSlots {
    last: u64,
    registered: BTreeMap<u64, Arc<Slot>>,
}

#[derive(Default)]
struct Slot {
    state: Mutex<SlotState>,
    recipient: OnceLock<Arc<dyn Recipient>>,
}

#[derive(Default)]
struct SlotState {
    reason: Option<WakeReason>,
    /// The task that has last waited for a reason.
    listener: Option<task::Waker>,
    /// The group of this node in whose state it waits, if the reply comes from there.
    group: Option<GroupId>,
}

/// The wake-up of one request; unregistered when it is dropped.
pub struct Wakeup {
    wakeups: Arc<Wakeups>,
    id: WaiterId,
    slot: Arc<Slot>,
}

/// Rings the wake-up of one request.
pub(super) struct Waker(Arc<Slot>);

impl Waker {
    pub(super) fn wake(&self, reason: WakeReason) {
        self.0.wake(reason);
    }
}

impl Wakeups {
    /// Sets this node's number and incarnation. Before that no request can wait.
    pub fn set_incarnation(&self, node: u32, incarnation: u64) {
        *self.incarnation.lock() = Some((node, incarnation));
    }

    /// Registers a wake-up for a new request of this author, if it has one; `None` before the
    /// node's identity is known.
    #[must_use]
    pub fn register(self: &Arc<Self>, author: u64) -> Option<Wakeup> {
        let (node, incarnation) = (*self.incarnation.lock())?;
        let mut inner = self.inner.lock();
        inner.last += 1;
        let number = WaiterId::number_of(author, inner.last);
        let slot = Arc::<Slot>::default();
        inner.registered.insert(number, slot.clone());
        drop(inner);
        Some(Wakeup {
            wakeups: self.clone(),
            id: WaiterId {
                node,
                incarnation,
                number,
            },
            slot,
        })
    }

    /// Whether a waiter belongs to this incarnation of this node, and its client no longer waits
    /// for it.
    #[must_use]
    pub fn has_gone(&self, id: WaiterId) -> bool {
        let is_ours = *self.incarnation.lock() == Some((id.node, id.incarnation));
        is_ours && !self.inner.lock().registered.contains_key(&id.number)
    }

    /// Like [`Wakeups::has_gone`], but also true if the connection has yet to notice it.
    #[must_use]
    pub fn is_absent(&self, id: WaiterId) -> bool {
        let is_ours = *self.incarnation.lock() == Some((id.node, id.incarnation));
        let slot = self.inner.lock().registered.get(&id.number).cloned();
        is_ours && slot.is_none_or(|slot| slot.recipient.get().is_some_and(|it| it.has_left()))
    }

    /// Wakes a waiter, if it belongs to this incarnation of this node and is still
    /// registered.
    pub fn wake(&self, id: WaiterId, reason: WakeReason) {
        if *self.incarnation.lock() != Some((id.node, id.incarnation)) {
            return;
        }
        let slot = self.inner.lock().registered.get(&id.number).cloned();
        if let Some(slot) = slot {
            slot.wake(reason);
        }
    }

    /// Reports that the state of a group was replaced as a whole: waiters that are missing from the
    /// new state cannot learn why.
    pub fn note_replaced(&self, group: GroupId, waits: impl Fn(WaiterId) -> bool) {
        let Some((node, incarnation)) = *self.incarnation.lock() else {
            return;
        };
        let registered = self.inner.lock().registered.clone();
        for (number, slot) in registered {
            let id = WaiterId {
                node,
                incarnation,
                number,
            };
            if slot.state.lock().group == Some(group) && !waits(id) {
                slot.wake(WakeReason::Lost);
            }
        }
    }
}

impl Slot {
    fn wake(&self, reason: WakeReason) {
        let mut state = self.state.lock();
        // There is only one reply, and nothing after it matters. A call to look may be a late one.
        let is_weaker = reason == WakeReason::Look && state.reason.is_some();
        if !is_weaker && !matches!(state.reason, Some(WakeReason::Done(_))) {
            state.reason = Some(reason);
        }
        let listener = state.listener.take();
        drop(state);
        if let Some(listener) = listener {
            listener.wake();
        }
    }
}

impl Wakeup {
    /// The waiter's id.
    #[must_use]
    pub fn id(&self) -> WaiterId {
        self.id
    }

    /// Names the client of the request.
    pub fn set_recipient(&self, recipient: Arc<dyn Recipient>) {
        self.slot.recipient.get_or_init(|| recipient);
    }

    pub(super) fn waker(&self) -> Waker {
        Waker(self.slot.clone())
    }

    /// Sets the group of this node in which the request waits; `None` if its reply has to be
    /// fetched.
    pub fn waits_in(&self, group: Option<GroupId>) {
        self.slot.state.lock().group = group;
    }

    /// The group of this node in whose state the request waits, if the reply comes from there.
    #[must_use]
    pub fn group(&self) -> Option<GroupId> {
        self.slot.state.lock().group
    }

    /// Wakes the waiter unless it is woken already.
    pub fn wake_unless_woken(&self, reason: WakeReason) {
        if self.slot.state.lock().reason.is_none() {
            self.slot.wake(reason);
        }
    }

    /// Takes the last reason, if it has not been taken yet.
    #[must_use]
    pub fn take(&self) -> Option<WakeReason> {
        self.slot.state.lock().reason.take()
    }

    /// Waits until it is woken. Only one task may wait at a time.
    pub async fn woken(&self) -> WakeReason {
        poll_fn(|context| {
            let mut state = self.slot.state.lock();
            if let Some(reason) = state.reason.take() {
                return Poll::Ready(reason);
            }
            state.listener = Some(context.waker().clone());
            Poll::Pending
        })
        .await
    }
}

impl Drop for Wakeup {
    fn drop(&mut self) {
        self.wakeups.inner.lock().registered.remove(&self.id.number);
    }
}

impl From<Woken> for WakeReason {
    fn from(woken: Woken) -> Self {
        match woken {
            Woken::Done(reply) => Self::Done(reply),
            Woken::Again => Self::Again,
            Woken::Look => Self::Look,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_waiter_is_woken_for_its_own_request_in_its_own_incarnation() {
        let wakeups = Arc::<Wakeups>::default();
        assert!(wakeups.register(0).is_none());
        wakeups.set_incarnation(3, 9);
        let wakeup = wakeups.register(0).expect("it knows who it is");
        let other = wakeups.register(0).expect("it knows who it is");
        let id = wakeup.id();
        wakeups.wake(
            WaiterId {
                incarnation: 8,
                ..id
            },
            WakeReason::Again,
        );
        wakeups.wake(WaiterId { node: 4, ..id }, WakeReason::Again);
        assert_eq!(wakeup.take(), None);
        wakeups.wake(id, WakeReason::Done(Bytes::from_static(b"x")));
        wakeups.wake(id, WakeReason::Look);
        assert_eq!(
            wakeup.take(),
            Some(WakeReason::Done(Bytes::from_static(b"x")))
        );
        assert_eq!(other.take(), None);
        drop(wakeup);
        wakeups.wake(id, WakeReason::Again);
    }

    #[test]
    fn who_has_vanished_from_a_replaced_state_is_told() {
        let wakeups = Arc::<Wakeups>::default();
        wakeups.set_incarnation(3, 9);
        let (gone, there, elsewhere) = (
            wakeups.register(0),
            wakeups.register(0),
            wakeups.register(0),
        );
        let wakeups_of =
            [&gone, &there, &elsewhere].map(|wakeup| wakeup.as_ref().expect("registered"));
        let [gone, there, elsewhere] = wakeups_of;
        gone.waits_in(Some(GroupId(1)));
        there.waits_in(Some(GroupId(1)));
        elsewhere.waits_in(Some(GroupId(2)));
        wakeups.note_replaced(GroupId(1), |id| id == there.id());
        assert_eq!(gone.take(), Some(WakeReason::Lost));
        assert_eq!(there.take(), None);
        assert_eq!(elsewhere.take(), None);
    }
}
