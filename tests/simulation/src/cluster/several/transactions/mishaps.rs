//! Faults that hit one command of a transaction.
//!
//! Faults of nodes and links seldom last for just the time, and begin at just the step, that an unusual
//! end of a transaction needs. A mishap is anything that they could do to a request: it is executed
//! late or not at all, its sender is told that the outcome is unknown, or dies.

use std::ops::Range;
use std::sync::Arc;

use bailiwick_group::proposal::{Item, Proposal};

use super::TransactionEvent;
use super::gateway::Slot;
use super::tasks::Letter;
use crate::cluster::MS;
use crate::cluster::several::World;

/// Delays, in milliseconds. The last ones are about the time that groups leave a coordinator, and more.
const DELAYS_MS: [Range<u64>; 3] = [0..30, 0..300, 950..1600];
const SLOW_READS_ONE_IN: u32 = 8;
const LONGEST_LAG_NS: u64 = 100 * MS;

#[derive(Clone, Copy, Debug)]
enum Mishap {
    Late,
    /// It is not executed, and its sender is told so.
    Refused,
    /// It is not executed, which its sender does not learn.
    Lost,
    /// It is executed, perhaps after its sender has given up.
    Unanswered,
    /// Its node crashes a moment later.
    Fatal,
}

impl World {
    /// Sends a letter on its way.
    pub(super) fn post(&mut self, mut letter: Letter) {
        let (ticket, mishap) = (self.next_ticket(), self.draw_mishap(&letter));
        self.tell(|| describe(&letter, ticket, mishap));
        let mut delay_ns = 0;
        match mishap {
            None => delay_ns = self.draw_lag(&letter),
            Some(Mishap::Late) => delay_ns = self.draw_delay(),
            Some(Mishap::Refused) => return self.fail_letter(&mut letter, "CLUSTERDOWN"),
            Some(Mishap::Lost) => return self.fail_letter(&mut letter, "UNCERTAIN"),
            Some(Mishap::Unanswered) => {
                self.fail_letter(&mut letter, "UNCERTAIN");
                delay_ns = self.draw_delay();
            }
            Some(Mishap::Fatal) => {
                let at = self.now + self.rng.u64(..4 * self.plan.delay_ns);
                self.plan_transacting(at, TransactionEvent::Crash(letter.life.node));
            }
        }
        self.case.transacting.letters.insert(ticket, letter);
        match delay_ns {
            0 => self.submit_letter(ticket),
            _ => self.plan_transacting(self.now + delay_ns, TransactionEvent::Submit(ticket)),
        }
    }

    fn draw_mishap(&mut self, letter: &Letter) -> Option<Mishap> {
        let name = name_of(letter.held.as_ref()?);
        // Reads are many, and the commands that end a transaction have the most to go wrong.
        let rarity = match name {
            "_release" => 2,
            _ if name.starts_with("_decide") => 1,
            _ if name.starts_with('_') => 8,
            _ => return None,
        };
        let one_in = self.plan.mishap_one_in * rarity;
        if !self.faults || one_in == 0 || self.rng.u32(..one_in) > 0 {
            return None;
        }
        self.counts.mishaps += 1;
        Some(match self.rng.u32(..8) {
            0 | 1 => Mishap::Late,
            2 => Mishap::Refused,
            3 => Mishap::Lost,
            4..7 => Mishap::Unanswered,
            _ => Mishap::Fatal,
        })
    }

    /// Draws the delay of a read that is just slow. A snapshot can only be wrong if a whole transaction
    /// fits between two of its reads.
    fn draw_lag(&mut self, letter: &Letter) -> u64 {
        let is_read = letter
            .held
            .as_ref()
            .is_some_and(|it| name_of(it) == "_peek");
        match is_read && self.faults && self.rng.u32(..SLOW_READS_ONE_IN) == 0 {
            true => self.rng.u64(..LONGEST_LAG_NS),
            false => 0,
        }
    }

    fn draw_delay(&mut self) -> u64 {
        let range = DELAYS_MS[self.rng.usize(..DELAYS_MS.len())].clone();
        self.rng.u64(range) * MS
    }

    /// Answers a letter with an error, so that its real answer goes to nobody.
    fn fail_letter(&mut self, letter: &mut Letter, code: &str) {
        let mut failed = Proposal::new(Arc::default(), 0);
        failed.outcome.replies = format!("-{code} by a mishap\r\n").into_bytes();
        let slot: Slot = std::mem::take(&mut letter.slot);
        slot.replace(Some(failed));
        let at = self.now + self.rng.u64(..4 * self.plan.delay_ns);
        self.plan_transacting(at, TransactionEvent::Poll(letter.task));
    }
}

fn name_of(proposal: &Proposal) -> &'static str {
    match &proposal.request.items[0] {
        Item::Command { command, .. } => command.name,
        _ => "exec",
    }
}

fn describe(letter: &Letter, ticket: usize, mishap: Option<Mishap>) -> String {
    let (task, node) = (letter.task, letter.life.node);
    let request = letter.held.as_ref().map(|it| {
        let (group, bytes) = (it.request.group(), it.request.buffer.escape_ascii());
        format!("to group {group}: {} {bytes}", name_of(it))
    });
    let request = request.unwrap_or_default();
    format!("task {task} on node {node} sends {ticket}, with mishap {mishap:?}, {request}")
}
