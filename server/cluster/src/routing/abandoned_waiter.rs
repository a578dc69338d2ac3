//! The waiter that a [`BlockedRequest`](super::blocked_request::BlockedRequest) leaves behind if it
//! ends before it is settled.
//!
//! Not here: when the waiter is given up, and how requests reach the groups; threads do that, and
//! the simulator.

use bailiwick_frame::{ErrorCode, RequestBuf};
use std::time::Duration;

use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::Unblocked;
use bailiwick_state_machine::waiters::WaiterId;

use super::blocked_request::BlockingContext;

/// Delay before a group is asked again that has not said whether an abandoned waiter is gone.
pub(super) const GIVE_UP_AGAIN: Duration = Duration::from_secs(1);

/// A waiter whose client no longer waits: the client has gone, or could not be told the outcome.
///
/// The waiter is given up in its group's log, repeatedly, until the group has answered. If it is
/// not found, it may still be on its way there, behind a lost message; so it is given up once more
/// when no message from that time can still be in flight.
#[derive(Clone, Debug)]
pub struct AbandonedWaiter {
    id: WaiterId,
    /// Group in which it was last seen.
    group: GroupId,
    /// Key that locates the other group in which it may be.
    key: Vec<u8>,
    /// True if it was not found once.
    was_missed: bool,
}

impl AbandonedWaiter {
    pub(super) fn new(id: WaiterId, group: GroupId, key: Vec<u8>) -> Self {
        Self {
            id,
            group,
            key,
            was_missed: false,
        }
    }

    /// The request that removes it.
    #[must_use]
    pub fn words(&self) -> RequestBuf {
        about(b"_UNBLOCK", self.id)
    }

    /// The group to ask first.
    #[must_use]
    pub fn group(&self) -> GroupId {
        self.group
    }

    /// Turns to the group of its key if its own group was dropped: waiters move with their keys.
    pub fn leave_dropped_group(&mut self, context: &impl BlockingContext) {
        if context.is_dropped(self.group) {
            self.group = context.owner_of(&self.key);
        }
    }

    /// The group to ask next, after the first one has answered: the waiter may be in the group of
    /// its key.
    pub fn who_else(&self, reply: &[u8], context: &impl BlockingContext) -> Option<GroupId> {
        let owner = context.owner_of(&self.key);
        let is_gone = Unblocked::of_reply(reply) == Unblocked::Gone;
        (owner != self.group && is_gone).then_some(owner)
    }

    /// Delay before it is given up again, if at all, once all groups that were asked have answered.
    /// No message is in flight for longer than twice `request_timeout`.
    pub fn rest(&mut self, reply: &[u8], request_timeout: Duration) -> Option<Duration> {
        if is_unanswered(reply) || Unblocked::of_reply(reply) == Unblocked::Promised {
            return Some(GIVE_UP_AGAIN);
        }
        let is_gone = Unblocked::of_reply(reply) == Unblocked::Gone;
        let is_missed = is_gone && !std::mem::replace(&mut self.was_missed, true);
        is_missed.then(|| 2 * request_timeout)
    }
}

/// Whether the reply to `_LOOK` or `_UNBLOCK` leaves open what has become of the waiter. These return
/// the error that ended its request, if any, but every node on the way can refuse them too. So only
/// errors about the request's keys count as its reply.
pub(super) fn is_unanswered(reply: &[u8]) -> bool {
    ErrorCode::of_reply(reply)
        .is_some_and(|code| !matches!(code, ErrorCode::WrongType | ErrorCode::NoGroup))
}

/// A request about a waiter.
pub(super) fn about(name: &[u8], id: WaiterId) -> RequestBuf {
    about_with(name, id, [])
}

/// Like [`about`], with further arguments.
pub(super) fn about_with<'a>(
    name: &[u8],
    id: WaiterId,
    rest: impl IntoIterator<Item = &'a [u8]>,
) -> RequestBuf {
    let [mut node, mut incarnation, mut number] = [itoa::Buffer::new(); 3];
    let mut head = [
        name,
        node.format(id.node).as_bytes(),
        incarnation.format(id.incarnation).as_bytes(),
        number.format(id.number).as_bytes(),
    ]
    .into_iter();
    let mut rest = rest.into_iter();
    // `chain` would require both parts to have the same lifetime.
    RequestBuf::of(std::iter::from_fn(|| match head.next() {
        None => rest.next(),
        word => word,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Group 1 has given its keys to group 2, and was dropped.
    struct AfterDrop;

    impl BlockingContext for AfterDrop {
        fn is_dropped(&self, group: GroupId) -> bool {
            group == GroupId(1)
        }
        fn owner_of(&self, _: &[u8]) -> GroupId {
            GroupId(2)
        }
        fn waits_in(&self, _: GroupId, _: WaiterId) -> bool {
            false
        }
        fn takes_part(&self, _: GroupId) -> bool {
            false
        }
    }

    #[test]
    fn only_the_waiter_of_a_dropped_group_is_removed_from_the_new_owner_first() {
        let id = WaiterId {
            node: 1,
            incarnation: 1,
            number: 1,
        };
        for (last_seen, asked) in [(1, 2), (3, 3)] {
            let mut waiter = AbandonedWaiter::new(id, GroupId(last_seen), b"queue".to_vec());
            waiter.leave_dropped_group(&AfterDrop);
            assert_eq!(waiter.group(), GroupId(asked));
        }
    }
}
