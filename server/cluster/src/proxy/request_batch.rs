//! Packs clients' requests for another node.

use bailiwick_frame::{Args, Protocol, put_request};
use bailiwick_replication::Level;
use bailiwick_state_machine::state::{Origin, ProposalWriter, ProxiedStep};
use bytes::Bytes;

use crate::group::proxy_message::Section;
use crate::proposal::{Item, Proposal, Transaction, TransactionStep};

/// Whether a proposal has a command that a member of an earlier build would not know.
pub(super) fn is_new_to_some(proposal: &Proposal) -> bool {
    proposal.request.level() >= Level::V7
}

/// Returns the client of each proposal, and the number of its requests that are packed.
pub(super) fn shares(proposals: &[Box<Proposal>]) -> Vec<(u64, usize)> {
    let share = |it: &Proposal| {
        (
            it.request.client,
            it.request.items.len() - it.outcome.answered,
        )
    };
    proposals.iter().map(|proposal| share(proposal)).collect()
}

/// Packs the sections of read-only proposals, without the items that are already answered.
pub(super) fn pack_reads(proposals: &[Box<Proposal>]) -> Bytes {
    let bytes: usize = proposals
        .iter()
        .map(|proposal| proposal.request.bytes())
        .sum();
    let mut out = Vec::with_capacity(bytes + 64);
    for proposal in proposals {
        let mut section = DatabaseRequests::default();
        for item in &proposal.request.items[proposal.outcome.answered..] {
            match item {
                Item::Command {
                    request, database, ..
                } => {
                    let args = proposal.request.args(*request);
                    section.add(*database, args, proposal.request.protocol, &mut out);
                }
                // Proposals that contain a transaction go through the log.
                Item::Transaction(_) | Item::Expire(_) => {}
            }
        }
        section.finish(proposal.request.protocol, &mut out);
    }
    out.into()
}

/// Consecutive requests for one database.
#[derive(Default)]
struct DatabaseRequests {
    database: usize,
    count: usize,
    resp: Vec<u8>,
}

impl DatabaseRequests {
    fn add(&mut self, database: usize, args: Args<'_>, protocol: Protocol, out: &mut Vec<u8>) {
        if self.database != database {
            std::mem::take(self).finish(protocol, out);
            self.database = database;
        }
        self.count += 1;
        put_request(&mut self.resp, args.iter());
    }

    fn finish(self, protocol: Protocol, out: &mut Vec<u8>) {
        if self.count == 0 {
            return;
        }
        let section = Section {
            protocol,
            database: self.database,
            count: self.count,
            resp: self.resp.into(),
        };
        section.put(out);
    }
}

/// Packs all of these into one proposal for the log.
pub(crate) fn pack_writes(
    proposals: &[Box<Proposal>],
    origin: Origin,
    sequence: u64,
    floor: u64,
) -> Bytes {
    let bytes: usize = proposals
        .iter()
        .map(|proposal| proposal.request.bytes())
        .sum();
    let mut out = Vec::with_capacity(bytes + 256);
    let mut writer = ProposalWriter::new(&mut out, origin, sequence, floor);
    let mut author = 0;
    for proposal in proposals {
        let head = proposal.request.pipeline_head();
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
                    let args = proposal.request.args(*request);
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
        writer.append_encoded(&pack_writes(&proposals, origin, 1, 0));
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
