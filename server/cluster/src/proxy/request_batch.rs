//! Packs clients' requests for another node.

use bailiwick_frame::{Args, Protocol, put_request};
use bailiwick_group::group::proxy_message::Section;
use bailiwick_group::proposal::{Item, Proposal};
use bailiwick_replication::{Feature, Level};
use bytes::Bytes;

/// Whether a proposal has a command that a member of an earlier build would not know.
pub(super) fn is_new_to_some(proposal: &Proposal) -> bool {
    proposal.request.level().has(Feature::LEVEL_7_COMMANDS)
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
pub(super) fn pack_reads(proposals: &[Box<Proposal>], level: impl Fn() -> Level) -> Bytes {
    let bytes: usize = proposals
        .iter()
        .map(|proposal| proposal.request.bytes())
        .sum();
    let mut out = Vec::with_capacity(bytes + 64);
    for proposal in proposals {
        let mut section = DatabaseRequests {
            is_tracked: proposal.request.asks_for_reads(&level),
            ..DatabaseRequests::default()
        };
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
    is_tracked: bool,
    database: usize,
    count: usize,
    resp: Vec<u8>,
}

impl DatabaseRequests {
    fn add(&mut self, database: usize, args: Args<'_>, protocol: Protocol, out: &mut Vec<u8>) {
        if self.database != database {
            self.finish(protocol, out);
            self.database = database;
        }
        self.count += 1;
        put_request(&mut self.resp, args.iter());
    }

    fn finish(&mut self, protocol: Protocol, out: &mut Vec<u8>) {
        if self.count == 0 {
            return;
        }
        let section = Section {
            protocol,
            is_tracked: self.is_tracked,
            database: self.database,
            count: std::mem::take(&mut self.count),
            resp: std::mem::take(&mut self.resp).into(),
        };
        section.put(out);
    }
}
