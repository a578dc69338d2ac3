//! [`TurnQueue`]: the turns that the meeting node knows of. It does no I/O.
//!
//! Invariant: a turn waits only for turns that were asked for before it, so there is no cycle.

use std::time::Instant;

use bailiwick_replication::NodeId;
use bailiwick_transaction::Release;

use super::LONGEST_TURN;
use super::message::TurnMessage;

/// Messages, each with its receiver.
type Outgoing = Vec<(NodeId, TurnMessage)>;

#[derive(Default)]
pub(super) struct TurnQueue {
    /// In the order of their arrival.
    turns: Vec<QueuedTurn>,
}

struct QueuedTurn {
    node: NodeId,
    number: u64,
    keys: Vec<u64>,
    /// True if another node was ahead of it.
    is_busy: bool,
    has_begun: bool,
    /// The time of its arrival, and then of its beginning.
    since: Instant,
}

impl QueuedTurn {
    fn needs_any(&self, keys: &[u64]) -> bool {
        self.keys.iter().any(|key| keys.contains(key))
    }
}

impl TurnQueue {
    pub(super) fn ask(
        &mut self,
        node: NodeId,
        number: u64,
        keys: Vec<u64>,
        now: Instant,
    ) -> Outgoing {
        // Their nodes may have failed.
        self.turns.retain(|it| now < it.since + LONGEST_TURN);
        let is_busy = self
            .turns
            .iter()
            .any(|it| it.node != node && it.needs_any(&keys));
        self.turns.push(QueuedTurn {
            node,
            number,
            keys,
            is_busy,
            has_begun: false,
            since: now,
        });
        self.grant(&[], &mut Vec::new(), now)
    }

    /// Ends a turn. Its releases go to the first turn that begins with one of its keys.
    pub(super) fn end(
        &mut self,
        node: NodeId,
        number: u64,
        mut releases: Vec<Release>,
        now: Instant,
    ) -> Outgoing {
        let at = self
            .turns
            .iter()
            .position(|it| it.node == node && it.number == number);
        let freed = at.map(|at| self.turns.remove(at).keys).unwrap_or_default();
        let mut outgoing = self.grant(&freed, &mut releases, now);
        if !releases.is_empty() {
            outgoing.push((node, TurnMessage::Unclaimed { number }));
        }
        outgoing
    }

    fn grant(&mut self, freed: &[u64], releases: &mut Vec<Release>, now: Instant) -> Outgoing {
        let mut grants = Vec::new();
        for at in 0..self.turns.len() {
            let (ahead, rest) = self.turns.split_at_mut(at);
            let turn = &mut rest[0];
            if !turn.has_begun && !ahead.iter().any(|it| it.needs_any(&turn.keys)) {
                (turn.has_begun, turn.since) = (true, now);
                let releases = match turn.needs_any(freed) {
                    true => std::mem::take(releases),
                    false => Vec::new(),
                };
                grants.push((
                    turn.node,
                    TurnMessage::Grant {
                        number: turn.number,
                        is_busy: turn.is_busy,
                        releases,
                    },
                ));
            }
        }
        grants
    }
}

#[cfg(test)]
mod tests {
    use bailiwick_replication::GroupId;

    use super::*;

    fn grant(node: u64, is_busy: bool, releases: &[Release]) -> (NodeId, TurnMessage) {
        (
            NodeId(node),
            TurnMessage::Grant {
                number: 1,
                is_busy,
                releases: releases.to_vec(),
            },
        )
    }

    #[test]
    fn turns_with_a_common_key_follow_each_other_and_pass_on_their_releases() {
        let (mut queue, now) = (TurnQueue::default(), Instant::now());
        let releases = vec![Release {
            group: GroupId(1),
            id: vec![1],
            verdict: vec![2],
        }];
        assert_eq!(
            queue.ask(NodeId(1), 1, vec![7], now),
            [grant(1, false, &[])]
        );
        assert_eq!(queue.ask(NodeId(2), 1, vec![7, 8], now), []);
        assert_eq!(
            queue.ask(NodeId(3), 1, vec![8], now),
            [],
            "it does not overtake"
        );
        assert_eq!(
            queue.ask(NodeId(4), 1, vec![9], now),
            [grant(4, false, &[])]
        );
        assert_eq!(
            queue.end(NodeId(1), 1, releases.clone(), now),
            [grant(2, true, &releases)]
        );
        assert_eq!(
            queue.end(NodeId(2), 1, Vec::new(), now),
            [grant(3, true, &[])]
        );
        assert_eq!(
            queue.end(NodeId(3), 1, releases, now),
            [(NodeId(3), TurnMessage::Unclaimed { number: 1 })]
        );
    }

    #[test]
    fn a_turn_that_never_ends_is_forgotten() {
        let (mut queue, now) = (TurnQueue::default(), Instant::now());
        queue.ask(NodeId(1), 1, vec![7], now);
        assert_eq!(queue.ask(NodeId(2), 1, vec![7], now + LONGEST_TURN / 2), []);
        assert_eq!(
            queue.ask(NodeId(3), 1, vec![7], now + LONGEST_TURN),
            [grant(2, true, &[])]
        );
    }
}
