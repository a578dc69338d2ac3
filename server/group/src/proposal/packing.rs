//! Packs clients' writes for a group of which this node is no member.

use bailiwick_frame::Protocol;
use bailiwick_replication::Level;
use bailiwick_state_machine::author::UserNames;
use bailiwick_state_machine::state::{Origin, ProposalWriter, ProxiedStep};
use bytes::Bytes;

use super::{Item, Proposal, Transaction, TransactionStep};

/// Packs all of these into one proposal for the log. `level` returns that of the cluster.
pub fn pack_writes(
    proposals: &[Box<Proposal>],
    origin: Origin,
    sequence: u64,
    floor: u64,
    level: impl Fn() -> Level,
) -> Bytes {
    let bytes: usize = proposals
        .iter()
        .map(|proposal| proposal.request.bytes())
        .sum();
    let mut out = Vec::with_capacity(bytes + 256);
    let mut writer = ProposalWriter::new(&mut out, origin, sequence, floor);
    let (mut author, mut users) = (0, &UserNames::default());
    for proposal in proposals {
        if proposal.request.users != *users {
            users = &proposal.request.users;
            writer.users(users);
        }
        let mut head = proposal.request.pipeline_head();
        if proposal.request.asks_for_reads(&level) {
            head.get_or_insert_default().tracked = proposal.request.items.len() as u32;
        }
        if let Some(head) = head {
            writer.pipeline(head);
        }
        // An earlier build takes the head for another author.
        if proposal.request.author != author || head.is_some() && author != 0 {
            author = proposal.request.author;
            writer.author(author);
        }
        writer.give(proposal.request.given.clone());
        for item in &proposal.request.items {
            match item {
                Item::Command {
                    request, database, ..
                } => {
                    let args = proposal.request.logged_args(*request);
                    writer.proxied(proposal.request.protocol, *database, args);
                }
                Item::Transaction(transaction) => {
                    put_transaction(&mut writer, proposal.request.protocol, transaction);
                }
                // These items belong to the group itself.
                Item::Expire(_) => {}
            }
        }
    }
    writer.finish();
    out.into()
}

fn put_transaction(writer: &mut ProposalWriter<'_>, protocol: Protocol, transaction: &Transaction) {
    let steps = transaction.steps.iter().map(|step| match step {
        TransactionStep::Command {
            request, database, ..
        } => ProxiedStep::Command(*database, transaction.arguments.get(*request)),
        TransactionStep::Answered(reply) => ProxiedStep::Answered(reply),
    });
    writer.proxied_transaction(protocol, &transaction.watched, steps);
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bailiwick_frame::RequestBuf;
    use bailiwick_keyspace::AccessPolicy;
    use bailiwick_replication::{GroupId, LogIndex};
    use bailiwick_state_machine::commands::key_change::ChangeKind;
    use bailiwick_state_machine::commands::{Counters, lookup};
    use bailiwick_state_machine::state::{EntryHead, EntryWriter, Executor, PROXIED, State};

    use super::*;

    #[test]
    fn each_write_goes_with_its_own_author() {
        let proposals = [0, 5, 5, 0, 6].map(|author| {
            let mut proposal = Proposal::new(Arc::default(), 0);
            proposal.request.author = author;
            let request = RequestBuf::of([&b"SET"[..], b"key", b"value"]);
            proposal.request.set_request(request.get(0));
            proposal.request.items.push(Item::Command {
                request: 0,
                database: 0,
                command: lookup(request.get(0)).expect("known"),
            });
            proposal
        });
        let mut entry = Vec::new();
        let head = EntryHead {
            level: Level::CURRENT,
            time_ms: 1,
            seed: 1,
        };
        let mut writer = EntryWriter::new(&mut entry, head);
        let mut first = writer.proposal(
            Origin {
                node: 1,
                incarnation: 1,
            },
            1,
            0,
        );
        first.genesis(1, 1, GroupId(0));
        first.finish();
        let origin = Origin {
            node: 7 | PROXIED,
            incarnation: 3,
        };
        writer.append_encoded(&pack_writes(&proposals, origin, 1, 0, || Level::CURRENT));
        let counters = Counters::default();
        counters.key_changes.switch_on();
        let (mut state, policy) = (State::empty(), AccessPolicy::default());
        Executor::default()
            .replay(&mut state, LogIndex(1), &entry, policy, &counters)
            .expect("applies");
        let key_changes = counters.key_changes.take();
        let numbers = key_changes
            .iter()
            .filter(|it| it.what != ChangeKind::Announced)
            .map(|touch| touch.author.number);
        assert_eq!(numbers.collect::<Vec<_>>(), [0, 5, 5, 0, 6]);
    }
}
