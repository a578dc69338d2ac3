//! The end of a run, when all faults are over: what has to succeed by then, and a description of a
//! cluster in which it does not.

use bailiwick_workloads::linearizability;

use super::case::{Case, SimClient};
use super::replica::{Phase, REQUEST_TIMEOUT_NS};
use super::{MS, SECOND, Simulation};

/// Maximum time for recovery once all faults are over.
pub(super) const RECOVERY_NS: u64 = 60 * SECOND;

impl<C: Case> Simulation<C> {
    /// Fails if a condition does not hold.
    pub(super) fn demand(&mut self, text: &str, holds: impl Fn(&Self) -> bool) {
        if self.violation.is_none() && !holds(self) {
            self.fail(format!("{text}; {}", self.show()));
        }
    }

    /// Repeats a request until it succeeds, which it has to by now. `ask` makes it and returns the
    /// client, or `None` if it need not succeed any more.
    pub(super) fn insist(&mut self, what: &str, mut ask: impl FnMut(&mut Self) -> Option<usize>) {
        let until = self.now + RECOVERY_NS;
        while self.violation.is_none() && self.now < until {
            let before = self.counts.answered;
            let Some(client) = ask(self) else {
                return;
            };
            self.run_until(3 * REQUEST_TIMEOUT_NS, |simulation| {
                simulation.clients[client].asks_since().is_none()
            });
            if self.counts.answered > before {
                return;
            }
            self.run_until(100 * MS, |_| false);
        }
        self.demand(&format!("{what} does not succeed"), |_| false);
    }

    /// Waits until the members of each group have applied the same entries.
    pub(super) fn catch_up(&mut self) {
        self.run_until(RECOVERY_NS, |it| {
            it.has_caught_up() || !it.strangers().is_empty()
        });
        // A change that was decided late may have added a directory that is lost by now.
        if !self.has_caught_up() && !self.strangers().is_empty() && self.replace_strangers() {
            self.run_until(RECOVERY_NS, Self::has_caught_up);
        }
        self.demand("members do not come to the same point", Self::has_caught_up);
    }

    fn has_caught_up(&self) -> bool {
        self.groups().all(|group| {
            let configuration = self.newest_configuration(group);
            let mut applied = configuration.members.iter().map(|member| {
                let replica = self.nodes[&member.node.0].group_replica(group)?;
                let replica = replica.member.replica();
                Some((replica.applied(), replica.applied() == replica.end()))
            });
            // A group that was never founded has no members.
            applied.next().is_none_or(|first| {
                first.is_some_and(|(_, is_done)| is_done) && applied.all(|other| other == first)
            })
        })
    }

    /// Checks that what clients were told is linearizable, unless a power cut could take it back.
    pub(super) fn check_history(&mut self) {
        if self.violation.is_none()
            && !self.has_forgotten
            && let Err(violation) = linearizability::check(&self.history)
        {
            self.fail(violation.to_string());
        }
    }

    /// A description of a cluster that makes no progress.
    pub(super) fn show(&self) -> String {
        let mut text = format!("at {} ms", self.now / MS);
        for node in self.nodes.values() {
            let Some(process) = &node.running else {
                text += &format!("\nnode {} is down", node.id);
                continue;
            };
            text += &format!("\nnode {} links {:?}", node.id, process.sessions);
            for (group, running) in &process.group_replicas {
                let replica = running.member.replica();
                let phase = match running.phase {
                    Phase::Idle => "idle",
                    Phase::Decided(_) => "decided",
                    Phase::Sent(_) => "sent",
                    Phase::Writing(_) => "writing",
                    Phase::Written(_) => "written",
                };
                let description = running.member.describe(node.clocks.clock(self.now));
                text += &format!(
                    "\n  replica of {group}: {:?} leader {:?} leads {} idle {} ballot {} decided {} \
                     end {} applied {} durable {} trimmed {} {phase} stuck {} fetches {:?} {:?}",
                    replica.configuration(),
                    replica.leader(),
                    replica.is_leader(),
                    replica.is_idle(),
                    replica.ballot(),
                    replica.decided(),
                    replica.end(),
                    replica.applied(),
                    replica.durable(),
                    replica.trimmed(),
                    running.stuck.is_some(),
                    description.download,
                    replica.wanted_checkpoint(),
                );
                let state = running.shared.state();
                if !state.waiters.is_empty() {
                    let takes_part = running.shared.standing().takes_part();
                    text += &format!(" takes part {takes_part}, {:?}", state.waiters);
                }
            }
        }
        for order in &self.orders {
            text += &format!("\norder {}", order.describe());
        }
        for (at, client) in self.clients.iter().enumerate() {
            if let Some(since) = client.asks_since() {
                let (node, waits) = (client.node(), (self.now - since) / MS);
                text += &format!("\nclient {at} at node {node} waits for {waits} ms");
            }
        }
        text + &C::describe(self)
    }
}
