//! Requests for keys that the group does not serve, on their way to the log.
//!
//! They would have no effect there, but their values would stay on disks that may be in the wrong
//! region. So a member answers those of its own clients without proposing them, and the leader
//! replaces those of other nodes ([`withhold_unserved`]). A group that serves all keys checks
//! nothing.

use bailiwick_frame::Encoder;
use bailiwick_replication::Level;
use bailiwick_state_machine::authority::{Authority, NotServed};
use bailiwick_state_machine::withhold::{unserved_keys, withhold_unserved};

use crate::group::Shared;
use crate::group::order::member::Member;
use crate::group::order::member::forwarding::Forwarded;
use crate::proposal::{Item, Proposal, Unserved};

/// Maximum number of served items that are turned away with an unserved one. Their connection needs
/// further round trips for them.
const BYSTANDERS_MAX: usize = 64;

impl Member {
    /// Answers the waiting proposals that write keys of other groups.
    pub(crate) fn turn_away_unserved(&mut self) {
        if self.shared.serves_all() {
            return;
        }
        let state = self.shared.state.read();
        for _ in 0..self.waiting.len() {
            let Some((deadline, mut proposal)) = self.waiting.pop_front() else {
                break;
            };
            if is_misdirected(&state.authority, &proposal) {
                turn_away(&state.authority, &mut proposal);
                self.answered.push(proposal);
            } else {
                self.waiting.push_back((deadline, proposal));
            }
        }
    }
}

/// What an entry of this level gets in place of another node's proposal, if anything else.
pub(super) fn substitute(shared: &Shared, forwarded: &Forwarded, level: Level) -> Option<Vec<u8>> {
    if shared.serves_all() || level < Level::V7 || !forwarded.head.origin.is_proxied() {
        return None;
    }
    withhold_unserved(&shared.state.read().authority, &forwarded.proposal)
}

/// A frozen prefix does not count: its keys are still on these disks.
fn is_misdirected(authority: &Authority, proposal: &Proposal) -> bool {
    let is_gone = |item: &&Item| {
        matches!(
            unserved(authority, proposal, item),
            Some(NotServed::Gone { .. })
        )
    };
    let gone = proposal.request.items.iter().filter(is_gone).count();
    gone > 0
        && proposal.request.items.len() - gone <= BYSTANDERS_MAX
        && !proposal.request.is_read_only()
}

/// Answers every item as not served. Those that are served name this group, and so come again.
fn turn_away(authority: &Authority, proposal: &mut Proposal) {
    for at in 0..proposal.request.items.len() {
        let item = &proposal.request.items[at];
        let not_served = unserved(authority, proposal, item).unwrap_or(NotServed::Gone {
            prefix: Vec::new(),
            group: Some(authority.group()),
            epoch: 0,
        });
        proposal.outcome.is_discarded |= matches!(item, Item::Transaction(_));
        let start = proposal.outcome.replies.len();
        item.confirm(&mut proposal.outcome.replies);
        Encoder::new(&mut proposal.outcome.replies, proposal.request.protocol)
            .error(&not_served.to_string());
        proposal.outcome.unserved.push(Unserved {
            item: at,
            reply: start..proposal.outcome.replies.len(),
            not_served,
        });
    }
    proposal.outcome.answered = proposal.request.items.len();
}

fn unserved(authority: &Authority, proposal: &Proposal, item: &Item) -> Option<NotServed> {
    match item {
        Item::Command {
            request, command, ..
        } => {
            let args = proposal.request.args(*request);
            unserved_keys(authority, &[], [(&**command, args)])
        }
        Item::Transaction(transaction) => {
            let commands: Vec<_> = transaction.commands().collect();
            let commands = commands
                .iter()
                .map(|(command, _, args)| (&**command, *args));
            unserved_keys(authority, &transaction.watched, commands)
        }
        Item::Expire(_) => None,
    }
}
