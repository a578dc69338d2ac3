//! Compares what a subscriber got with what was published. No I/O.
//!
//! The exceptions are those of `docs/internals/notifications.md`.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, ensure};

use crate::chaos::excuses::Episode;

/// Time for which SUBSCRIBE waits for other nodes.
const ANNOUNCEMENT_US: u64 = 1_000_000;
/// Time for which members keep messages, and a node on a ring trusts its cursor without a link.
const HISTORY_US: u64 = 30_000_000;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Medium {
    Publish,
    Script,
    ScriptAcrossGroups,
    Event,
}

pub(crate) struct Topic {
    pub medium: Medium,
    pub home: &'static str,
    /// False if its messages come from several groups, between which there is no order.
    pub is_ordered: bool,
    /// By their numbers.
    pub publications: Vec<Publication>,
}

pub(crate) struct Publication {
    pub node: u32,
    pub invoked: u64,
    pub is_acknowledged: bool,
    pub is_refused: bool,
}

pub(crate) struct Arrival {
    pub topic: usize,
    pub number: usize,
    pub at: u64,
}

/// All that one connection has received.
#[derive(Default)]
pub(crate) struct Subscription {
    pub node: u32,
    pub invoked: u64,
    pub confirmed: Option<u64>,
    pub last_pong: u64,
    pub ended: Option<u64>,
    pub was_disconnected: bool,
    pub arrivals: Vec<Arrival>,
}

pub(crate) struct Deliveries<'d> {
    pub topics: &'d [Topic],
    pub episodes: &'d [Episode],
    /// Earlier messages may be lost or doubled.
    pub upgraded_at: u64,
    pub is_ring: bool,
}

/// The time around a missing message in which nothing of its topic has arrived.
struct Gap {
    from: u64,
    until: u64,
    /// True if the sender is known to have reached the subscriber before.
    is_after_contact: bool,
}

impl Deliveries<'_> {
    /// `is_complete` is true if no message can be on its way to the subscriber any more.
    pub(crate) fn check(&self, subscription: &Subscription, is_complete: bool) -> Result<()> {
        let Subscription {
            node,
            invoked,
            last_pong,
            ..
        } = subscription;
        if let Some(ended) = subscription.ended.filter(|_| subscription.was_disconnected) {
            let from = last_pong.max(invoked).saturating_sub(HISTORY_US);
            let has_cause = self
                .episodes
                .iter()
                .any(|it| it.overlaps(from, ended) && may_disconnect(it, *node));
            ensure!(
                has_cause,
                "node {node} disconnected a subscriber at {ended}, and no fault explains it"
            );
        }
        for (index, topic) in self.topics.iter().enumerate() {
            let arrivals = subscription.arrivals.iter().filter(|it| it.topic == index);
            self.check_order(topic, arrivals)
                .and_then(|arrived| self.check_gaps(topic, subscription, &arrived, is_complete))
                .with_context(|| {
                    format!(
                        "topic {index} ({:?} {}), subscribed on node {node} at {invoked}",
                        topic.medium, topic.home
                    )
                })?;
        }
        Ok(())
    }

    /// Returns when each number has arrived.
    fn check_order<'a>(
        &self,
        topic: &Topic,
        arrivals: impl Iterator<Item = &'a Arrival>,
    ) -> Result<BTreeMap<usize, u64>> {
        let (mut arrived, mut highest) = (BTreeMap::new(), 0);
        for &Arrival { number, at, .. } in arrivals {
            let sent = topic.publications.get(number).filter(|it| !it.is_refused);
            let sent = sent.with_context(|| format!("{number} arrived, but was not published"))?;
            let is_new = arrived.insert(number, at).is_none();
            highest = highest.max(number);
            if sent.invoked >= self.upgraded_at {
                ensure!(is_new, "{number} arrived again at {at}");
                let may_be_late = !topic.is_ordered || !sent.is_acknowledged;
                ensure!(
                    number == highest || may_be_late,
                    "{number} arrived after {highest}, at {at}"
                );
            }
        }
        Ok(arrived)
    }

    fn check_gaps(
        &self,
        topic: &Topic,
        subscription: &Subscription,
        arrived: &BTreeMap<usize, u64>,
        is_complete: bool,
    ) -> Result<()> {
        let Some(confirmed) = subscription.confirmed else {
            return Ok(());
        };
        let is_announced = confirmed - subscription.invoked < ANNOUNCEMENT_US;
        let reached_by_all = self.reached_by_all(subscription);
        let first = topic
            .publications
            .partition_point(|it| it.invoked < confirmed.max(self.upgraded_at));
        for (number, sent) in topic.publications.iter().enumerate().skip(first) {
            if !sent.is_acknowledged || arrived.contains_key(&number) {
                continue;
            }
            let (previous, next) = (
                arrived.range(..number).next_back(),
                arrived.range(number..).next(),
            );
            let is_overtaken = topic.is_ordered && next.is_some();
            if !is_overtaken && !is_complete {
                break;
            }
            let contact = previous.filter(|_| topic.is_ordered || reached_by_all < sent.invoked);
            let gap = Gap {
                from: contact.map_or(subscription.invoked, |it| topic.publications[*it.0].invoked),
                until: next.map_or(u64::MAX, |it| *it.1),
                is_after_contact: contact.is_some(),
            };
            let is_excused =
                !gap.is_after_contact && !is_announced || self.excuses(topic, sent, &gap);
            ensure!(
                is_excused,
                "{number}, sent through node {} at {}, is missing",
                sent.node,
                sent.invoked
            );
        }
        Ok(())
    }

    fn excuses(&self, topic: &Topic, sent: &Publication, gap: &Gap) -> bool {
        let meanwhile = self
            .episodes
            .iter()
            .filter(|it| it.overlaps(gap.from, gap.until));
        meanwhile
            .filter(|it| it.impact.nodes().next().is_some())
            .any(|fault| match topic.medium {
                _ if !gap.is_after_contact => true,
                // A node that crashes loses its outboxes.
                Medium::Publish => fault.impact.killed.contains(&sent.node),
                _ => self.is_ring && gap.until - gap.from > HISTORY_US,
            })
    }

    /// When the subscriber had got something from each of the fixed groups.
    fn reached_by_all(&self, subscription: &Subscription) -> u64 {
        let ordered = (0..self.topics.len()).filter(|it| self.topics[*it].is_ordered);
        let firsts = ordered.map(|topic| subscription.arrivals.iter().find(|it| it.topic == topic));
        firsts
            .map(|first| first.map_or(u64::MAX, |it| it.at))
            .max()
            .unwrap_or(0)
    }
}

/// Whether the episode may make this node miss messages, or leave a leader with a short history.
fn may_disconnect(episode: &Episode, node: u32) -> bool {
    let impact = &episode.impact;
    // A new member begins with a checkpoint, and histories begin with the end of an upgrade.
    matches!(episode.name, "member-change" | "upgrade")
        || impact
            .nodes()
            .any(|it| it == node || !impact.hindered.contains(&it))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chaos::excuses::Impact;
    use crate::chaos::testing::{assert_fails, episode};

    /// Judges what has arrived of three messages through node 1, while these nodes were killed.
    fn passes(medium: Medium, numbers: &[usize], killed: &[u32]) -> bool {
        let sent = (1..4).map(|invoked| Publication {
            node: 1,
            invoked,
            is_acknowledged: true,
            is_refused: false,
        });
        let topics = &[Topic {
            medium,
            home: "",
            is_ordered: true,
            publications: sent.collect(),
        }];
        let impact = Impact {
            killed: killed.to_vec(),
            ..Impact::default()
        };
        let episodes = &[Episode {
            name: "kill",
            impact,
            began: 0,
            effective: None,
            repairing: None,
            ended: None,
        }];
        let arrivals = numbers
            .iter()
            .map(|&number| Arrival {
                topic: 0,
                number,
                at: 9,
            })
            .collect();
        let subscription = Subscription {
            confirmed: Some(0),
            arrivals,
            ..Subscription::default()
        };
        Deliveries {
            topics,
            episodes,
            upgraded_at: 0,
            is_ring: false,
        }
        .check(&subscription, true)
        .is_ok()
    }

    #[test]
    fn lost_doubled_reordered_and_invented_messages_are_found() {
        assert!(passes(Medium::Event, &[0, 1, 2], &[]));
        for numbers in [
            &[1, 2][..],
            &[0, 2],
            &[0, 1],
            &[0, 1, 1, 2],
            &[0, 2, 1],
            &[0, 1, 2, 3],
        ] {
            assert!(!passes(Medium::Event, numbers, &[]), "{numbers:?}");
        }
    }

    #[test]
    fn a_crash_excuses_only_the_plain_messages_of_that_node() {
        assert!(passes(Medium::Publish, &[0, 2], &[1]));
        assert!(!passes(Medium::Publish, &[0, 2], &[2]));
        assert!(!passes(Medium::Script, &[0, 2], &[1]));
    }

    #[test]
    fn a_disconnection_without_a_fault_is_found() {
        let subscription = Subscription {
            ended: Some(1),
            was_disconnected: true,
            ..Subscription::default()
        };
        let check = |episodes: &[Episode]| {
            Deliveries {
                topics: &[],
                episodes,
                upgraded_at: 0,
                is_ring: false,
            }
            .check(&subscription, false)
        };
        let mut elsewhere = episode("slow-disk", &[]);
        elsewhere.impact.hindered = vec![2];
        let harmless = [elsewhere, episode("move", &[]), episode("transfer", &[])];
        assert_fails(check(&harmless), "disconnected a subscriber");
        check(&[episode("kill-leader", &[2])]).unwrap();
        check(&[episode("member-change", &[])]).unwrap();
    }
}
