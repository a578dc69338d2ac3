//! [`MoveOrder`]: keeps the changes of a key in order while it moves between groups of this node.
//!
//! Each group applies its log at its own pace, so the destination may be ahead of the source here.
//!
//! Invariant: the entry that admits a prefix, and all later ones of its group, are sent after the
//! entry that has frozen it. That one was committed first, so groups never wait in a circle.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::effects::EntryEffects;

/// Limits for the entries that wait.
const MAX_BYTES: usize = 64 << 20;
const MAX_WAIT: Duration = Duration::from_secs(10);

/// The entries that wait for another group.
#[derive(Default)]
pub(super) struct MoveOrder {
    /// By prefix and epoch, the latest attempt whose freeze has been sent.
    frozen: BTreeMap<(Vec<u8>, u64), u64>,
    /// With the times of their arrival. No queue is empty.
    waiting: BTreeMap<GroupId, VecDeque<(Instant, EntryEffects)>>,
    bytes: usize,
}

impl MoveOrder {
    /// Keeps an entry for [`MoveOrder::pop`], unless no move concerns it.
    pub(super) fn defer(&mut self, group: GroupId, entry: &EntryEffects) -> bool {
        let is_deferred = !entry.frozen.is_empty()
            || !entry.admitted.is_empty()
            || self.waiting.contains_key(&group);
        if is_deferred {
            self.bytes += entry.bytes.len();
            let queue = self.waiting.entry(group).or_default();
            queue.push_back((Instant::now(), entry.clone()));
        }
        is_deferred
    }

    /// Returns an entry that may be sent now.
    pub(super) fn pop(&mut self) -> Option<EntryEffects> {
        let (&group, queue) = self.waiting.iter_mut().find(|(_, queue)| {
            queue[0].1.admitted.iter().all(|it| {
                // After an earlier attempt, the source has served the prefix again.
                self.frozen.get(&(it.prefix.clone(), it.epoch)) >= Some(&it.attempt)
            })
        })?;
        let (_, mut entry) = queue.pop_front()?;
        if queue.is_empty() {
            self.waiting.remove(&group);
        }
        self.bytes -= entry.bytes.len();
        for admitted in entry.admitted.drain(..) {
            self.frozen.remove(&(admitted.prefix, admitted.epoch));
        }
        for frozen in entry.frozen.drain(..) {
            let latest = self
                .frozen
                .entry((frozen.prefix, frozen.epoch))
                .or_default();
            *latest = frozen.attempt.max(*latest);
        }
        Some(entry)
    }

    pub(super) fn is_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(super) fn exceeds_limits(&self) -> bool {
        self.bytes > MAX_BYTES || self.waiting.values().any(|it| it[0].0.elapsed() > MAX_WAIT)
    }
}

#[cfg(test)]
mod tests {
    use bailiwick_state_machine::commands::effects::MoveAttempt;

    use super::*;

    #[test]
    fn a_destination_waits_for_the_last_freeze_of_its_source() {
        let (source, to) = (GroupId(1), GroupId(2));
        let of = |attempt| MoveAttempt {
            prefix: b"p:".to_vec(),
            epoch: 2,
            attempt,
            to,
        };
        let (mut order, mut sent) = (MoveOrder::default(), Vec::new());
        for (group, name, frozen, admitted) in [
            (source, b'a', vec![of(1)], vec![]),
            (to, b'd', vec![], vec![of(2)]),
            (to, b'e', vec![], vec![]),
            (source, b'b', vec![], vec![]),
            (source, b'c', vec![of(2)], vec![]),
        ] {
            let entry = EntryEffects {
                bytes: vec![name],
                frozen,
                admitted,
                ..EntryEffects::default()
            };
            if !order.defer(group, &entry) {
                sent.push(name);
            }
            sent.extend(std::iter::from_fn(|| order.pop()).flat_map(|it| it.bytes));
        }
        assert_eq!(sent, b"abcde");
        assert!(!order.is_waiting() && order.frozen.is_empty());
    }
}
