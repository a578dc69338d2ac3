//! A state machine with one value and one client.

use std::sync::Arc;

use bailiwick_frame::{Encoder, Protocol, ReplyRef};
use bailiwick_ids::{GroupId, Level};
use bailiwick_keyspace::AccessPolicy;
use bailiwick_state_machine::commands::Counters;
use bailiwick_state_machine::state::tier::{MemoryFiles, NeededValues, Tier};
use bailiwick_state_machine::state::{
    EntryHead, EntryWriter, Environment, Executor, LocalClients, Origin, ProposalWriter, Ran,
    ReplySink, State,
};

use crate::allocator::allocated_by;
use crate::shapes::{Request, Shape, Size};

pub const DATABASES: usize = 2;
pub const SEED: u64 = 7;
pub const TIME_MS: i64 = 1000;
/// Reserved beforehand, so that replies do not count.
const REPLY_BYTES: usize = 1 << 20;

pub struct Machine {
    pub state: State,
    pub size: Size,
    pub client: Client,
    executor: Executor,
}

#[derive(Clone, Copy, Default)]
pub struct Cost {
    /// By the group and its receiver together.
    pub allocated: usize,
    /// To the receiver or between groups, beyond the length of the request, or to the disk tier.
    pub sent: usize,
}

/// What the last entry has answered.
pub struct Client {
    pub reply: Vec<u8>,
    pub is_transaction: bool,
}

impl Machine {
    pub fn empty(size: Size) -> Self {
        let mut machine = Self {
            state: State::empty(),
            size,
            client: Client {
                reply: Vec::with_capacity(REPLY_BYTES),
                is_transaction: false,
            },
            executor: Executor::default(),
        };
        machine.execute(|out| out.genesis(DATABASES, SEED, GroupId(0)));
        machine
    }

    pub fn with_value(shape: &Shape, bytes: usize) -> Self {
        let size = shape.size(bytes);
        let mut machine = Self::empty(size);
        for &(line, each) in &shape.build {
            let mut request = Request::new(line, size);
            let calls = each.map_or(1, |each| bytes / each);
            let entry = machine.entry(|out| {
                for turn in 0..calls {
                    out.command(0, request.args(turn));
                }
            });
            // Unlike the generic `execute`, this is compiled with optimization.
            let (index, policy) = (machine.state.applied.next(), AccessPolicy::default());
            let (state, counters) = (&mut machine.state, Counters::default());
            machine
                .executor
                .replay(state, index, &entry, policy, &counters)
                .unwrap();
        }
        machine
    }

    /// From now on, everything that can go to disk is there between two entries.
    pub fn make_cold(&mut self) {
        let tier = Tier::open(Arc::new(MemoryFiles::default()), true, Arc::default()).unwrap();
        tier.limit_loading(0);
        self.state.tier = Some(tier);
        self.state.spill_while_loading(AccessPolicy::default());
    }

    pub fn written_bytes(&self) -> usize {
        self.state
            .tier
            .as_ref()
            .map_or(0, |it| it.usage().written_bytes as usize)
    }

    fn entry(&self, fill: impl FnOnce(&mut ProposalWriter<'_>)) -> Vec<u8> {
        let (index, mut entry) = (self.state.applied.next().0, Vec::new());
        let head = EntryHead {
            level: Level::CURRENT,
            time_ms: TIME_MS,
            seed: index,
        };
        let mut writer = EntryWriter::new(&mut entry, head);
        let mut proposal = writer.proposal(Origin::default(), index, index - 1);
        fill(&mut proposal);
        proposal.finish();
        entry
    }

    /// Returns the bytes that the execution of an entry allocates. Since the files are in memory,
    /// that includes all that it reads and writes.
    pub fn execute(&mut self, fill: impl FnOnce(&mut ProposalWriter<'_>)) -> usize {
        let (entry, counters) = (self.entry(fill), Counters::default());
        let environment = Environment {
            // A digest would be charged to whichever command precedes it.
            takes_digests: false,
            ..Environment::new(AccessPolicy::default(), &counters)
        };
        let Self {
            state,
            client,
            executor,
            ..
        } = self;
        let index = state.applied.next();
        client.reply.clear();
        client.is_transaction = false;
        allocated_by(|| {
            let mut needed = NeededValues::default();
            if let Some(tier) = &state.tier {
                assert_eq!(tier.page_cache_bytes(), 0);
                needed.add_entry(&state.keyspace, &entry);
                // The pages in `needed.ahead()` count for the later commands that use them.
                needed.unread().for_each(|it| it.run());
            }
            executor
                .execute(state, index, &entry, environment, client)
                .unwrap();
            drop((needed, state.keyspace.take_garbage()));
            state.spill_while_loading(AccessPolicy::default());
        })
    }

    pub fn integer(&mut self, line: &str) -> i64 {
        let mut request = Request::new(line, self.size);
        self.execute(|out| out.command(0, request.args(0)));
        ReplyRef::integer(&self.client.reply).expect(line)
    }
}

impl Client {
    /// A command that fails or finds nothing would be cheap at any size.
    pub fn has_succeeded(&self, may_be_zero: bool) -> bool {
        let mut rest = &self.reply[..];
        match rest {
            b"" | b"$-1\r\n" | b"*-1\r\n" | b"*0\r\n" => return false,
            b":0\r\n" => return may_be_zero,
            _ => {}
        }
        while let Some((part, later)) = ReplyRef::split(rest) {
            if matches!(part, ReplyRef::Error(_)) {
                return false;
            }
            rest = later;
        }
        true
    }
}

impl LocalClients for Client {
    fn sink_for(&mut self, _: Origin, _: u64) -> Option<impl ReplySink> {
        Some(self)
    }
}

impl ReplySink for &mut Client {
    fn commands(&mut self, run: impl FnOnce(&mut Encoder<'_>) -> Ran) {
        let ran = run(&mut Encoder::new(&mut self.reply, Protocol::Resp2));
        if let Err(error) = ran.outcome {
            self.reply = format!("-{error}\r\n").into_bytes();
        }
    }

    fn begin_transaction(&mut self, _: usize) {
        self.is_transaction = true;
    }
}
