//! The circumstances in which a command is measured.

use std::sync::Arc;

use bailiwick_frame::RequestBuf;
use bailiwick_state_machine::state::{FrozenState, Outlet};

use crate::SMALL_BYTES;
use crate::allocator::allocated_by;
use crate::groups::Coordinator;
use crate::machine::{Cost, Machine};
use crate::receivers::{Destination, Reader, RedisReplica, policies};
use crate::shapes::{ROUNDS, Request, Step};

const SCRIPT: &str = "EVAL return(redis.call(unpack(ARGV))) 3 k k2 k3";
const SCRIPT_ACROSS: &str = "EVAL return(redis.call(unpack(ARGV))) 4 other k k2 k3";
/// Transactions are slow, so the further rounds of their column only advance the value.
const ROUNDS_ACROSS: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Column {
    Plain,
    Multi,
    Script,
    Snapshot,
    Move,
    Reader,
    RedisReplica,
    Feed,
    Groups,
    Cold,
}

impl Column {
    /// A feed and a tier stay, so each is the last column of its machine.
    pub const ALL: [Self; 10] = [
        Self::Plain,
        Self::Multi,
        Self::Script,
        Self::Snapshot,
        Self::Move,
        Self::Reader,
        Self::RedisReplica,
        Self::Feed,
        Self::Groups,
        Self::Cold,
    ];

    /// The least that a command on the small value is taken to cost.
    pub fn floor_bytes(self) -> usize {
        match self {
            // One read of it. A small hash with expiring fields stays in memory, and costs less.
            Self::Cold => SMALL_BYTES,
            // Many cost nothing there, while a node of the large value may happen to split.
            _ => 512,
        }
    }
}

/// A machine while a column is in effect.
pub struct Trial<'a> {
    machine: &'a mut Machine,
    column: Column,
    destination: Option<Destination>,
    reader: Option<Reader>,
    replica: Option<Arc<RedisReplica>>,
    coordinator: Option<Coordinator>,
    has_sent: bool,
}

impl<'a> Trial<'a> {
    pub fn begin(machine: &'a mut Machine, column: Column) -> Self {
        if column == Column::Feed {
            let policies = policies("FEED log MAXLEN 1000000 VALUES");
            let table = policies.table();
            let version = (policies.version() + 1).to_string();
            let words: [&[u8]; 3] = [b"_COPYPOLICIES", version.as_bytes(), &table.content];
            machine.execute(|out| out.command(0, RequestBuf::of(words).get(0)));
            assert_eq!(machine.client.reply, b"+OK\r\n");
        }
        if column == Column::Cold {
            machine.make_cold();
        }
        let state = &machine.state;
        let mut trial = Self {
            destination: (column == Column::Move).then(|| Destination::new(state)),
            reader: (column == Column::Reader).then(|| Reader::new(state)),
            replica: (column == Column::RedisReplica).then(|| RedisReplica::attached_to(state)),
            coordinator: (column == Column::Groups).then(Coordinator::start),
            machine,
            column,
            has_sent: false,
        };
        // The first run of a script compiles it.
        trial.run(&Step::parse("EXISTS k"), 0);
        trial.has_sent = false;
        trial
    }

    pub fn run(&mut self, step: &Step, turn: usize) -> Cost {
        let (machine, column, line) = (&mut *self.machine, self.column, step.line);
        let is_across = step.is_measured && turn % ROUNDS < ROUNDS_ACROSS;
        let coordinator = self.coordinator.as_ref().filter(|_| is_across);
        let text = match column {
            Column::Script if step.is_measured => format!("{SCRIPT} {line}"),
            Column::Groups if is_across => format!("{SCRIPT_ACROSS} {line}"),
            _ => line.to_owned(),
        };
        let mut request = Request::new(&text, machine.size);
        let args = request.args(turn);
        // A new one each time, since only the first change of a part copies it.
        let snapshot = (column == Column::Snapshot).then(|| FrozenState::of(&machine.state));
        let (keys, written) = (machine.state.keyspace.len(), machine.written_bytes());
        let Cost {
            mut allocated,
            mut sent,
        } = match coordinator {
            Some(it) => it.run(machine, turn.is_multiple_of(2), step.database, args),
            None => Cost {
                allocated: machine.execute(|out| {
                    if column == Column::Multi {
                        out.transaction(&[], 1);
                        out.transaction_command(step.database, args);
                    } else {
                        out.command(step.database, args);
                    }
                }),
                sent: 0,
            },
        };
        let (state, client) = (&machine.state, &machine.client);
        assert!(
            client.has_succeeded(step.may_be_zero),
            "{column:?}, {} bytes, turn {turn}: {line} answers {}",
            machine.size.bytes,
            client.reply.escape_ascii()
        );
        assert_eq!(client.is_transaction, column == Column::Multi);
        assert!(snapshot.is_none_or(|it| it.len() == keys));
        allocated += allocated_by(|| {
            sent += self.destination.as_mut().map_or(0, |it| it.catch_up(state));
            sent += self.reader.as_mut().map_or(0, |it| it.catch_up(state));
            sent += self.replica.as_ref().map_or(0, |it| it.catch_up());
        });
        self.has_sent |= sent > 0;
        let sent = sent.saturating_sub(args.iter().map(<[u8]>::len).sum());
        Cost {
            allocated,
            sent: sent + machine.written_bytes() - written,
        }
    }

    /// Checks that the column was in effect, and that the value has its size in memory.
    pub fn end(self) {
        let (machine, column) = (self.machine, self.column);
        let sends = matches!(
            column,
            Column::Move | Column::Reader | Column::RedisReplica | Column::Groups
        );
        assert_eq!(self.has_sent, sends, "{column:?}");
        // The first entry of a feed only marks its start.
        assert_eq!(machine.integer("XLEN log") > 1, column == Column::Feed);
        let (keyspace, wanted) = (&machine.state.keyspace, machine.size.bytes);
        let entry = keyspace.entry(0, b"k").unwrap();
        let (bytes, expected) = match column {
            Column::Cold => (entry.page_usage().hot_bytes, 0..2 * SMALL_BYTES),
            _ => (entry.memory_bytes(), wanted * 3 / 4..wanted * 4),
        };
        assert!(
            expected.contains(&bytes),
            "{column:?}: {bytes} bytes in place of {expected:?}"
        );
        keyspace.untrack_changes(b"");
        machine.state.outlet = Outlet::default();
    }
}
