//! Entries of one proposal, for states that have no log: a scratch copy, or one under test.

use bailiwick_frame::{Encoder, Protocol};
use bailiwick_keyspace::AccessPolicy;

use super::{Environment, Executor, LocalClients, Ran, ReplySink};
use crate::commands::{Counters, Outcome, ScriptInput};
use crate::state::{EntryHead, EntryWriter, Origin, ProposalWriter, State};

/// Executes an entry with the items that `fill` writes. Returns the outcome of its last command, and
/// the replies of all.
///
/// # Panics
/// The entry does not fit the state.
pub fn execute_single(
    state: &mut State,
    head: EntryHead,
    script: ScriptInput<'_>,
    protocol: Protocol,
    fill: impl FnOnce(&mut ProposalWriter<'_>),
) -> (Outcome, Vec<u8>) {
    let (index, mut entry) = (state.applied.next(), Vec::new());
    let mut writer = EntryWriter::new(&mut entry, head);
    let mut proposal = writer.proposal(Origin::default(), index.0, index.0 - 1);
    fill(&mut proposal);
    proposal.finish();
    let mut client = SingleClient {
        protocol,
        outcome: Ok(()),
        replies: Vec::new(),
    };
    let counters = Counters::default();
    let environment = Environment {
        script,
        ..Environment::new(AccessPolicy::default(), &counters)
    };
    let executed = Executor::default().execute(state, index, &entry, environment, &mut client);
    executed.expect("the entry fits the state");
    (client.outcome, client.replies)
}

struct SingleClient {
    protocol: Protocol,
    outcome: Outcome,
    replies: Vec<u8>,
}

impl LocalClients for SingleClient {
    fn sink_for(&mut self, _: Origin, _: u64) -> Option<impl ReplySink> {
        Some(self)
    }
}

impl ReplySink for &mut SingleClient {
    fn commands_at_once(&self, wanted: usize) -> usize {
        wanted
    }

    fn commands(&mut self, run: impl FnOnce(&mut Encoder<'_>) -> Ran) {
        self.outcome = run(&mut Encoder::new(&mut self.replies, self.protocol)).outcome;
    }
}
