//! The way to a prefix that moves: all keys of a sequence get that prefix, and it goes round three
//! groups meanwhile. The client's node is a member of two of them.

use std::cell::Cell;

use anyhow::{Result, ensure};
use bailiwick_frame::{Protocol, RequestBuf};
use bailiwick_harness::client::{Client, Value};
use bailiwick_harness::cluster::Cluster;
use bailiwick_harness::regions::in_map;
use bailiwick_harness::server::wait_until;
use bailiwick_state_machine::commands::lookup;

use super::{Connection, Deployment, LeftOut, nodes, speaking};
use crate::differential::Step;

pub(super) static LEFT_OUT: &[LeftOut] = &[
    LeftOut {
        commands: &["WATCH"],
        only_in_transaction: false,
        reason: "a watched key that moves counts as changed",
    },
    LeftOut {
        commands: &["SWAPDB"],
        only_in_transaction: false,
        reason: "it is refused if several groups have keys",
    },
    LeftOut {
        commands: &["KEYS", "SCAN", "DBSIZE", "RANDOMKEY", "FLUSHDB", "FLUSHALL"],
        only_in_transaction: true,
        reason: "these concern all groups, and a transaction runs in one",
    },
];

const PREFIX: &str = "m:";
const CLIENTS_NODE: u32 = 1;
const TABLES: &str = "
[[group]]
name = \"far\"
nodes = [2]

[[group]]
name = \"near\"
nodes = [1]
";
/// Each move is ordered after this many batches, and has to end within as many.
const MOVE_BATCHES: usize = 50;

struct Moving {
    cluster: Cluster,
    /// The group of the last order.
    group: Cell<&'static str>,
    /// The prefix's epoch when the sequence began.
    first_epoch: Cell<i64>,
    /// Number of moves that were ordered in the sequence.
    moves: Cell<i64>,
}

pub(super) fn start() -> Result<Box<dyn Deployment>> {
    let mut options = nodes::options(2);
    options.group = vec![CLIENTS_NODE];
    TABLES.clone_into(&mut options.tables);
    let moving = Moving {
        cluster: Cluster::start(&options)?,
        group: Cell::new("far"),
        first_epoch: Cell::new(0),
        moves: Cell::new(0),
    };
    wait_until("the prefix is created", || {
        moving
            .ask(&["PREFIX", "CREATE", PREFIX, "GROUP", "far"])
            .is_ok_and(|it| it == Value::ok())
    })?;
    moving.settle()?;
    Ok(Box::new(moving))
}

impl Moving {
    fn ask(&self, words: &[&str]) -> Result<Value> {
        self.cluster.connect(CLIENTS_NODE)?.call(words)
    }

    /// Waits until the last move is complete, and returns the prefix's epoch.
    fn settle(&self) -> Result<i64> {
        let mut epoch = None;
        wait_until("the move ends", || {
            let info = self.ask(&["PREFIX", "INFO", PREFIX]).unwrap_or(Value::Null);
            epoch = in_map(&info, "epoch").and_then(Value::as_integer);
            in_map(&info, "group").is_some_and(|group| group.text() == self.group.get())
                && in_map(&info, "handoff") == Some(&Value::Null)
        })?;
        Ok(epoch.unwrap_or(0))
    }

    fn move_to(&self, group: &'static str) -> Result<()> {
        self.settle()?;
        // The old owner may still be deleting its copy.
        wait_until("the move is accepted", || {
            self.ask(&["PREFIX", "MOVE", PREFIX, "GROUP", group])
                .is_ok_and(|it| it == Value::ok())
        })?;
        self.group.set(group);
        self.moves.set(self.moves.get() + 1);
        Ok(())
    }
}

impl Deployment for Moving {
    fn connect(&self, protocol: Protocol) -> Result<Box<dyn Connection>> {
        speaking(self.cluster.connect(CLIENTS_NODE)?, protocol)
    }

    fn connect_to_copy(&self) -> Result<Client> {
        if self.group.get() != "root" {
            self.move_to("root")?;
        }
        self.settle()?;
        self.cluster.connect(CLIENTS_NODE)
    }

    fn confirm(&self) -> Result<()> {
        let (ordered, done) = (self.moves.get(), self.settle()? - self.first_epoch.get());
        ensure!(
            ordered > 0 && done >= ordered,
            "{done} of {ordered} moves were done"
        );
        Ok(())
    }

    fn adapt(&self, step: &mut Step) {
        let request = RequestBuf::of(step.words.iter().map(Vec::as_slice));
        let Ok(command) = lookup(request.get(0)) else {
            return;
        };
        let mut places: Vec<usize> = command.keys.indexes(request.get(0)).collect();
        let before_patterns: &[&str] = match command.name {
            "keys" => &["KEYS"],
            "scan" => &["MATCH"],
            "sort" | "sort_ro" => &["BY", "GET"],
            _ => &[],
        };
        for (at, pair) in step.words.windows(2).enumerate() {
            let is = |word: &&str| pair[0].eq_ignore_ascii_case(word.as_bytes());
            if before_patterns.iter().any(is) && pair[1] != b"#" {
                places.push(at + 1);
            }
        }
        for at in places {
            step.words[at].splice(..0, PREFIX.bytes());
        }
    }

    fn before_batch(&self, number: usize) -> Result<()> {
        if number == 0 {
            self.first_epoch.set(self.settle()?);
            self.moves.set(0);
        }
        if !number.is_multiple_of(MOVE_BATCHES) {
            return Ok(());
        }
        self.move_to(match self.group.get() {
            "root" => "far",
            "far" => "near",
            _ => "root",
        })
    }
}
